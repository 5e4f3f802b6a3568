//! Checks that a job without a copy can continue the topics of another writer (docs/guides/debezium.md#taking-over-from-a-connector).
//!
//! The job runs the check before its first commit, and `peer check` runs it for the tables that it knows well enough. A job with a
//! copy needs no such check, because it reconciles those topics.

use std::collections::BTreeSet;
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use itertools::Itertools;
use peer_replication::check::SourceFacts;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::kafka::{KafkaSink, RecordSpec};
use peer_replication::job::{JobSpec, Risk, SinkSpec};
use peer_schema::table::{SourceTable, TableSchema};

use crate::client::cluster::KafkaClient;
use crate::client::partition_reader::FetchedRecord;
use crate::error::KafkaError;
use crate::format::encoder::Encoder;
use crate::format::error::FormatError;
use crate::format::placement::{RowPlacement, check_record};
use crate::state::ledger::Ledger;

/// The number of offsets that are read at the end of each partition.
const SAMPLE_OFFSETS: i64 = 100;
const CONCURRENT_READS: usize = 16;

/// Fails unless the job would give the last rows in the topics of `tables` the same encoding, keys and partitions. `explain` gives the
/// diagnostic for a difference.
pub(crate) async fn require_continuity(
    client: &KafkaClient,
    spec: &JobSpec,
    sink: &KafkaSink,
    tables: &[&SourceTable],
    explain: fn(&FormatError, &KafkaSink) -> Diagnostic,
) -> Result<(), KafkaError> {
    let records = &sink.records;
    let topic_of = |table: &SourceTable| records.topic.render(&records.topic_prefix, table.target_name());
    let topics = tables.iter().map(|table| topic_of(table)).unique().collect_vec();
    let mut extents = client.committed_extents(&topics).await?;
    extents.retain(|_, extent| extent.iter().any(|offsets| offsets.end > 0));
    let tables = tables.iter().filter(|table| extents.contains_key(&topic_of(table)));
    if let Some(table) = tables.clone().find(|table| has_open_encoding(spec, records, table)) {
        let table = table.target_name().clone();
        return Err(explain(&FormatError::InheritedEncoding { table }, sink).into());
    }
    if spec.accepts(Risk::MovedKeys) {
        return Ok(());
    }
    let tables = tables.map(|table| table.on_target()).collect_vec();
    let placements = Encoder::placements(records, &tables).map_err(|error| error.diagnostic(sink))?;
    require_readable(client, &Vec::from_iter(placements.keys().cloned())).await?;
    let mut reads = Vec::new();
    for (topic, placements) in &placements {
        let extent = &extents[topic];
        for (partition, offsets) in (0..).zip(extent).filter(|(_, offsets)| !offsets.is_empty()) {
            let sample = Sample {
                explain,
                topic,
                partition,
                partitions: extent.len() as u32,
                offsets: offsets.start.max(offsets.end - SAMPLE_OFFSETS)..offsets.end,
            };
            reads.push(sample.check(client, sink, placements));
        }
    }
    stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await
}

/// Whether `records` write some of the table's values otherwise than Debezium's defaults do, although the job does not say so.
pub(crate) fn has_open_encoding(spec: &JobSpec, records: &RecordSpec, table: &SourceTable) -> bool {
    let SinkSpec::Kafka(defined) = &spec.sink.kind else {
        return false;
    };
    let former = Ledger::default().resolve(&defined.records, false);
    Encoder::form_of(&former, table).ok() != Encoder::form_of(records, table).ok()
}

/// Returns the definitions that the facts give exactly. They lack a shard's key, and definitions that were left out to save space.
pub(crate) fn described_tables(source: &SourceFacts, spec: &JobSpec) -> Vec<SourceTable> {
    let job_tables = source.job_tables(spec);
    let shards = job_tables.iter().filter(|table| table.rows.has_origin());
    let shards: BTreeSet<_> = shards.map(|table| &table.target).collect();
    let described = source
        .tables
        .iter()
        .filter(|table| table.definition.is_some() && !shards.contains(&table.target));
    // The facts already have the mapping applied.
    described.map(|table| TableSchema::clone(&table.on_target()).into()).collect()
}

async fn require_readable(client: &KafkaClient, topics: &[String]) -> Result<(), KafkaError> {
    if topics.is_empty() {
        return Ok(());
    }
    let found = client.describe_topics(topics).await?;
    let Some((topic, _)) = found.iter().find(|(_, facts)| !facts.is_readable) else {
        return Ok(());
    };
    Err(KafkaError::refused(
        ErrorCode::KafkaNotAuthorized,
        format!("topic {topic}"),
        "the job's user lacks the Read permission, so the job cannot check the keys of the earlier records",
        Risk::MovedKeys.or_accept("run the commands that `peer grants` prints"),
    ))
}

struct Sample<'a> {
    explain: fn(&FormatError, &KafkaSink) -> Diagnostic,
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
                    .map_err(|error| (self.explain)(&error, sink))?;
            }
        }
        Ok(())
    }
}
