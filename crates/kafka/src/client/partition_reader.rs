//! Reads the committed records of data topics, one partition at a time and in bounded memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use krafka::CloseOptions;
use krafka::admin::{ListOffsetsOptions, OffsetSpec, TopicPartition};
use krafka::consumer::{AutoOffsetReset, Consumer, IsolationLevel};
use tokio::time::sleep;

use crate::client::call::{CALL_TIMEOUT, CLOSE_TIMEOUT, RETRY_DELAY, call, with_topic};
use crate::client::cluster::{KafkaClient, partitions_of};
use crate::client::error::ClientError;
use crate::format::record::{OMITTED_HEADER, TRUNCATED_HEADER};

/// The compressed bytes of one fetch, which records with schemas may exceed fiftyfold. A larger batch is returned alone.
const FETCH_BYTES: i32 = 256 << 10;

/// The offsets from each partition's first record to its high watermark, by partition.
pub(crate) type TopicExtent = Vec<Range<i64>>;

#[derive(Clone, Debug)]
pub(crate) struct FetchedRecord {
    pub time_ms: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// Whether `oversized` has removed values from it.
    pub is_shortened: bool,
}

impl KafkaClient {
    /// Returns the extent of each topic that exists. It includes everything that was acknowledged before the call.
    pub(crate) async fn extents(&self, names: &[String]) -> Result<BTreeMap<String, TopicExtent>, ClientError> {
        self.list_extents(names, ListOffsetsOptions::default()).await
    }

    /// Like `extents`, but each partition ends before its first open transaction, so that reading it never waits.
    pub(crate) async fn committed_extents(&self, names: &[String]) -> Result<BTreeMap<String, TopicExtent>, ClientError> {
        self.list_extents(names, ListOffsetsOptions::default().read_committed(true))
            .await
    }

    async fn list_extents(
        &self,
        names: &[String],
        options: ListOffsetsOptions,
    ) -> Result<BTreeMap<String, TopicExtent>, ClientError> {
        call("find the offsets of topics", CALL_TIMEOUT, async {
            let mut extents = BTreeMap::<String, TopicExtent>::new();
            if names.is_empty() {
                return Ok(extents);
            }
            let partitions = partitions_of(&self.existing_topics(names).await?);
            let ask = |spec| {
                let questions: Vec<_> = partitions.iter().map(|place| (place.clone(), spec)).collect();
                self.admin.list_offsets(questions, options.clone())
            };
            let (mut starts, mut ends) = tokio::try_join!(ask(OffsetSpec::Earliest), ask(OffsetSpec::Latest))?;
            for place in &partitions {
                let [start, end] = [&mut starts, &mut ends].map(|answers| match answers.remove(place) {
                    Some(answer) => answer.map_err(|error| with_topic(&place.topic, error)),
                    None => Err(krafka::KrafkaError::unknown_topic(&place.topic)),
                });
                extents
                    .entry(place.topic.clone())
                    .or_default()
                    .push(start?.offset..end?.offset);
            }
            Ok(extents)
        })
        .await
    }

    /// Begins to read these offsets of a partition. Records that expire meanwhile are skipped.
    pub(crate) async fn read_partition(
        &self,
        topic: &str,
        partition: u32,
        offsets: Range<i64>,
    ) -> Result<PartitionReader, ClientError> {
        let action = format!("read partition {partition} of the topic `{topic}`");
        let place = TopicPartition::new(topic, partition.cast_signed());
        let builder = self
            .kafka
            .consumer_without_group()
            .isolation_level(IsolationLevel::ReadCommitted)
            .auto_offset_reset(AutoOffsetReset::Earliest)
            .initial_offsets([(place.clone(), offsets.start)])
            .enable_auto_commit(false)
            .fetch_max_bytes(FETCH_BYTES)
            .max_partition_fetch_bytes(FETCH_BYTES)
            .max_poll_records(-1)
            .metrics_push(false);
        let reader = PartitionReader {
            consumer: Some(call(&action, CALL_TIMEOUT, builder.build()).await?),
            client: self.clone(),
            action,
            place,
            offsets,
        };
        call(
            &reader.action,
            CALL_TIMEOUT,
            reader.consumer().assign(topic, vec![reader.place.partition]),
        )
        .await?;
        Ok(reader)
    }
}

pub(crate) struct PartitionReader {
    /// `None` only while the reader is dropped.
    consumer: Option<Consumer>,
    client: KafkaClient,
    action: String,
    place: TopicPartition,
    /// What remains to be read.
    offsets: Range<i64>,
}

impl PartitionReader {
    /// Returns the next records, which may be none; `None` at the end. Waits for open transactions to end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<FetchedRecord>>, ClientError> {
        if self.offsets.is_empty() {
            return Ok(None);
        }
        let (records, position) = call(&self.action, CALL_TIMEOUT, self.fetch()).await?;
        self.offsets.start = position;
        Ok(Some(records))
    }

    async fn fetch(&self) -> krafka::Result<(Vec<FetchedRecord>, i64)> {
        loop {
            let polled = self.consumer().poll(Duration::ZERO).await?;
            let position = self.consumer().position(&self.place.topic, self.place.partition).await;
            if let Some(position) = position.filter(|position| *position > self.offsets.start) {
                let wanted = polled.into_iter().filter(|record| record.offset < self.offsets.end);
                let records = wanted.map(|record| FetchedRecord {
                    is_shortened: record
                        .headers
                        .iter()
                        .any(|(name, _)| name == OMITTED_HEADER || name == TRUNCATED_HEADER),
                    time_ms: record.timestamp,
                    key: record.key,
                    value: record.value,
                });
                return Ok((records.collect(), position));
            }
            sleep(RETRY_DELAY).await;
            // The consumer would keep polling a dead leader. This call makes it discover the new leader.
            let end = [(self.place.clone(), OffsetSpec::Latest)];
            self.client.admin.list_offsets(end, Default::default()).await?;
        }
    }

    fn consumer(&self) -> &Consumer {
        self.consumer.as_ref().expect("only `drop` takes the consumer")
    }
}

impl Drop for PartitionReader {
    /// Ends the fetch session in the background, because a broker has room for only a thousand of them.
    fn drop(&mut self) {
        if let (Some(consumer), Ok(runtime)) = (self.consumer.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { consumer.close_with(CloseOptions::new().timeout(CLOSE_TIMEOUT)).await });
        }
    }
}
