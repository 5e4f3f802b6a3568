//! Why rows cannot become records, and what the operator can do about it. No error holds a value of a row.

use crate::core::table::schema::TableName;

/// Trying again does not help. The caller drops the encoder and the records of the open transaction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("topic name: found `{topic}`, expected 1 to 249 characters, and neither `.` nor `..`")]
    TopicName { topic: String },
    /// Two names lead to one topic by accident. Kafka does not tell `.` from `_`.
    #[error("topic `{topic}`: found that Kafka takes it for the topic of both {first} and {second}, expected a topic for each")]
    TopicCollision {
        topic: String,
        /// What has the topic already.
        first: String,
        /// What would get it too.
        second: String,
    },
    #[error("`{option}` of table {table}: found `{column}`, expected one of its columns")]
    UnknownColumn {
        table: TableName,
        column: String,
        option: &'static str,
    },
    #[error("table {table}: found two columns with the Avro name `{field}`, expected a name for each")]
    FieldCollision { table: TableName, field: String },
    #[error("column `{column}` of table {table}: found character set `{charset}`, expected one that peer can convert to UTF-8")]
    Charset {
        table: TableName,
        column: String,
        charset: String,
    },
    #[error("column `{column}` of table {table}: found a `time` mode that loses {loss}, expected one that holds every value")]
    LossyMode {
        table: TableName,
        column: String,
        loss: &'static str,
    },
    #[error("table {table}: found a row image that lacks columns or holds a partial JSON update, expected the whole row")]
    PartialImage { table: TableName },
    /// A record exceeds the limit of its topic, after `oversized` was applied.
    #[error("topic `{topic}`: found a record of {bytes} bytes, expected at most {bytes_max}")]
    TooLarge { topic: String, bytes: usize, bytes_max: usize },
    #[error("a row of table {table} does not fit its definition: {reason}")]
    DamagedRow { table: TableName, reason: String },
    #[error("found table {table}, expected one that was announced before")]
    UnknownTable {
        /// Its name or number.
        table: String,
    },
}

impl FormatError {
    pub fn fix(&self) -> String {
        match self {
            Self::TopicName { .. } => "change `topic_prefix` or `topic` in [sink]".into(),
            Self::TopicCollision { .. } => "rename a table with `to` in [[tables]], or change `topic` in [sink]".into(),
            Self::UnknownColumn { option, .. } => {
                format!("correct `{option}` in [sink]; it takes the names that columns have in the records")
            }
            Self::FieldCollision { .. } => {
                "rename one with `to.columns` in [[tables]], or remove `names` from [sink.debezium]".into()
            }
            Self::Charset { .. } => "convert the column to utf8mb4, or leave it out with `columns` in [[tables]]".into(),
            Self::LossyMode { .. } => {
                "set `time = \"microseconds\"` in [sink.debezium], or accept the loss with `lossy_times = true`".into()
            }
            Self::PartialImage { .. } => {
                "set binlog_row_image=FULL and binlog_row_value_options='' on the source, then `peer skip` the transaction and `peer resync` the table".into()
            }
            Self::TooLarge { topic, .. } => {
                format!("raise `max.message.bytes` of topic `{topic}` (above 15 MiB also in `topics.config`), or set `oversized` in [sink] to `skeleton` or `truncate`")
            }
            Self::DamagedRow { .. } => "take the table out of the job and add it again, and report it as a bug if this persists".into(),
            Self::UnknownTable { .. } => "report this as a bug of peer".into(),
        }
    }
}
