//! Writes the items of one stream to Kafka, in their order (docs/algorithms/kafka.md#writing).
//!
//! `target` creates one applier per stream. Records are sent as they arrive, so memory use does not depend on transaction size.
//! One Kafka transaction holds a group of whole source transactions, part of a large one, a chunk of the copy, or a schema
//! change.

use std::time::Duration;

use peer_flow::sink::{ApplyJob, Committed, ItemReceiver, ReceivedItem, SinkReporter, StreamEnd};
use peer_flow::timer::ticker;
use peer_replication::apply::ChangeTally;
use peer_replication::contract::{Reaction, TableEvent};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use peer_replication::job::LargeTransaction;
use peer_replication::job::backlog::UpdateGap;
use peer_replication::job::kafka::{KafkaSink, LargeTransactionPolicy};
use peer_replication::stream::{
    BinlogPosition, Chunk, CopyPlan, CopyRow, Ddl, DdlKind, DdlResolution, DdlStep, Fingerprint, Item, Progress, ScopeChange,
    TransactionId, TransactionSet, TxnPart,
};
use peer_replication::text::format_time;
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, TableKind, TableSchema};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::client::cluster::KafkaClient;
use crate::error::KafkaError;
use crate::format::record::{ChunkPosition, RecordSource, SchemaEvent};
use crate::meta_topic::now_us;
use crate::owner::FencedWriter;
use crate::publisher::Publisher;
use crate::state::split::ChangeCounts;
use crate::state::table_changes::{affected_tables, after_ddl, after_scope_change, changes_keys, decide};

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
    job: &'a ApplyJob,
    report: &'a SinkReporter,
    publisher: Publisher<'a>,
    /// The reason why no row can be written, if any. The error is returned only when the first row arrives, because a change to
    /// the tables may fix the problem before any row arrives.
    deferred_error: Option<KafkaError>,
    /// The table definitions received before a new job's `Item::Start`.
    first_tables: Vec<TableSchema>,
    group: OpenGroup,
    unfinished: Option<UnfinishedWork>,
    commit_began_at: Instant,
    committed_at: Instant,
    heartbeat_at: Instant,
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
        job: &'a ApplyJob,
        report: &'a SinkReporter,
    ) -> Result<Self, KafkaError> {
        report.meter().scope(owner.progress().scope.as_deref());
        report.meter().set_tables(&owner.progress().tables, |_| TableKind::Topic);
        let written = owner.partitions();
        let (publisher, deferred_error) = match Publisher::open(client, sink, &owner.progress().tables, &written).await {
            Ok(publisher) => (publisher, None),
            Err(error) => (Publisher::open(client, sink, &[], &written).await?, Some(error)),
        };
        Ok(Self {
            publisher,
            deferred_error,
            client,
            sink,
            owner,
            job,
            report,
            first_tables: Vec::new(),
            group: OpenGroup::default(),
            unfinished: None,
            commit_began_at: Instant::now(),
            committed_at: Instant::now(),
            heartbeat_at: Instant::now(),
        })
    }

    /// Applies items until the stream ends or `stop` fires, and leaves no transaction open. Returns `None` if the job ended after
    /// its copy.
    pub(crate) async fn run(
        mut self,
        mut items: ItemReceiver,
        stop: &CancellationToken,
    ) -> Result<Option<StreamEnd>, KafkaError> {
        let mut ticks = ticker(TICK);
        let end = loop {
            if self.job.ends_with_copy(self.owner.progress()) && self.owner.progress().is_copied() {
                return Ok(None);
            }
            let is_waiting = self.group.transactions > 0 && self.unfinished.is_none();
            tokio::select! {
                biased;
                () = stop.cancelled() => break StreamEnd::Stopped,
                due = ticks.tick() => self.tick(TICK + due.elapsed()).await?,
                arrived = items.recv() => {
                    let Some(arrived) = arrived else { break StreamEnd::Drained };
                    let ReceivedItem { item, credit } = arrived.into_item();
                    let ends_stream = matches!(item, Item::Ddl(_) | Item::Scope(_));
                    self.apply(item).await?;
                    if credit > 0 {
                        self.report.grant_credit(credit);
                    }
                    if ends_stream {
                        break StreamEnd::SchemaChanged;
                    }
                }
                () = sleep_until(self.commit_began_at + COMMIT_INTERVAL), if is_waiting => self.commit_group().await?,
            }
        };
        match self.unfinished {
            Some(_) => self.owner.abort().await?,
            None => self.close_group().await?,
        }
        Ok(Some(end))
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
        let can_resume = table.key.is_some();
        self.send_rows(chunk, &copy).await?;
        (copy.cursor, copy.is_done) = (chunk.high.clone(), chunk.is_last);
        copy.rows += chunk.rows.len() as u64;
        if !can_resume && !chunk.is_last {
            self.unfinished = Some(UnfinishedWork::KeylessCopy(copy));
            return Ok(());
        }
        self.commit_copy(&copy).await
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
        self.commit_copy(&row).await
    }

    async fn commit_copy(&mut self, row: &CopyRow) -> Result<(), KafkaError> {
        self.owner.commit_copy(row).await?;
        self.report.meter().copied(row);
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

    async fn start(&mut self, mut first: Progress, copy: &[CopyPlan]) -> Result<(), KafkaError> {
        first.tables = std::mem::take(&mut self.first_tables);
        let begun = |plan: &CopyPlan| {
            Some(CopyRow::started(
                first.tables.get(plan.table.0 as usize)?.name.clone(),
                plan.rows_estimate,
            ))
        };
        first.copy = copy
            .iter()
            .map(begun)
            .collect::<Option<_>>()
            .ok_or_else(|| KafkaError::out_of_order("a start"))?;
        first.scope = Some(Box::new(self.job.spec.scope()));
        self.begin_tables(first, |_| true).await
    }

    async fn change_scope(&mut self, change: &ScopeChange) -> Result<(), KafkaError> {
        self.close_group().await?;
        if let Some(gap) = UpdateGap::all(change, self.owner.progress()).first() {
            return Err(gap.error("records that consumers can get only from the binary log").into());
        }
        if change.restart.is_some() {
            self.owner.abandon_split_transactions();
        }
        self.begin_tables(after_scope_change(self.owner.progress(), change), |table| {
            change.affects(&table.name)
        })
        .await
    }

    /// Commits progress that adds new tables to the job, together with the records that describe those tables.
    async fn begin_tables(&mut self, next: Progress, is_new: impl Fn(&TableSchema) -> bool) -> Result<(), KafkaError> {
        self.publisher = Publisher::open(self.client, self.sink, &next.tables, &self.owner.partitions()).await?;
        let new = ids_of(&next.tables, &is_new);
        let source = RecordSource::at(&next.position, now_us());
        self.publisher
            .encode(|encoder, out| encoder.copy_begins(&new, &source, out))?;
        // When a keyless table is copied again, its rows do not replace the earlier records, so publish a truncate record first.
        let is_known = |table: &TableSchema| self.owner.progress().tables.iter().any(|known| known.name == table.name);
        for id in ids_of(&next.tables, |table| is_new(table) && table.key.is_none() && is_known(table)) {
            self.publisher.encode(|encoder, out| encoder.revoke(id, &source, out))?;
        }
        self.commit_tables(next).await
    }

    /// Applies a schema change. A change that an operator skipped is not published. In that case a created table is not added to
    /// the job, but an altered table still gets its new definition.
    async fn change_schema(&mut self, mut ddl: Ddl) -> Result<(), KafkaError> {
        self.close_group().await?;
        let is_skipped = self.job.skips.contains_key(&ddl.gtid.to_string());
        if let (Some(DdlResolution::Unknown(table)), false) = (&ddl.resolution, is_skipped) {
            return Err(unknown_definition(&ddl.gtid, table).into());
        }
        if is_skipped {
            ddl.skip_creation();
        }
        let (next, copied) = after_ddl(self.owner.progress(), &ddl, &self.job.spec.scope().selector())
            .map_err(|mut faults| faults.swap_remove(0))?;
        let mut tables = next.tables.clone();
        let is_gone = |table: &&TableSchema| !next.tables.iter().any(|kept| kept.name == table.name);
        tables.extend(self.owner.progress().tables.iter().filter(is_gone).cloned());
        // A table may be dropped and later recreated, and its topic deleted in between. Forget the topics that are no longer in
        // use, so that their absence is not an error.
        let mut written = self.owner.partitions();
        if ddl.kind == DdlKind::CreateTable && self.deferred_error.is_none() {
            let in_use = self.publisher.partitions();
            written.retain(|topic, _| in_use.contains_key(topic));
        }
        self.publisher = Publisher::open(self.client, self.sink, &tables, &written).await?;
        if !ddl.is_preparatory() {
            self.encode_schema_change(&ddl, &next, &copied, is_skipped)?;
        }
        if !ddl.has_rows() {
            self.group.gtids.add(&ddl.gtid);
            (self.group.transactions, self.group.position) = (1, Some(ddl.position.clone()));
        }
        self.report.meter().schema_changed(&ddl);
        self.commit_tables(next).await?;
        info!(gtid = %ddl.gtid, "schema changed");
        Ok(())
    }

    fn encode_schema_change(
        &mut self,
        ddl: &Ddl,
        next: &Progress,
        copied: &[TableName],
        is_skipped: bool,
    ) -> Result<(), KafkaError> {
        let before = self.owner.progress();
        let source = RecordSource::from_schema_change(ddl, now_us());
        let concerned = affected_tables(ddl, before, next);
        let tables: Vec<_> = concerned
            .iter()
            .map(|(before, after)| (before.as_ref(), after.as_ref()))
            .collect();
        let of_table = tables
            .iter()
            .find_map(|(before, after)| after.or(*before))
            .map(|table| &table.name.schema);
        let altered = ddl.steps.iter().find_map(|step| match step {
            DdlStep::AlterSchema { schema, .. } => Some(schema),
            _ => None,
        });
        let database = of_table.or(altered).unwrap_or(&ddl.session.default_schema);
        let event = SchemaEvent {
            sql: &String::from_utf8_lossy(&ddl.statement),
            database,
            kind: ddl.kind,
            tables: &tables,
        };
        if let [(Some(before), Some(after))] = tables[..]
            && changes_keys(before, after)
        {
            warn!(gtid = %ddl.gtid, table = %after.name, "the key of a table changed; new records may go to other partitions and \
                may not replace the old records during compaction");
        }
        if !is_skipped {
            self.publisher
                .encode(|encoder, out| encoder.schema_change(&event, &source, out))?;
        }
        for table in copied {
            warn!(gtid = %ddl.gtid, %table, "a table is being copied again; consumers receive no deletes for rows that the table \
                no longer has");
        }
        let truncatable = |names: &[TableName]| {
            ids_of(&next.tables, |table| {
                names.contains(&table.name) && decide(next, table, TableEvent::Truncate) == Reaction::Apply
            })
        };
        if let ([DdlStep::Truncate { table }], false) = (&ddl.steps[..], is_skipped) {
            for id in truncatable(std::slice::from_ref(table)) {
                self.publisher.encode(|encoder, out| encoder.truncate(id, &source, out))?;
            }
        }
        for id in truncatable(copied) {
            self.publisher.encode(|encoder, out| encoder.revoke(id, &source, out))?;
        }
        Ok(())
    }

    async fn commit_tables(&mut self, next: Progress) -> Result<(), KafkaError> {
        self.send().await?;
        self.owner.commit_tables(next, self.publisher.partitions()).await?;
        let meter = self.report.meter();
        let progress = self.owner.progress();
        meter.started(progress.executed.gtids(), &progress.copy);
        meter.scope(progress.scope.as_deref());
        meter.set_tables(&progress.tables, |_| TableKind::Topic);
        self.report_commit();
        Ok(())
    }

    async fn tick(&mut self, since_last: Duration) -> Result<(), KafkaError> {
        if self.unfinished.is_some() {
            self.group.age += since_last.min(self.sink.transaction_timeout() / 3);
            return self.limit_unfinished().await;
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
                return self.commit_copy(&row.clone()).await;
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

fn unknown_definition(gtid: &TransactionId, table: &TableName) -> Diagnostic {
    let problem = format!("the statement that alters {table} cannot be parsed, so the table's new columns are unknown");
    let fix = Action::from(Remedy::Skip)
        .note("The table is copied again; consumers receive no deletes for rows that were deleted in the meantime.");
    Diagnostic::new(
        ErrorCode::KafkaDdlResultUnknown,
        format!("schema change {gtid}"),
        problem,
        "",
        fix,
    )
    .with_transaction(&gtid.to_string())
}

fn ids_of(tables: &[TableSchema], is_wanted: impl Fn(&TableSchema) -> bool) -> Vec<SchemaId> {
    (0..)
        .zip(tables)
        .filter(|(_, table)| is_wanted(table))
        .map(|(id, _)| SchemaId(id))
        .collect()
}
