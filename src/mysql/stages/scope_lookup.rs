//! Looks up what a change of a job's tables means on its source (docs/algorithms/copy.md#scope).
//!
//! `merge_stage` uses it in two steps. The long step runs beside the stream, which continues with the tables that the target
//! knows. The short step runs between two transactions, while nothing is merged, and returns the definitions that are valid at
//! that point of the stream.

use std::time::Duration;

use tokio::time::Instant;

use crate::core::job::spec::JobSpec;
use crate::core::scope::job_scope::JobScope;
use crate::core::stream::position::Position;
use crate::core::stream::schema_change::Replacement;
use crate::core::stream::scope_change::{ConcernedTables, ScopeChange};
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::chunks::chunk_reader::check_server;
use crate::mysql::source::schema::definitions::{DefinitionReader, Definitions, Which};
use crate::mysql::source::schema::inspect;
use crate::mysql::source::schema::tables;
use crate::mysql::source::session;
use crate::mysql::stages::ddl_item::wait_until_visible;

/// A lookup that waits longer for the end of a transaction is made anew: what the server logged since would have to be read first.
const AGE_MAX: Duration = Duration::from_secs(60);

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

    /// Returns the scope change as of `merged`. Nothing may be merged meanwhile, or a statement that alters one of the tables
    /// would be lost. Tables created since `begin` are included, because the stream so far did not treat them as the job's.
    ///
    /// # Errors
    /// As `begin`.
    pub async fn end(mut self, merged: &Position) -> Result<ScopeChange, Error> {
        wait_until_visible(&mut self.session, &merged.to_string()).await?;
        let read = self.find_tables().await?;
        let names: Vec<TableName> = read.tables.iter().map(|table| table.name.clone()).collect();
        let estimates = inspect::row_estimates(&mut self.session, &names).await?;
        self.session.close().await;
        let copied = |(table, rows_estimate)| Replacement {
            table,
            since: read.executed.clone(),
            rows_estimate,
        };
        Ok(ScopeChange {
            scope: self.spec.scope(),
            leaving: self.concerned.leaving,
            copied: read.tables.into_iter().zip(estimates).map(copied).collect(),
        })
    }

    /// Finds the tables that are concerned now, and returns the definitions of those that are copied. What was read before is not read again.
    async fn find_tables(&mut self) -> Result<Definitions, Error> {
        let chosen = tables::chosen(&mut self.session, &self.spec).await?.map_err(tables::first)?;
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
