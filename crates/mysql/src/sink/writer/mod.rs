//! Writes the rows of groups and chunks: serially here, in parallel in `commit_queue`, and in parts in `multipart_transaction`.
//!
//! The serial writer also applies the work that `commit_queue` could not commit. It hands rows that fail to the conflict resolver.

use peer_replication::apply::Group;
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

pub(crate) use commit_queue::{CommitQueue, CompletedWork};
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

    pub(crate) async fn apply_group(&mut self, group: &Group) -> Result<Seq, WriteHalt> {
        if group.changes == 0 && group.tables.is_empty() {
            let next = self.committer.committed().after(group);
            return Ok(Box::pin(self.committer.commit_position(next, group.commit_us)).await?);
        }
        self.table_manager().prepare_row_events().await?;
        let statements = self
            .tables
            .statements(group, GROUP_ROWS_MIN, self.committer.limits().await?)?;
        let next = self.committer.committed().after(group);
        match self.resolver().try_commit_group(group, &statements, next).await {
            Ok(seq) => Ok(seq),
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
                let conflicts = self.committer.committed().conflicts().last;
                let seq = self.replay(group).await?;
                if is_of_events && self.committer.committed().conflicts().last == conflicts {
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

    /// Commits the transactions of a failed group separately.
    async fn replay(&mut self, group: &Group) -> Result<Seq, WriteHalt> {
        let transactions: Vec<&[TxnPart]> = group.parts.chunk_by(|a, b| a.gtid == b.gtid).collect();
        let empty = group.empty_transactions();
        for parts in &transactions {
            let mut one = self.tables.fold(parts)?;
            one.added.union(&empty);
            self.replay_one(&one, transactions.len() == 1).await?;
        }
        Ok(self.committer.committed().get().seq)
    }

    async fn replay_one(&mut self, one: &Group, is_known_to_fail: bool) -> Result<(), WriteHalt> {
        if !is_known_to_fail {
            let statements = self.tables.statements(one, PREFER_SQL, self.committer.limits().await?)?;
            let next = self.committer.committed().after(one);
            match self.resolver().try_commit_group(one, &statements, next).await {
                Ok(_) => return Ok(()),
                Err(failure) if is_row_error(&failure) => {}
                Err(failure) => return Err(self.committer.owner().explain(failure, &statements).await),
            }
        }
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

    fn table_manager(&mut self) -> TableManager<'_> {
        TableManager::new(self.committer, self.tables)
    }

    fn resolver(&mut self) -> ConflictResolver<'_> {
        ConflictResolver::new(self.committer, self.tables, self.conflicts)
    }
}
