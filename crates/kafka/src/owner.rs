//! The owner of a job in Kafka. It holds the fence, and commits the job's progress in the same transaction as the records.
//!
//! Created by `target` and used by `applier`. After any error it is unknown what was committed, so the job is acquired again.

use std::collections::BTreeMap;
use std::time::Duration;

use peer_replication::ids::{NodeId, SourceEpoch};
use peer_replication::job::kafka::KafkaSink;
use peer_replication::ownership::AcquireRequest;
use peer_replication::stream::{BinlogPosition, CopyRow, Fingerprint, Progress, TransactionId, TransactionSet};
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::brokers;
use crate::client::cluster::KafkaClient;
use crate::error::KafkaError;
use crate::meta_topic::{self, MetaWriter, now_ms};
use crate::record_writer::RecordWriter;
use crate::state::fence::FenceRecord;
use crate::state::ledger::Ledger;
use crate::state::meta::{MetaRecord, SplitTransactions, copy_record, fence_record, gtids_of, progress_record};
use crate::topics::{self, ClusterDefaults};

#[derive(Debug)]
pub(crate) struct FencedWriter {
    writer: MetaWriter,
    fence: FenceRecord,
    progress: Progress,
    split: SplitTransactions,
    ledger: Ledger,
}

impl FencedWriter {
    /// Takes the job over (docs/algorithms/kafka.md#takeover).
    pub(crate) async fn acquire(client: &KafkaClient, sink: &KafkaSink, request: AcquireRequest) -> Result<Self, KafkaError> {
        // Check the fence first. Taking over the producer fences the current owner, which must not happen if this peer is not
        // allowed to acquire the job.
        let seen = meta_topic::read(client, sink).await?;
        FenceRecord::acquired(seen.fence()?.as_ref(), &request, now_ms())?;
        if seen.fence()?.is_none() {
            brokers::require_transactions(client).await?;
        }
        topics::ensure_meta(client, sink, ClusterDefaults::assumed(client)).await?;
        Self::from_writer(MetaWriter::take_over(client, sink, &seen).await?, request).await
    }

    pub(crate) async fn from_writer(mut writer: MetaWriter, request: AcquireRequest) -> Result<Self, KafkaError> {
        let found = writer.content().fence()?;
        // Skip the protection period. Taking over the producer has already fenced any peer that acquired the job since the first
        // check, so there is no owner left to protect.
        let request = AcquireRequest {
            protection: Duration::ZERO,
            ..request
        };
        let fence = FenceRecord::acquired(found.as_ref(), &request, now_ms())?;
        let mut records = vec![fence_record(&fence)];
        if !found.is_some_and(|found| found.belongs_to(&request)) {
            records.extend(writer.content().tombstones());
        }
        writer.commit(records).await?;
        let (mut progress, split) = writer.content().progress()?;
        // What the previous owner had read of the topics is gone.
        for row in progress.copy.iter_mut().filter(|row| row.needs_fold()) {
            row.reconciliation.is_deferred = true;
        }
        Ok(Self {
            ledger: writer.content().ledger()?,
            writer,
            fence,
            progress,
            split,
        })
    }

    pub(crate) fn fence(&self) -> &FenceRecord {
        &self.fence
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Returns the number of committed changes per table for a partially committed transaction; empty for any other transaction.
    pub(crate) fn committed_changes(&self, gtid: &TransactionId) -> &[(TableName, u64)] {
        if self.split.is_empty() {
            return &[];
        }
        self.split.get(&gtid.to_string()).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// See `MetaContent::stored_tables`.
    pub(crate) fn stored_tables(&self) -> Result<Vec<SourceTable>, KafkaError> {
        Ok(self.writer.content().stored_tables()?)
    }

    /// Returns the number of partitions of each topic to which the job writes.
    pub(crate) fn partitions(&self) -> BTreeMap<String, u32> {
        self.writer.content().partitions()
    }

    /// Returns the producer, for the records that the next commit includes.
    pub(crate) fn producer(&mut self) -> &mut RecordWriter {
        self.writer.producer()
    }

    /// Commits the open Kafka transaction and records `gtids` as written. The last of them ends at `position`.
    pub(crate) async fn commit_transactions(
        &mut self,
        gtids: &TransactionSet,
        fingerprint: &Fingerprint,
        position: Option<BinlogPosition>,
    ) -> Result<(), KafkaError> {
        self.progress.executed.union(gtids);
        self.progress.fingerprint.append(fingerprint);
        if let Some(position) = position {
            self.progress.position = position;
        }
        self.split
            .retain(|gtid, _| !TransactionId::parse(gtid).is_ok_and(|gtid| gtids.contains(&gtid)));
        self.commit(Vec::new()).await
    }

    /// Commits how many changes of each table have been written for a transaction that is not yet complete.
    pub(crate) async fn commit_part(&mut self, gtid: &TransactionId, changes: Vec<(TableName, u64)>) -> Result<(), KafkaError> {
        self.split.insert(gtid.to_string(), changes);
        self.commit(Vec::new()).await
    }

    /// Commits the progress of these tables' copies.
    pub(crate) async fn commit_copies(&mut self, rows: &[CopyRow]) -> Result<(), KafkaError> {
        for row in rows {
            if let Some(known) = self.progress.copy.iter_mut().find(|known| known.table == row.table) {
                known.clone_from(row);
            }
        }
        self.commit(rows.iter().map(copy_record).collect()).await
    }

    /// Commits progress with changed tables, definitions or copies, and what the job knows about their topics.
    pub(crate) async fn commit_tables(
        &mut self,
        next: Progress,
        partitions: &BTreeMap<String, u32>,
        ledger: Ledger,
    ) -> Result<(), KafkaError> {
        let records = self.writer.content().table_records(&next, partitions, &ledger);
        (self.progress, self.ledger) = (next, ledger);
        self.commit(records).await
    }

    /// Forgets the partly published transactions, because the next commit gives the job a new position.
    pub(crate) fn abandon_split_transactions(&mut self) {
        self.split.clear();
    }

    /// Commits which peer runs the next source task, and returns that task's epoch.
    pub(crate) async fn record_source(&mut self, source: &NodeId) -> Result<SourceEpoch, KafkaError> {
        let src_epoch = self.fence.record_source(source.clone());
        self.writer.commit(vec![fence_record(&self.fence)]).await?;
        Ok(src_epoch)
    }

    /// Aborts the open transaction, if there is one.
    pub(crate) async fn abort(&mut self) -> Result<(), KafkaError> {
        if self.producer().is_open() {
            self.producer().abort().await?;
        }
        Ok(())
    }

    /// Releases the job, and aborts anything that is not committed.
    pub(crate) async fn release(mut self) -> Result<(), KafkaError> {
        self.abort().await?;
        self.writer.commit(vec![fence_record(&self.fence.released())]).await
    }

    async fn commit(&mut self, mut records: Vec<MetaRecord>) -> Result<(), KafkaError> {
        self.progress.seq.0 += 1;
        self.progress.unfinished = gtids_of(&self.split);
        records.push(progress_record(&self.progress, &self.split, self.fence.epoch(), now_ms()));
        self.writer.commit(records).await
    }
}
