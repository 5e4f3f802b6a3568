//! Applies one row change that may conflict: attempts the change, inspects the conflicting rows, and replaces them with the
//! source's row.
//!
//! Used by `replay` inside an open transaction, row by row in source order. Conflicting rows are read with locks, so that they
//! are unchanged when the resolution commits. This module only follows the policy. It repeats no cascade, and commits nothing.

use std::time::Duration;

use mysql_async::Value;
use mysql_async::prelude::Queryable;
use peer_replication::apply::concurrent::{KeyChange, Resolution};
use peer_replication::apply::{
    ConflictKind, ConflictPolicy, GroupTables, NetEffect, OnConflict, RowCheck, RowDisplay, SourceChange, TableEffect,
};
use peer_replication::contract::is_bounded_by_condition;
use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_schema::quote;
use peer_schema::row::{Change, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, SchemaId, TableKind, TableSchema};
use tracing::warn;

use crate::canonical::{self, RowEncoder};
use crate::error::{Error, MismatchedRow};
use crate::schema::inspect;
use crate::sink::conflicts::local_writes::ResolvedChange;
use crate::sink::conflicts::row_display::{display, unreadable};
use crate::sink::conflicts::stale_tables::Displacement;
use crate::sink::owner::Owner;
use crate::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::sink::rows::generated_zone::COMPARISON;
use crate::sink::rows::row_events::is_row_event;
use crate::sink::rows::statement::{CheckedStatement, TableSql};
use crate::sink::tables::contracts;
use crate::sink::target_tables::{PREFER_SQL, TargetTable, outside_rows};

/// Maximum number of conflicting rows that are shown. There can be several, because a row can conflict with a different row on
/// each unique key.
const FOUND_MAX: usize = 3;
/// Time limit for finding the conflicting rows. The search scans the table if there is no usable index.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Duplicate value in a unique key.
const DUPLICATE: u16 = 1062;
/// Error code when a row event does not find its row.
const NOT_FOUND: u16 = 1032;
/// Errors with which SQL refuses a value that a column can hold, such as a byte above 127 in an `ascii` column.
const VALUE_REFUSED: [u16; 7] = [1264, 1265, 1292, 1300, 1366, 1416, 3854];

/// The outcome of writing one change. Unless the change was applied, the write is rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Applied,
    /// A statement did not find its row, or did not change it.
    WrongCount,
    Duplicate,
    /// A generated column got a different value than on the source.
    WrongZone,
}

/// The outcome of writing a change to a table that may have stale rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StaleWrite {
    /// The change found the rows that it expected.
    Clean,
    Corrected,
    /// Like `Corrected`, but a row with one of the new unique values was deleted.
    Displaced {
        /// Whether that row was in a range that is being compared.
        is_summarized: bool,
    },
    /// Nothing was written, because a row is in the way that may not be stale.
    Blocked,
}

#[derive(Debug)]
pub(crate) struct RowConflict {
    pub kind: ConflictKind,
    pub table: TableName,
    pub key: String,
    /// The key with the names of its columns, for a condition: `id = 17`.
    pub condition: String,
    pub incoming: SourceChange,
    pub found: Vec<RowDisplay>,
    /// The condition for the conflicting rows, if they have different keys, but share a unique value with this row.
    pub unique_violation: Option<String>,
    /// See `MismatchedRow::is_other_row_kept`.
    pub is_other_row_kept: bool,
    /// See `MismatchedRow::foreign_index`.
    pub foreign_index: Option<String>,
    /// See `MismatchedRow::shards`.
    pub shards: Option<String>,
    pub resolution: Resolution,
}

impl RowConflict {
    /// Returns the conflict as the error that pauses the job. `others` counts the further conflicts in its transaction.
    pub(crate) fn error(&self, gtid: &str, others: u64) -> Error {
        let row = MismatchedRow {
            table: self.table.clone(),
            kind: self.kind,
            is_unique_violation: self.unique_violation.is_some(),
            is_other_row_kept: self.is_other_row_kept,
            foreign_index: self.foreign_index.clone(),
            shards: self.shards.clone(),
            operation: self.incoming.operation.clone(),
            key: Redactable::sensitive(&self.key),
            condition: Redactable::sensitive(&self.condition),
        };
        Error::RowMismatch {
            row: Box::new(row),
            gtid: gtid.to_owned(),
            others,
        }
    }
}

/// Writes the changes of one table one by one, and inspects the rows that conflict with them.
pub(crate) struct RowWriter<'a> {
    pub apply: &'a mut ApplySession,
    pub owner: &'a Owner,
    pub table: &'a TargetTable,
    pub sql: &'a TableSql,
    pub tables: &'a GroupTables,
    pub policy: ConflictPolicy,
    /// The job has paused at this transaction before, so an operator may have applied the change by hand.
    pub has_paused: bool,
    /// The job's tables, whose boundaries the policy must respect. Empty if an operator has chosen the policy for this transaction.
    pub bounded_tables: &'a [TableSchema],
}

struct UniqueKeySearch {
    name: String,
    /// Whether the source's rows are unique in this key too.
    is_implied: bool,
    /// The condition for the rows that have the new row's value; `None` if that value is NULL or unknown.
    condition: Option<String>,
}

struct BlockingRows {
    /// The target row that has the change's key, and whether that row is identical to the source's before image.
    own: Option<(RowDisplay, bool)>,
    /// Other rows that share a unique value with the new row.
    duplicates: Vec<RowDisplay>,
    /// Whether one of `duplicates` has the key of the new row.
    is_key_taken: bool,
    /// The SQL condition that finds `duplicates`; `None` if no unique value is known.
    duplicate_condition: Option<String>,
}

impl RowWriter<'_> {
    /// Applies one change. If it conflicts, resolves the conflict according to the policy and returns the conflict. If the policy
    /// is to pause, the source's row is written anyway, so that later changes in the transaction find the rows they expect.
    pub(crate) async fn apply_one(&mut self, change: &Change) -> Result<Option<RowConflict>, Error> {
        let mut effect = NetEffect::default();
        effect
            .push(self.tables, change.clone())
            .map_err(|error| Error::bad_row(self.sql.name(), error))?;
        let Some(effect) = effect.finish().pop() else {
            return Ok(None);
        };
        let attempt = self.attempt(&effect, self.policy.check).await?;
        // In a shared table, an identical row may be another writer's.
        let may_be_done = self.has_paused && !matches!(self.table.kind, TableKind::Shared | TableKind::SharedArchive);
        if attempt == Attempt::Applied || may_be_done && self.has_result(change).await? {
            return Ok(None);
        }
        if attempt == Attempt::Duplicate && self.revive(change, &effect).await? {
            return Ok(None);
        }
        let (before, after) = change.images();
        let exactly = self.exact_condition(change)?;
        let blocking = self.find_blocking_rows(before, after, &exactly).await?;
        let Some(kind) = self.kind(before.is_some(), &blocking, attempt == Attempt::Duplicate) else {
            // The row is as expected. The affected-row count was 0 only because the server sees no difference between the old row
            // and the new one.
            self.force_change(change, &blocking).await?;
            return Ok(None);
        };
        let mut conflict = self.conflict(kind, change, &blocking)?;
        if self.policy.on_conflict != OnConflict::TargetWins {
            if let Some(after) = after
                && let Some(index) = self
                    .rejecting_foreign_index(before, after, kind == ConflictKind::Duplicate)
                    .await?
            {
                // The source may have both rows, so neither may displace the other.
                conflict.foreign_index = Some(index);
                conflict.resolution.outcome = OnConflict::Pause;
            }
            if conflict.resolution.outcome == OnConflict::SourceWins
                && after.is_some()
                && self.collides_outside_boundary(change.table(), &blocking).await?
            {
                conflict.resolution.outcome = OnConflict::Pause;
            }
            self.force_change(change, &blocking).await?;
        }
        Ok(Some(conflict))
    }

    /// Applies a change whose new key belongs to a row that is marked as deleted. Returns false, with nothing written, if that is not
    /// the only obstacle.
    async fn revive(&mut self, change: &Change, effect: &TableEffect) -> Result<bool, Error> {
        let layout = &self.sql.table().layout;
        let after = match change {
            Change::Insert { after, .. } | Change::Update { after, .. } => after.clone(),
            Change::Partial {
                before,
                after: Some(after),
                ..
            } => (after.overlay(&before.row, layout)).map_err(|error| Error::bad_row(self.sql.name(), error))?,
            _ => return Ok(false),
        };
        let Some(deleted) = self.sql.deleted_row_condition(&after)? else {
            return Ok(false);
        };
        if matches!(change, Change::Insert { .. }) {
            return Ok(self.has_row(&deleted).await? && self.overwrite(change.table(), &after, &after).await?);
        }
        self.apply.session().execute("SAVEPOINT revive").await?;
        let is_applied =
            self.delete_where(&deleted).await? > 0 && self.attempt(effect, self.policy.check).await? == Attempt::Applied;
        if !is_applied {
            self.apply.session().execute("ROLLBACK TO SAVEPOINT revive").await?;
        }
        Ok(is_applied)
    }

    /// Applies one change to a table that is being resynchronized, whatever the table has under the change's keys
    /// (docs/algorithms/resync.md#changes).
    pub(crate) async fn apply_over_stale(&mut self, change: &Change, displacement: &Displacement) -> Result<StaleWrite, Error> {
        if let (Some(before), Some(outside), Some(protected)) =
            (change.images().0, &self.table.outside_rows, &displacement.protected)
            && self
                .has_row(&format!("{} AND {outside} AND {protected}", self.sql.key_condition(before)?))
                .await?
        {
            return Err(contracts::taken_keys_error(self.sql.name()));
        }
        self.apply.session().execute("SAVEPOINT stale").await?;
        let written = self.write_over_stale(change, displacement).await?;
        if written == StaleWrite::Blocked {
            self.apply.session().execute("ROLLBACK TO SAVEPOINT stale").await?;
        }
        Ok(written)
    }

    async fn write_over_stale(&mut self, change: &Change, displacement: &Displacement) -> Result<StaleWrite, Error> {
        let attempt = self.write(change.clone()).await?;
        let is_whole = !matches!(change.plain(), Change::Partial { .. });
        let (before, after) = match change.images() {
            _ if attempt == Attempt::Applied => return Ok(StaleWrite::Clean),
            (before, Some(after)) if is_whole || attempt == Attempt::Duplicate => (before, after),
            // The row is missing. If the source still has it, the comparison finds that.
            _ => return Ok(StaleWrite::Corrected),
        };
        let [old_key, new_key] = [before, Some(after).filter(|_| is_whole)].map(|row| match row {
            Some(row) if self.has_key() => self.sql.key_condition(row),
            _ => Ok("FALSE".to_owned()),
        });
        let (old_key, new_key) = (old_key?, new_key?);
        let has_old = self.has_row(&old_key).await?;
        let taken = format!("{new_key} AND NOT {old_key}");
        let is_taken = self.has_row(&taken).await?;
        if is_taken && !displacement.may_overwrite {
            return Ok(StaleWrite::Blocked);
        }
        if is_taken
            && let Some(protected) = &displacement.protected
            && self.has_row(&format!("{taken} AND {protected}")).await?
        {
            return Ok(StaleWrite::Blocked);
        }
        if is_taken && !displacement.has_same_keys {
            let same_key = format!("{taken} AND {}", self.sql.exact_key_condition(after)?);
            if !self.has_row(&same_key).await? {
                return Ok(StaleWrite::Blocked);
            }
        }
        let mut written = StaleWrite::Corrected;
        if let Some(duplicates) = self.duplicate_condition(after).await? {
            let deletable = format!(
                "{duplicates} AND NOT {old_key} AND NOT {new_key} AND {}",
                displacement.deletable
            );
            let summarized = format!("{deletable} AND NOT ({})", displacement.unsummarized);
            let is_summarized = self.has_row(&summarized).await?;
            if self.delete_where(&deletable).await? > 0 {
                written = StaleWrite::Displaced { is_summarized };
            }
        }
        let table = change.table();
        let is_done = if has_old || !self.has_key() || !is_whole {
            self.delete_where(&taken).await?;
            match self.write(change.clone()).await? {
                Attempt::Applied => true,
                Attempt::WrongCount if self.has_key() => true,
                Attempt::WrongCount => !is_whole || self.try_insert(table, after).await?,
                Attempt::Duplicate | Attempt::WrongZone => false,
            }
        } else if is_taken {
            self.overwrite(table, after, after).await? || self.matches_any(&new_key, true, &[Some(after.clone())]).await?
        } else {
            self.try_insert(table, after).await?
        };
        Ok(if is_done { written } else { StaleWrite::Blocked })
    }

    async fn has_row(&mut self, condition: &str) -> Result<bool, Error> {
        let sql = format!(
            "SELECT 1 FROM {} WHERE {condition} LIMIT 1 FOR UPDATE",
            self.sql.quoted_name()
        );
        let found = self.apply.session().exists(sql).await;
        found.map_err(|error| error.with_table(self.sql.name()))
    }

    async fn delete_where(&mut self, condition: &str) -> Result<u64, Error> {
        let sql = format!("DELETE FROM {} WHERE {condition}", self.sql.quoted_name());
        self.apply.session().execute(sql).await
    }

    /// Whether the target already has exactly the row that an insert or update produces. False for keyless tables and
    /// partial images, where this cannot be determined.
    async fn has_result(&mut self, change: &Change) -> Result<bool, Error> {
        let is_known = self.has_key() && !matches!(change.plain(), Change::Partial { .. });
        let (true, (before, Some(after))) = (is_known, change.images()) else {
            return Ok(false);
        };
        let keys = before.into_iter().chain([after]).map(|row| self.sql.key_condition(row));
        let keys: Vec<String> = keys.collect::<Result<_, _>>()?;
        let found = self
            .select(&format!("({})", keys.join(" OR ")), &self.sql.exact_condition(after)?)
            .await?;
        Ok(matches!(found[..], [(_, true)]))
    }

    /// Writes the effect of one change. If the server refuses a row event, the change is retried as SQL, which gives more
    /// informative errors.
    async fn attempt(&mut self, effect: &TableEffect, check: RowCheck) -> Result<Attempt, Error> {
        let limits = self.apply.limits().row_by_row();
        let may_retry = self.table.needs_row_events();
        let attempt = match self.run_in_source_zone(effect, check).await {
            Err(error) if may_retry && error.server_code().is_some() && error.disposition() == Disposition::Fatal => {
                self.apply.session().execute("ROLLBACK TO SAVEPOINT one").await?;
                let as_sql = TargetTable {
                    events: None,
                    ..self.table.clone()
                };
                self.run(as_sql.own_statements(effect, PREFER_SQL, limits, check)?).await
            }
            Err(error) => self.retry_as_event(error, effect, check).await,
            outcome => outcome,
        };
        match attempt? {
            Attempt::WrongCount => self.retry_in_place(effect, check).await,
            attempt => Ok(attempt),
        }
    }

    /// Repeats an attempt without deleting its row, because it may have failed at a column that only the target has.
    async fn retry_in_place(&mut self, effect: &TableEffect, check: RowCheck) -> Result<Attempt, Error> {
        let Some(change) = self.sql.reinserted_row(effect)? else {
            return Ok(Attempt::WrongCount);
        };
        let attempt = self.run(self.sql.update_in_place(&change, check)?).await?;
        if let (Attempt::Applied, Some(after)) = (attempt, change.images().1) {
            self.store_json(after, after).await?;
        }
        Ok(attempt)
    }

    /// Completes an `UPDATE` in which the server may have seen no change. See `TableSql::store_json`.
    async fn store_json(&mut self, keyed: &Row, after: &Row) -> Result<(), Error> {
        if self.sql.has_comparable_json()
            && let Some(current) = inspect::definition(self.apply.session(), self.sql.name()).await?
        {
            self.apply
                .session()
                .execute(self.sql.store_json(&current, keyed, after)?)
                .await?;
        }
        Ok(())
    }

    /// Writes an effect with row events, as the copy does, if SQL has refused one of its values. Otherwise returns `error`.
    async fn retry_as_event(&mut self, error: Error, effect: &TableEffect, check: RowCheck) -> Result<Attempt, Error> {
        let is_refused = error.server_code().is_some_and(|code| VALUE_REFUSED.contains(&code));
        let Some(events) = self.table.events.as_ref().filter(|_| is_refused) else {
            return Err(error);
        };
        self.apply.session().execute("ROLLBACK TO SAVEPOINT one").await?;
        // An event would also bypass a column that someone has narrowed on the target.
        let current = inspect::definition(self.apply.session(), self.sql.name()).await?;
        let Some(events) = current.and_then(|current| events.for_refused_values(&Column::all(&current))) else {
            return Err(error);
        };
        let table = TargetTable {
            events: Some(events.into()),
            ..self.table.clone()
        };
        self.run(table.own_statements(effect, PREFER_SQL, self.apply.limits().row_by_row(), check)?)
            .await
    }

    /// Writes an effect in a time zone in which its generated columns get the source's values (`rows::generated_zone`).
    async fn run_in_source_zone(&mut self, effect: &TableEffect, check: RowCheck) -> Result<Attempt, Error> {
        let table = self.table;
        let limits = self.apply.limits().row_by_row();
        let statements = || table.own_statements(effect, PREFER_SQL, limits, check);
        let first = self.run(statements()?).await?;
        let zone = table.events.as_ref().and_then(|events| events.zone());
        let Some(zone) =
            zone.filter(|zone| first == Attempt::WrongZone || (first != Attempt::Applied && zone.may_cause_conflicts()))
        else {
            return Ok(first);
        };
        let offset = zone.offset();
        let mut conflict = Some(first).filter(|first| *first != Attempt::WrongZone);
        for candidate in zone.candidates() {
            zone.set_offset(candidate);
            match self.run(statements()?).await? {
                Attempt::Applied => return Ok(Attempt::Applied),
                Attempt::WrongZone => {}
                other => conflict = conflict.or(Some(other)),
            }
        }
        zone.set_offset(offset);
        if let Some(conflict) = conflict {
            return Ok(conflict);
        }
        warn!(table = %self.sql.name(), "no time zone reproduces the source's generated values; they may differ on the target (PEER2046)");
        zone.abandon();
        self.run(statements()?).await
    }

    async fn run(&mut self, mut statements: Vec<CheckedStatement>) -> Result<Attempt, Error> {
        if statements.is_empty() {
            return Ok(Attempt::Applied);
        }
        statements.insert(0, self.savepoint("SAVEPOINT one"));
        let attempt = match self.apply.execute(&statements).await {
            Ok(()) => return Ok(Attempt::Applied),
            Err(GroupFailure::Statement { at, error: None, .. }) if statements[at].operation == COMPARISON => Attempt::WrongZone,
            Err(GroupFailure::Statement { error: None, .. }) => Attempt::WrongCount,
            Err(
                GroupFailure::Statement { error: Some(error), .. } | GroupFailure::Commit(error) | GroupFailure::Other(error),
            ) => match error.server_code() {
                Some(NOT_FOUND) => Attempt::WrongCount,
                Some(DUPLICATE) => Attempt::Duplicate,
                _ => return Err(error.with_table(self.sql.name())),
            },
        };
        self.apply.session().execute("ROLLBACK TO SAVEPOINT one").await?;
        Ok(attempt)
    }

    /// Writes a single change, without combining it with other changes. The row is found by its key.
    async fn write(&mut self, change: Change) -> Result<Attempt, Error> {
        let effect = TableEffect {
            in_order: vec![change.clone()],
            ..TableEffect::new(change.table())
        };
        self.attempt(&effect, RowCheck::Key).await
    }

    /// Updates the row that has the key of `before`, regardless of its current values, so that the target's binlog records an
    /// update. Returns false if the row has to be deleted and inserted instead.
    async fn overwrite(&mut self, table: SchemaId, before: &Row, after: &Row) -> Result<bool, Error> {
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
            match self.run(vec![self.sql.overwrite(before, after, RowCheck::Key)?]).await {
                Ok(attempt) => attempt,
                Err(error) => self.retry_as_event(error, &effect, RowCheck::Key).await?,
            }
        };
        Ok(attempt == Attempt::Applied)
    }

    /// Locks a key until the transaction ends, whether or not a row has it. A gap lock would block other sessions' inserts, so a
    /// missing row is inserted and deleted again. Returns true if the row's presence or absence matches what the change expects.
    pub(crate) async fn lock(&mut self, table: SchemaId, change: &KeyChange) -> Result<bool, Error> {
        let row = change.before.as_ref().unwrap_or_else(|| change.row());
        if self.has_row(&self.sql.key_condition(row)?).await? || !change.is_whole {
            return Ok(change.before.is_some());
        }
        // If the insert fails, it has locked the row that it collided with. That row may have a different key, which leaves this
        // key unlocked; `write_resolved` then detects any concurrent change.
        if !self.try_insert(table, change.row()).await? {
            return Ok(false);
        }
        let before = change.row().clone();
        self.write(Change::Delete { table, before }).await?;
        Ok(change.before.is_none())
    }

    /// Writes the winning row for a key that both sites changed concurrently. If another row has one of its unique values, the
    /// job must pause.
    pub(crate) async fn write_resolved(
        &mut self,
        table: SchemaId,
        change: &KeyChange,
        resolved: ResolvedChange,
    ) -> Result<RowConflict, Error> {
        let condition = self.sql.key_condition(change.row())?;
        let mut blocking = BlockingRows {
            own: self.select(&condition, "TRUE").await?.pop(),
            duplicates: Vec::new(),
            is_key_taken: false,
            duplicate_condition: None,
        };
        let mut kind = ConflictKind::Concurrent;
        let mut resolution = resolved.resolution;
        let exists = blocking.own.is_some();
        if resolution.outcome != OnConflict::Pause && !self.matches_any(&condition, exists, &resolved.expected).await? {
            // The row has values that the binlog does not explain, for example after a cascade, a TRUNCATE, or a write to a key
            // that is equal only by collation. Pause, because the other site cannot know about that change and could resolve the
            // conflict differently.
            (kind, resolution.outcome) = (
                if exists {
                    ConflictKind::Different
                } else {
                    ConflictKind::Missing
                },
                OnConflict::Pause,
            );
            resolution.reason = "both sites changed the row, and another writer has changed the row again since then".into();
        }
        if change.is_whole
            && !self
                .matches_any(&condition, exists, std::slice::from_ref(&resolved.winner))
                .await?
            && !self.replace(table, change.row(), exists, resolved.winner.as_ref()).await?
        {
            let winner = resolved.winner.as_ref();
            blocking = self.find_blocking_rows(None, winner, "TRUE").await?;
            (kind, resolution.outcome) = (ConflictKind::Duplicate, OnConflict::Pause);
        }
        Ok(RowConflict {
            resolution,
            ..self.conflict(kind, &change.to_change(table), &blocking)?
        })
    }

    /// Stores `winner` under the key of `row`, or deletes the row if `winner` is `None`. Returns false if another row has one
    /// of the winner's unique values.
    async fn replace(&mut self, table: SchemaId, row: &Row, exists: bool, winner: Option<&Row>) -> Result<bool, Error> {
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

    /// Whether the row that `condition` selects is identical to one of `rows`. `exists` says whether such a row exists.
    async fn matches_any(&mut self, condition: &str, exists: bool, rows: &[Option<Row>]) -> Result<bool, Error> {
        let images: Vec<String> = rows
            .iter()
            .flatten()
            .map(|row| self.sql.exact_condition(row))
            .collect::<Result<_, _>>()?;
        if !exists || images.is_empty() {
            return Ok(!exists && rows.contains(&None));
        }
        let sql = format!(
            "SELECT 1 FROM {} WHERE {condition} AND ({})",
            self.sql.quoted_name(),
            images.join(" OR ")
        );
        self.apply.session().exists(sql).await
    }

    /// Returns false if an existing row has one of this row's unique values.
    async fn try_insert(&mut self, table: SchemaId, row: &Row) -> Result<bool, Error> {
        let after = row.clone();
        Ok(self.write(Change::Insert { table, after }).await? == Attempt::Applied)
    }

    /// Returns the condition that matches a row that is identical to the source's old row in all known columns.
    fn exact_condition(&self, change: &Change) -> Result<String, Error> {
        match change {
            Change::Insert { .. } => Ok("TRUE".into()),
            Change::Update { before, .. } | Change::Delete { before, .. } => self.sql.exact_condition(before),
            Change::Partial { before, .. } => self.sql.image_condition(before, RowCheck::Image),
            Change::Cascade(change) => self.exact_condition(change),
        }
    }

    fn savepoint(&self, sql: &str) -> CheckedStatement {
        CheckedStatement::new(sql.into(), 0, self.sql.table(), "savepoint")
    }

    fn has_key(&self) -> bool {
        self.sql.table().schema.key.is_some()
    }

    /// Returns the kind of conflict; `None` if there is none.
    fn kind(&self, has_before: bool, blocking: &BlockingRows, is_duplicate: bool) -> Option<ConflictKind> {
        let is_compared = self.policy.check == RowCheck::Image;
        match &blocking.own {
            None if has_before && (self.has_key() || !is_duplicate) => Some(ConflictKind::Missing),
            Some((_, false)) if is_compared => Some(ConflictKind::Different),
            _ if is_duplicate || !blocking.duplicates.is_empty() => Some(ConflictKind::Duplicate),
            // If the row matches the source's before image, only the affected-row count was off, and there is no conflict.
            Some((_, is_same)) => (!is_same).then_some(ConflictKind::Different),
            None => Some(ConflictKind::Duplicate),
        }
    }

    async fn find_blocking_rows(
        &mut self,
        before: Option<&Row>,
        after: Option<&Row>,
        exactly: &str,
    ) -> Result<BlockingRows, Error> {
        let own = match before {
            Some(before) if self.has_key() => {
                let key = self.sql.key_condition(before)?;
                self.select(&key, exactly).await?.into_iter().next()
            }
            _ => None,
        };
        let mut duplicate_condition = match after {
            Some(after) => self.duplicate_condition(after).await?,
            None => None,
        };
        if let (Some(condition), Some(before)) = (&mut duplicate_condition, before)
            && self.has_key()
        {
            *condition = format!("({condition}) AND NOT {}", self.sql.key_condition(before)?);
        }
        let same_key = match after.filter(|_| self.has_key()) {
            Some(after) => self.sql.key_condition(after)?,
            None => "FALSE".to_owned(),
        };
        let duplicates = match &duplicate_condition {
            Some(condition) => self.select(condition, &same_key).await?,
            None => Vec::new(),
        };
        Ok(BlockingRows {
            own,
            is_key_taken: duplicates.iter().any(|(_, has_same_key)| *has_same_key),
            duplicates: duplicates.into_iter().map(|(image, _)| image).collect(),
            duplicate_condition,
        })
    }

    fn conflict(&self, kind: ConflictKind, change: &Change, blocking: &BlockingRows) -> Result<RowConflict, Error> {
        let (before, after) = change.images();
        let table = self.sql.table();
        let operation = match (before, after) {
            (None, _) => "insert",
            (Some(_), None) => "delete",
            (Some(_), Some(_)) => "update",
        };
        let row = before.or(after);
        let own = blocking
            .own
            .iter()
            .filter(|_| matches!(kind, ConflictKind::Different | ConflictKind::Concurrent));
        let own = own.map(|(image, _)| image);
        // The source cannot win if the row is missing and the change has only some of its columns.
        let is_stuck = self.policy.on_conflict == OnConflict::SourceWins
            && blocking.own.is_none()
            && matches!(change.plain(), Change::Partial { after: Some(_), .. });
        Ok(RowConflict {
            kind,
            table: table.schema.name.clone(),
            key: row.map(|row| self.sql.key_text(row)).transpose()?.unwrap_or_default(),
            condition: row.map(|row| self.sql.key_equation(row)).transpose()?.unwrap_or_default(),
            incoming: SourceChange {
                operation: operation.into(),
                before: before.map(|row| display(table, row)),
                after: after.map(|row| display(table, row)),
            },
            unique_violation: (kind == ConflictKind::Duplicate && (before.is_some() || !blocking.is_key_taken))
                .then(|| blocking.duplicate_condition.clone().unwrap_or_else(|| "FALSE".into())),
            is_other_row_kept: false,
            foreign_index: None,
            shards: None,
            found: own.chain(&blocking.duplicates).cloned().collect(),
            resolution: Resolution {
                outcome: if is_stuck {
                    OnConflict::Pause
                } else {
                    self.policy.on_conflict
                },
                reason: String::new(),
            },
        })
    }

    /// Replaces all conflicting rows with the source's row.
    async fn force_change(&mut self, change: &Change, blocking: &BlockingRows) -> Result<(), Error> {
        let (before, after) = change.images();
        let is_whole = !matches!(change.plain(), Change::Partial { after: Some(_), .. });
        if is_whole {
            return self.force_row(change.table(), before, after, blocking).await;
        }
        if blocking.own.is_none() {
            // A row cannot be recreated from only some of its columns, so the job pauses.
            return Ok(());
        }
        self.delete_duplicates(blocking).await?;
        // An unexpected affected-row count is accepted, because the row may already hold the new values.
        match (self.write(change.clone()).await?, before.zip(after)) {
            (Attempt::WrongCount, Some((before, after))) => self.store_json(before, after).await,
            (Attempt::Applied | Attempt::WrongCount, _) => Ok(()),
            (Attempt::Duplicate | Attempt::WrongZone, _) => Err(self.overwrite_failed()),
        }
    }

    async fn delete_duplicates(&mut self, blocking: &BlockingRows) -> Result<(), Error> {
        if let Some(condition) = &blocking.duplicate_condition {
            self.delete_where(condition).await?;
        }
        Ok(())
    }

    async fn force_row(
        &mut self,
        table: SchemaId,
        before: Option<&Row>,
        after: Option<&Row>,
        blocking: &BlockingRows,
    ) -> Result<(), Error> {
        let surviving = before
            .filter(|_| blocking.own.is_some())
            .or(after.filter(|_| blocking.is_key_taken));
        if let Some((old, after)) = surviving.zip(after)
            && self.force_in_place(table, old, after, blocking).await?
        {
            return Ok(());
        }
        // In a keyless table, the clashing rows may include the old row itself. They are therefore deleted only after the old row
        // has been deleted.
        if self.has_key() {
            self.delete_duplicates(blocking).await?;
        }
        if let Some(before) = before.filter(|_| blocking.own.is_some() || !self.has_key()).cloned() {
            self.write(Change::Delete { table, before }).await?;
        }
        let Some(after) = after.cloned() else { return Ok(()) };
        if !self.has_key() {
            self.delete_duplicates(blocking).await?;
        }
        match self
            .write(Change::Insert {
                table,
                after: after.clone(),
            })
            .await?
        {
            Attempt::Applied => Ok(()),
            Attempt::WrongCount | Attempt::WrongZone => Err(self.overwrite_failed()),
            // The duplicate is in a functional unique key, which the clash condition cannot search.
            Attempt::Duplicate => {
                for insert in self.sql.insert([&after].into_iter(), self.apply.limits())? {
                    // REPLACE has no IGNORE.
                    if insert.empty_enums > 0 {
                        return Err(self.overwrite_failed());
                    }
                    self.apply
                        .session()
                        .execute(insert.sql.replacen("INSERT", "REPLACE", 1))
                        .await?;
                }
                Ok(())
            }
        }
    }

    /// Gives the row with the key of `old` the values of `after`, and keeps its other columns. Returns false if that is not possible.
    async fn force_in_place(&mut self, table: SchemaId, old: &Row, after: &Row, blocking: &BlockingRows) -> Result<bool, Error> {
        let key = self.sql.key_condition(old)?;
        if let Some(duplicates) = &blocking.duplicate_condition {
            self.delete_where(&format!("{duplicates} AND NOT {key}")).await?;
        }
        if self.overwrite(table, old, after).await? {
            return Ok(true);
        }
        self.store_json(old, after).await?;
        self.matches_any(&key, true, &[Some(after.clone())]).await
    }

    /// Whether one of the rows with the new row's unique values may be outside the job's `where`. A functional key cannot be searched.
    async fn collides_outside_boundary(&mut self, id: SchemaId, blocking: &BlockingRows) -> Result<bool, Error> {
        let Some(table) = self
            .bounded_tables
            .get(id.0 as usize)
            .filter(|table| is_bounded_by_condition(table))
        else {
            return Ok(false);
        };
        let duplicates = match &blocking.duplicate_condition {
            _ if table
                .definition
                .indexes
                .iter()
                .any(|index| index.is_unique() && index.is_functional()) =>
            {
                "TRUE"
            }
            Some(duplicates) => duplicates,
            None => return Ok(false),
        };
        self.has_row(&format!(
            "{duplicates} AND {}",
            outside_rows(self.bounded_tables, table.target_name())
        ))
        .await
    }

    fn overwrite_failed(&self) -> Error {
        self.owner.unexpected(
            format!(
                "a row of {} that conflicts on a unique key over expressions",
                self.sql.quoted_name()
            ),
            "a row that can be replaced with the source's row",
        )
    }

    /// Locks and returns the rows that match `condition`. Each row is paired with a flag that says whether it also matches
    /// `exactly`.
    async fn select(&mut self, condition: &str, exactly: &str) -> Result<Vec<(RowDisplay, bool)>, Error> {
        let table = std::sync::Arc::clone(self.sql.table());
        let sql = format!(
            "SELECT {}, ({exactly}) FROM {} WHERE {condition} LIMIT {FOUND_MAX} FOR UPDATE",
            canonical::select_list(&table.schema, self.apply.session().flavor()),
            self.sql.quoted_name()
        );
        let session = self.apply.session();
        // Read strings without conversion, because row images hold the stored bytes.
        session.execute("SET SESSION character_set_results = NULL").await?;
        let found = session
            .with_timeout(INSPECTION_TIMEOUT, "the search for the conflicting row", async |conn| {
                conn.exec::<mysql_async::Row, _, _>(sql, ()).await
            })
            .await?;
        session.execute("SET SESSION character_set_results = utf8mb4").await?;
        let mut encoder = RowEncoder::new(&table.schema);
        let image = |row: mysql_async::Row| {
            let mut values = row.unwrap();
            let is_exact = matches!(values.pop(), Some(Value::Int(1) | Value::UInt(1)));
            match encoder.encode(&values) {
                Ok(row) => (display(&table, &row), is_exact),
                Err(error) => (unreadable(&error.to_string()), is_exact),
            }
        };
        Ok(found.into_iter().map(image).collect())
    }

    /// Returns the condition for rows that have one of the new row's unique values. Functional keys are ignored.
    async fn duplicate_condition(&mut self, after: &Row) -> Result<Option<String>, Error> {
        let conditions: Vec<String> = self
            .unique_keys(after)
            .await?
            .into_iter()
            .filter_map(|key| key.condition)
            .collect();
        Ok((!conditions.is_empty()).then(|| format!("({})", conditions.join(" OR "))))
    }

    /// Returns a unique key that only the target has, if it rejects the new row because of a row that the source's keys would permit.
    async fn rejecting_foreign_index(
        &mut self,
        before: Option<&Row>,
        after: &Row,
        is_duplicate: bool,
    ) -> Result<Option<String>, Error> {
        let (implied, foreign): (Vec<_>, Vec<_>) = self.unique_keys(after).await?.into_iter().partition(|key| key.is_implied);
        let conditions = implied.into_iter().filter_map(|key| key.condition);
        let displaced = conditions.chain(["FALSE".to_owned()]).collect::<Vec<_>>().join(" OR ");
        let own = match before.filter(|_| self.has_key()) {
            Some(before) => self.sql.key_condition(before)?,
            None => "FALSE".to_owned(),
        };
        let mut unsearchable = None;
        for key in foreign {
            match key.condition {
                Some(condition)
                    if self
                        .has_row(&format!("{condition} AND ({displaced} OR {own}) IS NOT TRUE"))
                        .await? =>
                {
                    return Ok(Some(key.name));
                }
                None if is_duplicate && !self.has_row(&format!("({displaced}) AND NOT {own}")).await? => {
                    unsearchable = Some(key.name)
                }
                _ => {}
            }
        }
        Ok(unsearchable)
    }

    /// Returns the unique keys that the target has now.
    async fn unique_keys(&mut self, after: &Row) -> Result<Vec<UniqueKeySearch>, Error> {
        let schema = &self.sql.table().schema;
        let sql = format!(
            "SELECT index_name, column_name, sub_part FROM information_schema.statistics WHERE {} \
             AND non_unique = 0 ORDER BY index_name, seq_in_index",
            quote::table_condition(&schema.name)
        );
        let parts: Vec<(String, Option<String>, Option<u64>)> = self.owner.control().await?.rows(sql).await?;
        let mut keys = Vec::new();
        for key in parts.chunk_by(|one, other| one.0 == other.0) {
            let conditions = key.iter().map(|(_, column, prefix)| match column {
                Some(column) => self.equals(after, column, *prefix),
                None => Ok(None),
            });
            let conditions: Option<Vec<String>> = conditions.collect::<Result<_, Error>>()?;
            let name = &key[0].0;
            let is_covered = |own: &str| {
                key.iter()
                    .any(|(_, column, prefix)| column.as_deref() == Some(own) && prefix.is_none())
            };
            let mut unique = schema.definition.indexes.iter().filter(|index| index.is_unique());
            keys.push(UniqueKeySearch {
                is_implied: unique.any(|own| own.name == *name || !own.is_functional() && own.columns().all(is_covered)),
                name: name.clone(),
                condition: conditions.map(|conditions| format!("({})", conditions.join(" AND "))),
            });
        }
        Ok(keys)
    }

    /// Returns the condition that compares one column of a unique key in the same way as the server. Returns `None` if the source
    /// does not have the column, or if the value is NULL, which never clashes.
    fn equals(&self, row: &Row, column: &str, prefix: Option<u64>) -> Result<Option<String>, Error> {
        let columns = &self.sql.table().schema.columns;
        let same_name = |at: &usize| columns[*at].name.to_lowercase() == column.to_lowercase();
        let Some(at) = (0..columns.len()).find(same_name) else {
            return Ok(None);
        };
        let Some(value) = self.sql.value(row, at)? else {
            return Ok(None);
        };
        let name = self.sql.quoted_column(at);
        Ok(Some(match prefix {
            None => format!("{name} = {value}"),
            Some(length) => format!("LEFT({name}, {length}) = LEFT({value}, {length})"),
        }))
    }
}
