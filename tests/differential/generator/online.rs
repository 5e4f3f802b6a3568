//! The statements of gh-ost and pt-online-schema-change, in the order in which they reach the binary log. Each run is one step.

use super::Generator;
use crate::differential::catalog::Table;
use crate::support::servers::Dialect;

impl Generator<'_, '_> {
    /// Picks a clause that both tools accept: it keeps the primary key and the column names.
    fn online_clause(&mut self, table: &Table) -> String {
        loop {
            let is_unsuitable = |clause: &String| {
                ["RENAME", "CHANGE", "PRIMARY", "AUTO_INCREMENT"]
                    .iter()
                    .any(|word| clause.contains(word))
            };
            if let Some(clause) = self.clause(table).filter(|clause| !is_unsuitable(clause)) {
                return clause;
            }
        }
    }

    /// Lists the columns that a tool copies into its table.
    fn shared_columns(&mut self, table: &Table, copy: &str) -> Vec<String> {
        let copy = Table::read(self.trial, copy).unwrap_or_default();
        let is_shared = |name: &String| table.columns.iter().any(|column| column.name == *name);
        copy.writable_columns()
            .map(|column| column.name.clone())
            .filter(is_shared)
            .collect()
    }

    pub(super) fn gh_ost(&mut self) -> Option<()> {
        let table = self.table_without_foreign_keys().filter(Table::has_numeric_primary_key)?;
        let (schema, bare, key) = (table.schema(), table.bare_name(), &table.key().name);
        let name = format!("`{schema}`.`{bare}`");
        let [ghost, changelog, old] = ["gho", "ghc", "del"].map(|suffix| format!("`{schema}`.`_{bare}_{suffix}`"));
        let drop = |table: &str| format!("drop /* gh-ost */ table if exists {table}");
        let heartbeat = format!(
            "insert /* gh-ost */ into {changelog} (id, hint, value) values (NULLIF(1, 0), 'heartbeat', 'now') \
             on duplicate key update last_update=NOW(), value=VALUES(value)"
        );
        let clause = self.online_clause(&table);
        self.trial.run(&drop(&changelog));
        let mut is_going_well = self.append_all(&[
            format!(
                "create /* gh-ost */ table {changelog} (id bigint unsigned auto_increment, last_update timestamp not null DEFAULT \
                 CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, hint varchar(64) charset ascii not null, value varchar(4096) charset \
                 ascii not null, primary key(id), unique key hint_uidx(hint)) auto_increment=256 comment='gh-ost changelog table'"
            ),
            format!("create /* gh-ost */ table {ghost} like {name}"),
            format!("alter /* gh-ost */ table {ghost} {clause}"),
            heartbeat,
        ]);
        let columns = self.shared_columns(&table, &ghost).join(", ");
        let select = format!("select {columns} from {name} force index (`PRIMARY`) where");
        let copy = |range: &str| {
            format!("insert /* gh-ost {name} */ ignore into {ghost} ({columns}) ({select} {key} {range} lock in share mode)")
        };
        let middle = self.existing_id(&table).unwrap_or_else(|| "0".to_owned());
        is_going_well = is_going_well && self.trial.append(&copy(&format!("<= {middle}")));
        // gh-ost applies concurrent changes to the ghost table itself.
        if let Some(id) = self.existing_id(&table).filter(|_| is_going_well) {
            let row = format!("{key} = {id}");
            is_going_well = match self.update(&table, &row).filter(|_| self.chance(60)) {
                Some(update) => {
                    let replace = format!("replace /* gh-ost {ghost} */ into {ghost} ({columns}) {select} {row}");
                    !self.trial.append(&update) || self.trial.append(&replace)
                }
                None => self.append_all(&[
                    format!("DELETE FROM {name} WHERE {row}"),
                    format!("delete /* gh-ost {ghost} */ from {ghost} where {row}"),
                ]),
            };
        }
        if is_going_well {
            self.append_all(&[
                copy(&format!("> {middle}")),
                format!("create /* gh-ost */ table {old} (id int auto_increment primary key) engine=InnoDB comment='ghost-cut-over-sentry'"),
                drop(&old),
                format!("rename /* gh-ost */ table {name} to {old}, {ghost} to {name}"),
            ]);
        }
        self.append_all(&[drop(&changelog), drop(&old), drop(&ghost)]);
        self.refresh();
        Some(())
    }

    /// Follows `--alter-foreign-keys-method=rebuild_constraints`.
    pub(super) fn pt_osc(&mut self) -> Option<()> {
        let refers_to_itself = |table: &Table| table.foreign_keys.iter().any(|key| key.parent == table.name);
        // MySQL 5.7.20 can crash if both a trigger and a statement make it evaluate CONCAT in a generated column.
        let is_mysql_5_7 = self.source == Dialect::MySql57;
        let may_crash = |table: &Table| is_mysql_5_7 && table.definition.contains("ALWAYS AS (concat(");
        // SHOW CREATE TABLE, which the tool copies, prints some characters as `?`.
        let is_suitable = |table: &Table| {
            table.has_numeric_primary_key() && !refers_to_itself(table) && !table.definition.contains('?') && !may_crash(table)
        };
        let parents: Vec<_> = self
            .tables
            .iter()
            .filter(|table| is_suitable(table) && !self.children(table).is_empty())
            .cloned()
            .collect();
        let table = self.pick(parents).or_else(|| self.table(is_suitable))?;
        let (schema, bare, key) = (table.schema(), table.bare_name(), &table.key().name);
        let name = format!("`{schema}`.`{bare}`");
        let [new, old] = ["new", "old"].map(|suffix| format!("`{schema}`.`_{bare}_{suffix}`"));
        let trigger = |event: &str| format!("`{schema}`.`pt_osc_{schema}_{bare}_{event}`");
        let create = table.definition.replace('\n', "").replacen(&format!("`{bare}`"), &new, 1);
        let clause = self.online_clause(&table);
        self.trial
            .run(&create.replace("CONSTRAINT `", "CONSTRAINT `_"))
            .then_some(())?;
        let mut is_going_well = self.trial.append(&format!("ALTER TABLE {new} {clause}"));
        let columns = self.shared_columns(&table, &new);
        let (values, columns) = (columns.join(", NEW."), columns.join(", "));
        let create_trigger = |suffix: &str, event: &str, body: &str| {
            let handler = "DECLARE CONTINUE HANDLER FOR 1146 begin end";
            format!(
                "CREATE TRIGGER {} AFTER {event} ON {name} FOR EACH ROW BEGIN {handler}; {body}; END",
                trigger(suffix)
            )
        };
        let matches = |left: &str, right: &str| {
            table
                .primary_key
                .iter()
                .map(|column| format!("{left}.{column} <=> {right}.{column}"))
                .collect::<Vec<_>>()
                .join(" AND ")
        };
        let delete = format!("DELETE IGNORE FROM {new} WHERE {}", matches(&new, "OLD"));
        let replace = format!("REPLACE INTO {new} ({columns}) VALUES (NEW.{values})");
        let copy = |range: &str| {
            format!(
                "INSERT LOW_PRIORITY IGNORE INTO {new} ({columns}) SELECT {columns} FROM {name} FORCE INDEX(`PRIMARY`) \
                 WHERE {key} {range} LOCK IN SHARE MODE /*pt-online-schema-change 4711 copy nibble*/"
            )
        };
        let middle = self.existing_id(&table).unwrap_or_else(|| "0".to_owned());
        is_going_well = is_going_well
            && self.append_all(&[
                create_trigger("del", "DELETE", &delete),
                create_trigger(
                    "upd",
                    "UPDATE",
                    &format!("{delete} AND !({}); {replace}", matches("OLD", "NEW")),
                ),
                create_trigger("ins", "INSERT", &replace),
                copy(&format!("<= {middle}")),
            ]);
        if is_going_well {
            self.append_dml(&table);
            self.append_dml(&table);
            is_going_well = self.append_all(&[
                copy(&format!("> {middle}")),
                format!("ANALYZE TABLE {new} /* pt-online-schema-change */"),
                format!("RENAME TABLE {name} TO {old}, {new} TO {name}"),
            ]);
        }
        if is_going_well && !self.rebuild_constraints(&table) {
            // The children still refer to the old table, so the operator restores it.
            self.trial.append(&format!("RENAME TABLE {name} TO {new}, {old} TO {name}"));
        }
        self.append_all(&["del", "upd", "ins"].map(|event| format!("DROP TRIGGER IF EXISTS {}", trigger(event))));
        self.append_all(&[old, new].map(|table| format!("DROP TABLE IF EXISTS {table}")));
        self.refresh();
        Some(())
    }

    /// Points the children at the table that has replaced `parent`.
    fn rebuild_constraints(&mut self, parent: &Table) -> bool {
        self.children(parent).iter().all(|child| {
            let keys = child.foreign_keys.iter().filter(|key| key.parent == parent.name).map(|key| {
                format!(
                    "DROP FOREIGN KEY `{0}`, ADD CONSTRAINT `_{0}` FOREIGN KEY (`{1}`) REFERENCES {2} (`{3}`){4}",
                    key.name, key.column, key.parent, key.parent_column, key.actions
                )
            });
            let sql = format!("ALTER TABLE {} {}", child.name, keys.collect::<Vec<_>>().join(", "));
            // Orphans make the checked form fail. The tool then has `--no-check-foreign-keys`.
            self.trial.append(&sql) || {
                self.trial.append("SET foreign_key_checks = 0");
                self.trial.append(&sql) & self.trial.append("SET foreign_key_checks = 1")
            }
        })
    }

    /// Runs statements as a part of the latest step, up to the first that is refused.
    pub(super) fn append_all(&mut self, statements: &[String]) -> bool {
        statements.iter().all(|sql| self.trial.append(sql))
    }
}
