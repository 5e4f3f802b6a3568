//! A schema change in the stream: one source transaction, and the steps that the job must perform for it.
//!
//! `peer_mysql::source::binlog::assembler` builds it with `ddl::ddl_plan`, `peer_mysql::stages::ddl_item` completes it, and the sink
//! carries it out. `ddl::outcome` computes the progress after it.

use peer_schema::definition::{ChangeIntent, DdlSession};
use peer_schema::printable::one_line;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use serde::{Deserialize, Serialize};

use crate::diagnostic::redactable::Redactable;
use crate::stream::binlog_position::BinlogPosition;
use crate::stream::catalog::CatalogChange;
use crate::stream::log_details::LogAuthor;
use crate::stream::origin::Origin;
use crate::stream::progress::CopyRow;
use crate::stream::transaction_set::{TransactionId, TransactionSet};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ddl {
    pub gtid: TransactionId,
    /// Original commit time on the source, microseconds since the epoch.
    pub commit_us: u64,
    /// The binlog position at which the transaction ends.
    pub position: BinlogPosition,
    /// The statement text in the client's character set. Omitted from the JSON because it may not be UTF-8.
    #[serde(skip)]
    pub statement: Vec<u8>,
    pub session: DdlSession,
    /// The kind of statement, as named in `on_ddl`.
    pub kind: DdlKind,
    /// The steps to execute, in order.
    pub steps: Vec<DdlStep>,
    /// The statement in the form that the source executed. Set only if `statement` holds the original text instead, because the
    /// sink publishes that text. This field is not sent to the sink.
    #[serde(skip)]
    pub executed_text: Option<Vec<u8>>,
    /// The default collation, at this position in the log, of the schema that contains the created or altered table.
    pub schema_collation: Option<String>,
    /// Whether the source omits rows changed by foreign key cascades from its binlog.
    pub has_unlogged_cascades: bool,
    /// For `DdlStep::Swap`: how many rows the log shows being written to the ghost table. `None` if not all were counted.
    pub ghost_rows: Option<u64>,
    /// What the statement does beyond the definition in `resolution`.
    pub intent: ChangeIntent,
    /// The servers that the statement passed through before the source.
    pub origin: Origin,
    /// Who executed the statement. `None` unless the sink publishes this.
    pub author: Option<LogAuthor>,
    /// The resulting table definition, which the source task computes. `None` until it has done so.
    pub resolution: Option<DdlResolution>,
}

/// Returns the start of a statement, on one line.
fn excerpt(statement: &[u8]) -> Redactable {
    let text = String::from_utf8_lossy(&statement[..statement.len().min(800)]);
    let text: String = text.chars().take(200).collect();
    Redactable::sensitive(one_line(&text))
}

/// A kind of change, as job.toml names it.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::EnumString,
    strum::IntoStaticStr,
    strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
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
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the job can skip this kind of statement and still know which table each row belongs to.
    pub(crate) fn can_be_skipped(self) -> bool {
        self != Self::RenameTable
    }
}

/// The definition that a statement gives its table or ghost table (docs/algorithms/ddl.md#definitions).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DdlResolution {
    /// `None` if the statement defines no table.
    Known(Option<Box<SourceTable>>),
    /// The statement could not be interpreted. Instead, the steps copy this table again. A Kafka job waits for an operator first.
    Unknown(TableName),
}

impl Ddl {
    /// Returns the tables whose later changes the job would not apply to their target tables, each with the definition that replaces it.
    /// That includes a table that is dropped by another statement than `DROP`.
    pub fn gaps(&self) -> impl Iterator<Item = (&TableName, Option<&SourceTable>)> {
        let statement = TransactionSet::from_iter([self.gtid.clone()]);
        let is_drop = matches!(self.kind, DdlKind::DropTable | DdlKind::DropDatabase);
        self.steps.iter().filter_map(move |step| match step {
            DdlStep::Replace { table, by: Some(by) } if !by.since.is_subset_of(&statement) => Some((table, Some(&by.table))),
            DdlStep::Replace { table, by: None } | DdlStep::Drop { table } if !is_drop => Some((table, None)),
            _ => None,
        })
    }

    /// The statement for display: one line of at most 200 characters.
    pub fn excerpt(&self) -> Redactable {
        excerpt(&self.statement)
    }

    /// A short description, such as `ALTER TABLE shop.orders`. If the statement does not concern a single table, the start of its
    /// text.
    pub fn headline(&self) -> Redactable {
        let (verb, table) = match self.steps.first() {
            Some(DdlStep::Execute { table, .. }) => ("ALTER TABLE", table),
            Some(DdlStep::Create { table, .. }) => ("CREATE TABLE", table),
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

    /// Whether the statement only prepares for later statements. Such a statement is not subject to `on_ddl` and is not
    /// published.
    pub fn is_preparatory(&self) -> bool {
        self.steps
            .iter()
            .all(|step| matches!(step, DdlStep::Catalog(_) | DdlStep::Repoint { .. }))
    }

    /// Whether row changes follow this statement in the same transaction. If so, the GTID is committed with those rows, not
    /// with the table definition.
    pub fn has_rows(&self) -> bool {
        matches!(self.steps.last(), Some(DdlStep::Create { has_rows: true, .. }))
    }

    /// Turns a `CREATE TABLE` into a note that the table was skipped. Any other statement is left as it is.
    pub fn skip_creation(&mut self) {
        if self.kind == DdlKind::CreateTable
            && let Some(step) = self.steps.last_mut()
            && let DdlStep::Create { table, .. } | DdlStep::Replace { table, .. } = step
        {
            *step = DdlStep::Catalog(CatalogChange::Skipped { table: table.clone() });
        }
    }

    /// Returns the table or ghost table that the text of the statement creates or alters.
    pub fn defined_table(&self) -> Option<&TableName> {
        self.steps.iter().find_map(|step| match step {
            DdlStep::Create { table, .. } | DdlStep::Execute { table, .. } | DdlStep::Exchange { table, .. } => Some(table),
            DdlStep::Catalog(CatalogChange::GhostCreated { ghost, .. } | CatalogChange::GhostAltered { ghost }) => Some(ghost),
            _ => None,
        })
    }

    /// Returns the table that an online schema change tool replaces with this statement.
    pub fn swapped_table(&self) -> Option<&TableName> {
        match self.steps.last()? {
            DdlStep::Swap { table, .. } => Some(table),
            _ => None,
        }
    }

    /// Returns the definition that the statement gives its table or ghost table, if it is known.
    pub fn resolved_table(&self) -> Option<&SourceTable> {
        match &self.resolution {
            Some(DdlResolution::Known(table)) => table.as_deref(),
            _ => None,
        }
    }

    /// Whether this statement must wait until the table's deferred indexes are built. Even a statement that drops the table
    /// must wait if the build may be running.
    pub fn needs_indexes(&self, copy: &CopyRow) -> bool {
        let table = &copy.table;
        self.steps.iter().any(|step| match step {
            // Stale rows may still violate the unique keys.
            _ if copy.is_resyncing() => false,
            DdlStep::Drop { .. } | DdlStep::Truncate { .. } | DdlStep::Replace { .. } | DdlStep::Recopy { .. } => {
                copy.is_done && step.tables().contains(&table)
            }
            _ => step.tables().contains(&table),
        })
    }
}

/// One effect of a statement on the job. A statement has at most one step that alters a table, and at most one step that
/// renames tables. All other steps can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DdlStep {
    /// The statement creates this table. `like` is the replicated table whose definition it copies.
    Create {
        table: TableName,
        like: Option<TableName>,
        has_rows: bool,
    },
    /// The statement alters this table.
    Execute {
        table: TableName,
    },
    /// The statement exchanges the rows of a partition of `table` with those of `with`.
    Exchange {
        table: TableName,
        partition: String,
        with: TableName,
    },
    /// A ghost table replaces the table.
    Swap {
        table: TableName,
        ghost: TableName,
    },
    /// The table must be copied again: its definition is unchanged, but it has rows that do not appear in the log.
    Recopy {
        table: TableName,
    },
    /// Updates foreign keys after their parent tables were renamed on the source but not on the target. The target skips the
    /// rename if it replaces the table or does not have it. The (from, to) pairs apply simultaneously.
    Repoint {
        pairs: Vec<(TableName, TableName)>,
    },
    /// The default collation changes for a schema that contains replicated tables.
    AlterSchema {
        schema: String,
        collation: String,
    },
    Catalog(CatalogChange),
    Rename {
        /// The (from, to) pairs, applied in sequence within one statement.
        pairs: Vec<(TableName, TableName)>,
        /// The name of each replicated table before and after the statement. `None` means that the new name is outside the
        /// job's scope.
        moved: Vec<(TableName, Option<TableName>)>,
    },
    /// The table is dropped, and leaves the job until it is recreated.
    Drop {
        table: TableName,
    },
    Truncate {
        table: TableName,
    },
    /// Another table, whose definition is not in the log, is renamed to this name. It is copied from the source in its
    /// current state.
    Replace {
        table: TableName,
        /// The table's current state on the source; `None` if it no longer exists.
        by: Option<Box<Replacement>>,
    },
}

impl DdlStep {
    /// Returns the tables of the job that the step reads or changes, under their names before the statement.
    pub fn tables(&self) -> Vec<&TableName> {
        match self {
            Self::Create { table, like, .. } => [table].into_iter().chain(like).collect(),
            Self::Repoint { pairs } => pairs.iter().map(|(from, _)| from).collect(),
            Self::Exchange { table, with, .. } => vec![table, with],
            Self::Rename { moved, .. } => moved.iter().map(|(from, _)| from).collect(),
            Self::Execute { table, .. }
            | Self::Swap { table, .. }
            | Self::Recopy { table }
            | Self::Drop { table }
            | Self::Truncate { table }
            | Self::Replace { table, .. } => vec![table],
            Self::Catalog(CatalogChange::GhostCreated { like, .. }) => like.iter().collect(),
            Self::Catalog(_) | Self::AlterSchema { .. } => Vec::new(),
        }
    }
}

/// A table as the source had it some time after the statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    pub table: SourceTable,
    /// The transactions whose changes to the table must not be applied, because they may use an older definition.
    pub since: TransactionSet,
    pub rows_estimate: Option<u64>,
}

/// Whether the key's columns or their encoding differ between `before` and `after`. If so, a copy that started under `before`
/// cannot resume under `after`. Always true for a keyless table.
pub fn key_differs(before: &SourceTable, after: &SourceTable) -> bool {
    let key = |table: &SourceTable| {
        table.key.as_ref().map(|key| {
            let column = |at: &usize| {
                let column = &table.columns[*at];
                // A name that occurs in only one of the two definitions belongs to a renamed column, so leave it out of the
                // comparison.
                let is_in = |other: &SourceTable| other.columns.iter().any(|other| other.name == column.name);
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
    use peer_schema::fixtures::table_of;
    use peer_schema::table::{Column, ColumnKind, TableSchema};

    use super::*;

    fn name(table: &str) -> TableName {
        TableName::new("s", table)
    }

    fn table(of: &str, columns: usize) -> SourceTable {
        SourceTable::from(TableSchema {
            name: name(of),
            ..table_of(vec![ColumnKind::INT; columns], 1)
        })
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
            executed_text: None,
            schema_collation: None,
            has_unlogged_cascades: false,
            ghost_rows: None,
            intent: ChangeIntent::default(),
            origin: Origin::default(),
        }
    }

    #[test]
    fn replacing_a_key_column_counts_as_a_key_change() {
        let keyed = |names: [&str; 2]| {
            SourceTable::from(TableSchema::new(
                TableName::new("s", "t"),
                names.map(|name| Column::new(name, ColumnKind::Year)).to_vec(),
                1,
            ))
        };
        assert!(key_differs(&keyed(["a", "b"]), &keyed(["b", "a"])));
        assert!(!key_differs(&keyed(["a", "b"]), &keyed(["renamed", "b"])));
    }

    #[test]
    fn copy_continues_unless_key_changes() {
        let wide = SourceTable::from(TableSchema {
            columns: table("a", 2).columns.clone(),
            ..TableSchema::clone(&table("a", 1))
        });
        assert!(!key_differs(&table("a", 1), &wide));
        let mut unsigned = table("a", 1);
        unsigned.columns[0].kind = ColumnKind::Int {
            bytes: 4,
            unsigned: true,
        };
        assert!(key_differs(&table("a", 1), &unsigned));
        assert!(key_differs(
            &SourceTable::from(TableSchema {
                key: None,
                ..TableSchema::clone(&table("a", 1))
            }),
            &table("a", 1)
        ));
    }
}
