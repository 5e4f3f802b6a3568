//! Writes one row change under a savepoint, so that a failed attempt leaves the open transaction unchanged.

use peer_replication::apply::{RowCheck, TableEffect};
use peer_replication::diagnostic::Disposition;
use peer_schema::row::{Change, Row};
use peer_schema::table::{Column, SchemaId};
use tracing::warn;

use crate::error::Error;
use crate::schema::base_table::write_lock;
use crate::schema::inspect;
use crate::sink::rows::apply_session::{ApplySession, GroupFailure, SAVEPOINT};
use crate::sink::rows::generated_check::{COMPARISON, SIZE_CHECK};
use crate::sink::rows::row_events::is_row_event;
use crate::sink::rows::statement::CheckedStatement;
use crate::sink::target_tables::{PREFER_SQL, WritableTable};

/// Duplicate value in a unique key.
const DUPLICATE: u16 = 1062;
/// Error code when a row event does not find its row.
const NOT_FOUND: u16 = 1032;
/// Errors with which SQL refuses a value that a column can hold, such as a byte above 127 in an `ascii` column.
const VALUE_REFUSED: [u16; 7] = [1264, 1265, 1292, 1300, 1366, 1416, 3854];

/// The outcome of writing one change. Unless the change was applied, the write is rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteAttempt {
    Applied,
    /// A statement did not find its row, or did not change it.
    WrongCount,
    Duplicate,
    /// A generated column got a different value than on the source.
    WrongValue,
}

pub(super) struct RowWriter<'a> {
    apply: &'a mut ApplySession,
    table: &'a WritableTable,
}

impl<'a> RowWriter<'a> {
    pub(super) fn new(apply: &'a mut ApplySession, table: &'a WritableTable) -> Self {
        Self { apply, table }
    }

    /// Writes a single change, without combining it with other changes. The row is found by its key.
    pub(super) async fn write(&mut self, change: Change) -> Result<WriteAttempt, Error> {
        let effect = TableEffect {
            in_order: vec![change.clone()],
            ..TableEffect::new(change.table())
        };
        self.attempt(&effect, RowCheck::Key).await
    }

    /// Updates the row that has the key of `before`, regardless of its current values, so that the target's binlog records an
    /// update. Returns false if the row has to be deleted and inserted instead.
    pub(super) async fn overwrite(&mut self, table: SchemaId, before: &Row, after: &Row) -> Result<bool, Error> {
        let effect = TableEffect {
            in_order: vec![Change::Update {
                table,
                before: before.clone(),
                after: after.clone(),
            }],
            ..TableEffect::new(table)
        };
        let statements = self
            .table
            .own_statements(&effect, PREFER_SQL, self.apply.limits(), RowCheck::Key)?;
        let attempt = if statements.iter().any(is_row_event) {
            self.run_in_source_zone(&effect, RowCheck::Key).await?
        } else {
            // Use a dedicated statement, because the SQL generated for an effect omits updates whose before and after images are
            // identical.
            let mut statements = vec![self.table.sql.overwrite(before, after, RowCheck::Key)?];
            statements.extend(self.table.generated_comparisons(&effect, self.apply.limits())?);
            match self.run(statements).await {
                Ok(attempt) => attempt,
                Err(error) => self.retry_as_event(error, &effect, RowCheck::Key).await?,
            }
        };
        if attempt == WriteAttempt::WrongValue {
            self.accept_other_values()?;
            return Box::pin(self.overwrite(table, before, after)).await;
        }
        Ok(attempt == WriteAttempt::Applied)
    }

    /// Returns false if an existing row has one of this row's unique values.
    pub(super) async fn try_insert(&mut self, table: SchemaId, row: &Row) -> Result<bool, Error> {
        let after = row.clone();
        Ok(self.write(Change::Insert { table, after }).await? == WriteAttempt::Applied)
    }

    /// Stores `winner` under the key of `row`, or deletes the row if `winner` is `None`. Returns false if another row has one
    /// of the winner's unique values.
    pub(super) async fn replace(
        &mut self,
        table: SchemaId,
        row: &Row,
        exists: bool,
        winner: Option<&Row>,
    ) -> Result<bool, Error> {
        if let Some(winner) = winner
            && exists
            && self.overwrite(table, row, winner).await?
        {
            return Ok(true);
        }
        let before = row.clone();
        self.write(Change::Delete { table, before }).await?;
        match winner {
            Some(winner) => self.try_insert(table, winner).await,
            None => Ok(true),
        }
    }

    pub(super) async fn delete_where(&mut self, condition: &str) -> Result<u64, Error> {
        let sql = format!("DELETE FROM {} WHERE {condition}", self.table.sql.quoted_name());
        self.apply.session().execute(write_lock(self.table.sql.name())).await?;
        self.apply.session().execute(sql).await
    }

    /// Writes the effect of one change. If the server refuses a row event, the change is retried as SQL, which gives more
    /// informative errors.
    pub(super) async fn attempt(&mut self, effect: &TableEffect, check: RowCheck) -> Result<WriteAttempt, Error> {
        let limits = self.apply.limits().row_by_row();
        let may_retry = self.table.needs_row_events();
        let attempt = match self.run_in_source_zone(effect, check).await {
            Err(error) if may_retry && error.server_code().is_some() && error.disposition() == Disposition::Fatal => {
                self.apply.session().execute("ROLLBACK TO SAVEPOINT one").await?;
                let as_sql = WritableTable {
                    events: None,
                    ..self.table.clone()
                };
                self.run(as_sql.own_statements(effect, PREFER_SQL, limits, check)?).await
            }
            Err(error) => self.retry_as_event(error, effect, check).await,
            outcome => outcome,
        };
        let attempt = match attempt? {
            WriteAttempt::WrongCount => self.retry_in_place(effect, check).await?,
            attempt => attempt,
        };
        if attempt == WriteAttempt::WrongValue {
            self.accept_other_values()?;
            return Box::pin(self.attempt(effect, check)).await;
        }
        Ok(attempt)
    }

    /// Stops comparing the table's generated values, or fails if the job does not accept that risk.
    fn accept_other_values(&self) -> Result<(), Error> {
        let generated = self.table.generated.as_ref().expect("only a comparison finds a wrong value");
        if !self.table.accepts_other_values {
            return Err(generated.mismatch(&self.table.sql.table().schema));
        }
        warn!(table = %self.table.sql.name(), "the target computes other generated values than the source, which the job accepts (PEER2046)");
        generated.abandon();
        Ok(())
    }

    /// Repeats an attempt without deleting its row, because it may have failed at a column that only the target has.
    async fn retry_in_place(&mut self, effect: &TableEffect, check: RowCheck) -> Result<WriteAttempt, Error> {
        let Some(change) = self.table.sql.reinserted_row(effect)? else {
            return Ok(WriteAttempt::WrongCount);
        };
        let mut statements = self.table.sql.update_in_place(&change, check)?;
        statements.extend(self.table.generated_comparisons(effect, self.apply.limits())?);
        let attempt = self.run(statements).await?;
        if let (WriteAttempt::Applied, Some(after)) = (attempt, change.images().1) {
            self.store_json(after, after).await?;
        }
        Ok(attempt)
    }

    /// Completes an `UPDATE` in which the server may have seen no change. See `TableSql::store_json`.
    pub(super) async fn store_json(&mut self, keyed: &Row, after: &Row) -> Result<(), Error> {
        if self.table.sql.has_comparable_json()
            && let Some(current) = inspect::definition(self.apply.session(), self.table.sql.name()).await?
        {
            self.apply
                .session()
                .execute(self.table.sql.store_json(&current, keyed, after)?)
                .await?;
        }
        Ok(())
    }

    /// Writes an effect with row events, as the copy does, if SQL has refused one of its values. Otherwise returns `error`.
    async fn retry_as_event(&mut self, error: Error, effect: &TableEffect, check: RowCheck) -> Result<WriteAttempt, Error> {
        let is_refused = error.server_code().is_some_and(|code| VALUE_REFUSED.contains(&code));
        let Some(events) = self.table.events.as_ref().filter(|_| is_refused) else {
            return Err(error);
        };
        self.apply.session().execute("ROLLBACK TO SAVEPOINT one").await?;
        // An event would also bypass a column that someone has narrowed on the target.
        let current = inspect::definition(self.apply.session(), self.table.sql.name()).await?;
        let Some(events) = current.and_then(|current| events.for_refused_values(&Column::all(&current))) else {
            return Err(error);
        };
        let table = WritableTable {
            events: Some(events.into()),
            ..self.table.clone()
        };
        self.run(table.own_statements(effect, PREFER_SQL, self.apply.limits().row_by_row(), check)?)
            .await
    }

    /// Writes an effect in a time zone in which its generated columns get the source's values (`rows::generated_zone`).
    async fn run_in_source_zone(&mut self, effect: &TableEffect, check: RowCheck) -> Result<WriteAttempt, Error> {
        let table = self.table;
        let limits = self.apply.limits().row_by_row();
        let statements = || table.own_statements(effect, PREFER_SQL, limits, check);
        let first = self.run(statements()?).await?;
        let is_compared = table.generated.as_ref().is_some_and(|generated| !generated.is_abandoned());
        let zone = table.events.as_ref().and_then(|events| events.zone()).filter(|_| is_compared);
        let Some(zone) = zone
            .filter(|zone| first == WriteAttempt::WrongValue || (first != WriteAttempt::Applied && zone.may_cause_conflicts()))
        else {
            return Ok(first);
        };
        let offset = zone.offset();
        let mut conflict = Some(first).filter(|first| *first != WriteAttempt::WrongValue);
        for candidate in zone.candidates() {
            zone.set_offset(candidate);
            match self.run(statements()?).await? {
                WriteAttempt::Applied => return Ok(WriteAttempt::Applied),
                WriteAttempt::WrongValue => {}
                other => conflict = conflict.or(Some(other)),
            }
        }
        zone.set_offset(offset);
        Ok(conflict.unwrap_or(WriteAttempt::WrongValue))
    }

    async fn run(&mut self, mut statements: Vec<CheckedStatement>) -> Result<WriteAttempt, Error> {
        if statements.is_empty() {
            return Ok(WriteAttempt::Applied);
        }
        statements.insert(0, self.savepoint("SAVEPOINT one"));
        let attempt = match self.apply.execute(&statements).await {
            Ok(()) => return Ok(WriteAttempt::Applied),
            Err(GroupFailure::Statement { at, error: None, .. }) if statements[at].operation == COMPARISON => {
                WriteAttempt::WrongValue
            }
            Err(GroupFailure::Statement { at, error: None, .. }) if statements[at].operation == SIZE_CHECK => {
                let generated = self.table.generated.as_ref().expect("only a comparison checks the size");
                return Err(generated.too_large(&self.table.sql.table().schema));
            }
            Err(GroupFailure::Statement { error: None, .. }) => WriteAttempt::WrongCount,
            Err(GroupFailure::StartOver(_)) => unreachable!("only the check before a commit starts over"),
            Err(
                GroupFailure::Statement { error: Some(error), .. } | GroupFailure::Commit(error) | GroupFailure::Other(error),
            ) => match error.server_code() {
                Some(NOT_FOUND) => WriteAttempt::WrongCount,
                Some(DUPLICATE) => WriteAttempt::Duplicate,
                _ => return Err(error.with_table(self.table.sql.name())),
            },
        };
        self.apply.session().execute("ROLLBACK TO SAVEPOINT one").await?;
        Ok(attempt)
    }

    fn savepoint(&self, sql: &str) -> CheckedStatement {
        CheckedStatement::new(sql.into(), 0, self.table.sql.table(), SAVEPOINT)
    }
}
