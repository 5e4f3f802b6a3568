//! A job's settings for Kafka records: format, topics, keys and partitions.
//!
//! Used by `peer_kafka::format::encoder`, which also checks that the tables have the columns that are named here.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::job::kafka::topic::TopicTemplate;
use crate::serialization::choice::choice;
use crate::serialization::quantity::{DAY, Time};
use crate::serialization::text_format::TextFormat;

/// Lists of column names, keyed by `schema.table`. All names are as they appear in the records, after any renaming.
pub type ColumnLists = BTreeMap<String, Vec<String>>;

/// The keys of `[sink]` that say how rows become records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordSpec {
    /// The value of `{prefix}` in `topic`; Debezium's `topic.prefix`.
    #[schemars(example = &"shop")]
    #[schemars(extend("x-format" = TextFormat::TopicName, "x-explicit" = true, "x-implied" = "the job's name"))]
    pub topic_prefix: String,
    /// The record format. Only the options table of the selected format may be present.
    #[schemars(extend("x-see" = "kafka-formats.md"))]
    #[serde(default)]
    pub format: RecordFormat,
    /// The template for topic names, with any of `{prefix}`, `{schema}` and `{table}`.
    #[schemars(with = "String", example = &"{prefix}.{table}", extend("x-format" = TextFormat::TopicTemplate))]
    #[serde(default)]
    pub topic: TopicTemplate,
    /// Whether the record's key or the table's name selects the partition.
    #[serde(default)]
    pub partition: Partitioning,
    /// The columns that select the partition for a table. Unless the job accepts `moved-keys`, they must be part of the record
    /// key, and cannot be changed once the table has records.
    #[schemars(extend("examples" = [{ "shop.items": ["order_id"] }], "x-type" = "table of column lists, by `\"schema.table\"`"))]
    #[serde(default)]
    pub partition_columns: ColumnLists,
    /// The columns of the record key for a table; Debezium's `message.key.columns`. They must include a unique key. If you change
    /// this setting, the table's records are deleted and published again.
    #[schemars(extend("examples" = [{ "shop.orders": ["customer_id", "id"] }]))]
    #[schemars(extend("x-type" = "table of column lists, by `\"schema.table\"`"))]
    #[schemars(extend("x-default" = "the table's key"))]
    #[serde(default)]
    pub key_columns: ColumnLists,
    /// What happens to a record that is too large for its topic. `fail` stops the job, `skeleton` omits values of more than 32
    /// bytes, and `truncate` shortens the longest values.
    #[schemars(extend("x-see" = "kafka-formats.md"))]
    #[serde(default)]
    pub oversized: Oversized,
    /// Options of `debezium-json`.
    #[serde(default)]
    pub debezium: DebeziumSpec,
    /// Options of `canal-json`.
    #[serde(default)]
    pub canal: CanalSpec,
    /// Options of `maxwell-json`.
    #[serde(default)]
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

    fn active_debezium(&self) -> Option<&DebeziumSpec> {
        (self.format == RecordFormat::DebeziumJson).then_some(&self.debezium)
    }
}

/// Options of `format = "debezium-json"`.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "debezium", title = "`[sink.debezium]`", extend("x-see" = "kafka-formats.md"))]
#[serde(default)]
pub struct DebeziumSpec {
    /// The Debezium release whose envelope and types are written. With `schemas = true`, changing this setting requires a new
    /// copy.
    pub compat: DebeziumVersion,
    /// Includes the Kafka Connect schema in each key and value; the converter's `schemas.enable`.
    pub schemas: bool,
    /// Writes a tombstone after each delete; `tombstones.on.delete`.
    #[default = true]
    pub tombstones: bool,
    /// Writes `TRUNCATE` as a record with `"op":"t"`.
    pub truncates: bool,
    /// Writes schema changes to the topic `PREFIX`.
    #[default = true]
    pub schema_changes: bool,
    /// Writes BEGIN and END records to the topic `PREFIX.transaction`, and adds `transaction` to each row.
    pub transactions: bool,
    /// The interval of heartbeat records in the topic `__debezium-heartbeat.PREFIX`.
    #[schemars(example = &"10 s")]
    // In an idle job, each heartbeat needs its own Kafka transaction, which takes up to 25 ms.
    #[serde(rename = "heartbeat", with = "Time::<100, DAY>")]
    pub heartbeat_ms: Option<u64>,
    /// Includes the statement that changed the row, up to 16 KiB; `include.query`. Requires `binlog_rows_query_log_events = ON`.
    /// The statement may show values of columns that the job omits.
    pub query: bool,
    /// Includes table and column comments in schemas; `include.schema.comments`. With `schemas = true`, changing this setting
    /// requires a new copy.
    pub comments: bool,
    /// Includes the MySQL type of each column in schemas; `datatype.propagate.source.type=.+`.
    pub source_types: bool,
    /// With `debezium`, each record has the `__debezium.context.…` headers.
    pub headers: ContextHeaders,
    /// With `avro`, characters that Avro forbids in names become `_`; `schema.name.adjustment.mode` and
    /// `field.name.adjustment.mode`.
    pub names: NameAdjustment,
    /// How DECIMAL is written; `decimal.handling.mode`. `precise` is the unscaled number in base64, and its scale is only in the
    /// schema.
    #[schemars(extend("x-default" = "`\"string\"`; with `schemas` or `compat`, `\"precise\"`"))]
    // A source task of commit 8b387bcb cannot read `null` for this mode, or for the other two.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decimal: Option<DecimalMode>,
    /// How BIGINT UNSIGNED is written; `bigint.unsigned.handling.mode`. `long` cannot hold values of 2^63 and above.
    #[schemars(extend("x-default" = "`\"number\"`; with `schemas` or `compat`, `\"long\"`"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsigned: Option<UnsignedMode>,
    /// How BINARY, VARBINARY and BLOB are written; `binary.handling.mode`.
    pub binary: BinaryMode,
    /// How temporal types are written; `time.precision.mode`. Only `string` and `structured` can hold a zero date.
    #[schemars(extend("x-default" = "`\"string\"`; with `schemas` or `compat`, `\"adaptive\"`"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<TimeMode>,
    /// Writes TINYINT(1) as a boolean. Every value except 0 is `true`.
    pub tinyint1_as_bool: bool,
    /// Writes NULL as the column's default value, as Debezium does.
    pub null_as_default: bool,
    /// Accepts a table even if the `time` mode cannot represent every value of the table's columns. Debezium also accepts such
    /// tables.
    pub lossy_times: bool,
}

/// The options of [`DebeziumSpec`] whose defaults a job keeps for life. `default()` is Debezium's own choice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueModes {
    pub decimal: DecimalMode,
    pub unsigned: UnsignedMode,
    pub time: TimeMode,
}

impl DebeziumSpec {
    /// Returns the modes that are set, and for the others the defaults of a new job. A record without a schema must be decodable
    /// by itself, unless the job imitates a release of Debezium.
    pub fn modes(&self) -> ValueModes {
        if self.schemas || self.compat != DebeziumVersion::default() {
            return self.modes_or(ValueModes::default());
        }
        self.modes_or(ValueModes {
            decimal: DecimalMode::String,
            unsigned: UnsignedMode::Number,
            time: TimeMode::String,
        })
    }

    /// Gives each mode that is not set the value with which the job has written so far.
    pub fn keep_modes(&mut self, recorded: ValueModes) {
        let modes = self.modes_or(recorded);
        (self.decimal, self.unsigned, self.time) = (Some(modes.decimal), Some(modes.unsigned), Some(modes.time));
    }

    fn modes_or(&self, defaults: ValueModes) -> ValueModes {
        ValueModes {
            decimal: self.decimal.unwrap_or(defaults.decimal),
            unsigned: self.unsigned.unwrap_or(defaults.unsigned),
            time: self.time.unwrap_or(defaults.time),
        }
    }
}

/// Options of `format = "canal-json"`.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "canal", title = "`[sink.canal]`", extend("x-see" = "kafka-formats.md"))]
#[serde(default)]
pub struct CanalSpec {
    /// Writes schema changes and `TRUNCATE` to the table's topic, with `"isDdl":true`.
    #[default = true]
    pub schema_changes: bool,
    /// Whether ENUM and SET are written as index and bit mask, or as labels.
    pub enum_as: EnumMode,
    /// Whether `0000-00-00` is written as text or as null.
    pub zero_dates: ZeroDates,
}

/// Options of `format = "maxwell-json"`.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "maxwell", title = "`[sink.maxwell]`", extend("x-see" = "kafka-formats.md"))]
#[serde(default)]
pub struct MaxwellSpec {
    /// Writes `table-create`, `table-alter` and `table-drop` records to the table's topic.
    pub schema_changes: bool,
    /// Writes the copy as `bootstrap-start`, `bootstrap-insert` and `bootstrap-complete` records. With `false`, copied rows are
    /// plain inserts.
    #[default = true]
    pub bootstrap: bool,
    /// Includes the statement that changed the row.
    pub query: bool,
    /// Includes `position`, `gtid`, `server_id` and `thread_id`.
    pub position: bool,
    /// Includes `primary_key` and `primary_key_columns`.
    pub primary_key: bool,
    /// Whether `0000-00-00` is written as text or as null.
    pub zero_dates: ZeroDates,
}

choice! {
    pub enum RecordFormat {
        /// Debezium's envelope, as Kafka Connect's JSON converter writes it.
        #[default]
        DebeziumJson = "debezium-json",
        /// Canal's flat message.
        CanalJson = "canal-json",
        MaxwellJson = "maxwell-json",
    }
}

choice! {
    pub enum Partitioning {
        /// Partition by the row's key. A keyless table uses a single partition.
        #[default]
        Key = "key",
        Table = "table",
    }
}

choice! {
    /// How to handle a row that is too large for its topic.
    pub enum Oversized {
        #[default]
        Fail = "fail",
        /// Omit the row's long values.
        Skeleton = "skeleton",
        /// Truncate the row's longest values until the record fits.
        Truncate = "truncate",
    }
}

choice! {
    pub enum DebeziumVersion {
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
    pub enum ContextHeaders {
        #[default]
        None = "none",
        /// Records get the `__debezium.context.…` headers of the selected Debezium release.
        Debezium = "debezium",
    }
}

choice! {
    pub enum NameAdjustment {
        #[default]
        None = "none",
        /// Characters that Avro forbids become `_`.
        Avro = "avro",
    }
}

choice! {
    pub enum DecimalMode {
        /// Write the unscaled integer value as bytes.
        #[default]
        Precise = "precise",
        String = "string",
        /// As the nearest double.
        Double = "double",
    }
}

choice! {
    pub enum UnsignedMode {
        /// Write a signed 64-bit integer.
        #[default]
        Long = "long",
        /// Write a decimal, encoded as bytes.
        Precise = "precise",
        /// Write a JSON number of up to 20 digits.
        Number = "number",
    }
}

choice! {
    pub enum BinaryMode {
        /// As bytes, which are base64 in JSON.
        #[default]
        Bytes = "bytes",
        Base64 = "base64",
        Base64UrlSafe = "base64-url-safe",
        Hex = "hex",
    }
}

choice! {
    pub enum TimeMode {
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
        /// As text in the layout of ISO 8601, including zero dates and times beyond a day.
        String = "string",
    }
}

choice! {
    /// How Canal writes ENUM and SET.
    pub enum EnumMode {
        /// As the index or the bit mask.
        #[default]
        Number = "number",
        Label = "label",
    }
}

choice! {
    /// How Canal and Maxwell write `0000-00-00`.
    pub enum ZeroDates {
        /// As MySQL prints it.
        #[default]
        Text = "text",
        Null = "null",
    }
}
