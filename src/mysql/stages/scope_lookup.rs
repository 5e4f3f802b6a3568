//! Looks up what a change of a job's tables means on its source (docs/algorithms/copy.md#scope).
//!
//! `merge_stage` uses it in two steps. The long step runs beside the stream, which continues with the tables that the target
//! knows. The short step runs between two transactions, while nothing is merged, and returns the definitions that are valid at
//! that point of the stream.

use std::time::Duration;

use tokio::time::Instant;

use crate::core::job::spec::JobSpec;
use crate::core::scope::job_scope::{JobScope, ScopeEffect};
use crate::core::scope::selection::EmptyRules;
use crate::core::scope::table_map::with_map;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::position::{BinlogPosition, Position};
use crate::core::stream::schema_change::Replacement;
use crate::core::stream::scope_change::{ConcernedTables, ScopeChange};
use crate::core::table::definition::without_counter;
use crate::core::table::foreign_key;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat;
use crate::mysql::source::chunks::chunk_reader::check_server;
use crate::mysql::source::schema::definitions::{DefinitionReader, Definitions, Which};
use crate::mysql::source::schema::inspect;
use crate::mysql::source::schema::schema_changes::SchemaChanges;
use crate::mysql::source::schema::tables;
use crate::mysql::source::session;
use crate::mysql::stages::ddl_item::wait_until_visible;

/// A lookup that waits longer for the end of a transaction is made anew: what the server logged since would have to be read first.
const AGE_MAX: Duration = Duration::from_secs(60);

/// A longer backlog is not searched for the statement that explains a changed definition; it is assumed to have one.
const SEARCHED_TRANSACTIONS_MAX: u64 = 100_000;

/// A change of the job's tables that the source was asked about.
#[derive(Debug)]
pub struct ScopeLookup {
    session: Session,
    reader: DefinitionReader,
    before: JobScope,
    /// The job as it shall be.
    spec: JobSpec,
    /// The tables of the job as the target has them.
    known: Vec<TableSchema>,
    concerned: ConcernedTables,
    made_at: Instant,
}

impl ScopeLookup {
    /// Finds the tables that `next` concerns, and reads their definitions. `spec` is the job as it is, `known` are its tables as the target has
    /// them, `source_uuid` is the server of the stream.
    ///
    /// # Errors
    /// The source cannot be asked, or has a table in a form that cannot be replicated.
    pub async fn begin(spec: JobSpec, next: JobScope, known: Vec<TableSchema>, source_uuid: String) -> Result<Self, Error> {
        let mut session = session::connect(&spec.source.endpoint).await?;
        check_server(session.address(), session.server_uuid(), &source_uuid)?;
        let mut lookup = Self {
            reader: DefinitionReader::from_now(&mut session).await?,
            session,
            before: spec.scope(),
            spec: spec.with_scope(&next),
            known,
            concerned: ConcernedTables::default(),
            made_at: Instant::now(),
        };
        lookup.find_tables().await?;
        lookup.made_at = Instant::now();
        Ok(lookup)
    }

    /// Returns whether the lookup is so old that `end` would be slow.
    pub fn is_old(&self) -> bool {
        self.made_at.elapsed() > AGE_MAX
    }

    /// Returns what the stream must pass first if the change copies a table again that the job does not know yet. Its `CREATE`
    /// or `RENAME` is still ahead in the log, where its definition is too.
    pub async fn premature_until(&mut self) -> Result<Option<GtidSet>, Error> {
        let scope = self.spec.scope();
        let is_ahead = |name: &TableName| {
            self.before.effect(&scope, name) == Some(ScopeEffect::CopiedAgain)
                && self.known.iter().all(|table| table.name != *name)
        };
        let ConcernedTables { copied, leaving } = &self.concerned;
        if !leaving.is_empty() || !copied.iter().any(is_ahead) {
            return Ok(None);
        }
        Ok(Some(heartbeat::read(&mut self.session).await?.executed))
    }

    /// Returns the scope change as of `merged`. Nothing may be merged meanwhile, or a statement that alters one of the tables
    /// would be lost. Tables created since `begin` are included, because the stream so far did not treat them as the job's.
    ///
    /// # Errors
    /// As `begin`.
    pub async fn end(mut self, merged: &Position, position: &BinlogPosition) -> Result<ScopeChange, Error> {
        wait_until_visible(&mut self.session, &merged.to_string()).await?;
        let read = self.find_tables().await?;
        let (mut copied, backlog) = (Vec::new(), read.executed.subtract(merged.gtids()).count());
        for name in self.concerned.copied.clone() {
            let present = read.tables.iter().find(|table| table.name == name);
            let (table, since) = match (self.logged_definition(&name, present, position, backlog).await?, present) {
                (Some(logged), _) => (logged, GtidSet::default()),
                (None, Some(present)) => (present.clone(), read.executed.clone()),
                (None, None) => continue,
            };
            copied.push(Replacement {
                table,
                since,
                rows_estimate: None,
            });
        }
        let names: Vec<TableName> = copied.iter().map(|by| by.table.name.clone()).collect();
        for (by, estimate) in copied
            .iter_mut()
            .zip(inspect::row_estimates(&mut self.session, &names).await?)
        {
            by.rows_estimate = estimate;
        }
        let collations = tables::wanted_collations(&mut self.session, &self.spec).await?;
        self.session.close().await;
        Ok(ScopeChange {
            scope: self.spec.scope(),
            leaving: self.concerned.leaving,
            copied,
            collations,
        })
    }

    /// Returns the definition that a known table has at `position`, under the new rules. `None` means that the present one is
    /// to be used: the table is new to the job, the new rules need later columns, or it was altered without a trace in the log.
    async fn logged_definition(
        &mut self,
        name: &TableName,
        present: Option<&TableSchema>,
        position: &BinlogPosition,
        backlog: u64,
    ) -> Result<Option<TableSchema>, Error> {
        let known = self.known.iter().find(|table| table.name == *name).cloned();
        let Some(Ok(known)) = known.map(|known| with_map(known, &self.spec.scope().wanted(), &[])) else {
            return Ok(None);
        };
        if backlog > SEARCHED_TRANSACTIONS_MAX
            || present.is_none_or(|present| without_counter(&present.create_sql) == without_counter(&known.create_sql))
        {
            return Ok(Some(known));
        }
        if backlog == 0 {
            return Ok(None);
        }
        let names: Vec<TableName> = foreign_key::parents(&known).into_iter().chain([name.clone()]).collect();
        let statements = SchemaChanges::after(position.clone()).next(&mut self.session).await?;
        let is_explained = statements.is_none_or(|statements| statements.iter().any(|statement| statement.may_change(&names)));
        Ok(is_explained.then_some(known))
    }

    /// Finds the tables that are concerned now, and returns the definitions of those that are copied. What was read before is not read again.
    async fn find_tables(&mut self) -> Result<Definitions, Error> {
        let chosen = tables::chosen(&mut self.session, &self.spec, EmptyRules::Accepted)
            .await?
            .map_err(tables::first)?;
        let found: Vec<TableName> = chosen.into_iter().map(|chosen| chosen.name).collect();
        let concerned = ConcernedTables::of(&self.before, &self.spec.scope(), &self.known, &found);
        let which = Which::Some(&concerned.copied);
        let read = self.reader.read(&mut self.session, &self.spec, which).await?;
        if concerned != self.concerned {
            let is_other =
                |table: &&TableSchema| concerned.copied.contains(&table.name) || concerned.leaving.contains(&table.name);
            let staying = self.known.iter().filter(|table| !is_other(table));
            let after: Vec<TableSchema> = staying.chain(&read.tables).cloned().collect();
            tables::check_cascades(&mut self.session, &self.spec, &after).await?;
            self.concerned = concerned;
        }
        Ok(read)
    }
}
