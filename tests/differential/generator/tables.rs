//! Statements about whole tables and schemas, foreign keys, and partitions.

use super::Generator;
use super::capabilities::Capability;
use crate::differential::catalog::Table;
use crate::support::servers::Dialect;

const RANGES: &str =
    "(PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (40), PARTITION p2 VALUES LESS THAN (5000))";

impl Generator<'_, '_> {
    /// Names come from a small set, so that a name often means different tables over time.
    pub(super) fn free_name_in(&mut self, schema: &str) -> String {
        let names = (1..=8).map(|number| format!("{schema}.t{number}"));
        let free: Vec<_> = names.filter(|name| self.named(name).is_none()).take(3).collect();
        self.pick(free).unwrap_or_else(|| self.fresh(&format!("{schema}.u")))
    }

    pub(super) fn free_name(&mut self) -> String {
        let schema = self.one_of(self.options.schemas());
        self.free_name_in(schema)
    }

    pub(super) fn create_table(&mut self) {
        let schema = self.one_of(self.options.schemas());
        self.create_table_in(schema);
    }

    pub(super) fn create_table_in(&mut self, schema: &str) {
        let mut name = self.free_name_in(schema);
        let condition = if self.chance(20) { "IF NOT EXISTS " } else { "" };
        if !condition.is_empty() && self.chance(30) {
            name = self.table(|_| true).map_or(name, |table| table.name);
        }
        let is_keyless = self.sometimes("keyless", 15);
        let key = match is_keyless {
            true => "id INT",
            false if self.sometimes("auto-increment", 20) => "id INT AUTO_INCREMENT PRIMARY KEY",
            false => "id INT PRIMARY KEY",
        };
        let mut parts = vec![key.to_owned()];
        for _ in 0..=self.random.below(3) {
            self.push_column(&mut parts);
        }
        let mut options = String::new();
        if self.sometimes("charset", 15) {
            options += &format!(" CHARACTER SET {}", self.charset());
        }
        if self.sometimes("partition", 12) {
            options += &format!(" PARTITION BY RANGE (id) {RANGES}");
        } else if !is_keyless && self.sometimes("foreign-key", 10) && self.has("self-reference") {
            let column = self.fresh("r");
            parts.push(format!("{column} INT"));
            parts.extend(self.foreign_key(&column, &name, "id"));
        } else if self.sometimes("foreign-key", 40)
            && let Some(parent) = self.parent_for(schema, &name)
        {
            let column = self.fresh("r");
            parts.push(format!("{column} {}", parent.key().data_type));
            parts.extend(self.foreign_key(&column, &parent.name, &parent.key().name));
        }
        self.create_and_insert(
            &name,
            &format!("CREATE TABLE {condition}{name} ({}){options}", parts.join(", ")),
        );
    }

    fn push_column(&mut self, parts: &mut Vec<String>) {
        let (column, data_type) = (self.column_name(), self.column_type());
        parts.push(format!("{column} {data_type}{}", self.comment()));
        let is_indexable = data_type.contains("INT") || data_type.starts_with("VAR");
        match self.random.below(10) {
            0 if is_indexable => parts.push(format!("KEY ({column})")),
            1 | 2 if is_indexable && self.has("unique") => parts.push(format!("UNIQUE KEY ({column})")),
            3 if self.has("check") && self.target_has(Capability::Check) => parts.push(self.check(&column)),
            4 | 5 if self.has("generated") => {
                let definition = self.generated_type(&column, &data_type);
                parts.extend(definition.map(|definition| format!("{} {definition}", self.fresh("g"))));
            }
            _ => {}
        }
    }

    fn create_and_insert(&mut self, name: &str, sql: &str) {
        if self.ddl(sql)
            && let Some(table) = self.named(name)
        {
            let sql = self.insert(&table, 6);
            self.trial.run(&sql);
        }
    }

    pub(super) fn create_like(&mut self) -> Option<()> {
        let (model, name) = (self.table(|_| true)?, self.free_name());
        self.create_and_insert(&name, &format!("CREATE TABLE {name} LIKE {}", model.name));
        Some(())
    }

    pub(super) fn create_select(&mut self) -> Option<()> {
        let (model, name) = (self.table(|_| true)?, self.free_name());
        let key = if self.sometimes("keyless", 40) {
            String::new()
        } else {
            format!(" (PRIMARY KEY ({}))", model.key().name)
        };
        self.ddl(&format!("CREATE TABLE {name}{key} AS SELECT * FROM {}", model.name));
        Some(())
    }

    pub(super) fn rename(&mut self) -> Option<()> {
        let (first, free) = (self.table(|_| true)?.name, self.free_name());
        let sql = match self.table(|table| table.name != first).map(|table| table.name) {
            Some(second) if self.chance(35) => format!("RENAME TABLE {first} TO {free}, {second} TO {first}, {free} TO {second}"),
            Some(second) if self.chance(30) => format!("RENAME TABLE {first} TO {free}, {second} TO {first}"),
            _ => format!("RENAME TABLE {first} TO {free}"),
        };
        self.ddl(&sql);
        Some(())
    }

    pub(super) fn truncate(&mut self) -> Option<()> {
        let table = self.table(|_| true)?;
        self.ddl(&format!("TRUNCATE TABLE {}", table.name));
        Some(())
    }

    pub(super) fn drop_table(&mut self) -> Option<()> {
        let table = self.table(|_| true)?.name;
        let sql = if self.chance(30) {
            format!("DROP TABLE IF EXISTS {}, {table}", self.free_name())
        } else {
            format!("DROP TABLE {table}")
        };
        self.ddl(&sql);
        Some(())
    }

    pub(super) fn change_database(&mut self) {
        let (schema, charset) = (self.one_of(self.options.schemas()), self.charset());
        if self.races_with_start || !self.chance(if schema == "{b}" { 60 } else { 15 }) {
            self.ddl(&format!("ALTER DATABASE {schema} CHARACTER SET {charset}"));
        } else if self.trial.run(&format!("DROP DATABASE {schema}")) {
            self.trial
                .append(&format!("CREATE DATABASE {schema} CHARACTER SET {charset}"));
            self.trial.append("USE {a}");
            self.refresh();
        }
        self.create_table_in(schema);
    }

    /// Picks a table that `child` can refer to, usually in the child's schema.
    fn parent_for(&mut self, schema: &str, child: &str) -> Option<Table> {
        let (any_schema, any_table) = (self.chance(20), self.sometimes("self-reference", 40));
        self.table(|table| {
            let is_suitable = table.primary_key.len() == 1 && table.has_numeric_primary_key() && !table.is_partitioned();
            is_suitable && (any_schema || table.schema() == schema) && (any_table || table.name != child)
        })
    }

    fn action(&mut self) -> &'static str {
        if self.sometimes("cascade", 75) {
            self.one_of(&["CASCADE", "CASCADE", "SET NULL"])
        } else {
            self.one_of(&["RESTRICT", "NO ACTION"])
        }
    }

    /// Returns the constraint, usually preceded by an explicit index.
    fn foreign_key(&mut self, column: &str, parent: &str, parent_column: &str) -> Vec<String> {
        let mut constraint = if self.chance(50) {
            self.fresh("CONSTRAINT fk") + " "
        } else {
            String::new()
        };
        // MariaDB uses this as the name of the constraint, and MySQL as that of the index.
        let name = if self.source == Dialect::MariaDb && constraint.is_empty() && self.chance(40) {
            self.fresh("fk") + " "
        } else {
            String::new()
        };
        constraint += &format!("FOREIGN KEY {name}({column}) REFERENCES {parent} ({parent_column})");
        for (event, percent) in [("DELETE", 85), ("UPDATE", 50)] {
            if self.chance(percent) {
                constraint += &format!(" ON {event} {}", self.action());
            }
        }
        if self.sometimes("implicit-index", 25) {
            vec![constraint]
        } else {
            vec![format!("KEY {} ({column})", self.fresh("ix")), constraint]
        }
    }

    /// Points a column at existing rows of the parent, adds the constraint, and often changes the parent.
    fn link(&mut self, child: &str, column: &str, parent: &Table) {
        let ids = self.ids(&parent.name, &parent.key().name);
        if let Some(table) = self.named(child).filter(|_| !ids.is_empty()) {
            let (key, count, ids) = (&table.key().name, ids.len(), ids.join(", "));
            self.trial
                .run(&format!("UPDATE {child} SET {column} = ELT(1 + {key} % {count}, {ids})"));
        }
        let clauses = self.foreign_key(column, &parent.name, &parent.key().name);
        if self.ddl(&format!("ALTER TABLE {child} ADD {}", clauses.join(", ADD ")))
            && self.chance(60)
            && let Some(sql) = self.change_key(parent)
        {
            self.trial.run(&sql);
        }
    }

    pub(super) fn add_foreign_key(&mut self) -> Option<()> {
        let child = self.table(|table| !table.is_partitioned())?;
        let parent = self.parent_for(child.schema(), &child.name)?;
        let data_type = &parent.key().data_type;
        let unused = child.writable_columns().find(|column| {
            column.is_reference() && column.data_type == *data_type && child.foreign_key_on(&column.name).is_none()
        });
        let column = unused.map_or_else(|| self.fresh("r"), |column| column.name.clone());
        if unused.is_none() {
            self.ddl(&format!("ALTER TABLE {} ADD COLUMN {column} {data_type}", child.name));
        }
        self.link(&child.name, &column, &parent);
        Some(())
    }

    /// Creates a table whose foreign key only becomes valid after the parent's key is widened.
    pub(super) fn migrate_to_foreign_key(&mut self) -> Option<()> {
        let (name, column) = (self.free_name(), self.fresh("r"));
        let parent = self.parent_for(name.split_once('.')?.0, &name)?;
        self.create_and_insert(&name, &format!("CREATE TABLE {name} (id INT PRIMARY KEY, {column} BIGINT)"));
        self.ddl(&format!(
            "ALTER TABLE {} MODIFY {} BIGINT NOT NULL",
            parent.name,
            parent.key().name
        ));
        self.link(&name, &column, &parent);
        Some(())
    }

    pub(super) fn drop_foreign_key(&mut self) -> Option<()> {
        let table = self.table(|table| !table.foreign_keys.is_empty())?;
        let key = self.pick(&table.foreign_keys)?;
        self.ddl(&format!("ALTER TABLE {} DROP FOREIGN KEY {}", table.name, key.name));
        if self.chance(50) {
            let parent = self.named(&key.parent)?;
            self.link(&table.name, &key.column, &parent);
        }
        Some(())
    }

    /// Creates four tables, each a child of the previous one, and changes the first.
    pub(super) fn create_chain(&mut self) {
        let action = if self.has("cascade") { "CASCADE" } else { "RESTRICT" };
        let mut names: Vec<String> = Vec::new();
        for _ in 0..4 {
            let (name, column) = (self.free_name_in("{a}"), self.fresh("r"));
            let key = names.last().map_or_else(String::new, |parent| {
                format!(", KEY ({column}), FOREIGN KEY ({column}) REFERENCES {parent} (id) ON DELETE {action} ON UPDATE {action}")
            });
            self.create_and_insert(&name, &format!("CREATE TABLE {name} (id INT PRIMARY KEY, {column} INT{key})"));
            names.push(name);
        }
        if let Some(sql) = self.named(&names[0]).and_then(|root| self.change_key(&root)) {
            self.trial.run(&sql);
        }
    }

    pub(super) fn partition(&mut self) -> Option<()> {
        let Some(table) = self.table(Table::is_partitioned) else {
            let table = self.table_without_foreign_keys()?;
            let (name, key) = (&table.name, &table.key().name);
            if self.chance(75) {
                self.ddl(&format!("ALTER TABLE {name} PARTITION BY RANGE ({key}) {RANGES}"))
            } else {
                self.ddl(&format!("ALTER TABLE {name} PARTITION BY HASH ({key}) PARTITIONS 2"))
            };
            return Some(());
        };
        let partition = self.pick(&table.partitions).map_or("p0", String::as_str);
        let clause = match self.random.below(6) {
            0 if table.partitions.is_empty() => "ADD PARTITION PARTITIONS 1".to_owned(),
            0 => format!(
                "ADD PARTITION (PARTITION {} VALUES LESS THAN ({}))",
                self.fresh("p0"),
                5000 + self.serial
            ),
            1 => format!("DROP PARTITION {partition}"),
            2 => format!("TRUNCATE PARTITION {partition}"),
            3 => "REMOVE PARTITIONING".to_owned(),
            _ => {
                let other = self.free_name();
                self.ddl(&format!("CREATE TABLE {other} LIKE {}", table.name));
                self.ddl(&format!("ALTER TABLE {other} REMOVE PARTITIONING"));
                format!("EXCHANGE PARTITION {partition} WITH TABLE {other}")
            }
        };
        self.ddl(&format!("ALTER TABLE {} {clause}", table.name));
        Some(())
    }
}
