//! Determines which source tables are affected when a job's table selection changes (docs/algorithms/copy.md#scope).
//!
//! `interleave_stage` uses it in two steps. The slow step, `begin`, runs while the stream continues with the old set of tables. The
//! quick step, `finish`, runs while merging is paused between two transactions, and returns the definitions that are valid at that
//! point of the stream.

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use peer_replication::ddl::mask_guard;
use peer_replication::job::JobSpec;
use peer_schema::table::SourceTable;

use peer_replication::scope::{JobScope, ScopeEffect, TableLimits, TableSelector, with_map};
use peer_replication::stream::{
    AffectedTables, BinlogPosition, Position, PositionForm, Replacement, ScopeChange, TransactionSet,
};
use peer_schema::definition::compare::is_unchanged;
use peer_schema::sql::name::TableName;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::connector::Database;
use crate::connector::credentials;
use crate::error::Error;
use crate::preflight::omitted_tables::require_visible;
use crate::schema::inspect;
use crate::session::Session;
use crate::source::binlog::logged_ddl::{self, LoggedDdl};
use crate::source::binlog::positions;
use crate::source::definitions::{DefinitionReader, Definitions, TableSubset};
use crate::source::session::{self, check_server};
use crate::source::tables;

/// Maximum time that a finished lookup may wait for the open transaction to end. An older lookup is restarted, because completing
/// it would mean reading everything logged in the meantime.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Maximum backlog, in transactions, that is searched for a statement that changed a table's definition. A longer backlog is
/// assumed to contain such a statement.
const SEARCHED_TRANSACTIONS_MAX: u64 = 100_000;

/// The part of the binary log that the stream must pass before a change of scope.
#[derive(Debug, Default)]
pub struct AwaitedBacklog {
    transactions: TransactionSet,
    /// Whether its prepared XA transactions must also have ended, because their rows are sent only then.
    includes_commits: bool,
    /// The tables to copy afterwards. They existed at its end, but the job did not know them. A statement that creates one of them ends
    /// the stream, and this wait with it.
    unknown_tables: Vec<TableName>,
}

impl AwaitedBacklog {
    /// `prepared` returns the processed transactions that wait for their XA COMMIT.
    pub(crate) fn is_passed(&self, processed: &TransactionSet, prepared: impl FnOnce() -> TransactionSet) -> bool {
        self.transactions.is_subset_of(processed)
            && (!self.includes_commits || self.transactions.subtract(&prepared()) == self.transactions)
    }
}

/// A lookup on the source for a change to the job's set of tables.
#[derive(Debug)]
pub struct ScopeLookup {
    source: Database,
    session: Session,
    reader: DefinitionReader,
    form: PositionForm,
    before: JobScope,
    /// The job with the new scope.
    spec: JobSpec,
    /// The tables of the job as the target has them.
    known: Vec<SourceTable>,
    concerned: AffectedTables,
    /// The source's selected tables that are not in `known`.
    unknown: Vec<TableName>,
    /// The statements in the backlog, once a table has needed them. See `logged_ddl::between` for `None`.
    statements: OnceCell<Option<Vec<LoggedDdl>>>,
    made_at: Instant,
}

impl ScopeLookup {
    /// Finds the tables that the new scope `next` affects, and reads their definitions. `spec` is the current job, `known`
    /// are its tables as the target has them, `source_uuid` identifies the stream's server, and `processed` is a position on
    /// that server.
    ///
    /// # Errors
    /// The source cannot be queried, or has a table that cannot be replicated.
    pub async fn begin(
        source: Database,
        spec: JobSpec,
        next: JobScope,
        known: Vec<SourceTable>,
        source_uuid: String,
        processed: TransactionSet,
    ) -> Result<Self, Error> {
        let mut session = session::connect(&source).await?;
        check_server(session.address(), session.server_uuid(), &source_uuid)?;
        let form = session.flavor().form_of(&processed);
        let mut lookup = Self {
            reader: DefinitionReader::from_now(&mut session, form).await?,
            form,
            source,
            session,
            before: spec.scope(),
            spec: spec.with_scope(&next),
            known,
            concerned: AffectedTables::default(),
            unknown: Vec::new(),
            statements: OnceCell::new(),
            made_at: Instant::now(),
        };
        require_visible(&mut lookup.session, &lookup.spec).await?;
        lookup.find_tables(&[]).await?;
        lookup.made_at = Instant::now();
        Ok(lookup)
    }

    /// Returns whether the lookup has expired. `finish` would be slow for an old lookup, because it reads the binlog written since
    /// then.
    pub(crate) fn is_expired(&self) -> bool {
        self.made_at.elapsed() > AGE_MAX
    }

    /// Returns what the stream must pass before the change can apply. That is nothing if the change begins a resynchronization of known
    /// tables, because the job may be unable to apply the backlog without it.
    ///
    /// # Errors
    /// The source cannot be queried.
    pub(crate) async fn awaited_backlog(&mut self) -> Result<AwaitedBacklog, Error> {
        let scope = self.spec.scope();
        let ends_masks = self.before.ends_former_masks(&scope);
        let ends_backlog = self.before.ends_backlog(&scope);
        if !ends_masks && !ends_backlog && !self.is_ahead_of_stream() {
            return Ok(AwaitedBacklog::default());
        }
        Ok(AwaitedBacklog {
            transactions: positions::executed(&mut self.session, self.form).await?,
            includes_commits: ends_masks,
            unknown_tables: if ends_backlog { self.unknown.clone() } else { Vec::new() },
        })
    }

    /// Whether the source's policy may withhold rows that the old rules select.
    fn changes_limits(&self) -> bool {
        TableLimits::of(&self.before) != TableLimits::of(&self.spec.scope())
    }

    /// Whether the change should wait for the `CREATE` or `RENAME` of a table that it copies again.
    fn is_ahead_of_stream(&self) -> bool {
        let scope = self.spec.scope();
        let [old, new] = [&self.before, &scope].map(JobScope::selector);
        // The stream must not continue without a new mask or other new limits.
        if self.changes_limits() || scope.selection().former != self.before.selection().former {
            return false;
        }
        let mapping = |rules: &TableSelector, name: &TableName| Some(rules.choice(name)?.mapping());
        let is_ahead = |name: &TableName| {
            self.before.effect(&scope, name) == Some(ScopeEffect::CopiedAgain)
                // The stream must not reach the table under a rule that may have stopped it.
                && (!self.before.has_masks() || mapping(&old, name) == mapping(&new, name))
                && self.known.iter().all(|table| table.name != *name)
        };
        let AffectedTables { copied, leaving } = &self.concerned;
        leaving.is_empty() && copied.iter().any(is_ahead)
    }

    /// Returns the scope change as of `processed`. Nothing may be merged meanwhile, or a statement that alters one of the tables
    /// would be lost. Tables created since `begin` are included, because the stream has ignored them so far.
    ///
    /// # Errors
    /// Same as `begin`.
    pub async fn finish(
        mut self,
        processed: &Position,
        position: &BinlogPosition,
        passed: &AwaitedBacklog,
    ) -> Result<ScopeChange, Error> {
        positions::require_visible(&mut self.session, processed.gtids()).await?;
        let read = self.find_tables(&passed.unknown_tables).await?;
        let missing = read.executed.subtract(processed.gtids());
        // With a file position, the size of the backlog is unknown, so the backlog is always searched.
        let mut copied = Vec::new();
        let backlog = missing.transactions().unwrap_or(1);
        for name in self.concerned.copied.clone() {
            let present = read.tables.iter().find(|table| table.name == name);
            if self.keeps_mapping(&name, present) {
                continue;
            }
            let (table, since) = match (
                self.logged_definition(&name, present, position, processed.gtids(), backlog)
                    .await?,
                present,
            ) {
                (Some(logged), _) => (logged, TransactionSet::default()),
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
        let collations = tables::selected_schema_collations(&mut self.session, &self.spec).await?;
        self.session.close().await;
        let change = ScopeChange {
            scope: self.spec.scope(),
            leaving: self.concerned.leaving,
            copied,
            collations,
            restart: None,
        };
        mask_guard::check_scope_change(&change, &self.known, &self.before.selector()).map_err(Error::refused)?;
        Ok(change)
    }

    /// Returns a known table, unless an operator has asked to resynchronize it.
    fn known_without_request(&self, name: &TableName) -> Option<&SourceTable> {
        let known = self.known.iter().find(|table| table.name == *name);
        known.filter(|_| !self.before.is_older(&self.spec.scope(), name))
    }

    /// Returns a known table under the new rules; `None` if they do not fit it, or if a new mask may miss its column.
    fn remapped(&self, known: &SourceTable, present: Option<&SourceTable>) -> Option<SourceTable> {
        let new = with_map(known.clone(), &self.spec.scope().selector(), &[]).ok()?;
        present
            .is_none_or(|present| !mask_guard::may_be_masked_later(known, &new, present))
            .then_some(new)
    }

    /// Whether a table needs no resynchronization, because its new rule gives its definition the same mapping.
    fn keeps_mapping(&self, name: &TableName, present: Option<&SourceTable>) -> bool {
        self.known_without_request(name).is_some_and(|known| {
            self.remapped(known, present).is_some_and(|new| new.map == known.map)
                && (known.cascades.iter()).all(|cascade| !self.concerned.copied.contains(&cascade.parent))
        })
    }

    /// Returns the definition of a known table at `position`, under the new rules. Returns `None` if the table's current
    /// definition must be used instead. That happens if the table is new to the job, if the new rules need columns that were
    /// added later, or if its columns were altered with binary logging off.
    async fn logged_definition(
        &mut self,
        name: &TableName,
        present: Option<&SourceTable>,
        position: &BinlogPosition,
        processed: &TransactionSet,
        backlog: u64,
    ) -> Result<Option<SourceTable>, Error> {
        let known = self.known.iter().find(|table| table.name == *name);
        let Some(mut known) = known.and_then(|known| self.remapped(known, present)) else {
            return Ok(None);
        };
        credentials::record_mask_keys(&self.source, slice::from_mut(&mut known))?;
        if backlog > SEARCHED_TRANSACTIONS_MAX
            || present.is_none_or(|present| is_unchanged(&known.definition, &present.definition))
        {
            return Ok(Some(known));
        }
        if backlog == 0 {
            return Ok(None);
        }
        let names: Vec<TableName> = known.definition.parents().into_iter().chain([name]).cloned().collect();
        let session = &mut self.session;
        let reading = self.statements.get_or_try_init(|| async move {
            let end = positions::binlog_end(session).await?;
            logged_ddl::between(session, position, &end, processed).await
        });
        let Some((statements, present)) = reading.await?.as_ref().zip(present) else {
            return Ok(Some(known));
        };
        let relevant: Vec<_> = statements.iter().filter(|statement| statement.may_change(&names)).collect();
        if relevant.is_empty() {
            // The table was altered without logging. The backlog still fits it if that has only changed an index, for example.
            let is_decodable = present.columns == known.columns && present.key == known.key;
            return Ok(is_decodable.then(|| present.clone()));
        }
        let columns = known.columns.iter().chain(&present.columns).map(|column| &column.name);
        let is_explained = columns
            .filter(|name| known.definition.column(name).is_none() || present.definition.column(name).is_none())
            .all(|name| relevant.iter().any(|statement| statement.may_affect_column(name)));
        Ok(is_explained.then_some(known))
    }

    /// Finds the currently affected tables, and returns the definitions of those to be copied. Definitions read earlier are
    /// reused. `missed` are tables whose creation the stream has passed without adding them to the job.
    async fn find_tables(&mut self, missed: &[TableName]) -> Result<Definitions, Error> {
        let chosen = tables::chosen(&mut self.session, &self.spec).await?.map_err(tables::first)?;
        let found: Vec<TableName> = chosen.into_iter().map(|chosen| chosen.name).collect();
        let next = self.spec.scope();
        let mut concerned = AffectedTables::new(&self.before, &next, &self.known, &found);
        let known: BTreeSet<&TableName> = self.known.iter().map(|table| &table.name).collect();
        let begins_resync = self.before.begins_resync(&next, &known);
        // Under the old rule, a new table would get a topic that may be invalid or belong to another table.
        let has_topics = self.spec.sink.as_mysql().is_none();
        if begins_resync || has_topics || self.changes_limits() || self.before.has_masks() || next.has_masks() {
            // The change cannot wait for the stream to reach a new table, so the stream applies the new rule when it gets there.
            concerned.copied.retain(|name| {
                known.contains(name)
                    || self.before.effect(&next, name) == Some(ScopeEffect::Comes)
                    || !begins_resync && self.before.is_older(&next, name)
            });
        }
        self.unknown = found.into_iter().filter(|name| !known.contains(name)).collect();
        concerned.add_copied(self.unknown.iter().filter(|name| missed.contains(name)), &self.known);
        let which = TableSubset::Some(&concerned.copied);
        let read = self.reader.read(&mut self.session, &self.spec, which).await?;
        if concerned != self.concerned {
            let is_other =
                |table: &&SourceTable| concerned.copied.contains(&table.name) || concerned.leaving.contains(&table.name);
            let staying = self.known.iter().filter(|table| !is_other(table));
            let after: Vec<SourceTable> = staying.chain(&read.tables).cloned().collect();
            tables::check_cascades(&mut self.session, &self.spec, &after).await?;
            self.concerned = concerned;
        }
        Ok(read)
    }
}
