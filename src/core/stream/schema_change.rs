//! A schema change as it travels in the one sequence, and what the target's progress is after it.
//!
//! Made by `mysql::source::binlog::assembler` from a statement and `ddl_plan`, completed by `mysql::stages::ddl_item` (which looks tables up that
//! are new to the job), carried by `wire::batch`, executed by `mysql::sink::ddl::run`. It stands for one source transaction.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::printable::one_line;
use crate::core::redactable::Redactable;
use crate::core::sql::token::Reading;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::log_details::LogAuthor;
use crate::core::stream::origin::Origin;
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::progress::{CopyRow, Progress};
use crate::core::table::schema::{TableName, TableSchema};

/// Collation of a session that says nothing: utf8mb4_0900_ai_ci. Servers write the real one with every statement of this kind.
const CLIENT_COLLATION: u16 = 255;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ddl {
    pub gtid: Gtid,
    /// Original commit time on the source, microseconds since the epoch.
    pub commit_us: u64,
    /// Its end in the binlog.
    pub position: BinlogPosition,
    /// Its text in the client's character set. Not in the JSON: it may not be UTF-8.
    #[serde(skip)]
    pub statement: Vec<u8>,
    pub session: DdlSession,
    /// What `on_ddl` calls it.
    pub kind: DdlKind,
    /// What is to be done, in this order.
    pub steps: Vec<DdlStep>,
    /// Schemas of the source whose default collation matters, and which it is by now: those that tables are renamed into, or the one whose
    /// default the statement changes when there are no steps. Empty texts until the source was asked.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schemas: BTreeMap<String, String>,
    /// The indexes that the table with another definition has on the source by now; `None` if the statement is about none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indexes: Option<Vec<String>>,
    /// Where it was before it came to the source.
    #[serde(default, skip_serializing_if = "Origin::is_local")]
    pub origin: Origin,
    /// Who wrote it; `None` unless the sink publishes that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<LogAuthor>,
    /// What the source task found out for a sink that cannot execute statements; `None` for other sinks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution: Option<DdlResolution>,
}

/// A kind of change, as job.toml names it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DdlKind {
    CreateTable,
    #[default]
    AlterTable,
    DropColumn,
    DropTable,
    /// RENAME TABLE, and ALTER TABLE … RENAME.
    RenameTable,
    Truncate,
    CreateIndex,
    DropIndex,
    DropDatabase,
}

impl DdlKind {
    pub const ALL: [(&'static str, Self); 9] = [
        ("create-table", Self::CreateTable),
        ("alter-table", Self::AlterTable),
        ("drop-column", Self::DropColumn),
        ("drop-table", Self::DropTable),
        ("rename-table", Self::RenameTable),
        ("truncate", Self::Truncate),
        ("create-index", Self::CreateIndex),
        ("drop-index", Self::DropIndex),
        ("drop-database", Self::DropDatabase),
    ];

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, kind)| *kind)
    }

    pub fn as_str(self) -> &'static str {
        Self::ALL
            .iter()
            .find(|(_, kind)| *kind == self)
            .map_or("alter-table", |(word, _)| word)
    }

    /// Leaving it out still leaves known which row belongs to which table.
    pub fn can_be_skipped(self) -> bool {
        self != Self::RenameTable
    }
}

/// What a statement made of the job's tables (docs/algorithms/kafka.md#definitions).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DdlResolution {
    /// The new definitions of the tables that the steps alter, rename or replace. A table that is not among them keeps its
    /// definition, or, if it is replaced, has the one of the source now.
    Known(Vec<TableSchema>),
    /// The next rows of this table cannot be read. The steps copy it again instead, if an operator agrees.
    Unknown(TableName),
}

impl Ddl {
    /// The text for people, in one line: at most 200 characters of it.
    pub fn excerpt(&self) -> Redactable {
        let text = String::from_utf8_lossy(&self.statement[..self.statement.len().min(800)]);
        let text: String = text.chars().take(200).collect();
        Redactable::sensitive(one_line(&text))
    }

    /// What it does, in a few words: `ALTER TABLE shop.orders`. The beginning of its text if it is about no single table.
    pub fn headline(&self) -> Redactable {
        let (verb, table) = match self.steps.first() {
            Some(DdlStep::Execute { table }) => ("ALTER TABLE", table),
            Some(DdlStep::Drop { table }) => ("DROP TABLE", table),
            Some(DdlStep::Truncate { table }) => ("TRUNCATE", table),
            _ => return self.excerpt().map(|text| text.chars().take(60).collect()),
        };
        let verb = match self.kind {
            DdlKind::CreateIndex => "CREATE INDEX ON",
            DdlKind::DropIndex => "DROP INDEX ON",
            _ => verb,
        };
        format!("{verb} {table}").into()
    }

    /// Returns the name and the text of the table that a job with a loop guard made with this statement; `None` for any other statement.
    pub fn table_made_by_peer(&self) -> Option<TableSchema> {
        let [DdlStep::Replace { table, by }] = &self.steps[..] else {
            return None;
        };
        let text = std::str::from_utf8(&self.statement).ok()?;
        let head = format!(
            "{}CREATE TABLE `{}`.",
            Origin::of_statement(text)?.comment(),
            table.schema.replace('`', "``")
        );
        Some(TableSchema {
            create_sql: format!("CREATE TABLE {}", text.strip_prefix(&head)?),
            schema_collation: by.as_ref().and_then(|by| by.table.schema_collation.clone()),
            ..TableSchema::new(table.clone(), Vec::new(), 0)
        })
    }

    /// The table that gets another definition, when its indexes may be others afterwards.
    pub fn indexed_table(&self) -> Option<&TableName> {
        let text = self.statement.to_ascii_uppercase();
        let speaks_of = |word: &[u8]| text.windows(word.len()).any(|part| part == word);
        self.steps.iter().find_map(|step| match step {
            DdlStep::Execute { table } if speaks_of(b"KEY") || speaks_of(b"INDEX") || speaks_of(b"UNIQUE") => Some(table),
            _ => None,
        })
    }

    /// The table must have its indexes before, or their build must have ended: a table that goes waits for it like any other.
    pub fn needs_indexes(&self, copy: &CopyRow) -> bool {
        let table = &copy.table;
        self.steps.iter().any(|step| match step {
            DdlStep::Execute { table: changed } => changed == table,
            DdlStep::Rename { pairs, .. } => pairs.iter().any(|(from, _)| from == table),
            DdlStep::Drop { table: gone } | DdlStep::Truncate { table: gone } | DdlStep::Replace { table: gone, .. } => {
                copy.is_done && gone == table
            }
        })
    }
}

/// What decided how the source understood the statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DdlSession {
    /// Default schema; empty: none.
    pub default_schema: String,
    /// `sql_mode` as a number.
    pub sql_mode: u64,
    /// Numbers of the collations of `character_set_client`, `collation_connection` and `collation_server`.
    pub collations: Option<[u16; 3]>,
    /// `default_collation_for_utf8mb4`.
    pub utf8mb4_collation: Option<u16>,
    /// The statement's clock, microseconds since the epoch: CURRENT_TIMESTAMP of a new column's rows.
    pub timestamp_us: u64,
    /// `time_zone`, when the statement depends on it. `SYSTEM` means another zone on every host: the reader puts that zone's offset in its
    /// place (`mysql::source::binlog::system_zone`).
    pub time_zone: Option<String>,
    /// `explicit_defaults_for_timestamp`, when the statement defines a TIMESTAMP column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explicit_timestamps: Option<bool>,
    /// `lc_time_names` as a number; `None` if it is en_US.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_names: Option<u16>,
    /// `auto_increment_increment` and `auto_increment_offset`; `None` if both are 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_increment: Option<[u16; 2]>,
}

impl DdlSession {
    pub fn reading(&self) -> Reading {
        Reading {
            sql_mode: self.sql_mode,
            client_collation: self.collations.map_or(CLIENT_COLLATION, |collations| collations[0]),
        }
    }
}

/// One thing to do on the target. At most one step of a statement is `Execute` or `Rename`, and it is the first; all others may be
/// done twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DdlStep {
    /// Run the statement's text; it gives this table another definition.
    Execute {
        table: TableName,
    },
    Rename {
        /// From, to; one after the other in one statement.
        pairs: Vec<(TableName, TableName)>,
        /// The names replicated tables have before and after; None: outside of the job.
        moved: Vec<(TableName, Option<TableName>)>,
    },
    /// The table goes, and leaves the job until it is made again.
    Drop {
        table: TableName,
    },
    Truncate {
        table: TableName,
    },
    /// Whatever is there under this name goes; the table is made as the source has it by now and copied.
    Replace {
        table: TableName,
        /// How the source has it; None: not at all any more.
        by: Option<Box<Replacement>>,
    },
}

/// A table as the source had it some time after the statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    pub table: TableSchema,
    /// Everything the source had executed then: of these transactions nothing that concerns the table is to be applied any more.
    pub since: GtidSet,
    pub rows_estimate: Option<u64>,
}

/// What the target is like after the steps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DdlOutcome {
    /// Definitions of the tables that `Execute` and `Rename` gave another, under their names now.
    pub tables: Vec<TableSchema>,
    /// Tables that were emptied because their copy cannot go on where it was.
    pub emptied: Vec<TableName>,
    /// A table that came with the statement is not copied: the target has its rows, or gets all of them from the stream.
    pub needs_no_copy: bool,
}

/// Progress once the statement is done: its transaction, the tables and the copy.
pub fn progress_after(mut progress: Progress, ddl: &Ddl, outcome: &DdlOutcome) -> Progress {
    progress.executed.add(&ddl.gtid);
    progress.position = ddl.position.clone();
    for step in &ddl.steps {
        match step {
            DdlStep::Execute { .. } | DdlStep::Truncate { .. } => {}
            DdlStep::Rename { pairs, moved } => {
                rename(&mut progress, moved);
                rename_parents(&mut progress, pairs);
            }
            DdlStep::Drop { table } => forget(&mut progress, table),
            DdlStep::Replace { table, by } => {
                forget(&mut progress, table);
                if let Some(by) = by {
                    progress.tables.push(by.table.clone());
                    if outcome.needs_no_copy {
                        continue;
                    }
                    let row = CopyRow::begun(table.clone(), by.rows_estimate);
                    progress.copy.push(CopyRow {
                        since: by.since.clone(),
                        ..row
                    });
                }
            }
        }
    }
    for table in &outcome.tables {
        if let Some(known) = progress.tables.iter_mut().find(|known| known.name == table.name) {
            known.clone_from(table);
        }
    }
    for row in &mut progress.copy {
        if outcome.emptied.contains(&row.table) {
            (row.cursor, row.rows, row.is_done) = (None, 0, false);
        }
    }
    progress
}

fn forget(progress: &mut Progress, name: &TableName) {
    progress.tables.retain(|table| table.name != *name);
    progress.copy.retain(|row| row.table != *name);
}

/// All at once: names may be exchanged.
fn rename(progress: &mut Progress, moved: &[(TableName, Option<TableName>)]) {
    let after = |name: &TableName| moved.iter().find(|(from, _)| from == name).map(|(_, to)| to.clone());
    let goes = |name: &TableName| after(name) == Some(None);
    progress.tables.retain(|table| !goes(&table.name));
    progress.copy.retain(|row| !goes(&row.table));
    let names = progress.tables.iter_mut().map(|table| &mut table.name);
    for name in names.chain(progress.copy.iter_mut().map(|row| &mut row.table)) {
        if let Some(Some(to)) = after(name) {
            *name = to;
        }
    }
}

/// Foreign keys follow the table they refer to, also out of the job.
fn rename_parents(progress: &mut Progress, pairs: &[(TableName, TableName)]) {
    let cascades = progress.tables.iter_mut().flat_map(|table| &mut table.cascades);
    for parent in cascades.map(|cascade| &mut cascade.parent) {
        for (from, to) in pairs {
            if parent == from {
                parent.clone_from(to);
            }
        }
    }
}

/// A copy of the first cannot go on as one of the second where it was: the keys are others, or other bytes.
pub fn has_other_key(before: &TableSchema, after: &TableSchema) -> bool {
    let key = |table: &TableSchema| {
        table.key.as_ref().map(|key| {
            let column = |at: &usize| {
                let column = &table.columns[*at];
                // A name that only one of the two has is that of a column that was renamed.
                let is_in = |other: &TableSchema| other.columns.iter().any(|other| other.name == column.name);
                let name = (is_in(before) && is_in(after)).then(|| column.name.clone());
                (name, column.kind.clone(), column.collation.clone())
            };
            key.columns.iter().map(column).collect::<Vec<_>>()
        })
    };
    key(before) != key(after) || before.key.is_none()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;
    use crate::core::table::schema::{Column, ColumnKind};

    fn name(table: &str) -> TableName {
        TableName::new("s", table)
    }

    fn table(of: &str, columns: usize) -> TableSchema {
        TableSchema {
            name: name(of),
            ..table_of(vec![ColumnKind::INT; columns], 1)
        }
    }

    fn progress(tables: &[&str]) -> Progress {
        Progress {
            tables: tables.iter().map(|of| table(of, 1)).collect(),
            copy: tables.iter().map(|of| CopyRow::begun(name(of), None)).collect(),
            ..Progress::default()
        }
    }

    pub(crate) fn ddl(steps: Vec<DdlStep>) -> Ddl {
        Ddl {
            author: None,
            resolution: None,
            gtid: "11111111-1111-1111-1111-111111111111:7".parse().unwrap(),
            commit_us: 1,
            position: BinlogPosition::default(),
            statement: b"x".to_vec(),
            session: DdlSession::default(),
            kind: DdlKind::AlterTable,
            steps,
            schemas: BTreeMap::new(),
            indexes: None,
            origin: Origin::default(),
        }
    }

    fn names(progress: &Progress) -> Vec<&str> {
        assert!(
            progress
                .copy
                .iter()
                .all(|row| progress.tables.iter().any(|table| table.name == row.table)),
            "a copy row without a table: {progress:?}"
        );
        progress.tables.iter().map(|table| table.name.table.as_str()).collect()
    }

    #[test]
    fn a_key_of_other_columns_is_another_key_although_its_types_are_the_same() {
        let keyed = |names: [&str; 2]| {
            TableSchema::new(
                TableName::new("s", "t"),
                names.map(|name| Column::new(name, ColumnKind::Year)).to_vec(),
                1,
            )
        };
        assert!(has_other_key(&keyed(["a", "b"]), &keyed(["b", "a"])));
        assert!(!has_other_key(&keyed(["a", "b"]), &keyed(["renamed", "b"])));
    }

    #[test]
    fn names_that_are_exchanged_keep_their_definitions_and_copies_apart() {
        let mut before = progress(&["a", "b", "c"]);
        before.copy[0].rows = 5;
        let moved = vec![(name("a"), Some(name("b"))), (name("b"), Some(name("a"))), (name("c"), None)];
        let pairs = vec![
            (name("a"), name("tmp")),
            (name("b"), name("a")),
            (name("tmp"), name("b")),
            (name("c"), name("x")),
        ];
        let refers_to = |parent: &str| crate::core::table::schema::Cascade {
            constraint: "fk".into(),
            parent: name(parent),
            columns: vec!["id".into()],
            is_unlogged: true,
        };
        before.tables[0].cascades = vec![refers_to("a"), refers_to("c")];
        let outcome = DdlOutcome {
            tables: vec![table("a", 3)],
            ..DdlOutcome::default()
        };
        let after = progress_after(before, &ddl(vec![DdlStep::Rename { pairs, moved }]), &outcome);
        assert_eq!(names(&after), ["b", "a"]);
        assert_eq!((after.copy[0].table.clone(), after.copy[0].rows), (name("b"), 5));
        assert_eq!((after.tables[0].columns.len(), after.tables[1].columns.len()), (1, 3));
        assert_eq!(after.tables[0].cascades, [refers_to("b"), refers_to("x")]);
        assert_eq!(after.executed.to_string(), "11111111-1111-1111-1111-111111111111:7");
    }

    #[test]
    fn a_replaced_table_is_copied_again_and_a_dropped_one_is_forgotten() {
        let mut before = progress(&["a", "b"]);
        before.copy[0].is_done = true;
        let since = GtidSet::parse("11111111-1111-1111-1111-111111111111:1-9").unwrap();
        let by = Replacement {
            table: table("a", 4),
            since: since.clone(),
            rows_estimate: Some(3),
        };
        let steps = vec![
            DdlStep::Drop { table: name("b") },
            DdlStep::Replace {
                table: name("a"),
                by: Some(Box::new(by)),
            },
        ];
        let after = progress_after(before, &ddl(steps), &DdlOutcome::default());
        assert_eq!(names(&after), ["a"]);
        assert_eq!((after.copy[0].is_done, &after.copy[0].since), (false, &since));
        assert_eq!(after.tables[0].columns.len(), 4);
    }

    #[test]
    fn a_copy_goes_on_unless_its_key_is_another() {
        let wide = TableSchema {
            columns: table("a", 2).columns,
            ..table("a", 1)
        };
        assert!(!has_other_key(&table("a", 1), &wide));
        let mut unsigned = table("a", 1);
        unsigned.columns[0].kind = ColumnKind::Int {
            bytes: 4,
            unsigned: true,
        };
        assert!(has_other_key(&table("a", 1), &unsigned));
        assert!(has_other_key(
            &TableSchema {
                key: None,
                ..table("a", 1)
            },
            &table("a", 1)
        ));
    }
}
