//! Checks that a job without a copy can continue the topics of another writer (docs/guides/debezium.md#taking-over-from-a-connector).
//!
//! A job with a copy needs no such check, because it reconciles those topics.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use peer_replication::job::kafka::KafkaSink;

use crate::client::cluster::KafkaClient;
use crate::client::partition_reader::FetchedRecord;
use crate::error::KafkaError;
use crate::format::placement::{RowPlacement, check_record};

/// The number of offsets that are read at the end of each partition.
const SAMPLE_OFFSETS: i64 = 100;
const CONCURRENT_READS: usize = 16;

/// Fails unless the last rows of each topic have the keys and partitions of its `placements`.
pub(crate) async fn require_same_placement(
    client: &KafkaClient,
    sink: &KafkaSink,
    placements: &BTreeMap<String, Vec<RowPlacement>>,
) -> Result<(), KafkaError> {
    let extents = client.extents(&Vec::from_iter(placements.keys().cloned())).await?;
    let mut reads = Vec::new();
    for (topic, extent) in &extents {
        for (partition, offsets) in (0..).zip(extent).filter(|(_, offsets)| !offsets.is_empty()) {
            let sample = Sample {
                topic,
                partition,
                partitions: extent.len() as u32,
                offsets: offsets.start.max(offsets.end - SAMPLE_OFFSETS)..offsets.end,
            };
            reads.push(sample.check(client, sink, &placements[topic]));
        }
    }
    stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await
}

struct Sample<'a> {
    topic: &'a str,
    partition: u32,
    partitions: u32,
    offsets: Range<i64>,
}

impl Sample<'_> {
    async fn check(self, client: &KafkaClient, sink: &KafkaSink, placements: &[RowPlacement]) -> Result<(), KafkaError> {
        let mut reader = client.read_partition(self.topic, self.partition, self.offsets).await?;
        while let Some(records) = reader.next().await? {
            let is_here = |hash| hash % self.partitions == self.partition;
            for FetchedRecord { key, value, .. } in records {
                check_record(sink.records.format, placements, key.as_deref(), value.as_deref(), is_here)
                    .map_err(|error| error.diagnostic(sink))?;
            }
        }
        Ok(())
    }
}
