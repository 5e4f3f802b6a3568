//! Errors in encoding rows as records, with advice for the operator. No error contains row values.

use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use peer_replication::job::Risk;
use peer_replication::job::kafka::{KafkaSink, commands};
use peer_schema::sql::name::TableName;
use serde_json::json;

use crate::format::loss::{Loss, change_mode};

/// The largest topic limit that the producer's default buffer can make full use of, rounded down to a power of two.
const DEFAULT_BUFFER_LIMIT: usize = 8 << 20;
/// No setting lets the producer's buffer hold a larger record.
const RECORD_BYTES_MAX: usize = 62 << 20;

/// A permanent encoding error. The caller must discard the encoder and the records of the open transaction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("invalid topic name `{topic}`: a name must have 1 to 249 characters and cannot be `.` or `..`")]
    TopicName { topic: String },
    /// Two names unintentionally map to the same topic. Kafka treats `.` and `_` in topic names as colliding.
    #[error("Kafka would use topic `{topic}` for both {first} and {second}, but each needs its own topic")]
    TopicCollision {
        topic: String,
        /// A description of the data that already uses the topic.
        first: String,
        /// A description of the data that would also be written to the topic.
        second: String,
        /// Whether `second` describes a table, rather than schema changes, transactions or heartbeats.
        is_table: bool,
    },
    #[error("`{option}` of table {table} names `{column}`, which is not a column of the table")]
    UnknownColumn {
        table: TableName,
        column: String,
        option: &'static str,
    },
    #[error("table {table} has two columns with the same Avro name `{field}`")]
    FieldCollision { table: TableName, field: String },
    #[error("column `{column}` of table {table} uses character set `{charset}`, which peer cannot convert to UTF-8")]
    Charset {
        table: TableName,
        column: String,
        charset: String,
    },
    #[error("column `{column}` of table {table} would lose {loss} with the configured `time` mode")]
    LossyMode {
        table: TableName,
        column: String,
        loss: &'static str,
    },
    #[error("column `{column}` of table {table} has {loss}")]
    InexactValue {
        table: TableName,
        column: String,
        loss: Loss,
        is_in_key: bool,
    },
    /// Consumers would read the new values with the old scale or unit.
    #[error("a schema change gives column `{column}` of table {table} another scale or unit, which its records do not state")]
    ChangedMeaning {
        table: TableName,
        column: String,
        /// The setting with which the records describe themselves.
        setting: &'static str,
    },
    #[error("`key_columns` of table {table} includes no unique key, so different rows can have the same record key")]
    AmbiguousKey { table: TableName },
    #[error(
        "tables {other} and {table} share a topic, and their record keys do not name the table, so their rows can have the same key"
    )]
    KeyWithoutTable { table: TableName, other: TableName },
    #[error("`partition_columns` of table {table} has changed, so the records of one key would be in two partitions")]
    MovedKeys { table: TableName },
    #[error(
        "topic `{topic}` has rows in other partitions than the job chooses, so consumers may read their changes out of order"
    )]
    MisplacedKeys { topic: String },
    #[error("an earlier writer has given the rows of table {table} other record keys, so consumers would keep them for good")]
    InheritedKeys { table: TableName },
    #[error("an earlier writer has used another format in the topic of table {table}, so no consumer can read both")]
    InheritedFormat { table: TableName },
    #[error(
        "the topic of table {table} has an earlier writer's records, and the job does not name their encoding of numbers and times"
    )]
    InheritedEncoding { table: TableName },
    #[error(
        "an earlier writer has encoded the key field `{field}` of table {table} differently, so consumers would keep its rows for good"
    )]
    InheritedNotation { table: TableName, field: String },
    #[error(
        "an earlier writer has put the rows of table {table} in other partitions, so consumers may read changes out of order"
    )]
    InheritedPartitions { table: TableName },
    #[error(
        "partition column `{column}` of table {table} is not in the record key, so consumers may lose a row whose `{column}` changes"
    )]
    PartitionOutsideKey {
        table: TableName,
        column: String,
        /// The columns of the record key.
        key: Vec<String>,
    },
    #[error("a row image of table {table} lacks columns or contains a partial JSON update, but a record needs the whole row")]
    PartialImage { table: TableName },
    /// The records of one shard could be revoked only by a truncate record, which would affect all shards.
    #[error("table {table} is shared by shards, but has no key")]
    KeylessShard { table: TableName },
    /// A record exceeds its topic's size limit, even after the `oversized` policy was applied.
    #[error("a record of {bytes} bytes exceeds the limit of {bytes_max} bytes for topic `{topic}`")]
    TooLarge { topic: String, bytes: usize, bytes_max: usize },
    #[error("a row of table {table} does not match the table's definition: {reason}")]
    DamagedRow { table: TableName, reason: String },
    #[error("received data for table {table} before the table's definition")]
    UnknownTable {
        /// The table's name or number.
        table: String,
    },
}

impl FormatError {
    pub(crate) fn diagnostic(&self, sink: &KafkaSink) -> Diagnostic {
        Diagnostic::new(
            ErrorCode::KafkaFormat,
            "records of the job",
            self.to_string(),
            "",
            self.fix(sink, Action::edit_job),
        )
    }

    /// Like `diagnostic`, for a job that has failed at its start. An update could not change its keys or topics.
    pub(crate) fn diagnostic_at_start(&self, sink: &KafkaSink) -> Diagnostic {
        let resubmit = |instruction| {
            let purge = Action::job_command("purge", &["--yes"]);
            Action::manual(instruction)
                .then(purge)
                .then(Action::shell("peer submit FILE"))
                .then(Action::job_command("status", &[]))
        };
        Diagnostic {
            fix: self.fix(sink, resubmit),
            ..self.diagnostic(sink)
        }
    }

    /// Returns the risk with which a job accepts this fault of an event.
    pub(crate) fn risk(&self) -> Risk {
        match self {
            Self::MovedKeys { .. } => Risk::MovedKeys,
            _ => Risk::LossyValues,
        }
    }

    /// `redefine` completes an instruction to change a setting that is fixed once the job has been submitted.
    fn fix(&self, sink: &KafkaSink, redefine: fn(&'static str) -> Action) -> Action {
        match self {
            Self::TopicName { .. } | Self::TopicCollision { is_table: false, .. } => Action::edit_job("change `topic` in [sink]"),
            Self::TopicCollision { second, .. } => Action::edit_job(format!(
                "add a first [[tables]] entry for {second} that sets `to.table` to an unused ASCII name"
            ))
            .note("That entry must repeat the table's other settings."),
            Self::UnknownColumn { option, .. } => Action::edit_job(format!(
                "correct `{option}` in [sink]; use the column names as they appear in the records, and no commit time"
            )),
            Self::KeylessShard { .. } => Action::edit_job("give each shard its own topic"),
            Self::FieldCollision { .. } => Action::edit_job("rename one of the columns with `to.columns` in [[tables]]"),
            Self::Charset { .. } => Action::edit_job("omit the column from `columns` in [[tables]]"),
            Self::LossyMode { .. } => Action::edit_job("set `time = \"string\"` in [sink.debezium]"),
            Self::InexactValue { loss, is_in_key, .. } => loss.fix(loss.risk(*is_in_key)),
            Self::ChangedMeaning { setting, .. } => change_mode(setting, Risk::LossyValues),
            Self::AmbiguousKey { .. } => Risk::SharedKeys.or_accept(Action::edit_job(
                "add the columns of the table's key to `key_columns` in [sink]",
            )),
            Self::KeyWithoutTable { .. } => Action::edit_job(format!("add \"{}\" to `accept`", Risk::SharedKeys))
                .note("Consumers must then add `source.table` to the key. A new job can set schemas = true instead."),
            Self::MovedKeys { .. } => Risk::MovedKeys.or_accept(Action::edit_job("restore `partition_columns` in [sink]")),
            Self::MisplacedKeys { .. } => Risk::MovedKeys.or_accept("purge the job, and submit it with another `topic_prefix`"),
            Self::InheritedKeys { .. } => Risk::MovedKeys.or_accept(redefine(
                "match that writer's keys with `key_columns` in [sink], or `schemas` and `compat` in [sink.debezium]",
            )),
            Self::InheritedEncoding { .. } => redefine(
                "in [sink.debezium], set `compat` for Debezium's default encodings, or else `decimal`, `unsigned` and `time`",
            ),
            Self::InheritedNotation { .. } => Risk::MovedKeys.or_accept(redefine(
                "match that writer's `decimal`, `unsigned` and `time` in [sink.debezium]",
            )),
            Self::InheritedFormat { .. } | Self::InheritedPartitions { .. } => {
                Risk::MovedKeys.or_accept(redefine("change `topic_prefix` in [sink]"))
            }
            Self::PartitionOutsideKey { table, column, key } => {
                let columns: Vec<&String> = key.iter().chain([column]).collect();
                let entry = format!("{} = {}", json!(format!("{}.{}", table.schema, table.table)), json!(columns));
                Risk::MovedKeys.or_accept(Action::edit_job(format!("add `{entry}` to `key_columns` in [sink]")))
            }
            Self::PartialImage { .. } => {
                Action::manual("set binlog_row_image=FULL and binlog_row_value_options='' on the source")
                    .then(Remedy::Skip)
                    .note("Afterwards, resynchronize the tables that it changed.")
            }
            Self::TooLarge { topic, bytes, .. } => raise_size_limit(sink, topic, *bytes),
            Self::DamagedRow { .. } => Action::from(Remedy::Resync).note("If the error recurs, report it as a bug."),
            Self::UnknownTable { .. } => "report this as a bug in peer".into(),
        }
    }
}

fn raise_size_limit(sink: &KafkaSink, topic: &str, record_bytes: usize) -> Action {
    if record_bytes > RECORD_BYTES_MAX {
        return Action::edit_job("set oversized = \"skeleton\" under [sink]")
            .note("Oversized records then lack their large values.");
    }
    // The margin covers the batch header and compression framing.
    let limit = (record_bytes + record_bytes / 256 + 1024).next_power_of_two();
    let alter = Action::shell(commands::alter_topic(sink, topic, &format!("max.message.bytes={limit}")));
    if limit <= DEFAULT_BUFFER_LIMIT.max(sink.message_bytes()) {
        return alter;
    }
    alter.then(Action::edit_job(format!(
        "set \"max.message.bytes\" = \"{limit}\" in `config` under [sink.topics]"
    )))
}
