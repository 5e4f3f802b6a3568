//! What the steps of one schema change know about the job, and the translation between the names of source and target.

use crate::core::ddl::outcome::DdlOutcome;
use crate::core::ddl::rewrite::{self, Engine, NameRole};
use crate::core::fault::Fault;
use crate::core::ids::JobId;
use crate::core::redactable::redactable;
use crate::core::scope::protected_schemas::ProtectedSchemas;
use crate::core::scope::selection::Chosen;
use crate::core::scope::table_map::with_map;
use crate::core::scope::wanted::Wanted;
use crate::core::stream::schema_change::{Ddl, DdlSession};
use crate::core::table::foreign_index::implicit_indexes;
use crate::core::table::mapping::staging_name;
use crate::core::table::schema::{TableName, TableSchema};
use crate::core::table::{foreign_key, reshape};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::shared::SharedTableWriter;
use crate::mysql::sink::tables::{ddl_session, shared};
use crate::mysql::source::schema::inspect;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DdlMode {
    Apply,
    /// The target stays as it is, and later rows travel with the columns that both sides have.
    Skip,
    /// The statement was on this target before it came to the source, so only the stored definitions change.
    Returning,
}

#[derive(Debug)]
pub(super) struct DdlContext {
    pub meta: Meta,
    pub job: JobId,
    pub protected: ProtectedSchemas,
    pub wanted: Wanted,
    /// Its statement is self-contained (`core::ddl::rewrite`).
    pub ddl: Ddl,
    pub mode: DdlMode,
    /// The source's engine of the table that the statement creates or alters, afterwards.
    pub engine: Engine,
    /// Applications write the target too. Its tables may have changes that the source has not had yet.
    pub has_loop_guard: bool,
    /// The tables as they are after the steps so far.
    pub outcome: DdlOutcome,
}

/// A statement for the target, with the session to run it in.
#[derive(Debug)]
pub(super) struct TargetStatement {
    pub text: Vec<u8>,
    pub session: DdlSession,
    /// The parents that it names, on the source and on the target.
    pub parents: Vec<(TableName, TableName)>,
}

impl DdlContext {
    pub(super) fn known(&self, name: &TableName) -> Result<&TableSchema, Error> {
        self.outcome.table(name).ok_or_else(|| self.unknown(name))
    }

    pub(super) fn chosen(&self, name: &TableName) -> Result<Chosen, Error> {
        self.wanted.choice(name).ok_or_else(|| self.unknown(name))
    }

    /// Returns the other tables that go into the same table of the target.
    pub(super) async fn other_writers(
        &self,
        session: &mut Session,
        name: &TableName,
        target: &TableName,
    ) -> Result<Vec<SharedTableWriter>, Error> {
        let tables: Vec<&TableSchema> = self.outcome.tables().filter(|table| table.name != *name).collect();
        shared::writers_of(session, &self.meta, &self.job, tables.into_iter(), target).await
    }

    /// Refuses to drop, empty, rename or refill a table of the target that also has rows of other writers.
    pub(super) async fn require_sole_writer(&self, session: &mut Session, table: &TableSchema) -> Result<(), Error> {
        let tables: Vec<TableSchema> = self.outcome.tables().cloned().collect();
        let other = shared::other_owner(session, &self.meta, &self.job, &tables, table).await?;
        // Rows outside of the filter are those of the target's own site.
        if self.has_loop_guard && (other.is_some() || table.map.as_ref().is_some_and(|map| map.filter.is_some())) {
            return Err(shared::whole_table_of_two_sites(&self.ddl, table));
        }
        other.map_or(Ok(()), |other| Err(shared::whole_table(&self.ddl, table, &other)))
    }

    /// Whether the source's statements apply to the target's table: it has the same table name, columns and foreign keys.
    pub(super) fn has_source_form(table: &TableSchema) -> bool {
        table.map.as_ref().is_none_or(|map| {
            map.to.table == table.name.table && map.columns.is_empty() && foreign_key::parents(table).len() == map.parents.len()
        })
    }

    /// Returns the source's statement with the target's names; `None` if it adds a foreign key that the target cannot have.
    pub(super) fn source_statement(&self, chosen: &Chosen) -> Option<TargetStatement> {
        let (mut parents, mut is_changed) = (Vec::new(), chosen.to != chosen.name);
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

    /// Points the foreign keys that a generated statement adds at staging tables, whose live tables may have older definitions.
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

    /// Reads the source's definition from the target's table, which the source's own statement has just created or altered.
    pub(super) async fn read_back(
        &self,
        session: &mut Session,
        chosen: &Chosen,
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

    /// Adds to a definition that was read on the target what only the source and the job know. Columns in `left_out` do not travel.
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
            "what `columns`, `to.columns` and `where` of its [[tables]] speak of",
        )
    }

    /// Returns the error for a statement that the job's rules do not allow. Nothing is done yet on the target.
    pub(super) fn refused(&self, found: &str, expected: &str) -> Error {
        Error::NotReplicable {
            gtid: self.ddl.gtid.to_string(),
            found: redactable!("`{}`: {found}", self.ddl.excerpt()),
            expected: expected.into(),
            fix: "purge the job, correct its [[tables]] and submit it again: the table is copied again".into(),
        }
    }

    /// Returns the error for a skipped statement without which the rows of the target would differ.
    pub(super) fn not_skippable(&self) -> Error {
        let kind = self.ddl.kind.as_str();
        Error::NotReplicable {
            gtid: self.ddl.gtid.to_string(),
            found: redactable!(
                "`{}`, which the policy skips and after which the table has other rows",
                self.ddl.excerpt()
            ),
            expected: format!("{kind} that leaves the rows as they are"),
            fix: format!("take {kind} out of `on_ddl` and `filter.skip`, then `peer restart`"),
        }
    }

    /// Returns the error for a table that keeps deleted rows, and whose rows the source replaces with others.
    pub(super) fn endangers_archive(&self, table: &TableSchema, reason: &str) -> Error {
        let target = table.target_name();
        Error::NotReplicable {
            gtid: self.ddl.gtid.to_string(),
            found: redactable!("`{}`, while {target} keeps rows that the source has deleted, and {reason}", self.ddl.excerpt()),
            expected: "a new copy that can be merged with the kept rows by their key".into(),
            fix: "save the kept rows in another table of the target, take the table out of the job, drop it there, and add it again".into(),
        }
    }

    /// Returns the error for a new table whose name belongs to a table with rows on the target.
    pub(super) fn name_is_taken(&self, target: &TableName) -> Error {
        Error::Unsuitable {
            object: format!("table {target} of the target"),
            found: redactable!("rows in it, when the source runs `{}`", self.ddl.excerpt()),
            expected: "no table, or an empty one".into(),
            fix: "rename or drop the table on the target, then `peer restart`".into(),
        }
    }

    /// A bug: steps are made for tables that the job knows.
    fn unknown(&self, table: &TableName) -> Error {
        Error::Unsuitable {
            object: format!("transaction {} on the source", self.ddl.gtid),
            found: redactable!(
                "table {table} in `{}`, of which the target holds no definition",
                self.ddl.excerpt()
            ),
            expected: "a table of the job".into(),
            fix: "this is a bug: report it with the job's file".into(),
        }
    }
}
