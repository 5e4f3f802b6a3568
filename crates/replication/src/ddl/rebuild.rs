//! Decides whether the target rebuilds a table while an online schema change tool does so on the source
//! (docs/algorithms/ddl.md#rebuild).
//!
//! `peer_mysql::sink::ddl::online_changes` carries the decisions out.

use peer_schema::definition::compare::matching_check;
use peer_schema::definition::{DdlSession, TableDefinition};
use peer_schema::sql::name::{TableName, is_same_name};
use peer_schema::table::{Column, ColumnKind, SourceTable};
use peer_schema::table::{TableAttributes, TargetRole};

use crate::ddl::online_change::swap_intent;
use crate::ddl::takeover::definition_hash;
use crate::stream::transaction_set::SourceId;
use crate::stream::{
    BinlogPosition, Ddl, DdlKind, DdlResolution, DdlStep, GhostTable, Origin, Progress, RebuildPhase, TableRebuild, TransactionId,
};

/// A running online schema change of a table that is complete on the target, and whose contract allows a rebuild.
#[derive(Clone, Copy, Debug)]
pub struct RunningChange<'a> {
    pub ghost: &'a GhostTable,
    pub table: &'a SourceTable,
}

impl<'a> RunningChange<'a> {
    /// Returns at most one change for each table, which is that of its newest ghost table.
    pub fn all(progress: &'a Progress) -> Vec<Self> {
        let mut changes: Vec<Self> = Vec::new();
        for ghost in progress.catalog.ghosts().iter().rev() {
            let name = &ghost.original;
            if ghost.tool.is_none() || ghost.is_outdated || changes.iter().any(|change| change.table.name == *name) {
                continue;
            }
            let Some(table) = progress.tables.iter().find(|table| table.name == *name) else {
                continue;
            };
            let is_complete = progress.copy.iter().all(|row| row.table != *name || row.is_complete());
            let attributes = TableAttributes::of(table);
            if is_complete && !table.state.is_staged && attributes.mirrors_source() && attributes.target == TargetRole::Replica {
                changes.push(Self { ghost, table });
            }
        }
        changes
    }

    /// Whether `rebuild` has a table for this change, with the ghost table's present definition.
    pub fn is_served_by(self, rebuild: &TableRebuild) -> bool {
        rebuild.table == self.table.name
            && rebuild.target == *self.table.target_name()
            && rebuild.phase != RebuildPhase::Unusable
            && rebuild.ghost_hash == ghost_hash(self.ghost)
    }

    /// Returns the schema change with which the tool is expected to end. It has no place in the binary log, and serves only for planning.
    pub fn expected_swap(self) -> Ddl {
        let Self { ghost, table } = self;
        let intent = swap_intent(ghost, table);
        let after = SourceTable {
            mask_fingerprint: table.mask_fingerprint.clone(),
            ..ghost.definition.renamed(&table.name)
        };
        Ddl {
            gtid: TransactionId {
                source: SourceId::Log(String::new()),
                number: 1,
                padding: (0, 0),
            },
            commit_us: 0,
            position: BinlogPosition::default(),
            statement: Vec::new(),
            session: DdlSession {
                server: after.definition.server,
                ..DdlSession::default()
            },
            kind: if intent.dropped_columns.is_empty() {
                DdlKind::AlterTable
            } else {
                DdlKind::DropColumn
            },
            steps: vec![DdlStep::Swap {
                table: table.name.clone(),
                ghost: ghost.definition.name.clone(),
            }],
            executed_text: None,
            schema_collation: None,
            has_unlogged_cascades: false,
            ghost_rows: None,
            intent,
            origin: Origin::default(),
            author: None,
            resolution: Some(DdlResolution::Known(Some(Box::new(after)))),
        }
    }
}

/// Identifies a ghost table's definition, apart from its foreign keys, which the rebuilt table gets only at the swap.
pub fn ghost_hash(ghost: &GhostTable) -> String {
    definition_hash(&TableDefinition {
        foreign_keys: Vec::new(),
        ..TableDefinition::clone(&ghost.definition.definition)
    })
}

/// The definitions of a target table that is to be rebuilt, all translated for the target.
#[derive(Clone, Copy, Debug)]
pub struct RebuildDefinitions<'a> {
    pub name: &'a TableName,
    /// The definition that the job has given the table.
    pub before: &'a TableDefinition,
    /// The definition that the table really has.
    pub current: &'a TableDefinition,
    pub after: &'a TableDefinition,
}

impl RebuildDefinitions<'_> {
    /// Returns why a second table cannot be kept equal to this one by repeating each write by its key; `None` if it can.
    pub fn obstacle(self) -> Option<&'static str> {
        let Self {
            name,
            before,
            current,
            after,
        } = self;
        let is_own_key = |key| before.foreign_keys.iter().any(|own| own.is_equivalent(key));
        let is_own_check = |check| matching_check(check, &before.checks).is_some();
        let has_cascades = |table: &TableDefinition| table.foreign_keys.iter().any(|key| key.cascades() || key.parent == *name);
        if !have_like_keys(before, current, |old, new| old == new) || !have_like_keys(before, after, compare_alike) {
            Some("the table has no key, or its key changes")
        } else if has_cascades(before) || has_cascades(after) {
            Some("the table has a cascading or self-referencing foreign key")
        } else if !current.foreign_keys.iter().all(is_own_key) || !current.checks.iter().all(is_own_check) {
            Some("the table has a constraint that only the target has")
        } else if current.zoned_columns().chain(after.zoned_columns()).next().is_some() {
            Some("a generated column depends on the time zone")
        } else {
            None
        }
    }

    /// Whether the change may have to read every row. Removing indexes and constraints never does.
    pub(crate) fn may_read_rows(self) -> bool {
        let Self { before, after, .. } = self;
        before.columns != after.columns
            || before.options != after.options
            || before.partitioning != after.partitioning
            || after.indexes.iter().any(|index| !before.indexes.contains(index))
            || after
                .checks
                .iter()
                .any(|check| matching_check(check, &before.checks).is_none())
    }

    /// Returns `after` with constraint names that the table `rebuilt` can have next to the live table. Names that the server has derived
    /// from the table's name follow it when it is renamed. Any other name that is taken gets a leading underscore, as with
    /// pt-online-schema-change.
    pub fn for_rebuilt_table(self, rebuilt: &TableName) -> TableDefinition {
        let mut table = self.after.clone();
        table.rename_constraints(&self.name.table, &rebuilt.table);
        // In MariaDB, the name of a check is unique only in its table.
        let is_mariadb = self.current.server.is_mariadb();
        let checks = table.checks.iter_mut().filter(|_| !is_mariadb).map(|check| &mut check.name);
        for name in table.foreign_keys.iter_mut().map(|key| &mut key.name).chain(checks) {
            while self.current.constraint_names().any(|taken| is_same_name(taken, name)) {
                name.insert(0, '_');
            }
        }
        table
    }
}

/// Whether both tables find their rows by the same index, with columns of the same names and collations whose types satisfy `are_alike`.
fn have_like_keys(one: &TableDefinition, other: &TableDefinition, are_alike: fn(&ColumnKind, &ColumnKind) -> bool) -> bool {
    let (Some(key), Some(other_key)) = (one.row_key(), other.row_key()) else {
        return false;
    };
    let is_alike = |name| {
        let columns = one.column(name).map(Column::from).zip(other.column(name).map(Column::from));
        columns.is_some_and(|(old, new)| old.collation == new.collation && are_alike(&old.kind, &new.kind))
    };
    key.name == other_key.name && key.parts == other_key.parts && key.columns().all(is_alike)
}

/// Whether values that fit both types have the same order in both.
fn compare_alike(old: &ColumnKind, new: &ColumnKind) -> bool {
    use ColumnKind::{Int, VarBinary, VarChar};
    old == new
        || matches!(
            (old, new),
            (Int { .. }, Int { .. }) | (VarChar { .. }, VarChar { .. }) | (VarBinary { .. }, VarBinary { .. })
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::CopyRow;
    use crate::stream::catalog::OnlineTool;

    const PLAIN: &str = "id int NOT NULL, v int, PRIMARY KEY (id)";

    fn table(columns: &str) -> TableDefinition {
        TableDefinition::parse(&format!("CREATE TABLE t ({columns})"), "s").unwrap()
    }

    fn judge<T>([before, current, after]: [&str; 3], question: impl FnOnce(RebuildDefinitions<'_>) -> T) -> T {
        question(RebuildDefinitions {
            name: &TableName::new("s", "t"),
            before: &table(before),
            current: &table(current),
            after: &table(after),
        })
    }

    fn is_possible(before: &str, after: &str) -> bool {
        judge([before, before, after], |definitions| definitions.obstacle().is_none())
    }

    #[test]
    fn key_may_only_change_its_size() {
        assert!(is_possible(PLAIN, "id bigint NOT NULL, v bigint, PRIMARY KEY (id)"));
        assert!(is_possible(
            "id varchar(9) NOT NULL, PRIMARY KEY (id)",
            "id varchar(99) NOT NULL, PRIMARY KEY (id)"
        ));
        assert!(!is_possible(PLAIN, "id varchar(9) NOT NULL, v int, PRIMARY KEY (id)"));
        assert!(!is_possible(PLAIN, "id int NOT NULL, v int NOT NULL, PRIMARY KEY (id, v)"));
        assert!(!is_possible("id int", "id bigint"));
        assert!(!is_possible(
            "id varchar(9) COLLATE utf8mb4_bin NOT NULL, PRIMARY KEY (id)",
            "id varchar(9) COLLATE utf8mb4_general_ci NOT NULL, PRIMARY KEY (id)"
        ));
    }

    #[test]
    fn rows_that_change_without_a_key_prevent_a_rebuild() {
        let child = |parent, action| format!("{PLAIN}, CONSTRAINT k FOREIGN KEY (v) REFERENCES {parent} (id) ON DELETE {action}");
        for (definition, expected) in [
            (child("p", "RESTRICT"), true),
            (child("p", "CASCADE"), false),
            (child("p", "SET NULL"), false),
            (child("t", "RESTRICT"), false),
        ] {
            assert_eq!(is_possible(&definition, &definition), expected, "{definition}");
        }
    }

    #[test]
    fn constraint_of_the_target_prevents_a_rebuild_but_an_index_does_not() {
        let obstacle = |more: &str| {
            judge([PLAIN, &format!("{PLAIN}, {more}"), PLAIN], |definitions| {
                definitions.obstacle()
            })
        };
        assert!(obstacle("CONSTRAINT c CHECK (v > 0)").is_some());
        assert!(obstacle("CONSTRAINT k FOREIGN KEY (v) REFERENCES p (id)").is_some());
        assert_eq!(obstacle("KEY (v)"), None);
    }

    #[test]
    fn dropping_an_index_reads_no_rows() {
        let indexed = format!("{PLAIN}, KEY (v)");
        assert!(!judge([&indexed, &indexed, PLAIN], |definitions| definitions.may_read_rows()));
        assert!(judge([PLAIN, PLAIN, &indexed], |definitions| definitions.may_read_rows()));
    }

    #[test]
    fn rebuilt_table_avoids_the_constraint_names_of_the_live_table() {
        let columns = format!("{PLAIN}, CONSTRAINT c CHECK (v > 0), CONSTRAINT t_chk_1 CHECK (v < 9)");
        let rebuilt = judge([&columns; 3], |definitions| {
            definitions.for_rebuilt_table(&TableName::new("s", "w"))
        });
        assert_eq!(rebuilt.constraint_names().collect::<Vec<_>>(), ["_c", "w_chk_1"]);
    }

    #[test]
    fn change_is_running_only_with_a_tool_and_a_complete_table() {
        let original = SourceTable::defined(TableName::new("s", "t"), table(PLAIN));
        let count = |tool, is_outdated, is_done| {
            let mut progress = Progress {
                tables: vec![original.clone()],
                copy: vec![CopyRow {
                    is_done,
                    ..CopyRow::started(original.name.clone(), None)
                }],
                ..Progress::default()
            };
            progress.catalog.add_ghost(GhostTable {
                definition: original.renamed(&TableName::new("s", "_t_gho")),
                original: original.name.clone(),
                tool,
                touched_columns: Vec::new(),
                alterations: Vec::new(),
                is_outdated,
                is_original_gone: false,
            });
            RunningChange::all(&progress).len()
        };
        assert_eq!(count(Some(OnlineTool::GhOst), false, true), 1);
        assert_eq!(count(None, false, true), 0);
        assert_eq!(count(Some(OnlineTool::GhOst), true, true), 0);
        assert_eq!(count(Some(OnlineTool::GhOst), false, false), 0);
    }
}
