//! Debezium's transaction and heartbeat topics, and the code shared by all topics that carry no table rows.

use peer_replication::job::kafka::RecordSpec;
use peer_replication::job::kafka::topic::sanitized;

use crate::format::debezium::connect_schema::{ConnectSchema, PayloadWrapper};
use crate::format::error::FormatError;
use crate::format::json_writer::{JsonWriter, ToJson};
use crate::format::partition::partition_hash;
use crate::format::record::{Record, RecordSource};
use crate::format::topic_list::TopicList;
use crate::format::transaction::TransactionEvents;

/// A topic whose record key is a struct with a single string field.
#[derive(Debug)]
pub(super) struct ControlTopic {
    topic: usize,
    key_field: &'static str,
    key: PayloadWrapper,
    value: PayloadWrapper,
}

impl ControlTopic {
    pub(crate) fn new(
        spec: &RecordSpec,
        topic: usize,
        (key_name, key_field): (&str, &'static str),
        value: ConnectSchema,
    ) -> Self {
        let key = || ConnectSchema::logical("struct", key_name).required_fields("string", &[key_field]);
        Self {
            topic,
            key_field,
            key: PayloadWrapper::new(spec.debezium.schemas, key),
            value: PayloadWrapper::new(spec.debezium.schemas, || value),
        }
    }

    /// Returns a record for partition 0. `write_members` writes the JSON fields of the record's value.
    pub(crate) fn record(&self, key: impl ToJson, write_members: impl FnOnce(&mut JsonWriter)) -> Record {
        let key = self.key.object(|json| {
            json.member(self.key_field, key);
        });
        Record {
            topic: self.topic,
            partition_hash: 0,
            key: Some(key.into_bytes()),
            value: Some(self.value.object(write_members).into_bytes()),
            headers: Vec::new(),
        }
    }
}

#[derive(Debug)]
pub(super) struct TransactionTopic(ControlTopic);

impl TransactionTopic {
    pub(crate) fn new(spec: &RecordSpec, topics: &mut TopicList) -> Result<Self, FormatError> {
        let name = format!("{}.transaction", sanitized(&spec.topic_prefix));
        let topic = topics.add(name, "the transactions", false)?;
        let table = ConnectSchema::logical("struct", "event.collection")
            .optional()
            .required_fields("string", &["data_collection"])
            .required_fields("int64", &["event_count"]);
        let value = ConnectSchema::logical("struct", "io.debezium.connector.common.TransactionMetadataValue")
            .required_fields("string", &["status", "id"])
            .optional_fields("int64", &["event_count"])
            .field("data_collections", ConnectSchema::array(table).optional())
            .required_fields("int64", &["ts_ms"]);
        let key = ("io.debezium.connector.common.TransactionMetadataKey", "id");
        Ok(Self(ControlTopic::new(spec, topic, key, value)))
    }

    pub(crate) fn begin(&self, transaction: &TransactionEvents, source: &RecordSource<'_>) -> Record {
        self.record("BEGIN", transaction, source, |json| {
            json.null_member("event_count").null_member("data_collections");
        })
    }

    pub(crate) fn end(&self, transaction: &TransactionEvents, source: &RecordSource<'_>) -> Record {
        let tables = transaction.events_by_table().iter().map(|(table, events)| {
            JsonWriter::object(|json| {
                json.member("data_collection", table).member("event_count", events);
            })
        });
        self.record("END", transaction, source, |json| {
            json.member("event_count", transaction.events());
            json.name("data_collections").array(tables);
        })
    }

    fn record(
        &self,
        status: &str,
        transaction: &TransactionEvents,
        source: &RecordSource<'_>,
        write_counts: impl FnOnce(&mut JsonWriter),
    ) -> Record {
        let record = self.0.record(transaction.id(), |json| {
            write_counts(json.member("status", status).member("id", transaction.id()));
            json.member("ts_ms", source.commit_us / 1000);
        });
        Record {
            partition_hash: record.key.as_deref().map_or(0, partition_hash),
            ..record
        }
    }
}

#[derive(Debug)]
pub(super) struct HeartbeatTopic {
    topic: ControlTopic,
    server_name: String,
}

impl HeartbeatTopic {
    pub(crate) fn new(spec: &RecordSpec, topics: &mut TopicList) -> Result<Self, FormatError> {
        let name = spec.heartbeat_topic();
        let key = ("io.debezium.connector.common.ServerNameKey", "serverName");
        let value =
            ConnectSchema::logical("struct", "io.debezium.connector.common.Heartbeat").required_fields("int64", &["ts_ms"]);
        Ok(Self {
            topic: ControlTopic::new(spec, topics.add(name, "the heartbeats", true)?, key, value),
            server_name: spec.topic_prefix.clone(),
        })
    }

    pub(crate) fn record(&self, now_us: u64) -> Record {
        self.topic.record(&self.server_name, |json| {
            json.member("ts_ms", now_us / 1000);
        })
    }
}
