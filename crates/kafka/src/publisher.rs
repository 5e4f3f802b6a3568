//! Encodes changes of a set of tables, and sends the records to the right partition of the right topic.
//!
//! `applier` creates one publisher for each set of table definitions. The publisher never commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use peer_replication::diagnostic::Diagnostic;
use peer_replication::job::Risk;
use peer_replication::job::kafka::KafkaSink;
use peer_schema::row::Row;
use peer_schema::table::{SchemaId, SourceTable, TargetTable};

use crate::client::cluster::KafkaClient;
use crate::connection::producer_settings;
use crate::error::KafkaError;
use crate::format::bare_row::BareRow;
use crate::format::encoder::Encoder;
use crate::format::error::FormatError;
use crate::format::record::Record;
use crate::record_writer::RecordWriter;
use crate::state::ledger::TopicId;
use crate::topics::{self, ClusterDefaults, RequiredTopic, WrittenTopics};

/// Bytes of a topic's size limit that are reserved for the batch header and compression framing. A further 1/512 of the limit is
/// reserved as well.
const BATCH_OVERHEAD_BYTES: usize = 256;

#[derive(Debug)]
pub(crate) struct Publisher<'a> {
    sink: &'a KafkaSink,
    encoder: Encoder,
    /// Name and partition count of each of the encoder's topics.
    topics: Vec<(Arc<str>, u32)>,
    /// The id and the partition count of each topic; empty for standard output.
    identities: BTreeMap<String, (TopicId, u32)>,
    /// Records that were encoded and are not sent yet.
    records: Vec<Record>,
}

impl<'a> Publisher<'a> {
    /// Creates a publisher for these source tables, and creates any of their topics that are missing. `SchemaId(n)` refers to the
    /// n-th table.
    pub(crate) async fn open(
        client: Option<&KafkaClient>,
        sink: &'a KafkaSink,
        tables: &[SourceTable],
        written: &WrittenTopics,
        accepted: &[Risk],
    ) -> Result<Self, KafkaError> {
        if let Some(shard) = tables
            .iter()
            .find(|table| table.key.is_none() && table.map.as_ref().is_some_and(|map| map.merge))
        {
            return Err(FormatError::KeylessShard {
                table: shard.target_name().clone(),
            }
            .diagnostic(sink)
            .into());
        }
        let tables: Vec<TargetTable> = tables.iter().map(|table| table.on_target()).collect();
        let mut encoder = Encoder::new(&sink.records, &tables)
            .and_then(|encoder| encoder.exact(accepted))
            .map_err(|error| error.diagnostic(sink))?;
        let Some(client) = client else {
            let topics = vec![(Arc::default(), 1); encoder.topics().len()];
            return Ok(Self {
                sink,
                encoder,
                topics,
                identities: BTreeMap::new(),
                records: Vec::new(),
            });
        };
        let required = RequiredTopic::for_format(sink, ClusterDefaults::read(client).await?, encoder.topics());
        let facts = topics::ensure(client, &required, written).await?;
        let names = required.iter().map(|topic| topic.name().to_owned());
        let identities = names.zip(facts.iter().map(|facts| (facts.id, facts.partitions))).collect();
        let mut topics = Vec::new();
        for (at, facts) in facts.iter().enumerate() {
            let limit = facts.record_bytes_max.min(producer_settings(sink).largest_record_bytes());
            encoder.limit_record_bytes(at, limit.saturating_sub(BATCH_OVERHEAD_BYTES + limit / 512));
            topics.push((encoder.topics()[at].name.as_str().into(), facts.partitions.max(1)));
        }
        Ok(Self {
            sink,
            encoder,
            topics,
            identities,
            records: Vec::new(),
        })
    }

    pub(crate) fn identities(&self) -> &BTreeMap<String, (TopicId, u32)> {
        &self.identities
    }

    /// Fails if one of the topics has been deleted or replaced, or has more partitions than `written` allows.
    pub(crate) async fn check_topics(&self, client: &KafkaClient, written: &WrittenTopics) -> Result<(), KafkaError> {
        let found = client
            .identify_topics(&self.identities.keys().cloned().collect::<Vec<_>>())
            .await?;
        for topic in RequiredTopic::for_format(self.sink, ClusterDefaults::read(client).await?, self.encoder.topics()) {
            if let Some(written) = written.get(topic.name()) {
                topic.compare(found.get(topic.name()).copied(), *written)?;
            }
        }
        Ok(())
    }

    /// Calls `encode` to queue records for the next `send`.
    pub(crate) fn encode(
        &mut self,
        encode: impl FnOnce(&mut Encoder, &mut Vec<Record>) -> Result<(), FormatError>,
    ) -> Result<(), Diagnostic> {
        encode(&mut self.encoder, &mut self.records).map_err(|error| error.diagnostic(self.sink))
    }

    /// See `Encoder::summarize`.
    pub(crate) fn summarize<T>(
        &mut self,
        table: SchemaId,
        rows: &[Row],
        summary: impl Fn(&BareRow) -> T,
    ) -> Result<Vec<T>, Diagnostic> {
        self.encoder
            .summarize(table, rows, summary)
            .map_err(|error| error.diagnostic(self.sink))
    }

    /// Returns the partition that a hash selects in one of the publisher's topics.
    pub(crate) fn partition_of(&self, topic: &str, hash: u32) -> u32 {
        hash % self.identities.get(topic).map_or(1, |(_, partitions)| *partitions).max(1)
    }

    pub(crate) fn last_queued(&self) -> Option<&Record> {
        self.records.last()
    }

    pub(crate) fn discard(&mut self) {
        self.records.clear();
    }

    /// Sends the queued records in the open transaction, and returns their size in bytes. Waits while the producer's buffer is
    /// full.
    pub(crate) async fn send(&mut self, producer: &mut RecordWriter) -> Result<u64, KafkaError> {
        let mut bytes = 0;
        for record in self.records.drain(..) {
            bytes += record.bytes() as u64;
            let (topic, partitions) = &self.topics[record.topic];
            producer
                .send(
                    topic,
                    record.partition_hash % partitions,
                    record.key,
                    record.value,
                    record.headers,
                )
                .await?;
        }
        Ok(bytes)
    }
}
