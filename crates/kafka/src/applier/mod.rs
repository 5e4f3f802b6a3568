//! Writes the items of one stream to Kafka, in their order (docs/algorithms/kafka.md#writing).
//!
//! `target` creates one applier per stream. Records are sent as they arrive, so memory use does not depend on transaction size.
//! One Kafka transaction holds a group of whole source transactions, part of a large one, a chunk of the copy, or a schema
//! change. `tables` handles the items that change the job's tables, and `reconciliation` repairs their topics.

mod reconciliation;
mod tables;

use std::time::Duration;

use peer_flow::sink::{ApplyJob, Committed, ItemReceiver, ReceivedItem, SinkReporter, StreamEnd};
use peer_flow::timer::ticker;
use peer_replication::apply::ChangeTally;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::LargeTransaction;
use peer_replication::job::kafka::{KafkaSink, LargeTransactionPolicy};
use peer_replication::stream::{
    BinlogPosition, Chunk, CopyRow, Fingerprint, Item, Progress, TransactionId, TransactionSet, TxnPart,
};
use peer_replication::text::format_time;
use peer_schema::table::{SchemaId, SourceTable};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use self::reconciliation::Reconciler;
use crate::client::cluster::KafkaClient;
use crate::error::KafkaError;
use crate::format::record::{ChunkPosition, RecordSource};
use crate::meta_topic::now_us;
use crate::owner::FencedWriter;
use crate::publisher::Publisher;
use crate::round::{Round, RoundEvent};
use crate::state::split::ChangeCounts;
use crate::state::stale::stale_tables;

/// Minimum interval between the starts of two commits, unless the group is full. It limits the load on the brokers (a guess).
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);
/// Interval of the timer, and therefore the longest time that a group stays open.
const TICK: Duration = Duration::from_millis(250);
/// Interval between progress commits. They are suspended while a keyless table is copied or an unsplit transaction is written.
/// Peers that can reach only Kafka use these commits as the owner's heartbeat, and wait 4 s for one.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Size in bytes at which part of a large transaction is committed (an estimate). Until that commit, `read_committed` consumers
/// of the affected partitions are blocked.
const PART_BYTES: u64 = 64 << 20;
/// Number of a chunk's rows that are encoded at once. With embedded schemas, a record can be a hundred times the size of its row.
const ROWS_PER_BATCH: usize = 128;

#[derive(Debug)]
pub(crate) struct KafkaApplier<'a> {
    client: Option<&'a KafkaClient>,
    sink: &'a KafkaSink,
    owner: &'a mut FencedWriter,
    round: &'a mut Option<Round>,
    job: &'a ApplyJob,
    report: &'a SinkReporter,
    publisher: Publisher<'a>,
    /// The reason why no row can be written, if any. The error is returned only when the first row arrives, because a change to
    /// the tables may fix the problem before any row arrives.
    deferred_error: Option<KafkaError>,
    /// The table definitions received before a new job's `Item::Start`.
    first_tables: Vec<SourceTable>,
    group: OpenGroup,
    unfinished: Option<UnfinishedWork>,
    commit_began_at: Instant,
    committed_at: Instant,
    heartbeat_at: Instant,
    topics_checked_at: Instant,
    /// Whether the meta topic may lag behind the job's definition, or have tables that wait for a round.
    needs_review: bool,
    /// Whether the source task must subscribe again, because the tables or their copies have changed.
    is_outdated: bool,
}

/// The items received since the last commit.
#[derive(Debug, Default)]
struct OpenGroup {
    gtids: TransactionSet,
    fingerprint: Fingerprint,
    /// The binary log position after the group's last transaction; `None` if the group is empty.
    position: Option<BinlogPosition>,
    /// Number of the group's transactions that the meter still counts as pending.
    transactions: usize,
    rows: u64,
    tally: ChangeTally,
    bytes: u64,
    /// How long the open Kafka transaction has held `UnfinishedWork` work. A long gap between ticks counts only partly, so that a
    /// process freeze is not mistaken for a slow transaction.
    age: Duration,
}

/// Work that needs more items to complete. The open Kafka transaction contains only this work.
#[derive(Debug)]
enum UnfinishedWork {
    Transaction {
        gtid: TransactionId,
        counts: ChangeCounts,
        bytes: u64,
    },
    /// The copy of a table without a key. It cannot resume in the middle, so it is committed as a whole.
    KeylessCopy(CopyRow),
}

impl<'a> KafkaApplier<'a> {
    /// Prepares for a stream that begins at the owner's progress.
    pub(crate) async fn open(
        client: Option<&'a KafkaClient>,
        sink: &'a KafkaSink,
        owner: &'a mut FencedWriter,
        round: &'a mut Option<Round>,
        job: &'a ApplyJob,
        report: &'a SinkReporter,
    ) -> Result<Self, KafkaError> {
        let accepted = &job.spec.accept;
        let mut written = tables::written_topics(owner, &job.spec);
        let (publisher, deferred_error) = match Publisher::open(client, sink, &owner.progress().tables, &written, accepted).await
        {
            Ok(publisher) => (publisher, None),
            Err(error) => {
                // A request to resynchronize the job must still get through.
                written
                    .values_mut()
                    .for_each(|topic| (topic.id, topic.partitions) = (None, None));
                (Publisher::open(client, sink, &[], &written, accepted).await?, Some(error))
            }
        };
        let applier = Self {
            publisher,
            deferred_error,
            client,
            sink,
            owner,
            round,
            job,
            report,
            first_tables: Vec::new(),
            group: OpenGroup::default(),
            unfinished: None,
            commit_began_at: Instant::now(),
            committed_at: Instant::now(),
            heartbeat_at: Instant::now(),
            topics_checked_at: Instant::now(),
            needs_review: true,
            is_outdated: false,
        };
        applier.report_tables();
        Ok(applier)
    }

    /// Applies items until the stream ends or `stop` fires, and leaves no transaction open. Returns `None` if the job ended after
    /// its copy.
    pub(crate) async fn run(
        mut self,
        mut items: ItemReceiver,
        stop: &CancellationToken,
    ) -> Result<Option<StreamEnd>, KafkaError> {
        // No item may be applied before the tables are marked for a changed encoding.
        if !self.owner.progress().is_fresh() {
            Box::pin(self.reconciler().review()).await?;
        }
        let mut ticks = ticker(TICK);
        let end = loop {
            if self.is_outdated {
                break StreamEnd::SchemaChanged;
            }
            let (progress, ledger) = (self.owner.progress(), self.owner.ledger());
            if self.job.ends_with_copy(progress) && progress.is_copied() && ledger.pending_removals().is_empty() {
                return stale_tables(self.sink, progress, ledger).map_or(Ok(None), |stale| Err(stale.into()));
            }
            let is_waiting = self.group.transactions > 0 && self.unfinished.is_none();
            tokio::select! {
                biased;
                () = stop.cancelled() => break StreamEnd::Stopped,
                due = ticks.tick() => self.tick(TICK + due.elapsed()).await?,
                arrived = items.recv() => {
                    let Some(arrived) = arrived else { break StreamEnd::Drained };
                    let ReceivedItem { item, credit } = arrived.into_item();
                    self.apply(item).await?;
                    if credit > 0 {
                        self.report.grant_credit(credit);
                    }
                }
                event = next_event(self.round), if self.unfinished.is_none() => Box::pin(self.reconciler().advance_round(event)).await?,
                () = sleep_until(self.commit_began_at + COMMIT_INTERVAL), if is_waiting => self.commit_group().await?,
            }
        };
        match self.unfinished {
            Some(_) => self.owner.abort().await?,
            None => self.close_group().await?,
        }
        Ok(Some(end))
    }

    fn reconciler(&mut self) -> Reconciler<'_, 'a> {
        Reconciler { applier: self }
    }

    async fn apply(&mut self, item: Item) -> Result<(), KafkaError> {
        let has_rows = matches!(&item, Item::Txn(part) if !part.changes.is_empty()) || matches!(item, Item::Chunk(_));
        if let Some(error) = self.deferred_error.take_if(|_| has_rows) {
            return Err(error);
        }
        // The futures of rare cases are boxed, here and below, to keep this future small. It is copied for each transaction.
        match item {
            Item::Txn(part) if !self.owner.progress().is_fresh() => self.transaction(part).await,
            other => Box::pin(self.apply_other(other)).await,
        }
    }

    async fn apply_other(&mut self, item: Item) -> Result<(), KafkaError> {
        let is_fresh = self.owner.progress().is_fresh();
        let is_at_boundary = self.unfinished.is_none();
        match item {
            Item::Table { id, table } if is_fresh && id.0 as usize == self.first_tables.len() => {
                self.first_tables.push(table);
                Ok(())
            }
            // On resume, the source task resends the definitions that are already in the progress.
            Item::Table { .. } if !is_fresh => Ok(()),
            Item::Start {
                executed,
                fingerprint,
                source_uuid,
                copy,
                catalog,
            } if is_fresh => {
                self.start(
                    Progress {
                        executed,
                        fingerprint,
                        source_uuid,
                        catalog,
                        ..Progress::default()
                    },
                    &copy,
                )
                .await
            }
            Item::Chunk(chunk) => self.chunk(&chunk).await,
            Item::Ddl(ddl) if !is_fresh && is_at_boundary => self.change_schema(*ddl).await,
            Item::Scope(change) if !is_fresh && is_at_boundary => self.change_scope(&change).await,
            Item::Reset { table } if !is_fresh && is_at_boundary => self.reset(table).await,
            other => Err(KafkaError::out_of_order(other.kind())),
        }
    }

    async fn transaction(&mut self, part: TxnPart) -> Result<(), KafkaError> {
        let (mut counts, mut bytes) = match self.unfinished.take() {
            None if part.is_first => (
                ChangeCounts::resuming(self.owner.committed_changes(&part.gtid), &self.owner.progress().tables),
                0,
            ),
            Some(UnfinishedWork::Transaction { gtid, counts, bytes }) if gtid == part.gtid && !part.is_first => (counts, bytes),
            _ => return Err(KafkaError::out_of_order("a part of a transaction")),
        };
        if part.is_first && !part.is_last {
            self.commit_group().await?;
        }
        bytes += self.send_changes(&part, &mut counts).await?;
        if part.is_last {
            return self.end_transaction(part).await;
        }
        self.report.meter().set_large_transaction(Some(LargeTransaction {
            gtid: part.gtid.to_string(),
            rows: counts.seen(),
            bytes,
        }));
        self.unfinished = Some(UnfinishedWork::Transaction {
            gtid: part.gtid,
            counts,
            bytes,
        });
        self.limit_unfinished().await
    }

    /// Sends the changes of a transaction part, and returns the number of bytes sent. When a partly committed transaction is
    /// resumed, its committed changes are encoded and then discarded, so that the remaining records get the right sequence
    /// numbers.
    async fn send_changes(&mut self, part: &TxnPart, counts: &mut ChangeCounts) -> Result<u64, KafkaError> {
        let in_transaction = |diagnostic: Diagnostic| Diagnostic {
            object: format!("transaction {}", part.gtid),
            ..diagnostic.with_transaction(&part.gtid.to_string())
        };
        let mut source = RecordSource::from_transaction(part, now_us());
        let bytes_before = self.group.bytes;
        let mut places = part.details.iter().flat_map(|details| &details.places);
        for change in &part.changes {
            if let Some(place) = places.next() {
                (source.position, source.row, source.query) = (place.offset, place.row, place.query.as_deref());
            }
            self.publisher
                .encode(|encoder, out| encoder.change(change, &source, out))
                .map_err(in_transaction)?;
            if counts.is_next_new(change.table()) {
                self.group.rows += 1;
                self.group.tally.count(change, part.commit_us);
                self.send().await?;
            } else {
                self.publisher.discard();
            }
        }
        if part.is_last {
            self.publisher
                .encode(|encoder, out| encoder.end_transaction(&source, out))
                .map_err(in_transaction)?;
            self.send().await?;
        }
        Ok(self.group.bytes - bytes_before)
    }

    async fn end_transaction(&mut self, part: TxnPart) -> Result<(), KafkaError> {
        for gtid in part.prepared.iter().chain([&part.gtid]) {
            self.group.gtids.add(gtid);
        }
        self.group.fingerprint.record(&part.gtid, part.commit_us);
        self.group.position = Some(part.position);
        if !part.is_first {
            self.report.meter().set_large_transaction(None);
        }
        if !self.owner.producer().is_open() {
            // The transaction produced no records, so it does not need its own commit.
            self.report.meter().record_empty(1, &self.group.gtids);
            return Ok(());
        }
        self.group.transactions += 1;
        let limits = self.job.limits.apply();
        if self.group.transactions as u64 >= limits.group_transactions || self.group.bytes >= limits.group_bytes {
            self.commit_group().await?;
        }
        Ok(())
    }

    async fn chunk(&mut self, chunk: &Chunk) -> Result<(), KafkaError> {
        self.close_group().await?;
        let progress = self.owner.progress();
        let out_of_order = || KafkaError::out_of_order("a chunk");
        let table = progress.tables.get(chunk.table.0 as usize).ok_or_else(out_of_order)?;
        let mut copy = match self.unfinished.take() {
            None => progress
                .copy
                .iter()
                .find(|row| row.table == table.name && !row.is_done)
                .cloned(),
            Some(UnfinishedWork::KeylessCopy(row)) if row.table == table.name => Some(row),
            Some(_) => None,
        }
        .ok_or_else(out_of_order)?;
        if copy.needs_fold() {
            return self.reconciler().compare_chunk(chunk, copy).await;
        }
        let can_resume = table.key.is_some();
        self.send_rows(chunk, &copy).await?;
        (copy.cursor, copy.is_done) = (chunk.high.clone(), chunk.is_last);
        copy.rows += chunk.rows.len() as u64;
        if copy.old_rows.receives_all_changes() {
            copy.resync.written += chunk.rows.len() as u64;
        }
        if !can_resume && !chunk.is_last {
            self.unfinished = Some(UnfinishedWork::KeylessCopy(copy));
            return Ok(());
        }
        self.commit_copies(&[copy]).await
    }

    /// Revokes the committed rows of a keyless table whose copy was interrupted.
    async fn reset(&mut self, id: SchemaId) -> Result<(), KafkaError> {
        self.close_group().await?;
        let progress = self.owner.progress();
        let can_revoke = self.sink.records.can_revoke_keyless_rows();
        let table = progress
            .tables
            .get(id.0 as usize)
            .filter(|table| can_revoke && table.key.is_none());
        let row = table.and_then(|table| progress.copy.iter().find(|row| row.table == table.name && !row.is_done));
        let row = CopyRow {
            rows: 0,
            ..row.cloned().ok_or_else(|| KafkaError::out_of_order("a reset"))?
        };
        let source = RecordSource::at(&progress.position, now_us());
        self.publisher.encode(|encoder, out| encoder.truncate(id, &source, out))?;
        self.send().await?;
        self.commit_copies(&[row]).await
    }

    async fn commit_copies(&mut self, rows: &[CopyRow]) -> Result<(), KafkaError> {
        self.owner.commit_copies(rows).await?;
        for row in rows {
            self.report.meter().copied(row);
        }
        self.report_commit();
        Ok(())
    }

    async fn send_rows(&mut self, chunk: &Chunk, before: &CopyRow) -> Result<(), KafkaError> {
        let position = self.owner.progress().position.clone();
        let source = RecordSource::at(&position, now_us());
        let others = || self.owner.progress().copy.iter().filter(|row| row.table != before.table);
        let is_first_table = others().all(|row| row.rows == 0);
        let is_last_table = others().all(|row| row.is_done);
        // A chunk without rows may still begin or end a table.
        for from in (0..chunk.rows.len().max(1)).step_by(ROWS_PER_BATCH) {
            let to = chunk.rows.len().min(from + ROWS_PER_BATCH);
            let is_first_of_table = from == 0 && before.rows == 0 && before.cursor.is_none();
            let is_last_of_table = to == chunk.rows.len() && chunk.is_last;
            let place = ChunkPosition {
                is_first_of_table,
                is_last_of_table,
                is_first_of_copy: is_first_of_table && is_first_table,
                is_last_of_copy: is_last_of_table && is_last_table,
            };
            self.publisher
                .encode(|encoder, out| encoder.chunk(chunk.table, &chunk.rows[from..to], place, &source, out))?;
            self.send().await?;
        }
        self.group.rows += chunk.rows.len() as u64;
        Ok(())
    }

    async fn tick(&mut self, since_last: Duration) -> Result<(), KafkaError> {
        if self.unfinished.is_some() {
            self.group.age += since_last.min(self.sink.transaction_timeout() / 3);
            return self.limit_unfinished().await;
        }
        if !self.owner.progress().is_fresh() {
            Box::pin(self.check_topics()).await?;
            Box::pin(self.reconciler().review()).await?;
            Box::pin(self.reconciler().refresh_fold()).await?;
        }
        let is_flowing = self.report.meter().is_source_healthy() && !self.owner.progress().is_fresh();
        if is_flowing
            && self
                .sink
                .records
                .heartbeat_interval()
                .is_some_and(|every| self.heartbeat_at.elapsed() >= every)
        {
            self.heartbeat_at = Instant::now();
            self.publisher.encode(|encoder, out| encoder.heartbeat(now_us(), out))?;
            self.send().await?;
        }
        if self.owner.producer().is_open() || is_flowing && self.committed_at.elapsed() >= PROGRESS_INTERVAL {
            self.commit_group().await?;
        }
        Ok(())
    }

    /// Commits part of the unfinished work when a partial commit is due. If the work cannot be split, fails before the broker's
    /// transaction timeout expires.
    async fn limit_unfinished(&mut self) -> Result<(), KafkaError> {
        let limit = self.sink.transaction_timeout();
        let what = match &self.unfinished {
            Some(UnfinishedWork::Transaction { gtid, counts, .. })
                if self.sink.large_transactions == LargeTransactionPolicy::Split =>
            {
                if self.group.bytes >= PART_BYTES || self.group.age >= PROGRESS_INTERVAL.min(limit / 3) {
                    let written = counts.written(&self.owner.progress().tables);
                    Box::pin(self.owner.commit_part(gtid, written)).await?;
                    self.report_commit();
                }
                return Ok(());
            }
            Some(UnfinishedWork::Transaction { gtid, .. }) if self.group.age >= limit * 9 / 10 => format!("transaction {gtid}"),
            // If the copy is then interrupted, only a truncate record can revoke these rows.
            Some(UnfinishedWork::KeylessCopy(row))
                if self.sink.records.can_revoke_keyless_rows() && self.group.age >= limit / 3 =>
            {
                let row = row.clone();
                return self.commit_copies(&[row]).await;
            }
            Some(UnfinishedWork::KeylessCopy(row)) if self.group.age >= limit * 9 / 10 => {
                format!("copy of {}, which has no key", row.table)
            }
            _ => return Ok(()),
        };
        let problem = format!(
            "the write did not complete within the transaction timeout of {}",
            format_time(limit)
        );
        let fix = Action::edit_job("raise `transaction_timeout` under [sink]")
            .note("It must not exceed the brokers' `transaction.max.timeout.ms`.");
        Err(KafkaError::refused(ErrorCode::KafkaTransactionTooLarge, what, &problem, fix))
    }

    async fn send(&mut self) -> Result<(), KafkaError> {
        self.group.bytes += self.publisher.send(self.owner.producer()).await?;
        Ok(())
    }

    /// Commits the complete transactions in the open group, if there are any.
    async fn close_group(&mut self) -> Result<(), KafkaError> {
        if self.group.gtids.is_empty() {
            return Ok(());
        }
        self.commit_group().await
    }

    async fn commit_group(&mut self) -> Result<(), KafkaError> {
        self.commit_began_at = Instant::now();
        let group = &self.group;
        Box::pin(
            self.owner
                .commit_transactions(&group.gtids, &group.fingerprint, group.position.clone()),
        )
        .await?;
        self.report_commit();
        Ok(())
    }

    fn report_commit(&mut self) {
        let group = std::mem::take(&mut self.group);
        let progress = self.owner.progress();
        self.committed_at = Instant::now();
        self.report.meter().count_changes(&group.tally, &progress.tables);
        self.report.meter().committed(Committed {
            seq: progress.seq,
            added: &group.gtids,
            durable: &progress.executed,
            transactions: group.transactions,
            rows: group.rows,
            position: group.position.as_ref(),
        });
    }
}

async fn next_event(round: &mut Option<Round>) -> RoundEvent {
    match round {
        Some(round) => round.next_event().await,
        None => std::future::pending().await,
    }
}
