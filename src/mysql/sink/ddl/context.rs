//! The job state shared by the steps of one schema change, and the translation of names between source and target.

use crate::core::ddl::outcome::DdlOutcome;
use crate::core::ddl::rewrite::{self, Engine, NameRole};
use crate::core::fault::Fault;
use crate::core::ids::JobId;
use crate::core::redactable::redactable;
use crate::core::scope::protected_schemas::ProtectedSchemas;
use crate::core::scope::selection::SelectedTable;
use crate::core::scope::selector::TableSelector;
use crate::core::scope::table_map::with_map;
use crate::core::stream::schema_change::{Ddl, DdlSession};
use crate::core::table::foreign_index::implicit_indexes;
use crate::core::table::mapping::staging_name;
use crate::core::table::schema::{TableName, TableSchema};
use crate::core::table::{foreign_key, reshape};
use crate::mysql::error::Error;
use crate::mysql::schema::inspect;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::ddl_session;
use crate::mysql::sink::tables::shared::{self, SharedTableWriter};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DdlMode {
    Apply,
    /// The target is left unchanged, and later rows include only the columns that both sides have.
    Skip,
    /// The statement originated on this target and was replicated to the source, so only the stored definitions need to change.
    Returning,
}

#[derive(Debug)]
pub(super) struct DdlContext {
    pub meta: Meta,
    pub job: JobId,
    pub protected: ProtectedSchemas,
    pub wanted: TableSelector,
    /// The schema change, with its statement rewritten to be self-contained (`core::ddl::rewrite`).
    pub ddl: Ddl,
    pub mode: DdlMode,
    /// The storage engine that the created or altered table has on the source after the statement.
    pub engine: Engine,
    /// Whether applications also write to the target. If so, the target's tables may have changes that the source has not
    /// received yet.
    pub has_loop_guard: bool,
    /// The state of the tables after the steps executed so far.
    pub outcome: DdlOutcome,
}

/// A statement for the target, with the session to run it in.
#[derive(Debug)]
pub(super) struct TargetStatement {
    pub text: Vec<u8>,
    pub session: DdlSession,
    /// The parent tables that the statement references, as pairs of source name and target name.
    pub parents: Vec<(TableName, TableName)>,
}

impl DdlContext {
    pub(super) fn known(&self, name: &TableName) -> Result<&TableSchema, Error> {
        self.outcome.table(name).ok_or_else(|| self.unknown(name))
    }

    pub(super) fn chosen(&self, name: &TableName) -> Result<SelectedTable, Error> {
        self.wanted.choice(name).ok_or_else(|| self.unknown(name))
    }

    /// Returns the other source tables that are replicated into the same target table.
    pub(super) async fn other_writers(
        &self,
        session: &mut Session,
        name: &TableName,
        target: &TableName,
    ) -> Result<Vec<SharedTableWriter>, Error> {
        let tables: Vec<&TableSchema> = self.outcome.tables().filter(|table| table.name != *name).collect();
        shared::writers_of(session, &self.meta, &self.job, tables.into_iter(), target).await
    }

    /// Fails if the target table also contains rows from other writers. Such a table must not be dropped, emptied, renamed or
    /// reloaded.
    pub(super) async fn require_sole_writer(&self, session: &mut Session, table: &TableSchema) -> Result<(), Error> {
        let tables: Vec<TableSchema> = self.outcome.tables().cloned().collect();
        let other = shared::other_owner(session, &self.meta, &self.job, &tables, table).await?;
        // In two-way replication, a filtered table counts as shared, because the target's own site writes the rows outside the
        // filter.
        if self.has_loop_guard && (other.is_some() || table.map.as_ref().is_some_and(|map| map.filter.is_some())) {
            return Err(shared::two_way_table_error(&self.ddl, table));
        }
        other.map_or(Ok(()), |other| Err(shared::shared_table_error(&self.ddl, table, &other)))
    }

    /// Whether the source's statements can run on the target table. They can if the table name, the columns and the foreign keys
    /// are the same on both sides.
    pub(super) fn has_source_layout(table: &TableSchema) -> bool {
        table.map.as_ref().is_none_or(|map| {
            map.to.table == table.name.table && map.columns.is_empty() && foreign_key::parents(table).len() == map.parents.len()
        })
    }

    /// Returns the source's statement with the target's names; `None` if it adds a foreign key that the target cannot have.
    pub(super) fn source_statement(&self, chosen: &SelectedTable) -> Option<TargetStatement> {
        let mut parents = Vec::new();
        let mut is_changed = chosen.to != chosen.name;
        let text = rewrite::relocated(&self.ddl.statement, &self.ddl.session, &mut |name, role| {
            let known = self.outcome.table(&name);
            let new = match role {
                NameRole::Subject => Some(chosen.to.clone()),
                NameRole::Other => known.map(|table| table.target_name().clone()),
                NameRole::Parent => {
                    let parent = self.wanted.parent_on_target(chosen, &name);
                    let parent = parent.map(|parent| {
                        if known.is_some_and(|table| table.state.is_staged) {
                            staging_name(&parent)
                        } else {
                            parent
                        }
                    });
                    parents.extend(parent.clone().map(|parent| (name.clone(), parent)));
                    parent
                }
            };
            is_changed |= new.as_ref() != Some(&name);
            new
        });
        let text = if is_changed { text? } else { self.ddl.statement.clone() };
        Some(TargetStatement {
            text,
            session: self.ddl.session.clone(),
            parents,
        })
    }

    /// Rewrites the foreign keys that a generated statement adds, so that they reference the parents' staging tables. The live
    /// parent tables may still have older definitions.
    pub(super) fn with_staged_parents(&self, sql: String) -> Vec<u8> {
        let is_staged = |name: &TableName| {
            self.outcome
                .tables()
                .any(|table| table.state.is_staged && table.target_name() == name)
        };
        let text = rewrite::relocated(sql.as_bytes(), &DdlSession::default(), &mut |name, role| {
            Some(if role == NameRole::Parent && is_staged(&name) {
                staging_name(&name)
            } else {
                name
            })
        });
        text.unwrap_or_else(|| sql.into_bytes())
    }

    /// Derives the source table's definition by reading the target table. Call this only right after the source's own statement
    /// has created or altered the target table.
    pub(super) async fn read_back(
        &self,
        session: &mut Session,
        chosen: &SelectedTable,
        statement: &TargetStatement,
    ) -> Result<TableSchema, Error> {
        let found = inspect::tables(session, std::slice::from_ref(&chosen.to))
            .await?
            .pop()
            .expect("one name, one table");
        ddl_session::prepare(session).await?;
        let mut parents = statement.parents.clone();
        parents.extend(
            self.outcome
                .table(&chosen.name)
                .and_then(|before| before.map.as_ref())
                .into_iter()
                .flat_map(|map| map.parents.clone()),
        );
        let staged = self.outcome.tables().filter(|table| table.state.is_staged);
        parents.extend(staged.map(|table| (table.name.clone(), staging_name(table.target_name()))));
        let on_source = |parent: &TableName| match parents.iter().find(|(_, target)| target == parent) {
            Some((source, _)) => source.clone(),
            None if parent.schema == chosen.to.schema => TableName::new(&chosen.name.schema, &parent.table),
            None => parent.clone(),
        };
        self.completed(reshape::moved(&found, &chosen.name, on_source), &[])
    }

    /// Completes a definition read from the target with information from the source and the job. Columns in `left_out` are
    /// not replicated.
    pub(super) fn completed(&self, mut table: TableSchema, left_out: &[String]) -> Result<TableSchema, Error> {
        let before = self.outcome.table(&table.name);
        table.state = before.map(|before| before.state.clone()).unwrap_or_default();
        table.state.implicit_indexes = before.map(implicit_indexes).unwrap_or_default();
        table.state.has_other_engine = self.engine != Engine::InnoDb;
        table.schema_collation = self.ddl.schema_collation.clone().or_else(|| before?.schema_collation.clone());
        for cascade in &mut table.cascades {
            cascade.is_unlogged = self.ddl.has_unlogged_cascades;
        }
        with_map(table, &self.wanted, left_out).map_err(|faults| self.violates_rules(&faults))
    }

    pub(super) fn violates_rules(&self, faults: &[Fault]) -> Error {
        let texts: Vec<String> = faults
            .iter()
            .map(|fault| format!("{}: {}", fault.object, fault.found))
            .collect();
        self.refused(
            &texts.join("; "),
            "a table that still has every column used by `columns`, `to.columns` and `where` in its [[tables]] entry",
        )
    }

    /// Returns the error for a statement that the job's rules do not allow. The target has not been changed yet.
    pub(super) fn refused(&self, found: &str, expected: &str) -> Error {
        Error::NotReplicable {
            gtid: self.ddl.gtid.to_string(),
            found: redactable!("`{}`: {found}", self.ddl.excerpt()),
            expected: expected.into(),
            fix: "purge the job, correct its [[tables]] entries and submit it again; the table is then copied again".into(),
        }
    }

    /// Returns the error for a statement that cannot be skipped, because the target's rows would then differ from the source's.
    pub(super) fn not_skippable(&self) -> Error {
        let kind = self.ddl.kind.as_str();
        Error::NotReplicable {
            gtid: self.ddl.gtid.to_string(),
            found: redactable!(
                "`{}`, which changes the table's rows but is skipped by the job's policy",
                self.ddl.excerpt()
            ),
            expected: format!("{kind} that leaves the rows unchanged"),
            fix: format!("remove {kind} from `on_ddl` and `filter.skip`, then run `peer restart`"),
        }
    }

    /// Returns the error raised when the source replaces the contents of a table whose deleted rows are kept on the target.
    pub(super) fn archive_risk_error(&self, table: &TableSchema, reason: &str) -> Error {
        let target = table.target_name();
        Error::NotReplicable {
            gtid: self.ddl.gtid.to_string(),
            found: redactable!(
                "`{}`, while {target} keeps rows that the source has deleted, and {reason}",
                self.ddl.excerpt()
            ),
            expected: "a new copy that can be merged by key with the rows that the target has kept".into(),
            fix:
                "copy the rows that the target has kept to a backup table. Then remove the original table from the job, drop it \
                on the target, and add it to the job again"
                    .into(),
        }
    }

    /// Returns the error raised when a new table's name is already taken by a non-empty table on the target.
    pub(super) fn name_conflict(&self, target: &TableName) -> Error {
        Error::Unsuitable {
            object: format!("table {target} on the target"),
            found: redactable!("existing rows when the source ran `{}`", self.ddl.excerpt()),
            expected: "a table that is empty or does not exist".into(),
            fix: "rename or drop the table on the target, then run `peer restart`".into(),
        }
    }

    /// Returns the error for a step on an unknown table. That is a bug, because steps are planned only for known tables.
    fn unknown(&self, table: &TableName) -> Error {
        Error::Unsuitable {
            object: format!("transaction {} on the source", self.ddl.gtid),
            found: redactable!(
                "table {table} in `{}`, for which the target has no stored definition",
                self.ddl.excerpt()
            ),
            expected: "a table of the job".into(),
            fix: "this is a bug: report it with the job file".into(),
        }
    }
}
