//! Turns actions into statements, and acts as the operator.

use std::collections::BTreeMap;

use peer_replication::diagnostic::Remedy;

use super::actions::{Action, Change, Method};
use super::oracle::{FOREIGN_COLUMN, Oracle};
use super::setup::{Deletes, Ownership, Setup, Shard};
use super::testbed::{Row, Snapshot, Statement, Stop, Testbed};

/// Too large for a SMALLINT, and for the precision of a FLOAT.
const LARGE: i64 = 1 << 30;
const FIXED_COLUMNS: [&str; 6] = ["id", "g", "h", "site", "deleted_at", FOREIGN_COLUMN];
/// A sequence cannot cause more stops between two checks.
const STOPS_MAX: usize = 40;

/// An `ALTER TABLE` with its column names filled in.
#[derive(Clone, Debug)]
struct Alteration {
    change: Change,
    method: Method,
    column: String,
    new_name: String,
}

struct Sequence<'a> {
    testbed: &'a mut dyn Testbed,
    setup: Setup,
    oracle: Oracle,
    /// The present name of `t`.
    name: &'static str,
    due_in_shard: Option<Alteration>,
    former_columns: Vec<String>,
    is_lagging: bool,
    /// Makes each id, value and name unique.
    counter: i64,
    next_ids: [i64; 3],
}

/// Returns the target's tables at the end, or what is wrong.
pub fn run(testbed: &mut dyn Testbed, setup: &Setup, actions: &[Action]) -> Result<BTreeMap<String, Snapshot>, String> {
    let mut sequence = Sequence {
        testbed,
        setup: setup.clone(),
        oracle: Oracle::default(),
        name: "t",
        due_in_shard: None,
        former_columns: Vec::new(),
        is_lagging: false,
        counter: 0,
        next_ids: [1, 100, 200],
    };
    sequence.create("t");
    if setup.shard != Shard::None {
        sequence.create("s");
    }
    sequence.write();
    sequence.testbed.submit(setup);
    sequence.catch_up(true)?;
    for &action in actions.iter().chain(&[Action::AlterShard, Action::Write, Action::CatchUp]) {
        sequence.act(action).map_err(|fault| format!("after {action:?}: {fault}"))?;
    }
    Ok(sequence.testbed.target_tables())
}

impl Sequence<'_> {
    fn act(&mut self, action: Action) -> Result<(), String> {
        let name = self.name;
        match action {
            Action::Write => self.write(),
            Action::Alter(change, method) => self.alter_both(change, method),
            Action::AlterShard => self.alter_shard(),
            Action::TruncatePartition | Action::ExchangePartition if self.setup.is_partitioned => self.replace_partition(action),
            Action::Truncate => self.remove_rows(&format!("TRUNCATE TABLE {name}"), "truncate"),
            Action::Drop => self.remove_rows(&format!("DROP TABLE {name}"), "drop-table"),
            Action::Create if self.testbed.source_table(name).is_none() => self.create(name),
            Action::Rename if name == "t" && self.ddl("RENAME TABLE t TO t_x") => self.name = "t_x",
            Action::AddForeignRow if self.setup.admits_foreign_rows() => self.add_foreign_row(),
            Action::AddForeignColumn => self.add_foreign_column(),
            Action::AddForeignIndex => drop(
                self.testbed
                    .on_target(&Statement::Ddl("ALTER TABLE t ADD KEY own (id)".into())),
            ),
            Action::NarrowRule if !self.setup.is_two_way => {
                self.catch_up(true)?;
                self.setup.excluded_max += 2;
                let excluded = self.rows(name).into_iter().filter(|row| row["id"] <= self.setup.excluded_max);
                self.before_deleting(&excluded.collect::<Vec<_>>());
                self.testbed.submit(&self.setup);
            }
            Action::Resync => {
                self.catch_up(true)?;
                self.testbed.request_resync();
            }
            Action::Lag if !self.is_lagging => {
                self.testbed.hold();
                self.is_lagging = true;
            }
            Action::CatchUp => self.is_lagging = false,
            Action::CatchUpWithoutCopy if self.is_lagging => {
                self.catch_up(false)?;
                return self.act(Action::Lag);
            }
            Action::LoseBacklog if self.is_lagging => {
                self.write();
                self.testbed.purge_log();
                self.is_lagging = false;
            }
            _ => {}
        }
        if self.is_lagging { Ok(()) } else { self.catch_up(true) }
    }

    fn unique_number(&mut self) -> i64 {
        self.counter += 1;
        self.counter
    }

    fn ddl(&mut self, sql: &str) -> bool {
        self.testbed.on_source(&Statement::Ddl(sql.to_owned()))
    }

    fn rows(&mut self, table: &str) -> Vec<Row> {
        self.testbed.source_table(table).unwrap_or_default().rows
    }

    fn columns(&mut self, table: &str) -> Vec<String> {
        data_columns(&self.testbed.source_table(table).unwrap_or_default())
    }

    fn create(&mut self, table: &str) {
        self.alter_shard();
        if !self.ddl(&format!("CREATE TABLE {table} LIKE s")) {
            let partitions = if self.setup.is_partitioned {
                "PARTITION BY LIST (id MOD 2) (PARTITION even VALUES IN (0), PARTITION odd VALUES IN (1))"
            } else {
                ""
            };
            let columns = "id INT NOT NULL, g INT NOT NULL DEFAULT 1, v INT, n INT, PRIMARY KEY (id)";
            assert!(self.ddl(&format!("CREATE TABLE {table} ({columns}) {partitions}")));
        }
    }

    /// Returns a row of this writer. Its values are unique, and large if `offset` is.
    fn new_row(&mut self, writer: usize, columns: &[String], offset: i64) -> Row {
        let mut row = Row::from([("id".into(), self.next_ids[writer]), ("g".into(), 1)]);
        self.next_ids[writer] += 1;
        for column in columns {
            row.insert(column.clone(), offset + 1_000 + self.unique_number());
        }
        row
    }

    fn write(&mut self) {
        for (writer, table) in [self.name, "s"].into_iter().enumerate() {
            let columns = self.columns(table);
            let rows = self.rows(table);
            if let Some((row, column)) = rows.last().zip(columns.last()) {
                let value = 1_000 + self.unique_number();
                self.update(table, row["id"], column, value);
            }
            // The first rows stay, so that later events find rows from before the job's start.
            if let Some(row) = rows.iter().skip(2).rev().nth(2) {
                self.before_deleting(std::slice::from_ref(row));
                self.testbed.on_source(&Statement::Delete {
                    table: table.into(),
                    id: row["id"],
                });
            }
            for offset in [0, LARGE, LARGE, 0, 0].into_iter().skip(if rows.is_empty() { 0 } else { 2 }) {
                let row = self.new_row(writer, &columns, offset);
                self.testbed.on_source(&Statement::Insert(table.into(), row));
            }
        }
    }

    fn update(&mut self, table: &str, id: i64, column: &str, value: i64) {
        self.testbed.on_source(&Statement::Update {
            table: table.into(),
            id,
            column: column.into(),
            value,
        });
    }

    fn before_deleting(&mut self, rows: &[Row]) {
        if self.setup.deletes != Deletes::Applied {
            self.oracle.archive(rows);
        }
    }

    fn remove_rows(&mut self, sql: &str, kind: &str) {
        let rows = self.rows(self.name);
        if self.setup.skips(kind) {
            self.oracle.archive(&rows);
            self.oracle.ids_kept_by_on_ddl.extend(rows.iter().map(|row| row["id"]));
        }
        self.before_deleting(&rows);
        self.ddl(sql);
    }

    fn replace_partition(&mut self, action: Action) {
        let name = self.name;
        let even: Vec<Row> = self.rows(name).into_iter().filter(|row| row["id"] % 2 == 0).collect();
        self.before_deleting(&even);
        if action == Action::TruncatePartition {
            self.ddl(&format!("ALTER TABLE {name} TRUNCATE PARTITION even"));
        } else if self.ddl(&format!("CREATE TABLE x LIKE {name}")) {
            self.ddl("ALTER TABLE x REMOVE PARTITIONING");
            self.ddl(&format!("ALTER TABLE {name} EXCHANGE PARTITION even WITH TABLE x"));
            self.ddl("DROP TABLE x");
        }
    }

    fn alter_both(&mut self, change: Change, method: Method) {
        self.alter_shard();
        let columns = self.columns(self.name);
        let number = self.unique_number();
        let column = match change {
            // Only the original columns, under any name, have no duplicates.
            Change::AddUniqueKey => columns.iter().find(|column| column.starts_with(['v', 'n'])),
            Change::AddFormerColumn => self.former_columns.iter().find(|former| !columns.contains(former)),
            _ => columns.get(number as usize % columns.len().max(1)),
        };
        let Some(column) = column.cloned() else { return };
        let stem = if change == Change::RenameColumn { &column[..1] } else { "c" };
        let alteration = Alteration {
            change,
            method,
            new_name: format!("{stem}{number}"),
            column,
        };
        if self.alter(self.name, &alteration) && self.setup.shard != Shard::None {
            self.due_in_shard = Some(alteration);
        }
    }

    fn alter_shard(&mut self) {
        if let Some(alteration) = self.due_in_shard.take() {
            self.alter("s", &alteration);
        }
    }

    fn alter(&mut self, table: &str, alteration: &Alteration) -> bool {
        let Alteration {
            change,
            method,
            column,
            new_name,
        } = alteration;
        let clause = match change {
            Change::AddColumn => format!("ADD {new_name} INT"),
            Change::AddRequiredColumn => format!("ADD {new_name} INT NOT NULL DEFAULT 7"),
            Change::AddFormerColumn => format!("ADD {column} INT"),
            Change::DropColumn => format!("DROP {column}"),
            Change::RenameColumn => format!("CHANGE {column} {new_name} INT"),
            Change::Widen => format!("MODIFY {column} BIGINT"),
            Change::Narrow => format!("MODIFY {column} SMALLINT NOT NULL"),
            Change::Convert => format!("MODIFY {column} INT UNSIGNED"),
            Change::Round => format!("MODIFY {column} FLOAT"),
            Change::RenameAndRound => format!("CHANGE {column} {new_name} FLOAT"),
            Change::AddIndex => format!("ADD KEY k ({column})"),
            Change::AddUniqueKey => format!("ADD UNIQUE KEY u (id, {column})"),
            Change::DropIndex => "DROP KEY k".into(),
            Change::RedefineKey => "DROP PRIMARY KEY, ADD PRIMARY KEY (id, g)".into(),
            Change::RewriteKey => "MODIFY id SMALLINT NOT NULL".into(),
        };
        let old = self.testbed.source_table(table).unwrap_or_default();
        if *change == Change::Narrow {
            for row in old
                .rows
                .iter()
                .filter(|row| row.get(column).is_none_or(|value| *value > LARGE))
            {
                let value = 1_000 + self.unique_number();
                self.update(table, row["id"], column, value);
            }
        }
        let successor = |name: &String| match change {
            Change::DropColumn if name == column => None,
            Change::RenameColumn | Change::RenameAndRound if name == column => Some(new_name.clone()),
            _ => Some(name.clone()),
        };
        let columns = old
            .columns
            .iter()
            .filter_map(|name| Some((name.clone(), successor(name)?)))
            .collect();
        let is_altered = match method {
            Method::InPlace => self.ddl(&format!("ALTER TABLE {table} {clause}")),
            Method::GhOst => self.swap(
                table,
                "/* gh-ost */",
                [&format!("_{table}_gho"), &format!("_{table}_del")],
                &clause,
                columns,
            ),
            Method::ManualSwap => self.swap(table, "", ["fresh", "stale"], &clause, columns),
        };
        if is_altered && successor(column).as_ref() != Some(column) {
            self.oracle.replace_column(column, successor(column).as_deref());
            self.former_columns.push(column.clone());
        }
        is_altered
    }

    fn swap(&mut self, table: &str, comment: &str, [new, old]: [&str; 2], clause: &str, columns: Vec<(String, String)>) -> bool {
        let is_altered = self.ddl(&format!("CREATE {comment} TABLE {new} LIKE {table}"))
            && self.ddl(&format!("ALTER {comment} TABLE {new} {clause}"))
            && self.testbed.on_source(&Statement::Fill {
                from: table.into(),
                to: new.into(),
                columns,
            })
            && self.ddl(&format!("RENAME {comment} TABLE {table} TO {old}, {new} TO {table}"));
        self.ddl(&format!("DROP {comment} TABLE {}", if is_altered { old } else { new }));
        is_altered
    }

    fn add_foreign_row(&mut self) {
        let Some(table) = self.testbed.target_tables().remove("t") else {
            return;
        };
        for offset in [LARGE, 0] {
            let mut row = self.new_row(2, &data_columns(&table), offset);
            if self.setup.ownership == Ownership::Origin {
                row.insert("site".into(), 9);
            }
            if self.testbed.on_target(&Statement::Insert("t".into(), row.clone())) {
                return self.oracle.add_foreign_row(row);
            }
        }
    }

    fn add_foreign_column(&mut self) {
        if !self
            .testbed
            .on_target(&Statement::Ddl(format!("ALTER TABLE t ADD {FOREIGN_COLUMN} INT")))
        {
            return;
        }
        let mut tables = self.testbed.target_tables();
        let rows = tables.remove("t").unwrap_or_default().rows;
        for row in rows {
            let (id, value) = (row["id"], 1_000 + self.unique_number());
            self.testbed.on_target(&Statement::Update {
                table: "t".into(),
                id,
                column: FOREIGN_COLUMN.into(),
                value,
            });
            self.oracle.add_note(id, value, tables.keys().cloned().collect());
        }
    }

    fn catch_up(&mut self, completes_copies: bool) -> Result<(), String> {
        self.is_lagging = false;
        let mut answered: Vec<String> = Vec::new();
        while let Some(stop) = self.testbed.settle(completes_copies) {
            self.oracle.check_kept_data(&self.testbed.target_tables())?;
            if answered.last() == Some(&stop.text) || answered.len() == STOPS_MAX {
                return Err(format!("the fix does not work: {}", stop.text));
            }
            self.answer(&stop)?;
            answered.push(stop.text);
        }
        let target = self.testbed.target_tables();
        if !completes_copies {
            return self.oracle.check_kept_data(&target);
        }
        let sources =
            [(self.name, self.name), ("s", "t")].map(|(source, target)| Some((self.testbed.source_table(source)?, target)));
        self.oracle
            .check(&self.setup, &sources.into_iter().flatten().collect::<Vec<_>>(), &target)
    }

    /// Saves and deletes the rows of `t`.
    fn move_old_rows(&mut self, table: &str) {
        for row in self.target_rows(table).into_iter().filter(|row| row["id"] < 100) {
            self.testbed.on_target(&Statement::Delete {
                table: table.into(),
                id: row["id"],
            });
            self.oracle.saved_rows.push(row);
        }
    }

    /// Saves and corrects the large values that the source does not have.
    fn correct_large_values(&mut self, table: &str) {
        let sources = [(self.name, self.name), ("s", "t")]
            .into_iter()
            .filter(|(_, target)| *target == table);
        let current: Vec<i64> = sources
            .flat_map(|(source, _)| self.rows(source))
            .flat_map(Row::into_values)
            .collect();
        for row in self.target_rows(table) {
            for (column, _) in row.iter().filter(|(_, value)| **value > LARGE && !current.contains(value)) {
                self.testbed.on_target(&Statement::Update {
                    table: table.into(),
                    id: row["id"],
                    column: column.clone(),
                    value: 0,
                });
                self.oracle.saved_rows.push(row.clone());
            }
        }
    }

    fn target_rows(&mut self, table: &str) -> Vec<Row> {
        self.testbed.target_tables().remove(table).unwrap_or_default().rows
    }

    /// Lets what is left of an earlier table store the rows of a new one. It gets the column and the key that `stop` asks for.
    fn match_source(&mut self, name: &str, stop: &str) {
        let between = |start: &str, end: &str| Some(stop.split_once(start)?.1.split_once(end)?.0);
        let missing = between("found no column `", "`");
        let table = self.testbed.target_tables().remove(name).unwrap_or_default();
        let origin = if self.setup.ownership == Ownership::Origin {
            "site, "
        } else {
            ""
        };
        let widened = data_columns(&table)
            .into_iter()
            .map(|column| format!("MODIFY {column} BIGINT"));
        let added = ["v", "n"]
            .into_iter()
            .chain(missing)
            .map(|column| format!("ADD {column} BIGINT"));
        let key = between("found no unique key `PRIMARY` of ", ", expected").map_or_else(|| format!("{origin}id"), str::to_owned);
        let key = format!("MODIFY id INT NOT NULL, DROP PRIMARY KEY, ADD PRIMARY KEY ({key})");
        for clause in widened.chain(added).chain([key]) {
            self.testbed
                .on_target(&Statement::Ddl(format!("ALTER TABLE {name} {clause}")));
        }
    }

    /// Does what the fix says, and nothing else.
    fn answer(&mut self, stop: &Stop) -> Result<(), String> {
        self.oracle.give_up(&stop.text);
        self.oracle.has_skipped |= stop.remedy == Some(Remedy::Skip);
        let is_named = |table: &&str| {
            [format!(".{table} on the target"), format!("`{table}` CHANGE")]
                .iter()
                .any(|words| stop.text.contains(words))
        };
        let table = ["t_x", "x"].into_iter().find(is_named).unwrap_or("t");
        if stop.text.contains("make the same change on every shard") {
            self.alter_shard();
        } else if stop.text.contains("to another table") {
            self.move_old_rows(table);
        } else if stop.text.contains("those that do not fit") || stop.text.contains("error 1264") {
            self.correct_large_values(table);
        } else if stop.text.contains("expected the same columns and key") {
            self.match_source(table, &stop.text);
        } else if stop.text.contains("set existing_table = \"sync\"") {
            self.setup.syncs_existing_tables = true;
            self.testbed.submit(&self.setup);
        } else if stop.text.contains("only if they have not moved") {
            // In a sequence, only the statement itself can have changed a checksum.
        } else if stop.sql.is_empty() && stop.remedy.is_none() {
            return Err(format!("the operator cannot follow the fix: {}", stop.text));
        }
        self.testbed.follow(stop);
        Ok(())
    }
}

fn data_columns(table: &Snapshot) -> Vec<String> {
    table
        .columns
        .iter()
        .filter(|column| !FIXED_COLUMNS.contains(&column.as_str()))
        .cloned()
        .collect()
}
