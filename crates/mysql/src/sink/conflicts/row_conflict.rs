//! Applies one row change that may conflict: attempts the change, inspects the conflicting rows, and replaces them with the
//! source's row.
//!
//! Used by `resolver` inside an open transaction, row by row in source order. Conflicting rows are read with locks, so that they
//! are unchanged when the resolution commits. This module only follows the policy. It repeats no cascade, and commits nothing.

use std::slice;

use peer_replication::apply::concurrent::{KeyChange, Resolution};
use peer_replication::apply::{
    ConflictKind, ConflictPolicy, GroupTables, NetEffect, OnConflict, RowCheck, RowDisplay, SourceChange, TableEffect,
};
use peer_replication::contract::{is_bounded_by_condition, owns_rows_by_key};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::planner::ProtectedRows;
use peer_schema::row::{Change, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::{OwnedRows, SchemaId, SourceTable};

use crate::error::{Error, MismatchedRow};
use crate::sink::conflicts::local_writes::ResolvedChange;
use crate::sink::conflicts::row_display::display;
use crate::sink::conflicts::row_search::{BlockingRows, RowSearch};
use crate::sink::conflicts::row_writer::{RowWriter, WriteAttempt};
use crate::sink::conflicts::stale_tables::Displacement;
use crate::sink::owner::Owner;
use crate::sink::rows::apply_session::ApplySession;
use crate::sink::rows::statement::TableSql;
use crate::sink::target_tables::{WritableTable, outside_rows};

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
    /// See `MismatchedRow::needs_manual_merge`.
    pub needs_manual_merge: bool,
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
            needs_manual_merge: self.needs_manual_merge,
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
pub(crate) struct RowResolver<'a> {
    pub apply: &'a mut ApplySession,
    pub owner: &'a Owner,
    pub table: &'a WritableTable,
    pub sql: &'a TableSql,
    pub tables: &'a GroupTables,
    pub policy: ConflictPolicy,
    /// The job has paused at this transaction before, so an operator may have applied the change by hand.
    pub has_paused: bool,
    /// The job's tables, whose boundaries the policy must respect. Empty if an operator has chosen the policy for this transaction.
    pub bounded_tables: &'a [SourceTable],
}

impl RowResolver<'_> {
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
        let check = self.policy.check;
        let attempt = self.writer().attempt(&effect, check).await?;
        // In a shared table, an identical row may be another writer's.
        let may_be_done = self.has_paused && self.table.attributes.owned_rows != OwnedRows::ByKey;
        if attempt == WriteAttempt::Applied || may_be_done && self.search().has_result(change).await? {
            return Ok(None);
        }
        if attempt == WriteAttempt::Duplicate && self.revive(change, &effect).await? {
            return Ok(None);
        }
        let (before, after) = change.images();
        let exactly = self.exact_condition(change)?;
        let blocking = self.search().find_blocking_rows(before, after, &exactly).await?;
        let Some(kind) = self.kind(before.is_some(), &blocking, attempt == WriteAttempt::Duplicate) else {
            // The row is as expected. The affected-row count was 0 only because the server sees no difference between the old row
            // and the new one.
            self.force_change(change, &blocking).await?;
            return Ok(None);
        };
        let mut conflict = self.conflict(kind, change, &blocking)?;
        if self.policy.on_conflict != OnConflict::TargetWins {
            if let Some(after) = after
                && let Some(index) = self
                    .search()
                    .rejecting_foreign_index(before, after, kind == ConflictKind::Duplicate)
                    .await?
            {
                // The source may have both rows, so neither may displace the other.
                conflict.foreign_index = Some(index);
                conflict.resolution.outcome = OnConflict::Pause;
            }
            if conflict.resolution.outcome == OnConflict::SourceWins
                && let Some(after) = after
                && self.collides_with_other_writer(change.table(), after, &blocking).await?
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
            return Ok(self.search().has_row(&deleted).await? && self.writer().overwrite(change.table(), &after, &after).await?);
        }
        self.apply.session().execute("SAVEPOINT revive").await?;
        let check = self.policy.check;
        let is_applied = self.writer().delete_where(&deleted).await? > 0
            && self.writer().attempt(effect, check).await? == WriteAttempt::Applied;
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
            && let key = self.sql.key_condition(before)?
            && self.search().has_row(&format!("{key} AND {outside} AND {protected}")).await?
        {
            return Err(Error::refused(ProtectedRows::Outside.diagnostic(self.sql.name())));
        }
        self.apply.session().execute("SAVEPOINT stale").await?;
        let written = self.write_over_stale(change, displacement).await?;
        if written == StaleWrite::Blocked {
            self.apply.session().execute("ROLLBACK TO SAVEPOINT stale").await?;
        }
        Ok(written)
    }

    async fn write_over_stale(&mut self, change: &Change, displacement: &Displacement) -> Result<StaleWrite, Error> {
        let attempt = self.writer().write(change.clone()).await?;
        let is_whole = !matches!(change.plain(), Change::Partial { .. });
        let (before, after) = match change.images() {
            _ if attempt == WriteAttempt::Applied => return Ok(StaleWrite::Clean),
            (before, Some(after)) if is_whole || attempt == WriteAttempt::Duplicate => (before, after),
            // The row is missing. If the source still has it, the comparison finds that.
            _ => return Ok(StaleWrite::Corrected),
        };
        let [old_key, new_key] = [before, is_whole.then_some(after)].map(|row| match row {
            Some(row) if self.sql.has_key() => self.sql.key_condition(row),
            _ => Ok("FALSE".to_owned()),
        });
        let (old_key, new_key) = (old_key?, new_key?);
        let has_old = self.search().has_row(&old_key).await?;
        let taken = format!("{new_key} AND NOT {old_key}");
        let is_taken = self.search().has_row(&taken).await?;
        if is_taken && !displacement.may_overwrite {
            return Ok(StaleWrite::Blocked);
        }
        if is_taken
            && let Some(protected) = &displacement.protected
            && self.search().has_row(&format!("{taken} AND {protected}")).await?
        {
            return Ok(StaleWrite::Blocked);
        }
        if is_taken && !displacement.has_same_keys {
            let same_key = format!("{taken} AND {}", self.sql.exact_key_condition(after)?);
            if !self.search().has_row(&same_key).await? {
                return Ok(StaleWrite::Blocked);
            }
        }
        let mut written = StaleWrite::Corrected;
        if let Some(duplicates) = self.search().duplicate_condition(after).await? {
            let deletable = format!(
                "{duplicates} AND NOT {old_key} AND NOT {new_key} AND {}",
                displacement.deletable
            );
            let summarized = format!("{deletable} AND NOT ({})", displacement.unsummarized);
            let is_summarized = self.search().has_row(&summarized).await?;
            if self.writer().delete_where(&deletable).await? > 0 {
                written = StaleWrite::Displaced { is_summarized };
            }
        }
        let table = change.table();
        let is_done = if has_old || !self.sql.has_key() || !is_whole {
            self.writer().delete_where(&taken).await?;
            match self.writer().write(change.clone()).await? {
                WriteAttempt::Applied => true,
                WriteAttempt::WrongCount if self.sql.has_key() => true,
                WriteAttempt::WrongCount => !is_whole || self.writer().try_insert(table, after).await?,
                WriteAttempt::Duplicate | WriteAttempt::WrongValue => false,
            }
        } else if is_taken {
            self.writer().overwrite(table, after, after).await?
                || self.search().matches_any(&new_key, true, &[Some(after.clone())]).await?
        } else {
            self.writer().try_insert(table, after).await?
        };
        Ok(if is_done { written } else { StaleWrite::Blocked })
    }

    /// Locks a key until the transaction ends, whether or not a row has it. A gap lock would block other sessions' inserts, so a
    /// missing row is inserted and deleted again. Returns true if the row's presence or absence matches what the change expects.
    pub(crate) async fn lock(&mut self, table: SchemaId, change: &KeyChange) -> Result<bool, Error> {
        let row = change.before.as_ref().unwrap_or_else(|| change.row());
        let key = self.sql.key_condition(row)?;
        if self.search().has_row(&key).await? || !change.is_whole {
            return Ok(change.before.is_some());
        }
        // If the insert fails, it has locked the row that it collided with. That row may have a different key, which leaves this
        // key unlocked; `write_resolved` then detects any concurrent change.
        if !self.writer().try_insert(table, change.row()).await? {
            return Ok(false);
        }
        let before = change.row().clone();
        self.writer().write(Change::Delete { table, before }).await?;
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
            own: self.search().select(&condition, "TRUE").await?.pop(),
            duplicates: Vec::new(),
            is_key_taken: false,
            duplicate_condition: None,
        };
        let mut kind = ConflictKind::Concurrent;
        let mut resolution = resolved.resolution;
        let exists = blocking.own.is_some();
        if resolution.outcome != OnConflict::Pause && !self.search().matches_any(&condition, exists, &resolved.expected).await? {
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
                .search()
                .matches_any(&condition, exists, std::slice::from_ref(&resolved.winner))
                .await?
            && !self
                .writer()
                .replace(table, change.row(), exists, resolved.winner.as_ref())
                .await?
        {
            let winner = resolved.winner.as_ref();
            blocking = self.search().find_blocking_rows(None, winner, "TRUE").await?;
            (kind, resolution.outcome) = (ConflictKind::Duplicate, OnConflict::Pause);
        }
        Ok(RowConflict {
            resolution,
            needs_manual_merge: !resolved.are_whole || kind != ConflictKind::Concurrent,
            ..self.conflict(kind, &change.to_change(table), &blocking)?
        })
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

    fn search(&mut self) -> RowSearch<'_> {
        RowSearch::new(self.apply.session(), self.owner, self.sql)
    }

    fn writer(&mut self) -> RowWriter<'_> {
        RowWriter::new(self.apply, self.table)
    }

    /// Returns the kind of conflict; `None` if there is none.
    fn kind(&self, has_before: bool, blocking: &BlockingRows, is_duplicate: bool) -> Option<ConflictKind> {
        let is_compared = self.policy.check == RowCheck::Image;
        match &blocking.own {
            None if has_before && (self.sql.has_key() || !is_duplicate) => Some(ConflictKind::Missing),
            Some((_, false)) if is_compared => Some(ConflictKind::Different),
            _ if is_duplicate || !blocking.duplicates.is_empty() => Some(ConflictKind::Duplicate),
            // If the row matches the source's before image, only the affected-row count was off, and there is no conflict.
            Some((_, is_same)) => (!is_same).then_some(ConflictKind::Different),
            None => Some(ConflictKind::Duplicate),
        }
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
            needs_manual_merge: false,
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
        match (self.writer().write(change.clone()).await?, before.zip(after)) {
            (WriteAttempt::WrongCount, Some((before, after))) => self.writer().store_json(before, after).await,
            (WriteAttempt::Applied | WriteAttempt::WrongCount, _) => Ok(()),
            (WriteAttempt::Duplicate | WriteAttempt::WrongValue, _) => Err(self.overwrite_failed()),
        }
    }

    async fn delete_duplicates(&mut self, blocking: &BlockingRows) -> Result<(), Error> {
        if let Some(condition) = &blocking.duplicate_condition {
            self.writer().delete_where(condition).await?;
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
        if self.sql.has_key() {
            self.delete_duplicates(blocking).await?;
        }
        if let Some(before) = before.filter(|_| blocking.own.is_some() || !self.sql.has_key()).cloned() {
            self.writer().write(Change::Delete { table, before }).await?;
        }
        let Some(after) = after.cloned() else { return Ok(()) };
        if !self.sql.has_key() {
            self.delete_duplicates(blocking).await?;
        }
        match self
            .writer()
            .write(Change::Insert {
                table,
                after: after.clone(),
            })
            .await?
        {
            WriteAttempt::Applied => Ok(()),
            WriteAttempt::WrongCount | WriteAttempt::WrongValue => Err(self.overwrite_failed()),
            // The duplicate is in a functional unique key, which the clash condition cannot search.
            WriteAttempt::Duplicate => {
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
            self.writer().delete_where(&format!("{duplicates} AND NOT {key}")).await?;
        }
        if self.writer().overwrite(table, old, after).await? {
            return Ok(true);
        }
        self.writer().store_json(old, after).await?;
        self.search().matches_any(&key, true, &[Some(after.clone())]).await
    }

    /// Whether a row with one of the unique values of `row` may belong to another shard or an application. A functional key cannot be
    /// searched.
    async fn collides_with_other_writer(&mut self, id: SchemaId, row: &Row, blocking: &BlockingRows) -> Result<bool, Error> {
        let Some(table) = self.bounded_tables.get(id.0 as usize) else {
            return Ok(false);
        };
        let has_functional_key = (table.definition.indexes.iter()).any(|index| index.is_unique() && index.is_functional());
        let duplicates = match &blocking.duplicate_condition {
            _ if has_functional_key => "TRUE",
            Some(duplicates) => duplicates,
            None => return Ok(false),
        };
        let mut foreign = Vec::new();
        if is_bounded_by_condition(table) {
            foreign.push(outside_rows(slice::from_ref(table), table.target_name()));
        }
        if owns_rows_by_key(table) {
            foreign.push(if self.sql.has_key() {
                format!("NOT {}", self.sql.key_condition(row)?)
            } else {
                "TRUE".to_owned()
            });
        }
        if foreign.is_empty() {
            return Ok(false);
        }
        let condition = format!("({duplicates}) AND ({})", foreign.join(" OR "));
        self.search().has_row(&condition).await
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
}
