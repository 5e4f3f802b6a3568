//! A job's settings for Kafka records: format, topics, keys and partitions.
//!
//! Parsed by `config::job_format` and used by `encoder`. Defaults are not serialized, so adding an option does not change stored
//! jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::job::kafka::topic::TopicTemplate;
use crate::serialization::choice::choice;
use crate::serialization::default_value::is_default;

/// Lists of column names, keyed by `schema.table`. All names are as they appear in the records, after any renaming.
pub type ColumnLists = BTreeMap<String, Vec<String>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSpec {
    /// The value of `{prefix}` in topic names. Debezium records also use it as the server's logical name.
    pub topic_prefix: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub format: RecordFormat,
    #[serde(default, skip_serializing_if = "is_default")]
    pub topic: TopicTemplate,
    /// How tables without `partition_columns` are partitioned.
    #[serde(default, skip_serializing_if = "is_default")]
    pub partition: Partitioning,
    /// The columns whose values choose the partition.
    #[serde(default, skip_serializing_if = "is_default")]
    pub partition_columns: ColumnLists,
    /// The columns to use as the record key instead of the table's MySQL key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key_columns: ColumnLists,
    /// How to handle a row that is too large for its topic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub oversized: Oversized,
    #[serde(default, skip_serializing_if = "is_default")]
    pub debezium: DebeziumSpec,
    #[serde(default, skip_serializing_if = "is_default")]
    pub canal: CanalSpec,
    #[serde(default, skip_serializing_if = "is_default")]
    pub maxwell: MaxwellSpec,
}

impl RecordSpec {
    pub fn new(topic_prefix: impl Into<String>) -> Self {
        Self {
            topic_prefix: topic_prefix.into(),
            ..Self::default()
        }
    }

    /// Returns the time between two heartbeat records. `None` if the job writes none.
    pub fn heartbeat_interval(&self) -> Option<Duration> {
        self.active_debezium()?.heartbeat_ms.map(Duration::from_millis)
    }

    /// Whether the job writes truncate records, in the same partition as all rows of a keyless table.
    pub fn can_revoke_keyless_rows(&self) -> bool {
        match self.format {
            _ if !self.partition_columns.is_empty() || !self.key_columns.is_empty() => false,
            RecordFormat::DebeziumJson => self.debezium.truncates,
            RecordFormat::CanalJson => self.canal.schema_changes,
            _ => false,
        }
    }

    pub fn heartbeat_topic(&self) -> String {
        format!("__debezium-heartbeat.{}", self.topic_prefix)
    }

    /// Returns a set of prefixes such that every topic name of the job starts with one of them, whichever tables it
    /// replicates.
    pub fn topic_prefixes(&self) -> Vec<String> {
        let mut prefixes = vec![self.topic.common_prefix(&self.topic_prefix)];
        if self
            .active_debezium()
            .is_some_and(|debezium| debezium.schema_changes || debezium.transactions)
        {
            prefixes.retain(|prefix| !prefix.starts_with(&self.topic_prefix));
            prefixes.push(self.topic_prefix.clone());
        }
        prefixes.extend(self.heartbeat_interval().map(|_| self.heartbeat_topic()));
        prefixes
    }

    /// Whether records include the SQL statement that changed the row.
    pub fn wants_query(&self) -> bool {
        match self.format {
            RecordFormat::DebeziumJson => self.debezium.query,
            RecordFormat::CanalJson => false,
            RecordFormat::MaxwellJson => self.maxwell.query,
        }
    }

    /// Whether switching to `other` could change the bytes, partition or topic of any record key. The job's tables are unknown
    /// here, so a changed type mode counts even if no key column has that type. Column lists are ignored, because they must
    /// remain editable for renamed columns and new tables.
    pub(crate) fn changes_keys(&self, other: &Self) -> bool {
        let settings = [self, other].map(|spec| {
            (
                (spec.format, &spec.topic_prefix, &spec.topic),
                spec.partition,
                spec.active_debezium().map(DebeziumSpec::key_settings),
                (spec.canal.enum_as, spec.canal.zero_dates, spec.maxwell.zero_dates),
            )
        });
        settings[0] != settings[1]
    }

    fn active_debezium(&self) -> Option<&DebeziumSpec> {
        (self.format == RecordFormat::DebeziumJson).then_some(&self.debezium)
    }
}

/// `[sink.debezium]` of job.toml.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DebeziumSpec {
    /// The Debezium release whose record format is written.
    #[serde(skip_serializing_if = "is_default")]
    pub compat: DebeziumVersion,
    /// Each key and value carries its Kafka Connect schema.
    #[serde(skip_serializing_if = "is_default")]
    pub schemas: bool,
    /// A record without a value follows each delete.
    #[serde(skip_serializing_if = "is_true")]
    pub tombstones: bool,
    /// TRUNCATE is written as a record with `op` = `t`.
    #[serde(skip_serializing_if = "is_default")]
    pub truncates: bool,
    /// Whether DDL is written to the schema change topic, whose name is `topic_prefix`.
    #[serde(skip_serializing_if = "is_true")]
    pub schema_changes: bool,
    /// Transactions have BEGIN and END records, and their rows are numbered.
    #[serde(skip_serializing_if = "is_default")]
    pub transactions: bool,
    /// The time between two heartbeat records. `None` if there are none.
    #[serde(skip_serializing_if = "is_default")]
    pub heartbeat_ms: Option<u64>,
    /// `source.query` holds the statement.
    #[serde(skip_serializing_if = "is_default")]
    pub query: bool,
    /// Schemas and schema changes hold the comments of columns and tables.
    #[serde(skip_serializing_if = "is_default")]
    pub comments: bool,
    /// Whether schemas include the MySQL type of each column.
    #[serde(skip_serializing_if = "is_default")]
    pub source_types: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub headers: ContextHeaders,
    #[serde(skip_serializing_if = "is_default")]
    pub names: NameAdjustment,
    #[serde(skip_serializing_if = "is_default")]
    pub decimal: DecimalMode,
    #[serde(skip_serializing_if = "is_default")]
    pub unsigned: UnsignedMode,
    /// How BINARY, VARBINARY and BLOB are written.
    #[serde(skip_serializing_if = "is_default")]
    pub binary: BinaryMode,
    #[serde(skip_serializing_if = "is_default")]
    pub time: TimeMode,
    /// TINYINT(1) is written as a boolean.
    #[serde(skip_serializing_if = "is_default")]
    pub tinyint1_as_bool: bool,
    /// Whether NULL is written as the column's default, which reproduces a Debezium bug.
    #[serde(skip_serializing_if = "is_default")]
    pub null_as_default: bool,
    /// Whether to accept a `time` mode even if it cannot represent every value of a column. Debezium always accepts such a
    /// mode.
    #[serde(skip_serializing_if = "is_default")]
    pub lossy_times: bool,
}

impl Default for DebeziumSpec {
    fn default() -> Self {
        Self {
            compat: DebeziumVersion::default(),
            schemas: false,
            tombstones: true,
            truncates: false,
            schema_changes: true,
            transactions: false,
            heartbeat_ms: None,
            query: false,
            comments: false,
            source_types: false,
            headers: ContextHeaders::default(),
            names: NameAdjustment::default(),
            decimal: DecimalMode::default(),
            unsigned: UnsignedMode::default(),
            binary: BinaryMode::default(),
            time: TimeMode::default(),
            tinyint1_as_bool: false,
            null_as_default: false,
            lossy_times: false,
        }
    }
}

impl DebeziumSpec {
    fn key_settings(&self) -> impl PartialEq + use<> {
        (
            self.schemas.then_some((self.compat, self.comments)),
            (self.names, self.decimal, self.unsigned, self.binary, self.time),
            (self.tinyint1_as_bool, self.null_as_default),
        )
    }
}

/// `[sink.canal]` of job.toml.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CanalSpec {
    /// DDL and TRUNCATE are written to the topic of their table.
    #[serde(skip_serializing_if = "is_true")]
    pub schema_changes: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub enum_as: EnumMode,
    /// How `0000-00-00` is written.
    #[serde(skip_serializing_if = "is_default")]
    pub zero_dates: ZeroDates,
}

impl Default for CanalSpec {
    fn default() -> Self {
        Self {
            schema_changes: true,
            enum_as: EnumMode::default(),
            zero_dates: ZeroDates::default(),
        }
    }
}

/// `[sink.maxwell]` of job.toml.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MaxwellSpec {
    /// DDL is written to the topic of its table.
    #[serde(skip_serializing_if = "is_default")]
    pub schema_changes: bool,
    /// The copy is written as `bootstrap-…` records instead of plain inserts.
    #[serde(skip_serializing_if = "is_true")]
    pub bootstrap: bool,
    /// Rows carry their statement.
    #[serde(skip_serializing_if = "is_default")]
    pub query: bool,
    /// Rows carry `position`, `gtid`, `server_id` and `thread_id`.
    #[serde(skip_serializing_if = "is_default")]
    pub position: bool,
    /// Rows carry `primary_key` and `primary_key_columns`.
    #[serde(skip_serializing_if = "is_default")]
    pub primary_key: bool,
    /// How `0000-00-00` is written.
    #[serde(skip_serializing_if = "is_default")]
    pub zero_dates: ZeroDates,
}

impl Default for MaxwellSpec {
    fn default() -> Self {
        Self {
            schema_changes: false,
            bootstrap: true,
            query: false,
            position: false,
            primary_key: false,
            zero_dates: ZeroDates::default(),
        }
    }
}

choice! {
    RecordFormat {
        /// Debezium's envelope, as Kafka Connect's JSON converter writes it.
        #[default]
        DebeziumJson = "debezium-json",
        /// Canal's flat message.
        CanalJson = "canal-json",
        MaxwellJson = "maxwell-json",
    }
}

choice! {
    Partitioning {
        /// Partition by the row's key. A keyless table uses a single partition.
        #[default]
        Key = "key",
        Table = "table",
    }
}

choice! {
    /// How to handle a row that is too large for its topic.
    Oversized {
        #[default]
        Fail = "fail",
        /// Omit the row's long values.
        Skeleton = "skeleton",
        /// Truncate the row's longest values until the record fits.
        Truncate = "truncate",
    }
}

choice! {
    DebeziumVersion {
        /// Release 3.7.1.
        #[default]
        V3_7 = "3.7",
        /// Release 3.3.0.
        V3_3 = "3.3",
        /// Release 2.5.4.
        V2_5 = "2.5",
    }
}

choice! {
    ContextHeaders {
        #[default]
        None = "none",
        /// Records get the `__debezium.context.…` headers of the selected Debezium release.
        Debezium = "debezium",
    }
}

choice! {
    NameAdjustment {
        #[default]
        None = "none",
        /// Characters that Avro forbids become `_`.
        Avro = "avro",
    }
}

choice! {
    DecimalMode {
        /// Write the unscaled integer value as bytes.
        #[default]
        Precise = "precise",
        String = "string",
        /// As the nearest double.
        Double = "double",
    }
}

choice! {
    UnsignedMode {
        /// Write a signed 64-bit integer, so that values of 2^63 and above wrap around to negative.
        #[default]
        Long = "long",
        /// Write a decimal, encoded as bytes.
        Precise = "precise",
    }
}

choice! {
    BinaryMode {
        /// As bytes, which are base64 in JSON.
        #[default]
        Bytes = "bytes",
        Base64 = "base64",
        Base64UrlSafe = "base64-url-safe",
        Hex = "hex",
    }
}

choice! {
    TimeMode {
        /// Write milliseconds or microseconds, depending on the column's precision.
        #[default]
        Adaptive = "adaptive",
        /// In Kafka Connect's own types, which count milliseconds.
        Connect = "connect",
        /// As ISO 8601 text.
        IsoString = "isostring",
        Microseconds = "microseconds",
        Nanoseconds = "nanoseconds",
        /// As a struct with one field for each date or time component.
        Structured = "structured",
    }
}

choice! {
    /// How Canal writes ENUM and SET.
    EnumMode {
        /// As the index or the bit mask.
        #[default]
        Number = "number",
        Label = "label",
    }
}

choice! {
    /// How Canal and Maxwell write `0000-00-00`.
    ZeroDates {
        /// As MySQL prints it.
        #[default]
        Text = "text",
        Null = "null",
    }
}

fn is_true(value: &bool) -> bool {
    *value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_not_serialized() {
        let mut spec = RecordSpec::new("p");
        assert_eq!(serde_json::to_string(&spec).unwrap(), r#"{"topic_prefix":"p"}"#);
        (spec.debezium.compat, spec.debezium.tombstones) = (DebeziumVersion::V2_5, false);
        let text = r#"{"topic_prefix":"p","debezium":{"compat":"2.5","tombstones":false}}"#;
        assert_eq!(serde_json::to_string(&spec).unwrap(), text);
        assert_eq!(serde_json::from_str::<RecordSpec>(text).unwrap(), spec);
    }

    #[test]
    fn schemaless_keys_are_independent_of_debezium_version() {
        let mut old = RecordSpec::new("p");
        let mut new = RecordSpec::new("p");
        (new.debezium.compat, new.oversized) = (DebeziumVersion::V3_3, Oversized::Skeleton);
        assert!(!old.changes_keys(&new));
        (old.debezium.schemas, new.debezium.schemas) = (true, true);
        assert!(old.changes_keys(&new));
        assert!(old.changes_keys(&RecordSpec::new("p")));
    }
}
