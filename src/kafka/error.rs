//! Every way in which the Kafka sink fails, each with what the task and the operator must do about it.
//!
//! Whatever was not committed is aborted by the next owner, and comes again from the progress in the meta topic.

use std::time::Duration;

use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::format::error::FormatError;
use crate::core::kafka::fence::FenceRefusal;
use crate::core::kafka::hanging::HangingTransaction;
use crate::core::kafka::meta::DamagedMeta;
use crate::core::size::show_time;
use crate::core::table::schema::TableName;
use crate::flow::error::{BUG_ADVICE, DatabaseFailure, FlowError};
use crate::kafka::client::error::ClientError;
use crate::mysql;

#[derive(Debug, thiserror::Error)]
pub enum KafkaError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An error that every kind of target has: of a secret, or of the fence.
    #[error(transparent)]
    Common(#[from] mysql::error::Error),
    /// Nothing but the job's text says that the brokers may hear a secret of this machine. No connection was opened.
    #[error("SASL PLAIN would send a secret's password to brokers that this machine does not know")]
    UnprovenBrokers,
    /// A topic is missing or unfit. Nothing was written to it.
    #[error("{found}")]
    Topic {
        name: String,
        found: String,
        /// The command or setting that mends it.
        fix: String,
    },
    /// The meta topic lacks progress that it must have. The job does not begin anew, which would write every row twice.
    #[error("{0}")]
    Meta(String),
    /// The job's next marker in this partition would decide an earlier transaction too, perhaps wrongly.
    #[error("an ended transaction of the job is still open in it, and Kafka no longer knows whether it was committed")]
    Hanging(HangingTransaction),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("{error}")]
    Row { gtid: String, error: FormatError },
    /// Something that cannot be committed in parts takes longer than a transaction may.
    #[error("it was not written within the transaction timeout of {}", show_time(*.limit))]
    TooLong { what: String, limit: Duration },
    /// The job stands before a schema change whose result the source no longer shows.
    #[error("the statement that alters {table} is not understood, so the columns of its next rows are not known")]
    UnknownDefinition {
        /// The transaction of the schema change.
        gtid: String,
        table: TableName,
    },
    /// A table was renamed, and the rule for its new name does not match its columns.
    #[error("{0}")]
    Rules(Fault),
    #[error("{0} came out of order")]
    OutOfOrder(&'static str),
}

impl KafkaError {
    pub fn fault(&self) -> Fault {
        let fault = |code, object: &str, expected: &str, fix: &str| Fault::new(code, object, self.to_string(), expected, fix);
        match self {
            Self::Client(error) => {
                let (code, expected, fix) = advice(error);
                Fault::new(code, "Kafka", error.message(), expected, fix)
            }
            Self::Common(error) => error.fault(),
            Self::UnprovenBrokers => fault(
                ErrorCode::KafkaLoginRefused,
                "Kafka",
                "tls = \"verify-identity\" with a public CA, or with a `ca` that the secret names",
                "use sasl = \"scram-sha-512\", or give `peer secret set` the SHA-256 of the CA's certificate with --certificate",
            ),
            Self::Topic { name, fix, .. } => fault(
                ErrorCode::KafkaTopic,
                &format!("topic {name}"),
                "a topic that takes the job's records",
                fix,
            ),
            Self::Meta(_) => fault(
                ErrorCode::KafkaMetaTopic,
                "meta topic",
                "this job's own progress, or an empty topic for a new job",
                "check `brokers` and `meta_topic`; if the progress is lost, purge the job and submit it again with another `meta_topic`, which writes all rows once more",
            ),
            Self::Hanging(HangingTransaction {
                topic,
                partition,
                start_offset,
                ..
            }) => fault(
                ErrorCode::KafkaHangingTransaction,
                &format!("partition {partition} of topic {topic}"),
                "a commit or abort marker",
                &format!(
                    "kafka-transactions.sh --bootstrap-server BROKER abort --topic {topic} --partition {partition} --start-offset {start_offset}; then restart the job and `peer resync` the table"
                ),
            ),
            Self::Format(error) => fault(
                ErrorCode::KafkaFormat,
                "records of the job",
                "tables and rows that the format can hold",
                &error.fix(),
            ),
            Self::Row { gtid, error } => fault(
                ErrorCode::KafkaFormat,
                &format!("transaction {gtid}"),
                "rows that the format and the topic can hold",
                &error.fix(),
            ),
            Self::TooLong { what, .. } => fault(
                ErrorCode::KafkaTransactionTooLarge,
                what,
                "one Kafka transaction for all of it",
                "raise `transaction_timeout` under [sink], or `link.rate`",
            ),
            Self::UnknownDefinition { gtid, .. } => fault(
                ErrorCode::KafkaDdlResultUnknown,
                &format!("schema change {gtid}"),
                "an ALTER TABLE in the syntax of MySQL 8.0 to 9.7",
                &format!(
                    "report the statement; `peer skip JOB {gtid} --reason TEXT` and a restart copy the table again, and consumers miss the deletes in between"
                ),
            ),
            Self::Rules(fault) => fault.clone(),
            Self::OutOfOrder(_) => fault(ErrorCode::OutOfOrder, "stream of the job", "items in their order", BUG_ADVICE),
        }
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Common(error) => error.disposition(),
            Self::Client(ClientError::Unreachable(_)) => Disposition::Replace,
            Self::Client(ClientError::Fenced(_) | ClientError::Uncertain(_)) => Disposition::Retry,
            _ => Disposition::Fatal,
        }
    }

    /// Whether it ends without a change of the job, once somebody mends a login, a certificate or a right.
    fn is_denied(&self) -> bool {
        matches!(
            self,
            Self::UnprovenBrokers | Self::Client(ClientError::LoginRefused(_) | ClientError::Tls(_) | ClientError::Denied(_))
        )
    }
}

/// Returns the code, what was expected, and the fix.
fn advice(error: &ClientError) -> (ErrorCode, &'static str, &'static str) {
    match error {
        ClientError::Unreachable(_) => (
            ErrorCode::KafkaUnreachable,
            "brokers that answer",
            "check `brokers`, `tls` and `user`, and that this peer reaches the brokers' `advertised.listeners`",
        ),
        ClientError::LoginRefused(_) => (
            ErrorCode::KafkaLoginRefused,
            "a login that is accepted",
            "check `user`, `password` and `sasl` under [sink]",
        ),
        ClientError::Tls(_) => (
            ErrorCode::KafkaLoginRefused,
            "a TLS connection with a trusted certificate",
            "check `tls` and `ca` under [sink], and the port",
        ),
        ClientError::Denied(_) => (
            ErrorCode::KafkaNotAuthorized,
            "the rights that the job needs",
            "`peer grants` prints the commands that grant them",
        ),
        ClientError::Fenced(_) | ClientError::Uncertain(_) => (
            ErrorCode::KafkaOutcomeUnknown,
            "an answer from the broker",
            "No action needed: it will be retried. Check the brokers if this persists.",
        ),
        ClientError::Refused(_) => (
            ErrorCode::KafkaRejected,
            "a request that the broker accepts",
            "change the setting of the job, topic or broker that the answer names",
        ),
    }
}

impl From<DamagedMeta> for KafkaError {
    fn from(error: DamagedMeta) -> Self {
        Self::Meta(error.to_string())
    }
}

impl From<FenceRefusal> for KafkaError {
    fn from(refusal: FenceRefusal) -> Self {
        match refusal {
            FenceRefusal::Missing => Self::Meta("it is gone or empty, although the job has run".into()),
            FenceRefusal::OtherJob(job) => Self::Meta(format!("it belongs to job `{job}`")),
            FenceRefusal::Foreign(text) => mysql::error::Error::ForeignProgress { text }.into(),
            FenceRefusal::Superseded { seen, found } => mysql::error::Error::FenceLost {
                held: seen,
                found: Some(found),
            }
            .into(),
        }
    }
}

impl From<KafkaError> for FlowError {
    fn from(error: KafkaError) -> Self {
        match error {
            KafkaError::Common(error) => error.into(),
            error => {
                let fault = error.fault();
                Self::Database(Box::new(DatabaseFailure {
                    message: fault.found.map(|found| format!("{}: {found}", fault.object)),
                    summary: None,
                    gtid: None,
                    code: fault.code,
                    fix: fault.fix,
                    disposition: error.disposition(),
                    is_denied: error.is_denied(),
                    cause: Box::new(error),
                }))
            }
        }
    }
}
