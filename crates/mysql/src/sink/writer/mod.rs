//! Writes the rows of groups and chunks: serially here, in parallel in `commit_queue`, and in parts in `multipart_transaction`.
//!
//! The serial writer also applies the work that `commit_queue` could not commit. It hands rows that fail to the conflict resolver.

use peer_replication::apply::{Bisector, Group};
use peer_replication::ids::Seq;
use peer_replication::stream::{Chunk, TxnPart};
use peer_schema::row::{Change, Row};

use crate::sink::committer::Committer;
use crate::sink::conflicts::resolver::{ConflictResolver, ConflictState, ReplayedRows, SourceTransaction, is_row_error};
use crate::sink::rows::apply_session::GroupFailure;
use crate::sink::rows::row_events::is_row_event;
use crate::sink::start_over::WriteHalt;
use crate::sink::table_manager::TableManager;
use crate::sink::target_tables::{GROUP_ROWS_MIN, PREFER_SQL, TargetTables};

pub(crate) mod commit_queue;
pub(crate) mod empty_transactions;
pub(crate) mod multipart_transaction;
mod queued_transaction;
mod read_ahead;
pub(crate) mod writer_pool;

pub(crate) use commit_queue::CommitQueue;
pub use queued_transaction::Work;

/// Applies one target transaction at a time. Borrowed from `Target` for one operation.
#[derive(Debug)]
pub(crate) struct TransactionWriter<'a> {
    committer: &'a mut Committer,
    tables: &'a mut TargetTables,
    conflicts: &'a mut ConflictState,
}

impl<'a> TransactionWriter<'a> {
    pub(crate) fn new(committer: &'a mut Committer, tables: &'a mut TargetTables, conflicts: &'a mut ConflictState) -> Self {
        Self {
            committer,
            tables,
            conflicts,
        }
    }

    /// Commits and reports a group, in several pieces if it fails as a whole.
    pub(crate) async fn apply_group(&mut self, group: &Group) -> Result<Seq, WriteHalt> {
        if group.changes == 0 && group.tables.is_empty() {
            let next = self.committer.committed().after(group);
            let seq = Box::pin(self.committer.commit_position(next, group.commit_us)).await?;
            self.report(group);
            return Ok(seq);
        }
        self.table_manager().prepare_row_events().await?;
        let statements = self
            .tables
            .statements(group, GROUP_ROWS_MIN, self.committer.limits().await?)?;
        let next = self.committer.committed().after(group);
        match self.resolver().try_commit_group(group, &statements, next).await {
            Ok(seq) => {
                self.report(group);
                Ok(seq)
            }
            // The target logs whole rows, so the size of a group there is unknown until it commits.
            Err(GroupFailure::Other(error)) if error.is_refused_by_group() => {
                if group.parts.iter().all(|part| part.gtid == group.parts[0].gtid) {
                    return Err(error.into());
                }
                self.replay(group).await
            }
            Err(failure) if !is_row_error(&failure) || self.tables.request_full_images(group) => {
                Err(self.committer.owner().explain(failure, &statements).await)
            }
            Err(failure) => {
                let is_of_events = matches!(failure, GroupFailure::Statement { at, error: Some(_), .. } if statements.get(at).is_some_and(is_row_event));
                let progress = self.committer.committed();
                // A stale row also makes an event fail, and is corrected without a conflict.
                let has_stale_rows = group.tables.iter().any(|effect| progress.resyncing(effect.table).is_some());
                let conflicts = progress.conflicts().last;
                let seq = self.replay(group).await?;
                if is_of_events && !has_stale_rows && self.committer.committed().conflicts().last == conflicts {
                    self.tables.on_row_events_refused(self.committer.owner());
                }
                Ok(seq)
            }
        }
    }

    /// Commits a chunk of the copy: its rows, its copy row and progress. The position in the source's stream stays where it is.
    pub(crate) async fn apply_chunk(&mut self, chunk: &Chunk) -> Result<Seq, WriteHalt> {
        self.table_manager().prepare_row_events().await?;
        let limits = self.committer.limits().await?;
        let statements = self
            .tables
            .get(chunk.table)?
            .insert(chunk.table, &chunk.rows, PREFER_SQL, limits)?;
        let next = self.committer.committed().after_chunk(chunk)?;
        match self.committer.try_commit(&statements, &[], next, 0).await {
            Ok(seq) => Ok(seq),
            Err(failure) if is_row_error(&failure) => {
                let insert = |row: &Row| Change::Insert {
                    table: chunk.table,
                    after: row.clone(),
                };
                let changes: Vec<Change> = chunk.rows.iter().map(insert).collect();
                let next = self.committer.committed().after_chunk(chunk)?;
                self.resolver()
                    .apply_row_by_row(ReplayedRows::Copied(&changes), SourceTransaction::for_copy(), next, 0)
                    .await
            }
            Err(failure) => Err(self.committer.owner().explain(failure, &statements).await),
        }
    }

    /// Commits the transactions of a failed group in pieces, so that each one that fails is resolved alone.
    async fn replay(&mut self, group: &Group) -> Result<Seq, WriteHalt> {
        let transactions: Vec<&[TxnPart]> = group.parts.chunk_by(|a, b| a.gtid == b.gtid).collect();
        let empty = group.empty_transactions();
        // Applications write on the target of a two-way job, and a larger piece would hold more of the locks that they need.
        let piece_max = if self.conflicts.is_paired() { 1 } else { usize::MAX };
        for run in transactions.chunks(piece_max) {
            let mut stride = Bisector::over(0..run.len());
            while let Some(batch) = stride.batch() {
                self.committer.keep_alive()?;
                let batch = &run[batch];
                let mut piece = match self.tables.fold(&batch.concat()) {
                    // Changes that the whole group kept in order may contradict each other here.
                    Err(_) if batch.len() > 1 => {
                        stride.failed();
                        continue;
                    }
                    folded => folded?,
                };
                piece.added.union(&empty);
                if batch.len() < transactions.len() && self.try_piece(&piece).await? {
                    stride.succeeded();
                } else {
                    stride.failed();
                    if batch.len() > 1 {
                        continue;
                    }
                    self.resolve(&piece).await?;
                }
                self.committer.report().transactions(&piece, piece.changes);
            }
        }
        // The pieces no longer show which updates were deletes on the source.
        self.committer.report().changes(group, self.tables.folding());
        Ok(self.committer.committed().get().seq)
    }

    /// Returns false if the piece was rolled back because of a row, or because of a size that can still be reduced.
    async fn try_piece(&mut self, piece: &Group) -> Result<bool, WriteHalt> {
        let statements = self.tables.statements(piece, PREFER_SQL, self.committer.limits().await?)?;
        let next = self.committer.committed().after(piece);
        match self.resolver().try_commit_group(piece, &statements, next).await {
            Ok(_) => Ok(true),
            Err(GroupFailure::Other(error)) if error.is_refused_by_group() && piece.transactions > 1 => Ok(false),
            Err(failure) if is_row_error(&failure) => Ok(false),
            Err(failure) => Err(self.committer.owner().explain(failure, &statements).await),
        }
    }

    /// Commits one transaction that is known to fail.
    async fn resolve(&mut self, one: &Group) -> Result<(), WriteHalt> {
        let Some(last) = one.parts.last() else {
            return Err(self
                .committer
                .owner()
                .unexpected("a group that fails without a transaction", "a group with rows")
                .into());
        };
        let gtid = last.gtid.to_string();
        let transaction = SourceTransaction {
            gtid: &gtid,
            position: &last.position,
        };
        let next = self.committer.committed().after(one);
        let seq = self
            .resolver()
            .apply_row_by_row(ReplayedRows::Streamed(one), transaction, next, one.commit_us)
            .await;
        seq.map(drop).map_err(|halt| halt.in_transaction(&gtid))
    }

    fn report(&self, group: &Group) {
        self.committer.report().group(group, group.changes, self.tables.folding());
    }

    fn table_manager(&mut self) -> TableManager<'_> {
        TableManager::new(self.committer, self.tables)
    }

    fn resolver(&mut self) -> ConflictResolver<'_> {
        ConflictResolver::new(self.committer, self.tables, self.conflicts)
    }
}
