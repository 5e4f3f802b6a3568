//! The errors of the Kafka sink, and how the task and the operator must respond to each.
//!
//! The next owner aborts any uncommitted records, and resumes from the progress in the meta topic.

use std::time::Duration;

use peer_flow::error::{BUG_ADVICE, DatabaseFailure, FlowError};
use peer_flow::login::credentials::UnusableSecret;
use peer_replication::diagnostic::{Disposition, ErrorCode, Fault};
use peer_replication::ownership::{FenceRow, LostFence};
use peer_replication::text::format_time;
use peer_schema::sql::name::TableName;

use crate::client::error::ClientError;
use crate::format::error::FormatError;
use crate::state::fence::FenceRefusal;
use crate::state::hanging::HangingTransaction;
use crate::state::meta::CorruptMeta;

const CLIENT_CERTIFICATE_FIX: &str = "on each machine that may run the sink, run `peer secret set NAME --for BROKER --use write \
    --client-cert FILE --client-key FILE --no-password`, and set client_certificate = { secret = \"NAME\" } under [sink]. If the \
    job has a `user`, omit --no-password, and name the secret in `password` instead";

#[derive(Debug, thiserror::Error)]
pub enum KafkaError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Secret(#[from] UnusableSecret),
    #[error(transparent)]
    FenceLost(LostFence),
    /// The meta topic holds the progress of a different job with the same name.
    #[error("{0}")]
    ForeignProgress(String),
    /// Connecting would send one of this machine's secrets to brokers that only the job file declares as trusted. No connection
    /// was opened.
    #[error("SASL PLAIN would send a secret's password to brokers that this machine has not verified")]
    UnprovenBrokers,
    #[error("the job's secret pins a CA, and the job does not verify the brokers with that CA")]
    UnpinnedCa,
    /// The secret that the job names as `client_certificate` has only a password.
    #[error("secret `{0}` has no client certificate")]
    NoClientCertificate(String),
    /// A topic is missing or unsuitable. Nothing was written to it.
    #[error("{found}")]
    Topic {
        name: String,
        found: String,
        /// The command or setting that fixes the topic.
        fix: String,
    },
    /// Progress that should be in the meta topic is missing. The job does not start over, because that would write every row
    /// twice.
    #[error("{0}")]
    Meta(String),
    /// A hanging transaction with an unknown outcome. The job cannot continue, because its next commit or abort marker in this
    /// partition would also apply to the hanging transaction, possibly with the wrong outcome.
    #[error(
        "a finished transaction of the job is still open in this partition, and Kafka no longer knows whether it was \
             committed"
    )]
    Hanging(HangingTransaction),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("{error}")]
    Row { gtid: String, error: FormatError },
    /// Work that cannot be committed in parts exceeds the transaction timeout.
    #[error("the write did not complete within the transaction timeout of {}", format_time(*.limit))]
    TooLong { what: String, limit: Duration },
    /// The job stopped at a schema change whose statement could not be interpreted, so the table's new definition is unknown.
    #[error("the statement that alters {table} cannot be parsed, so the table's new columns are unknown")]
    UnknownDefinition {
        /// The transaction of the schema change.
        gtid: String,
        table: TableName,
    },
    /// A table was renamed, and the rule for its new name does not match its columns.
    #[error("{0}")]
    Rules(Fault),
    #[error("the output is incomplete: {0}")]
    Stdout(std::io::Error),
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
            Self::Secret(error) => error.fault(),
            Self::FenceLost(_) => fault(ErrorCode::FenceLost, "target", "", LostFence::FIX),
            Self::ForeignProgress(_) => fault(ErrorCode::ForeignProgress, "target", "", FenceRow::FOREIGN_PROGRESS_FIX),
            Self::Stdout(_) => fault(
                ErrorCode::CopyFailed,
                "standard output",
                "",
                "discard the output, and run the command again",
            ),
            Self::UnprovenBrokers => fault(
                ErrorCode::KafkaLoginRefused,
                "Kafka",
                "tls = \"verify-identity\", with either a public CA or a `ca` that is pinned in the secret",
                "use sasl = \"scram-sha-512\", or pass the SHA-256 fingerprint of the CA's certificate to `peer secret set` with \
                 --certificate",
            ),
            Self::UnpinnedCa => fault(
                ErrorCode::KafkaLoginRefused,
                "Kafka",
                "tls = \"verify-identity\", with a `ca` that is pinned in the secret",
                "set `ca` under [sink] to the pinned CA, or pass the SHA-256 fingerprint of the job's CA to `peer secret set` with \
                 --certificate",
            ),
            Self::NoClientCertificate(_) => fault(
                ErrorCode::KafkaLoginRefused,
                "Kafka",
                "a secret with a certificate and its private key",
                CLIENT_CERTIFICATE_FIX,
            ),
            Self::Topic { name, fix, .. } => fault(
                ErrorCode::KafkaTopic,
                &format!("topic {name}"),
                "a topic that can store the job's records",
                fix,
            ),
            Self::Meta(_) => fault(
                ErrorCode::KafkaMetaTopic,
                "meta topic",
                "this job's own progress, or an empty topic for a new job",
                "check `brokers`, `meta_topic` and `transactional_id_prefix`. If the job's own topic is damaged, delete it and run \
                 `peer resync JOB`, which publishes all rows again",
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
                "a write that fits in one Kafka transaction",
                "raise `transaction_timeout` under [sink], or raise `link.rate`; a table without a key is copied in several \
                 transactions if the job writes TRUNCATE records (debezium.truncates = true)",
            ),
            Self::UnknownDefinition { gtid, .. } => fault(
                ErrorCode::KafkaDdlResultUnknown,
                &format!("schema change {gtid}"),
                "an ALTER TABLE in the syntax of MySQL 8.0 to 9.7",
                &format!(
                    "report the statement as a bug. To continue, run `peer skip JOB {gtid} --reason TEXT` and restart the job. \
                     The table is then copied again, and consumers receive no deletes for rows that were deleted in the meantime"
                ),
            ),
            Self::Rules(fault) => fault.clone(),
            Self::OutOfOrder(_) => fault(ErrorCode::OutOfOrder, "stream of the job", "items in sequence", BUG_ADVICE),
        }
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Secret(_) => Disposition::Replace,
            Self::FenceLost(_) => Disposition::Superseded,
            Self::Client(ClientError::Unreachable(_)) => Disposition::Unavailable,
            Self::Client(ClientError::Fenced(_) | ClientError::Uncertain(_)) => Disposition::Retry,
            _ => Disposition::Fatal,
        }
    }

    /// Returns whether fixing a login, a certificate or a permission resolves the error without a change to the job.
    fn is_denied(&self) -> bool {
        matches!(
            self,
            Self::UnprovenBrokers
                | Self::UnpinnedCa
                | Self::NoClientCertificate(_)
                | Self::Client(
                    ClientError::LoginRefused(_)
                        | ClientError::Tls(_)
                        | ClientError::ClientCertificate(_)
                        | ClientError::Denied(_)
                )
        )
    }
}

/// Returns the code, what was expected, and the fix.
fn advice(error: &ClientError) -> (ErrorCode, &'static str, &'static str) {
    match error {
        ClientError::Unreachable(_) => (
            ErrorCode::KafkaUnreachable,
            "reachable brokers",
            "check `brokers`, `tls` and `user`, and that this peer can reach the brokers' `advertised.listeners`",
        ),
        ClientError::LoginRefused(_) => (
            ErrorCode::KafkaLoginRefused,
            "a successful login",
            "check `user`, `password` and `sasl` under [sink]",
        ),
        ClientError::Tls(_) => (
            ErrorCode::KafkaLoginRefused,
            "a TLS connection with a trusted certificate",
            "check `tls` and `ca` under [sink], and the port",
        ),
        ClientError::ClientCertificate(_) => (
            ErrorCode::KafkaLoginRefused,
            "a valid client certificate from a CA that the brokers trust",
            CLIENT_CERTIFICATE_FIX,
        ),
        ClientError::Denied(_) => (
            ErrorCode::KafkaNotAuthorized,
            "the permissions that the job needs",
            "run `peer grants` to print the commands that grant these permissions",
        ),
        ClientError::Fenced(_) | ClientError::Uncertain(_) => (
            ErrorCode::KafkaOutcomeUnknown,
            "an answer from the broker",
            "No action needed: the request will be retried. Check the brokers if this persists.",
        ),
        ClientError::Refused(_) => (
            ErrorCode::KafkaRejected,
            "a request that the broker accepts",
            "change the job, topic or broker setting that the broker's error mentions",
        ),
    }
}

impl From<CorruptMeta> for KafkaError {
    fn from(error: CorruptMeta) -> Self {
        Self::Meta(error.to_string())
    }
}

impl From<FenceRefusal> for KafkaError {
    fn from(refusal: FenceRefusal) -> Self {
        match refusal {
            FenceRefusal::Purged => Self::Meta("the job was purged from the topic".into()),
            FenceRefusal::OtherJob(job) => Self::Meta(format!("the topic belongs to job `{job}`")),
            FenceRefusal::Foreign(text) => Self::ForeignProgress(text),
            FenceRefusal::Superseded { seen, found } => Self::FenceLost(LostFence {
                held: seen,
                found: Some(found),
            }),
        }
    }
}

impl From<KafkaError> for FlowError {
    fn from(error: KafkaError) -> Self {
        let fault = error.fault();
        let message = match error {
            // These messages already name their object.
            KafkaError::Secret(_) | KafkaError::FenceLost(_) | KafkaError::ForeignProgress(_) => fault.found,
            _ => fault.found.map(|found| format!("{}: {found}", fault.object)),
        };
        Self::Database(Box::new(DatabaseFailure {
            message,
            summary: None,
            gtid: None,
            code: fault.code,
            fix: fault.fix,
            remedy: None,
            disposition: error.disposition(),
            is_denied: error.is_denied(),
            cause: Box::new(error),
        }))
    }
}
