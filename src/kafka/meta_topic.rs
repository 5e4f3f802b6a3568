//! Reads a job's meta topic, and writes it as the only one who can (docs/algorithms/kafka.md#takeover).
//!
//! Used by `owner` and, for orders of an operator, by `ownership`. What the records mean is in `core::kafka`.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use tracing::{info, warn};

use crate::core::job::kafka_sink::KafkaSink;
use crate::core::kafka::hanging::HangingTransaction;
use crate::core::kafka::meta::{MetaContent, MetaRecord, TAKEOVER};
use crate::kafka::client::cluster::{KafkaClient, ReadEnd};
use crate::kafka::client::error::ClientError;
use crate::kafka::client::producer::KafkaProducer;
use crate::kafka::connection::producer_settings;
use crate::kafka::error::KafkaError;
use crate::kafka::topics::{self, NeededTopic};

/// Returns what is committed in the meta topic, without disturbing its owner. A topic that does not exist is empty.
pub(super) async fn read(client: &KafkaClient, sink: &KafkaSink) -> Result<MetaContent, KafkaError> {
    let topic = [NeededTopic::meta(sink)];
    let Some((_, found)) = topics::describe(client, &topic).await?.pop_first() else {
        return Ok(MetaContent::default());
    };
    topic[0].accept(Some(&found))?;
    let values = client.read_compacted(&sink.meta_topic, ReadEnd::Stable).await?;
    let writer = values
        .get(TAKEOVER)
        .and_then(|mark| serde_json::from_slice::<(String, u64)>(mark).ok());
    let content = MetaContent::from(values);
    match writer {
        // A producer with another id would not fence that writer.
        Some((id, _)) if id != sink.transactional_id() && content.fence()?.is_some_and(|fence| !fence.is_purged()) => {
            Err(KafkaError::Meta(format!(
                "it is written under the transactional id `{id}`, and `transactional_id_prefix` gives another"
            )))
        }
        _ => Ok(content),
    }
}

/// The job's one producer, together with all that its predecessors committed.
#[derive(Debug)]
pub(super) struct MetaWriter {
    producer: KafkaProducer,
    topic: Arc<str>,
    content: MetaContent,
}

impl MetaWriter {
    /// Takes the job's transactional id, which ends the owner's open transaction and all its later ones, and only then reads the topic.
    /// `seen` is what `read` gave before.
    pub(crate) async fn take_over(client: &KafkaClient, sink: &KafkaSink, seen: &MetaContent) -> Result<Self, KafkaError> {
        let (mut producer, topic) = (start_producer(client, sink, seen).await?, sink.meta_topic.as_str().into());
        // A leader that was replaced and does not know it yet answers with an old end. Only a record of this producer proves a read complete.
        let mark = Bytes::from(serde_json::json!([sink.transactional_id(), rand::random::<u64>()]).to_string());
        producer
            .send(&topic, 0, Some(TAKEOVER.into()), Some(mark.clone()), Vec::new())
            .await?;
        producer.commit().await?;
        let values = client.read_compacted(&topic, ReadEnd::HighWatermark).await?;
        if values.get(TAKEOVER) != Some(&mark) {
            return Err(ClientError::Fenced(format!("the topic `{topic}` does not end with this peer's takeover").into()).into());
        }
        Ok(Self {
            producer,
            topic,
            content: values.into(),
        })
    }

    pub(crate) fn content(&self) -> &MetaContent {
        &self.content
    }

    /// Returns the producer, for the records that the next commit includes.
    pub(crate) fn producer(&mut self) -> &mut KafkaProducer {
        &mut self.producer
    }

    /// Adds these records to the open transaction and commits it.
    pub(crate) async fn commit(&mut self, records: Vec<MetaRecord>) -> Result<(), KafkaError> {
        for (key, value) in records.clone() {
            self.producer
                .send(&self.topic, 0, Some(key.into()), value, Vec::new())
                .await?;
        }
        self.producer.commit().await?;
        self.content.apply(records);
        Ok(())
    }
}

/// Returns a producer whose markers decide no records of its predecessors (docs/algorithms/kafka.md#hanging).
async fn start_producer(client: &KafkaClient, sink: &KafkaSink, seen: &MetaContent) -> Result<KafkaProducer, KafkaError> {
    let topics = Vec::from_iter(seen.partitions().into_keys().chain([sink.meta_topic.clone()]));
    // A new producer erases the outcome of the last transaction, so none is started while a partition could not be mended.
    client.await_leaders(&topics).await?;
    let last = client.last_transaction(&sink.transactional_id()).await?;
    let mut producer = client.producer(producer_settings(sink)).await?;
    let last = last.filter(|_| producer.has_epoch_per_transaction());
    let hanging = client.hanging_transactions(&topics, &producer).await?;
    if let Some(unknown) = hanging.iter().find(|each| !last.is_some_and(|last| each.is_part_of(last))) {
        return Err(KafkaError::Hanging(unknown.clone()));
    }
    if let Some(last) = last.filter(|_| !hanging.is_empty()) {
        repeat_markers(&mut producer, &hanging, last.is_committed).await?;
    }
    Ok(producer)
}

/// Gives these partitions their marker, by a transaction without records.
async fn repeat_markers(producer: &mut KafkaProducer, hanging: &[HangingTransaction], is_commit: bool) -> Result<(), KafkaError> {
    for HangingTransaction {
        topic,
        partition,
        start_offset,
        ..
    } in hanging
    {
        warn!(
            topic,
            partition, start_offset, is_commit, "Kafka has lost the marker of a transaction, so it is written again"
        );
    }
    let partitions = Vec::from_iter(hanging.iter().map(|each| (Arc::from(each.topic.as_str()), each.partition)));
    producer.add_partitions(&partitions).await?;
    if is_commit {
        producer.commit().await?;
    } else {
        producer.abort().await?;
    }
    info!("the lost markers are written");
    Ok(())
}

/// Returns this machine's clock in microseconds since 1970. Kafka has no clock that a client could ask.
pub(super) fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the same in milliseconds.
pub(super) fn now_ms() -> u64 {
    now_us() / 1000
}
