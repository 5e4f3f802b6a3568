//! The errors of the Kafka sink, and how the task and the operator must respond to each.
//!
//! The next owner aborts any uncommitted records, and resumes from the progress in the meta topic.

use std::time::Duration;

use peer_flow::error::{BUG_ADVICE, DatabaseFailure, FlowError};
use peer_flow::login::credentials::UnusableSecret;
use peer_replication::diagnostic::{Action, Diagnostic, Disposition, ErrorCode, Remedy};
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
        fix: Action,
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
    Rules(Diagnostic),
    #[error("the output is incomplete: {0}")]
    Stdout(std::io::Error),
    #[error("{0} came out of order")]
    OutOfOrder(&'static str),
}

impl KafkaError {
    pub fn diagnostic(&self) -> Diagnostic {
        match self {
            Self::Client(error) => {
                let (code, fix) = advice(error); Diagnostic::new(code, "Kafka", error.message(), "", fix)
            }
            Self::Secret(error) => error.diagnostic(),
            Self::FenceLost(lost) => lost.diagnostic(),
            Self::ForeignProgress(sentence) => FenceRow::foreign_progress_diagnostic(sentence),
            Self::Stdout(_) => Diagnostic::new(ErrorCode::CopyFailed, "standard output", self.to_string(), "", "discard the output, and run the command again"),
            Self::UnprovenBrokers => Diagnostic::new(ErrorCode::KafkaLoginRefused, "Kafka", self.to_string(), "", "use sasl = \"scram-sha-512\", or pass the SHA-256 fingerprint of the CA's certificate to `peer secret set` with \
                 --certificate"),
            Self::UnpinnedCa => Diagnostic::new(ErrorCode::KafkaLoginRefused, "Kafka", self.to_string(), "", "set `ca` under [sink] to the pinned CA, or pass the SHA-256 fingerprint of the job's CA to `peer secret set` with \
                 --certificate"),
            Self::NoClientCertificate(_) => Diagnostic::new(ErrorCode::KafkaLoginRefused, "Kafka", self.to_string(), "", CLIENT_CERTIFICATE_FIX),
            Self::Topic { name, fix, .. } => Diagnostic::new(ErrorCode::KafkaTopic, format!("topic {name}"), self.to_string(), "", fix.clone()),
            Self::Meta(_) => Diagnostic::new(ErrorCode::KafkaMetaTopic, "meta topic", self.to_string(), "", Action::manual("check `brokers` and `meta_topic`; if they are right, delete the damaged topic").then(Remedy::ResyncKeepingPosition)),
            Self::Hanging(HangingTransaction {
                topic,
                partition,
                start_offset,
                ..
            }) => Diagnostic::new(ErrorCode::KafkaHangingTransaction, format!("partition {partition} of topic {topic}"), self.to_string(), "", Action::shell(format!("kafka-transactions.sh --bootstrap-server BROKER abort --topic {topic} --partition {partition} --start-offset {start_offset}")).then(Remedy::ResyncKeepingPosition)),
            Self::Format(error) => Diagnostic::new(ErrorCode::KafkaFormat, "records of the job", self.to_string(), "", error.fix()),
            Self::Row { gtid, error } => Diagnostic::new(ErrorCode::KafkaFormat, format!("transaction {gtid}"), self.to_string(), "", error.fix()).with_transaction(gtid),
            Self::TooLong { what, .. } => Diagnostic::new(ErrorCode::KafkaTransactionTooLarge, what, self.to_string(), "", Action::edit_job("raise `transaction_timeout` under [sink]")),
            Self::UnknownDefinition { gtid, .. } => Diagnostic::new(ErrorCode::KafkaDdlResultUnknown, format!("schema change {gtid}"), self.to_string(), "", Action::from(Remedy::Skip).note("The table is copied again; consumers receive no deletes for rows that were deleted in the meantime.")).with_transaction(gtid),
            Self::Rules(fault) => fault.clone(),
            Self::OutOfOrder(_) => Diagnostic::new(ErrorCode::MalformedPeerMessage, "stream of the job", self.to_string(), "", BUG_ADVICE),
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

fn advice(error: &ClientError) -> (ErrorCode, Action) {
    match error {
        ClientError::Unreachable(_) => (
            ErrorCode::KafkaUnreachable,
            "check `brokers`, `tls` and `user`, and that this peer can reach the brokers' `advertised.listeners`".into(),
        ),
        ClientError::LoginRefused(_) => (ErrorCode::KafkaLoginRefused, "check `user`, `password` and `sasl`".into()),
        ClientError::Tls(_) => (ErrorCode::KafkaLoginRefused, "check `tls`, `ca` and the port".into()),
        ClientError::ClientCertificate(_) => (ErrorCode::KafkaLoginRefused, CLIENT_CERTIFICATE_FIX.into()),
        ClientError::Denied(_) => (
            ErrorCode::KafkaNotAuthorized,
            "run the commands that `peer grants` prints".into(),
        ),
        ClientError::Fenced(_) | ClientError::Uncertain(_) => (
            ErrorCode::KafkaOutcomeUnknown,
            Action::nothing("The request is retried. If this persists, check the brokers."),
        ),
        ClientError::Refused(_) => (
            ErrorCode::KafkaRejected,
            "change the job, topic or broker setting that the broker's error mentions".into(),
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
        Self::Database(Box::new(DatabaseFailure {
            diagnostic: error.diagnostic(),
            disposition: error.disposition(),
            is_denied: error.is_denied(),
            cause: Box::new(error),
        }))
    }
}
