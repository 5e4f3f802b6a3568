//! Errors in encoding rows as records, with advice for the operator. No error contains row values.

use peer_replication::diagnostic::{Action, Remedy};
use peer_schema::sql::name::TableName;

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
    #[error("a row image of table {table} lacks columns or contains a partial JSON update, but a record needs the whole row")]
    PartialImage { table: TableName },
    /// The records of one shard could be revoked only by a truncate record, which would affect all shards.
    #[error("table {table} has an origin column, but no key")]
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
    pub(crate) fn fix(&self) -> Action {
        match self {
            Self::TopicName { .. } => Action::edit_job("change `topic_prefix` or `topic` in [sink]"),
            Self::TopicCollision { .. } => {
                Action::edit_job("rename one of the tables with `to` in [[tables]], using only ASCII letters and digits")
            }
            Self::UnknownColumn { option, .. } => Action::edit_job(format!(
                "correct `{option}` in [sink]; use the column names as they appear in the records, and no commit time"
            )),
            Self::KeylessShard { .. } => Action::edit_job("give each shard its own topic"),
            Self::FieldCollision { .. } => Action::edit_job("rename one of the columns with `to.columns` in [[tables]]"),
            Self::Charset { .. } => Action::edit_job("omit the column from `columns` in [[tables]]"),
            Self::LossyMode { .. } => Action::edit_job("set `time = \"microseconds\"` in [sink.debezium]"),
            Self::PartialImage { .. } => {
                Action::manual("set binlog_row_image=FULL and binlog_row_value_options='' on the source")
                    .then(Remedy::Skip)
                    .note("Afterwards, resynchronize the tables that it changed.")
            }
            Self::TooLarge { topic, .. } => {
                format!("raise `max.message.bytes` of topic `{topic}`; a limit above 15 MiB must also be set in `topics.config`")
                    .into()
            }
            Self::DamagedRow { .. } => {
                "remove the table from the job and add it again; if the error persists, report it as a bug".into()
            }
            Self::UnknownTable { .. } => "report this as a bug in peer".into(),
        }
    }
}
