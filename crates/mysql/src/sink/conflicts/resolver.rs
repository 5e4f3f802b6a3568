//! Resolves conflicts by applying a transaction in ever smaller batches until the conflicting rows are isolated.
//!
//! `writer` calls this after a wrong row count or a rejected row, when the failed attempt has been rolled back. The
//! failed source transaction is committed separately, and the policy resolves its conflicts. The resolution, its record and progress are
//! committed together. If the policy is to pause, only the record is committed, and the job pauses with the conflict as its
//! error.

use std::collections::{BTreeMap, VecDeque};

use peer_flow::sink::ApplyJob;
use peer_replication::apply::concurrent::KeyChange;
use peer_replication::apply::{
    Bisector, CONFLICTS_KEPT, Conflict, ConflictKind, ConflictPolicy, Group, OnConflict, PAIR_CONFLICTS_KEPT, RowCheck,
};
use peer_replication::diagnostic::Disposition;
use peer_replication::ids::Seq;
use peer_replication::job::ResolveRequest;
use peer_replication::planner::KeyCollision;
use peer_replication::stream::{BinlogPosition, CopyRow, ProgressEdit, ResyncStep, TransactionSet, TxnPart};
use peer_schema::row::Change;
use peer_schema::table::SchemaId;

use crate::error::Error;
use crate::sink::committed_progress::NextProgress;
use crate::sink::committer::{Committer, LOCK_ATTEMPTS};
use crate::sink::conflicts::local_writes::{
    ChangeKind, FollowStart, LocalWrites, key_changes, lock_keys, lock_statements, log_gap_error,
};
use crate::sink::conflicts::orphans::{self, LockedParents};
use crate::sink::conflicts::row_conflict::{RowConflict, RowResolver, StaleWrite};
use crate::sink::conflicts::stale_tables::{StaleTable, StaleTables};
use crate::sink::ownership::conflict_store::{self, RecordedConflicts};
use crate::sink::rows::apply_session::GroupFailure;
use crate::sink::rows::cascade::PreparedCascade;
use crate::sink::rows::statement::CheckedStatement;
use crate::sink::start_over::{StartOver, WriteHalt};
use crate::sink::tables::facts;
use crate::sink::target_tables::TargetTables;

/// The conflicts of one transaction. All are counted, but only the latest are kept.
#[derive(Debug, Default)]
pub(crate) struct RowConflicts {
    kept: VecDeque<RowConflict>,
    count: u64,
    /// Whether a conflict pauses the job. If so, the resolved conflicts are not counted, because their resolutions are rolled
    /// back.
    is_paused: bool,
    /// The job's recorded conflicts, including those already written for this transaction; `None` if this transaction has not
    /// written any conflict records yet.
    recorded: Option<RecordedConflicts>,
}

impl RowConflicts {
    fn push(&mut self, conflict: RowConflict) {
        match (self.is_paused, conflict.resolution.outcome == OnConflict::Pause) {
            (true, false) => return,
            (false, true) => {
                *self = Self {
                    is_paused: true,
                    ..Self::default()
                }
            }
            _ => {}
        }
        self.count += 1;
        self.kept.push_back(conflict);
        if self.kept.len() as u64 > CONFLICTS_KEPT {
            self.kept.pop_front();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// Changes among which there may be conflicts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplayedRows<'a> {
    Copied(&'a [Change]),
    /// The result of a comparison, and the target's transactions that the source had applied at that point.
    Compared(&'a [Change], Option<&'a TransactionSet>),
    Streamed(&'a Group),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SourceTransaction<'a> {
    /// The transaction; empty for a row of the copy.
    pub gtid: &'a str,
    /// The transaction's end position in the source's binlog.
    pub position: &'a BinlogPosition,
}

impl SourceTransaction<'_> {
    /// Returns a placeholder for rows of the copy, which belong to no transaction.
    pub(crate) fn for_copy() -> Self {
        const NOWHERE: &BinlogPosition = &BinlogPosition {
            file: String::new(),
            offset: 0,
        };
        Self {
            gtid: "",
            position: NOWHERE,
        }
    }
}

/// Returns whether a single row may have caused the failure: a wrong count, or a row that the server rejected.
pub(crate) fn is_row_error(failure: &GroupFailure) -> bool {
    match failure {
        GroupFailure::Statement { error: None, .. } => true,
        GroupFailure::Statement { error: Some(error), .. } => error.disposition() == Disposition::Fatal,
        GroupFailure::Commit(_) | GroupFailure::Other(_) | GroupFailure::StartOver(_) => false,
    }
}

/// What the resolver keeps between transactions.
#[derive(Debug, Default)]
pub(crate) struct ConflictState {
    /// The job has a `reverse_job`.
    is_paired: bool,
    /// The tracker of the target's local writes. `None` unless the job has a `reverse_job` and the stream has reported which of
    /// the target's transactions the source has received.
    local_writes: Option<LocalWrites>,
    /// See `Item::ReversePosition`; `None` if the reverse job has no position.
    reverse_position: Option<TransactionSet>,
    resolve_request: Option<ResolveRequest>,
    /// The transaction that is being applied row by row; empty for rows of the copy.
    replayed_gtid: String,
    /// The target's transactions that the source had applied before the changes that are being applied row by row.
    replayed_acknowledged: Option<TransactionSet>,
    stale: StaleTables,
}

impl ConflictState {
    pub(crate) fn new(is_paired: bool) -> Self {
        Self {
            is_paired,
            ..Self::default()
        }
    }

    /// Whether the job has a `reverse_job`. Its groups are then committed one after the other.
    pub(crate) fn is_paired(&self) -> bool {
        self.is_paired
    }

    pub(crate) fn set_resolve_request(&mut self, order: Option<ResolveRequest>) {
        self.resolve_request = order;
    }

    pub(crate) fn set_reverse_position(&mut self, applied: Option<TransactionSet>) {
        self.reverse_position = applied;
    }

    /// Forgets what depends on the tables of the stream, and stops following the target's own changes.
    pub(crate) fn forget_tables(&mut self) {
        self.local_writes = None;
        self.stale = StaleTables::default();
    }

    pub(crate) fn stale(&mut self) -> &mut StaleTables {
        &mut self.stale
    }
}

/// Borrowed from `Target` for one operation.
#[derive(Debug)]
pub(crate) struct ConflictResolver<'a> {
    committer: &'a mut Committer,
    tables: &'a mut TargetTables,
    state: &'a mut ConflictState,
}

impl<'a> ConflictResolver<'a> {
    pub(crate) fn new(committer: &'a mut Committer, tables: &'a mut TargetTables, state: &'a mut ConflictState) -> Self {
        Self {
            committer,
            tables,
            state,
        }
    }

    /// Starts following the target's own changes after `acknowledged`, unless they are already being followed.
    pub(crate) async fn follow_local_writes(&mut self, job: &ApplyJob, acknowledged: &TransactionSet) -> Result<(), Error> {
        let (owner, progress) = self.committer.owner_and_progress();
        let progress = progress.get();
        // The reverse job may have been given a new position, from which the log can be read.
        let is_outdated = |local: &mut LocalWrites| local.gap().is_some_and(|gap| gap != acknowledged);
        self.state.local_writes.take_if(is_outdated);
        match (&self.state.local_writes, &progress.acknowledged) {
            (None, _) => {
                let start = FollowStart::find(owner, acknowledged, self.state.reverse_position.as_ref()).await?;
                let local = LocalWrites::follow(job, owner, self.tables.folding(), start, &progress.source_uuid).await?;
                self.state.local_writes = Some(local);
            }
            (Some(local), Some(committed)) => local.forget(committed).await,
            (Some(_), None) => {}
        }
        Ok(())
    }

    /// Returns a future that completes when the target's own changes up to now have been read; `None` if they are not followed.
    pub(crate) async fn local_writes_caught_up(&mut self) -> Result<Option<impl Future<Output = bool> + use<>>, Error> {
        let Some(local) = &self.state.local_writes else {
            return Ok(None);
        };
        local.caught_up(&mut *self.committer.owner().control().await?).await.map(Some)
    }

    /// Fails if a row in this group also has a local change on the target that the source had not yet received when it changed
    /// the row. Call it after the group's statements have run in the open transaction.
    pub(crate) async fn check_local_writes(&mut self, group: &Group) -> Result<(), GroupFailure> {
        let Some(local) = &mut self.state.local_writes else {
            return Ok(());
        };
        let (owner, session, progress) = self.committer.split().await?;
        session
            .execute(&lock_statements(group, self.tables, session.limits())?)
            .await?;
        let parents = LockedParents::lock(session.session(), group, self.tables, progress, &self.state.stale).await?;
        local.catch_up(&mut *owner.control().await?).await?;
        if local.collides(group).await? || parents.find_orphaned_table(session.session(), local).await?.is_some() {
            Err(GroupFailure::NEEDS_REPLAY)
        } else {
            Ok(())
        }
    }

    /// Call this after the group's statements have run.
    async fn require_no_orphans(&mut self, group: &Group) -> Result<(), Error> {
        let Some(local) = &mut self.state.local_writes else {
            return Ok(());
        };
        let (owner, session, progress) = self.committer.split().await?;
        let parents = LockedParents::lock(session.session(), group, self.tables, progress, &self.state.stale).await?;
        if parents.is_empty() {
            return Ok(());
        }
        local.catch_up(&mut *owner.control().await?).await?;
        let orphaned = parents.find_orphaned_table(session.session(), local).await?;
        orphaned.map_or(Ok(()), |table| Err(orphans::error(table)))
    }

    /// Like `Committer::try_commit`, but checks the target's own changes before the COMMIT.
    pub(crate) async fn try_commit_group(
        &mut self,
        group: &Group,
        statements: &[CheckedStatement],
        next: NextProgress,
    ) -> Result<Seq, GroupFailure> {
        let Some(local) = self.state.local_writes.as_ref().filter(|_| group.changes > 0) else {
            return self.committer.try_commit(statements, &[], next, group.commit_us).await;
        };
        if local.collides(group).await.map_err(GroupFailure::Other)? {
            return Err(GroupFailure::NEEDS_REPLAY);
        }
        let mark = self.committer.committed().origin_mark(self.committer.owner_ref(), &next);
        let outcome = async {
            self.committer
                .session()
                .await?
                .execute_marked(mark.as_deref(), statements)
                .await?;
            self.check_local_writes(group).await?;
            self.committer
                .commit_open(self.committer.committed().conflicts().clone(), next, group.commit_us)
                .await
        };
        let outcome = outcome.await;
        match self.committer.session().await?.rollback_on_error(outcome).await {
            // Retry one source transaction at a time, because smaller transactions hold fewer locks that could block applications
            // on the target.
            Err(failure) if failure.error().is_some_and(Error::is_lock_conflict) => Err(GroupFailure::NEEDS_REPLAY),
            outcome => outcome,
        }
    }

    /// Applies `change` to the state of a table that is being resynchronized, and returns the new state.
    pub(crate) async fn stale_table(
        self,
        id: SchemaId,
        change: impl FnOnce(&mut StaleTable) -> Result<(), Error>,
    ) -> Result<StaleTable, Error> {
        let progress = self.committer.committed();
        if !progress.get().copy[progress.copy_at(id)?].is_compared() {
            return Err(Error::bad_row(
                &progress.table(id)?.name,
                "the table is not being resynchronized",
            ));
        }
        let stale = self.state.stale.get(self.committer, id).await?;
        change(stale)?;
        Ok(stale.clone())
    }

    /// Starts over if another writer has joined the table since its ownership was determined.
    pub(crate) async fn require_ownership(&mut self, id: SchemaId) -> Result<(), WriteHalt> {
        let now = StaleTable::load(self.committer, id).await?;
        let then = self.state.stale.get(self.committer, id).await?;
        if then.on_surplus == now.on_surplus
            && then.owned_rows == now.owned_rows
            && then.has_foreign_columns == now.has_foreign_columns
        {
            return Ok(());
        }
        Err(StartOver::WritersChanged.into())
    }

    /// Fails if a resynchronization that no operator has asked for could overwrite local changes that never reached the source.
    pub(crate) fn require_known_local_writes(&mut self, id: SchemaId) -> Result<(), Error> {
        let table = self.committer.committed().table(id)?;
        if table.state.resync_command.is_some() || self.state.local_writes.as_ref().is_none_or(|local| local.gap().is_none()) {
            return Ok(());
        }
        let missing = format!(
            "changes at the target's site that resynchronizing {} would overwrite",
            table.target_name()
        );
        Err(log_gap_error(self.committer.owner(), missing))
    }

    /// Starts over if the table has a local change of this kind that the source had not received, because a stale row
    /// could not be told from that change. Call it after the rows have been read or locked.
    pub(crate) async fn require_no_change_in_transit(
        &mut self,
        id: SchemaId,
        kind: ChangeKind,
        acknowledged: Option<&TransactionSet>,
    ) -> Result<(), WriteHalt> {
        let (Some(local), Some(acknowledged)) = (&mut self.state.local_writes, acknowledged) else {
            return Ok(());
        };
        local.catch_up(&mut *self.committer.owner().control().await?).await?;
        if !local.has_change_in_transit(id, kind, acknowledged).await {
            return Ok(());
        }
        let table = self.committer.committed().table(id)?.target_name();
        Err(StartOver::ChangesInTransit(table.clone()).into())
    }

    /// Commits the changes that a step of a resynchronization has found, and the table's copy row as `advance` leaves it.
    pub(crate) async fn write_compared(
        &mut self,
        step: &ResyncStep,
        changes: &[Change],
        advance: impl FnOnce(&mut CopyRow),
    ) -> Result<Seq, WriteHalt> {
        let progress = self.committer.committed();
        let at = progress.copy_at(step.chunk.table)?;
        let mut row = progress.get().copy[at].clone();
        advance(&mut row);
        let mut next = progress.next();
        let table = progress.table(step.chunk.table)?;
        let mut ended = row.is_done.then(|| table.clone());
        if let Some(ended) = &mut ended {
            ended.end_resync(row.resync.left > 0);
        }
        if let Some(table) = ended.filter(|ended| ended != table) {
            let mut edit = ProgressEdit::new(progress.get());
            edit.tables
                .set(&progress.get().tables, Some(step.chunk.table.0 as usize), table);
            next.edit = Some(Box::new(edit));
        }
        let is_done = row.is_done;
        next.copied.push((at, row));
        let seq = if changes.is_empty() {
            self.committer.commit(&[], next, 0).await?
        } else {
            let rows = ReplayedRows::Compared(changes, step.acknowledged.as_ref());
            self.apply_row_by_row(rows, SourceTransaction::for_copy(), next, 0).await?
        };
        if is_done {
            self.tables.follow_progress(self.committer.committed().get());
        }
        Ok(seq)
    }

    /// Writes these changes, except to rows whose local changes are still on their way to the source.
    async fn write_unless_local(
        &mut self,
        changes: &[Change],
        acknowledged: Option<&TransactionSet>,
        conflicts: &mut RowConflicts,
    ) -> Result<(), WriteHalt> {
        let mut changes: Vec<&Change> = changes.iter().collect();
        self.committer.execute("SAVEPOINT compared").await?;
        loop {
            self.write_batches(&changes, conflicts).await?;
            let Some(local) = &mut self.state.local_writes else {
                return Ok(());
            };
            // The rows are locked now, so all their local changes are in the log.
            local.catch_up(&mut *self.committer.owner().control().await?).await?;
            let count = changes.len();
            for change in std::mem::take(&mut changes) {
                if !local.is_concurrent(acknowledged, change).await? {
                    changes.push(change);
                }
            }
            if changes.len() == count {
                let Some(change) = changes.first() else { return Ok(()) };
                return self
                    .require_no_change_in_transit(change.table(), ChangeKind::Unlogged, acknowledged)
                    .await;
            }
            self.committer.execute("ROLLBACK TO SAVEPOINT compared").await?;
            *conflicts = RowConflicts::default();
        }
    }

    /// Commits changes row by row, and retries after a lock conflict.
    pub(crate) async fn apply_row_by_row(
        &mut self,
        rows: ReplayedRows<'_>,
        transaction: SourceTransaction<'_>,
        next: NextProgress,
        commit_us: u64,
    ) -> Result<Seq, WriteHalt> {
        let mut tries = 0;
        loop {
            tries += 1;
            let mut conflicts = RowConflicts::default();
            let mut outcome = match self.committer.write_origin_mark(&next).await {
                Ok(()) => self.write_rows(rows, &mut conflicts).await,
                Err(error) => Err(error.into()),
            };
            if outcome.is_ok() || !conflicts.is_empty() {
                outcome = match self.decide(conflicts, transaction, outcome).await {
                    Ok(decided) => self
                        .commit_resolved(decided, transaction, next.clone(), commit_us)
                        .await
                        .map(drop),
                    Err(error) => Err(error),
                };
            }
            match outcome {
                Ok(()) => return Ok(self.committer.committed().get().seq),
                Err(halt) => {
                    if !halt.error().is_some_and(Error::is_connection_gone) {
                        self.committer.rollback().await?;
                    }
                    if tries >= LOCK_ATTEMPTS || !halt.error().is_some_and(Error::is_lock_conflict) {
                        return Err(halt);
                    }
                }
            }
        }
    }

    /// Writes changes inside the open transaction. Conflicting changes are written individually, and the others in batches.
    pub(crate) async fn write_rows(&mut self, rows: ReplayedRows<'_>, conflicts: &mut RowConflicts) -> Result<(), WriteHalt> {
        self.state.replayed_gtid.clear();
        self.state.replayed_acknowledged = match rows {
            ReplayedRows::Copied(_) => None,
            ReplayedRows::Compared(_, acknowledged) => acknowledged.cloned(),
            ReplayedRows::Streamed(group) => group.parts.first().and_then(|part| part.acknowledged.as_deref()).cloned(),
        };
        let group = match rows {
            ReplayedRows::Copied(changes) => return self.write_batches(&changes.iter().collect::<Vec<_>>(), conflicts).await,
            ReplayedRows::Compared(changes, acknowledged) => {
                return self.write_unless_local(changes, acknowledged, conflicts).await;
            }
            ReplayedRows::Streamed(group) => group,
        };
        // Resolving a conflict may change other rows than those of the group.
        for effect in &group.tables {
            let table = self.tables.get(effect.table)?;
            if table.rebuild.is_some() {
                return Err(StartOver::RebuildFailed(table.sql.name().clone()).into());
            }
        }
        self.state
            .replayed_gtid
            .extend(group.parts.last().map(|part| part.gtid.to_string()));
        self.lock_rows(group).await?;
        let mut run = Vec::new();
        for (part, change) in group.changes_in_order() {
            match &self.state.local_writes {
                Some(local) if local.is_concurrent(part.acknowledged.as_deref(), change).await? => {
                    self.write_batches(&std::mem::take(&mut run), conflicts).await?;
                    self.committer.keep_alive()?;
                    self.resolve_row(part, change, conflicts).await?;
                }
                _ => run.push(change),
            }
        }
        self.write_batches(&run, conflicts).await?;
        Ok(self.require_no_orphans(group).await?)
    }

    async fn write_batches(&mut self, changes: &[&Change], conflicts: &mut RowConflicts) -> Result<(), WriteHalt> {
        let mut stride = Bisector::over(0..changes.len());
        while let Some(batch) = stride.batch() {
            self.committer.keep_alive()?;
            let is_clean = match &changes[batch] {
                [change] => self.write_row(change, conflicts).await?,
                batch => {
                    let statements = self
                        .tables
                        .batch_statements(batch.iter().copied(), self.committer.limits().await?)?;
                    self.try_batch(&statements).await?
                }
            };
            if is_clean { stride.succeeded() } else { stride.failed() }
        }
        Ok(())
    }

    /// Runs statements under a savepoint. If a row makes them fail, rolls back to the savepoint and returns false.
    async fn try_batch(&mut self, statements: &[CheckedStatement]) -> Result<bool, WriteHalt> {
        match self
            .committer
            .session()
            .await?
            .execute_marked(Some("SAVEPOINT batch"), statements)
            .await
        {
            Ok(()) => Ok(true),
            Err(failure) if is_row_error(&failure) => {
                self.committer.execute("ROLLBACK TO SAVEPOINT batch").await?;
                Ok(false)
            }
            Err(failure) => Err(self.committer.owner().explain(failure, statements).await),
        }
    }

    /// If the job has a `reverse_job`, locks a group's rows so that applications on the target cannot change them, then reads the
    /// target's local writes up to this point.
    async fn lock_rows(&mut self, group: &Group) -> Result<(), WriteHalt> {
        let mut first_changes = BTreeMap::new();
        for (_, change) in group.changes_in_order().filter(|_| self.state.is_paired) {
            for touched in key_changes(self.tables.folding(), change)? {
                first_changes.entry((change.table(), touched.key.clone())).or_insert(touched);
            }
        }
        let keys: Vec<(SchemaId, KeyChange)> = first_changes.into_iter().map(|((table, _), first)| (table, first)).collect();
        let mut stride = Bisector::over(0..keys.len());
        while let Some(batch) = stride.batch() {
            self.committer.keep_alive()?;
            let is_as_expected = match &keys[batch] {
                [(table, first)] => self.row_resolver(*table).await?.lock(*table, first).await?,
                batch => {
                    let statements = lock_keys(batch, self.tables, self.committer.limits().await?, RowCheck::Key)?;
                    self.try_batch(&statements).await?
                }
            };
            if is_as_expected { stride.succeeded() } else { stride.failed() }
        }
        let Some(local) = &mut self.state.local_writes else {
            return Ok(());
        };
        Ok(local.catch_up(&mut *self.committer.owner().control().await?).await?)
    }

    /// Writes a change, or the conflicting local version if that version wins. If the row's key changes, the old key and the new
    /// key are resolved separately.
    async fn resolve_row(&mut self, part: &TxnPart, change: &Change, conflicts: &mut RowConflicts) -> Result<(), WriteHalt> {
        let table = change.table();
        let mut keys = Vec::new();

        if let Some(local) = &self.state.local_writes {
            for touched in key_changes(self.tables.folding(), change)? {
                keys.push((
                    local.resolve(self.tables.policy().on_conflict, part, table, &touched).await?,
                    touched,
                ));
            }
        }
        if keys.iter().all(|(resolved, _)| resolved.is_none()) {
            return self.write_row(change, conflicts).await.map(drop);
        }
        for (resolved, touched) in keys {
            match resolved {
                Some(resolved) => conflicts.push(
                    self.row_resolver(table)
                        .await?
                        .write_resolved(table, &touched, resolved)
                        .await?,
                ),
                None if touched.is_whole => {
                    self.write_row(&touched.to_change(table), conflicts).await?;
                }
                // Nothing needs to be written for this key, because the conflict on the change's other key pauses the job.
                None => {}
            }
        }
        Ok(self.flush_conflict_records(part, conflicts).await?)
    }

    /// Writes conflict records before the commit if a transaction has too many resolved conflicts to keep in memory.
    async fn flush_conflict_records(&mut self, part: &TxnPart, conflicts: &mut RowConflicts) -> Result<(), Error> {
        if conflicts.is_paused || (conflicts.kept.len() as u64) < CONFLICTS_KEPT / 2 {
            return Ok(());
        }
        let transaction = SourceTransaction {
            gtid: &part.gtid.to_string(),
            position: &part.position,
        };
        let recorded = self
            .write_records(
                std::mem::take(conflicts),
                transaction,
                self.committer.committed().get().seq.next(),
            )
            .await?;
        conflicts.recorded = Some(recorded);
        Ok(())
    }

    /// Returns whether the change was applied without a conflict. Its cascade is repeated even if its row was stale or missing, unless
    /// the target wins.
    async fn write_row(&mut self, change: &Change, conflicts: &mut RowConflicts) -> Result<bool, WriteHalt> {
        if !matches!(change, Change::Cascade(_)) {
            return self.write_own_row(change, conflicts).await;
        }
        let table = self.tables.get(change.table())?.clone();
        let session = self.committer.session().await?.session();
        let changes = std::slice::from_ref(change);
        let cascade = PreparedCascade::prepare(session, &table.cascade_keys, table.sql.table(), changes).await?;
        let earlier_conflicts = conflicts.count;
        let is_clean = self.write_own_row(change, conflicts).await?;
        let conflict = conflicts.kept.back().filter(|_| conflicts.count > earlier_conflicts);
        if conflict.is_none_or(|conflict| conflict.resolution.outcome != OnConflict::TargetWins) {
            let uncompared = self.committer.committed().uncompared_tables();
            self.committer.session().await?.run_cascade(&cascade, &uncompared).await?;
        }
        Ok(is_clean)
    }

    async fn write_own_row(&mut self, change: &Change, conflicts: &mut RowConflicts) -> Result<bool, WriteHalt> {
        if let Some(id) = self.committer.committed().resyncing(change.table()) {
            let is_compared = self.state.replayed_gtid.is_empty();
            let displacement = self.state.stale.get(self.committer, id).await?.displacement(is_compared);
            match self
                .row_resolver(change.table())
                .await?
                .apply_over_stale(change, &displacement)
                .await?
            {
                StaleWrite::Clean => return Ok(true),
                StaleWrite::Corrected => return Ok(false),
                StaleWrite::Displaced { is_summarized } => {
                    let acknowledged = self.state.replayed_acknowledged.clone();
                    match self
                        .require_no_change_in_transit(id, ChangeKind::Any, acknowledged.as_ref())
                        .await
                    {
                        // Waiting cannot change what the source had received when it committed this transaction.
                        Err(WriteHalt::StartOver(StartOver::ChangesInTransit(_))) if !is_compared => {
                            self.committer.execute("ROLLBACK TO SAVEPOINT stale").await?;
                        }
                        checked => {
                            if is_summarized {
                                self.state.stale.invalidate();
                            }
                            return checked.map(|()| false);
                        }
                    }
                }
                StaleWrite::Blocked => {
                    if let Some(keys) = self.state.stale.relaxable_keys(id) {
                        return Err(StartOver::UniqueKeysBlock { table: id, keys }.into());
                    }
                }
            }
        }
        let Some(mut conflict) = self.row_resolver(change.table()).await?.apply_one(change).await? else {
            return Ok(true);
        };
        conflict.needs_manual_merge = self.state.is_paired && self.committer.committed().resyncing(change.table()).is_some();
        if conflict.kind == ConflictKind::Duplicate && conflict.resolution.outcome == OnConflict::Pause && !conflicts.is_paused {
            let (owner, progress) = self.committer.owner_and_progress();
            let event = KeyCollision {
                tables: &progress.get().tables,
                table: progress.table(change.table())?,
            };
            conflict.shards =
                facts::consult(&mut *owner.control().await?, owner.meta(), &owner.default_settings(), &event).await?;
            if let Some(duplicates) = &conflict.unique_violation {
                conflict.is_other_row_kept = StaleTable::keeps_any(self.committer, change.table(), duplicates).await?;
            }
        }
        conflicts.push(conflict);
        Ok(false)
    }

    /// Returns what an operator has decided about the transaction that is being applied.
    fn order(&self) -> Option<&ResolveRequest> {
        self.state
            .resolve_request
            .as_ref()
            .filter(|order| order.gtid.to_string() == self.state.replayed_gtid)
    }

    async fn row_resolver(&mut self, table: SchemaId) -> Result<RowResolver<'_>, Error> {
        let policy = self.tables.policy();
        // In two-way replication, the policy applies only to concurrent changes. If any other conflict were resolved
        // automatically, the other site would not know about it, and the sites would diverge.
        let on_conflict = match self.order() {
            Some(order) => order.policy,
            None if self.state.is_paired => OnConflict::Pause,
            None => policy.on_conflict,
        };
        let has_paused = self
            .committer
            .committed()
            .conflicts()
            .paused
            .iter()
            .any(|(gtid, _)| *gtid == self.state.replayed_gtid);
        let is_ordered = self.order().is_some();
        let (owner, session, progress) = self.committer.split().await?;
        Ok(RowResolver {
            bounded_tables: if is_ordered { &[] } else { &progress.get().tables },
            apply: session,
            owner,
            table: self.tables.get(table)?,
            sql: &self.tables.get(table)?.sql,
            tables: self.tables.folding(),
            policy: ConflictPolicy { on_conflict, ..policy },
            has_paused,
        })
    }

    /// Ends the transaction if a conflict pauses the job. Everything is then rolled back, the conflicts are recorded, and the
    /// first conflict is returned as the error.
    pub(crate) async fn decide(
        &mut self,
        conflicts: RowConflicts,
        transaction: SourceTransaction<'_>,
        outcome: Result<(), WriteHalt>,
    ) -> Result<RowConflicts, WriteHalt> {
        let first = conflicts.kept.front().filter(|_| conflicts.is_paused);
        let reported = first.map(|first| first.error(transaction.gtid, conflicts.count - 1));
        let Some(reported) = reported else {
            return outcome.map(|()| conflicts);
        };
        // Report the conflict instead of a later error, which the conflict may have caused. Errors after which the
        // transaction is retried are the exceptions.
        let is_retried = |halt: &WriteHalt| match halt {
            WriteHalt::Failed(error) => error.is_connection_gone() || error.is_lock_conflict(),
            WriteHalt::StartOver(reason) => !matches!(reason, StartOver::ChangesInTransit(_)),
        };
        if let Some(halt) = outcome.err().filter(is_retried) {
            return Err(halt);
        }
        // An altered column may be the cause of the conflict.
        self.committer.session().await?.check_written_tables().await?;
        self.committer.rollback().await?;
        let next = self.committer.committed().next();
        self.commit_resolved(conflicts, transaction, next, 0).await?;
        Err(reported.into())
    }

    /// Writes the records of the resolved conflicts, and commits. After an error the transaction may be open.
    pub(crate) async fn commit_resolved(
        &mut self,
        conflicts: RowConflicts,
        transaction: SourceTransaction<'_>,
        next: NextProgress,
        commit_us: u64,
    ) -> Result<Seq, WriteHalt> {
        let recorded = self.write_records(conflicts, transaction, next.seq).await?;
        match self.committer.commit_open(recorded, next, commit_us).await {
            Ok(seq) => Ok(seq),
            Err(failure) => Err(self.committer.owner().explain(failure, &[]).await),
        }
    }

    async fn write_records(
        &mut self,
        conflicts: RowConflicts,
        transaction: SourceTransaction<'_>,
        seq: Seq,
    ) -> Result<RecordedConflicts, Error> {
        let mut recorded = conflicts
            .recorded
            .unwrap_or_else(|| self.committer.committed().conflicts().clone());
        if conflicts.count == 0 {
            return Ok(recorded);
        }
        let author = self.order().map(|order| order.author.clone()).unwrap_or_default();
        let (owner, session, _) = self.committer.split().await?;
        let meta = owner.meta();
        let job = owner.job();
        let session = session.session();
        if let Some(at) = recorded.paused.iter().position(|(gtid, _)| gtid == transaction.gtid) {
            let sql = conflict_store::forget_paused_statement(meta, job, transaction.gtid);
            session.execute(sql).await?;
            // Reuse the numbers of the deleted records. They were the newest, because nothing has been committed since the pause.
            recorded.last -= recorded.last.min(recorded.paused.remove(at).1);
        }
        if conflicts.is_paused {
            recorded
                .paused
                .push((transaction.gtid.to_owned(), conflicts.kept.len() as u64));
        }
        recorded.last += conflicts.count - conflicts.kept.len() as u64;
        for conflict in conflicts.kept {
            recorded.last += 1;
            let record = Conflict {
                author: author.clone(),
                ..record(conflict, recorded.last, transaction)
            };
            let sql = conflict_store::record_statement(meta, job, seq, &record);
            session.execute(sql).await?;
        }
        let kept = if self.state.is_paired {
            PAIR_CONFLICTS_KEPT
        } else {
            CONFLICTS_KEPT
        };
        // Pruning reads all of the job's records, so prune only after every `kept / 100` new records.
        if recorded.last % (kept / 100) < conflicts.count {
            session
                .execute(conflict_store::prune_statement(meta, job, recorded.last, kept))
                .await?;
        }
        Ok(recorded)
    }
}

fn record(conflict: RowConflict, number: u64, transaction: SourceTransaction<'_>) -> Conflict {
    Conflict {
        number,
        at: String::new(),
        schema: conflict.table.schema,
        table: conflict.table.table,
        kind: conflict.kind.as_str().into(),
        key: conflict.key,
        gtid: transaction.gtid.to_owned(),
        binlog_file: transaction.position.file.clone(),
        binlog_pos: transaction.position.offset,
        incoming: conflict.incoming,
        found: conflict.found,
        decision: conflict.resolution.outcome.decision().into(),
        author: String::new(),
        reason: conflict.resolution.reason,
    }
}
