//! The owner of a job in Kafka: its fence, and its progress, which it commits in the same transaction as the records.
//!
//! Made by `target`, used by `applier`. After any error it is not known what was committed, so the job is taken over anew.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::ids::{NodeId, SourceEpoch};
use crate::core::job::kafka_sink::KafkaSink;
use crate::core::kafka::fence::FenceRecord;
use crate::core::kafka::meta::{MetaRecord, SplitTransactions, copy_record, fence_record, gtids_of, progress_record};
use crate::core::ownership::fence::AcquireRequest;
use crate::core::stream::fingerprint::Fingerprint;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::progress::{CopyRow, Progress};
use crate::core::table::schema::TableName;
use crate::kafka::client::cluster::KafkaClient;
use crate::kafka::client::producer::KafkaProducer;
use crate::kafka::error::KafkaError;
use crate::kafka::meta_topic::{self, MetaWriter, now_ms};
use crate::kafka::topics::{self, NeededTopic};

#[derive(Debug)]
pub(super) struct KafkaOwner {
    writer: MetaWriter,
    fence: FenceRecord,
    progress: Progress,
    split: SplitTransactions,
}

impl KafkaOwner {
    /// Takes the job over (docs/algorithms/kafka.md#takeover).
    pub(crate) async fn acquire(client: &KafkaClient, sink: &KafkaSink, request: AcquireRequest) -> Result<Self, KafkaError> {
        // A peer that may not have the job must not end its owner either.
        let seen = meta_topic::read(client, sink).await?;
        FenceRecord::acquired(seen.fence()?.as_ref(), &request, now_ms())?;
        topics::ensure(client, &[NeededTopic::meta(sink)], &BTreeMap::new()).await?;
        let mut writer = MetaWriter::take_over(client, sink, &seen).await?;
        let found = writer.content().fence()?;
        // Whoever won a race in the meantime has just lost its producer, so there is nobody left to protect.
        let request = AcquireRequest {
            protection: Duration::ZERO,
            ..request
        };
        let fence = FenceRecord::acquired(found.as_ref(), &request, now_ms())?;
        let mut records = vec![fence_record(&fence)];
        if !found.is_some_and(|found| found.is_of(&request)) {
            records.extend(writer.content().tombstones());
        }
        writer.commit(records).await?;
        let (progress, split) = writer.content().progress()?;
        Ok(Self {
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

    /// Returns how many changes of each table are committed of a transaction that was split; nothing for all others.
    pub(crate) fn committed_changes(&self, gtid: &Gtid) -> &[(TableName, u64)] {
        if self.split.is_empty() {
            return &[];
        }
        self.split.get(&gtid.to_string()).map_or(&[], Vec::as_slice)
    }

    /// Returns how many partitions each topic had when the job first wrote to it.
    pub(crate) fn partitions(&self) -> BTreeMap<String, u32> {
        self.writer.content().partitions()
    }

    /// Returns the producer, for the records that the next commit includes.
    pub(crate) fn producer(&mut self) -> &mut KafkaProducer {
        self.writer.producer()
    }

    /// Commits that these source transactions are written, the last of which ends at `position`.
    pub(crate) async fn commit_transactions(
        &mut self,
        gtids: &GtidSet,
        fingerprint: &Fingerprint,
        position: Option<BinlogPosition>,
    ) -> Result<(), KafkaError> {
        self.progress.executed.union(gtids);
        self.progress.fingerprint.append(fingerprint);
        if let Some(position) = position {
            self.progress.position = position;
        }
        self.split
            .retain(|gtid, _| !Gtid::parse(gtid).is_ok_and(|gtid| gtids.contains(&gtid)));
        self.commit(Vec::new()).await
    }

    /// Commits that so many changes of each table are written of a transaction that goes on.
    pub(crate) async fn commit_part(&mut self, gtid: &Gtid, changes: Vec<(TableName, u64)>) -> Result<(), KafkaError> {
        self.split.insert(gtid.to_string(), changes);
        self.commit(Vec::new()).await
    }

    /// Commits how far the copy of a table is.
    pub(crate) async fn commit_copy(&mut self, row: &CopyRow) -> Result<(), KafkaError> {
        if let Some(known) = self.progress.copy.iter_mut().find(|known| known.table == row.table) {
            known.clone_from(row);
        }
        self.commit(vec![copy_record(row)]).await
    }

    /// Commits progress with other tables or definitions, whose topics have so many partitions.
    pub(crate) async fn commit_tables(&mut self, next: Progress, partitions: BTreeMap<String, u32>) -> Result<(), KafkaError> {
        let records = self.writer.content().table_records(&next, partitions);
        self.progress = next;
        self.commit(records).await
    }

    /// Commits which peer runs the next source task, and returns the number of that task.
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

    /// Gives the job up. What is not committed is aborted.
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
