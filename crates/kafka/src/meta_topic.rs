//! Reads a job's meta topic, and takes exclusive write access to it (docs/algorithms/kafka.md#takeover).
//!
//! Used by `owner` and, for operator commands, by `ownership`. `state` defines what the records mean.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use peer_flow::crash_point;
use peer_replication::diagnostic::{Action, ErrorCode, Remedy};
use peer_replication::job::kafka::{KafkaSink, commands};
use tracing::{info, warn};

use crate::client::cluster::{KafkaClient, ReadLimit};
use crate::client::error::ClientError;
use crate::client::producer::KafkaProducer;
use crate::connection::producer_settings;
use crate::error::KafkaError;
use crate::record_writer::RecordWriter;
use crate::state::hanging::HangingTransaction;
use crate::state::meta::{MetaContent, MetaRecord, TAKEOVER};
use crate::topics::{self, ClusterDefaults, RequiredTopic};

/// Returns what is committed in the meta topic, without disturbing its owner. A topic that does not exist is empty.
pub(crate) async fn read(client: &KafkaClient, sink: &KafkaSink) -> Result<MetaContent, KafkaError> {
    let topic = [RequiredTopic::meta(sink, ClusterDefaults::assumed(client))];
    let Some((_, found)) = topics::describe(client, &topic).await?.pop_first() else {
        return Ok(MetaContent::default());
    };
    topic[0].validate(Some(&found))?;
    let values = client.read_compacted(&sink.meta_topic, ReadLimit::Stable).await?;
    let writer = values
        .get(TAKEOVER)
        .and_then(|mark| serde_json::from_slice::<(String, u64)>(mark).ok());
    let mut content = MetaContent::from(values);
    content.upgrade()?;
    match writer {
        // Refuse a changed transactional id, because a producer with the new id would not fence the topic's previous writer.
        Some((id, _)) if id != sink.transactional_id() && content.fence()?.is_some_and(|fence| !fence.is_purged()) => {
            let problem = format!("the topic was written with the transactional id `{id}`, which is not the job's");
            let prefix = id.strip_suffix(&sink.meta_topic).unwrap_or_default();
            let instruction = format!("set transactional_id_prefix = {prefix:?} under [sink]");
            Err(KafkaError::foreign_meta_topic(&problem, &instruction))
        }
        _ => Ok(content),
    }
}

/// The job's only producer, together with the committed content of the meta topic.
#[derive(Debug)]
pub(crate) struct MetaWriter {
    producer: RecordWriter,
    topic: Arc<str>,
    content: MetaContent,
    /// The records of an earlier release in their converted form, until the first commit.
    upgraded: Vec<MetaRecord>,
}

impl MetaWriter {
    /// Takes over the job's transactional id, and only then reads the topic. The takeover ends the previous owner's open
    /// transaction and prevents that owner from starting new ones. `seen` is the result of an earlier `read`.
    pub(crate) async fn take_over(client: &KafkaClient, sink: &KafkaSink, seen: &MetaContent) -> Result<Self, KafkaError> {
        let mut producer = start_producer(client, sink, seen).await?;
        let topic = sink.meta_topic.as_str().into();
        // A broker that has just lost the partition's leadership may return a stale end offset. Commit a unique record first,
        // because reading it back proves that the read is complete.
        let mark = Bytes::from(serde_json::json!([sink.transactional_id(), rand::random::<u64>()]).to_string());
        producer
            .send(&topic, 0, Some(TAKEOVER.into()), Some(mark.clone()), Vec::new())
            .await?;
        producer.commit().await?;
        let values = client.read_compacted(&topic, ReadLimit::HighWatermark).await?;
        if values.get(TAKEOVER) != Some(&mark) {
            return Err(ClientError::Fenced(
                format!(
                    "the last takeover record in the topic `{topic}` was not written by this \
                peer"
                )
                .into(),
            )
            .into());
        }
        let mut content = MetaContent::from(values);
        Ok(Self {
            producer: RecordWriter::Kafka(producer),
            topic,
            upgraded: content.upgrade()?,
            content,
        })
    }

    /// Returns a writer for standard output, which keeps its progress only in memory.
    pub(crate) fn for_stdout() -> Self {
        Self {
            producer: RecordWriter::stdout(),
            topic: Arc::default(),
            content: MetaContent::default(),
            upgraded: Vec::new(),
        }
    }

    pub(crate) fn content(&self) -> &MetaContent {
        &self.content
    }

    /// Returns the producer, for the records that the next commit includes.
    pub(crate) fn producer(&mut self) -> &mut RecordWriter {
        &mut self.producer
    }

    /// Adds these records to the open transaction and commits it.
    pub(crate) async fn commit(&mut self, records: Vec<MetaRecord>) -> Result<(), KafkaError> {
        let is_upgrade = !self.upgraded.is_empty();
        if is_upgrade {
            crash_point::pass("upgrade-meta-topic-uncommitted");
        }
        let records: Vec<_> = self.upgraded.drain(..).chain(records).collect();
        self.producer.commit(&self.topic, &records).await?;
        if is_upgrade {
            crash_point::pass("upgrade-meta-topic-committed");
        }
        self.content.apply(records);
        Ok(())
    }
}

/// Starts a producer and ends any hanging transactions, so that its markers cannot commit or abort its predecessors' records
/// (docs/algorithms/kafka.md#hanging).
async fn start_producer(client: &KafkaClient, sink: &KafkaSink, seen: &MetaContent) -> Result<KafkaProducer, KafkaError> {
    let topics: Vec<_> = seen.partitions().into_keys().chain([sink.meta_topic.clone()]).collect();
    // Starting a producer erases the last transaction's outcome, which is needed to repair a hanging transaction. So first wait
    // until every partition has a leader and can be repaired.
    client.await_leaders(&topics).await?;
    let last = client.last_transaction(&sink.transactional_id()).await?;
    let mut producer = client.producer(producer_settings(sink)).await?;
    let last = last.filter(|_| producer.has_epoch_per_transaction());
    let hanging = client.hanging_transactions(&topics, &producer).await?;
    if let Some(unknown) = hanging.iter().find(|each| !last.is_some_and(|last| each.is_part_of(last))) {
        return Err(unknown_outcome(sink, unknown));
    }
    if let Some(last) = last.filter(|_| !hanging.is_empty()) {
        rewrite_markers(&mut producer, &hanging, last.is_committed).await?;
    }
    Ok(producer)
}

/// The job must stop, because its next marker in this partition would also end the hanging transaction, possibly with the wrong outcome.
fn unknown_outcome(sink: &KafkaSink, hanging: &HangingTransaction) -> KafkaError {
    let abort = commands::abort_transaction(sink, &hanging.topic, hanging.partition, hanging.start_offset);
    KafkaError::refused(
        ErrorCode::KafkaHangingTransaction,
        format!("partition {} of topic {}", hanging.partition, hanging.topic),
        "a finished transaction of the job is still open in this partition, and Kafka no longer knows whether it was committed",
        Action::shell(abort).then(Remedy::ResyncKeepingPosition),
    )
}

/// Writes the missing markers to these partitions with an empty transaction.
async fn rewrite_markers(
    producer: &mut KafkaProducer,
    hanging: &[HangingTransaction],
    is_commit: bool,
) -> Result<(), KafkaError> {
    for HangingTransaction {
        topic,
        partition,
        start_offset,
        ..
    } in hanging
    {
        warn!(
            topic,
            partition,
            start_offset,
            is_commit,
            "Kafka has lost the marker of a transaction, so the marker is being written again"
        );
    }
    let partitions: Vec<_> = hanging
        .iter()
        .map(|each| (Arc::from(each.topic.as_str()), each.partition))
        .collect();
    producer.add_partitions(&partitions).await?;
    if is_commit {
        producer.commit().await?;
    } else {
        producer.abort().await?;
    }
    info!("the lost markers were written again");
    Ok(())
}

/// Returns this machine's time in Unix microseconds. Kafka has no server clock that a client could query.
pub(crate) fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// Returns this machine's time in Unix milliseconds.
pub(crate) fn now_ms() -> u64 {
    now_us() / 1000
}
