//! The `source` field of Debezium's row and schema change records, which describes where an event comes from.

use peer_replication::job::kafka::{DebeziumVersion, RecordSpec};

use crate::format::debezium::connect_schema::ConnectSchema;
use crate::format::json_writer::{JsonWriter, ToJson};
use crate::format::record::{ChunkPosition, RecordSource};

#[derive(Clone, Copy, Debug)]
pub(super) struct EventSubject<'a> {
    pub database: &'a str,
    /// `None` if the event concerns a whole database.
    pub table: Option<&'a str>,
    /// `None` if the event is not part of the copy.
    pub place: Option<ChunkPosition>,
}

#[derive(Clone, Debug)]
pub(super) struct SourceBlock {
    /// The leading JSON fields, which are the same in all events.
    opening: JsonWriter,
    is_release_3: bool,
    has_query: bool,
}

impl SourceBlock {
    pub(crate) fn new(spec: &RecordSpec) -> Self {
        let version = match spec.debezium.compat {
            DebeziumVersion::V2_5 => "2.5.4.Final",
            DebeziumVersion::V3_3 => "3.3.0.Final",
            DebeziumVersion::V3_7 => "3.7.1.Final",
        };
        let mut opening = JsonWriter::default();
        opening
            .raw("{")
            .member("version", version)
            .member("connector", "mysql")
            .member("name", &spec.topic_prefix);
        Self {
            opening,
            is_release_3: spec.debezium.compat != DebeziumVersion::V2_5,
            has_query: spec.debezium.query,
        }
    }

    pub(crate) fn schema(&self) -> ConnectSchema {
        let labels = if self.is_release_3 {
            "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental"
        } else {
            "true,last,false,incremental"
        };
        let snapshot = ConnectSchema::logical("string", "io.debezium.data.Enum")
            .optional()
            .parameter("allowed", Some(labels))
            .with_default(Some(JsonWriter::new("false")));
        ConnectSchema::new("struct")
            .named("io.debezium.connector.mysql.Source", self.is_release_3.then_some(1))
            .required_fields("string", &["version", "connector", "name"])
            .required_fields("int64", &["ts_ms"])
            .field("snapshot", snapshot)
            .required_fields("string", &["db"])
            .optional_fields("string", &["sequence"])
            .optional_fields("int64", if self.is_release_3 { &["ts_us", "ts_ns"] } else { &[] })
            .optional_fields("string", &["table"])
            .required_fields("int64", &["server_id"])
            .optional_fields("string", &["gtid"])
            .required_fields("string", &["file"])
            .required_fields("int64", &["pos"])
            .required_fields("int32", &["row"])
            .optional_fields("int64", &["thread"])
            .optional_fields("string", &["query"])
    }

    /// Writes the `source` field. The caller passes the GTID as text, so that it is formatted only once per transaction.
    pub(crate) fn write(
        &self,
        subject: EventSubject<'_>,
        source: &RecordSource<'_>,
        gtid: Option<impl ToJson>,
        json: &mut JsonWriter,
    ) {
        json.member("source", &self.opening)
            .member("ts_ms", source.commit_us / 1000)
            .member("snapshot", snapshot_label(subject.place))
            .member("db", subject.database)
            .null_member("sequence");
        if self.is_release_3 {
            write_precise_times(source.commit_us, json);
        }
        json.member("table", subject.table)
            .member("server_id", source.server_id)
            .member("gtid", gtid)
            .member("file", source.file)
            .member("pos", source.position)
            .member("row", source.row)
            .member("thread", source.thread)
            .member("query", source.query.filter(|_| self.has_query))
            .raw("}");
    }
}

/// Writes `ts_us` and `ts_ns`, which Debezium 3 adds to each `ts_ms`.
pub(super) fn write_precise_times(time_us: u64, json: &mut JsonWriter) {
    json.member("ts_us", time_us).member("ts_ns", time_us.saturating_mul(1000));
}

fn snapshot_label(place: Option<ChunkPosition>) -> &'static str {
    match place {
        None => "false",
        Some(place) if place.is_last_of_copy => "last",
        Some(place) if place.is_first_of_copy => "first",
        Some(place) if place.is_last_of_table => "last_in_data_collection",
        Some(place) if place.is_first_of_table => "first_in_data_collection",
        Some(_) => "true",
    }
}
