//! The errors of the Kafka sink, and how the task and the operator must respond to each.
//!
//! The next owner aborts any uncommitted records, and resumes from the progress in the meta topic.

use peer_flow::disk::StoreError;
use peer_flow::error::{BUG_ADVICE, DatabaseFailure, FlowError};
use peer_flow::login::credentials::UnusableSecret;
use peer_replication::diagnostic::{Action, Diagnostic, Disposition, ErrorCode, Remedy};
use peer_replication::ownership::{FenceRow, LostFence};
use peer_upgrade::Unreadable;

use crate::client::error::{ClientError, RejectedSetting};
use crate::state::fence::FenceRefusal;
use crate::state::meta::CorruptMeta;

#[derive(Debug, thiserror::Error)]
pub enum KafkaError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Secret(#[from] UnusableSecret),
    #[error(transparent)]
    FenceLost(LostFence),
    /// The job cannot continue until an operator acts.
    #[error("{}", .0.one_line())]
    Refused(#[from] Diagnostic),
}

impl KafkaError {
    pub(crate) fn refused(code: ErrorCode, object: impl Into<String>, problem: &str, fix: impl Into<Action>) -> Self {
        Self::Refused(Diagnostic::new(code, object, problem, "", fix))
    }

    pub(crate) fn out_of_order(item: &str) -> Self {
        let problem = format!("{item} came out of order");
        Self::refused(ErrorCode::MalformedPeerMessage, "stream of the job", &problem, BUG_ADVICE)
    }

    /// The meta topic belongs to another writer. `instruction` changes a setting that `peer submit --update` cannot change.
    pub(crate) fn foreign_meta_topic(problem: &str, instruction: &str) -> Self {
        let fix = Action::manual(instruction).note("To change this setting, an existing job must be purged and submitted again.");
        Self::refused(ErrorCode::KafkaMetaTopic, "meta topic", problem, fix)
    }

    /// The job does not start over by itself, because that would write every row twice.
    fn damaged_meta_topic(problem: &str) -> Self {
        let fix = Action::manual("delete the meta topic, if it belongs to this job").then(Remedy::Resync);
        Self::refused(ErrorCode::KafkaMetaTopic, "meta topic", problem, fix)
    }

    pub fn diagnostic(&self) -> Diagnostic {
        match self {
            Self::Client(error) => {
                let (code, fix) = advice(error);
                Diagnostic::new(code, "Kafka", error.message(), "", fix)
            }
            Self::Secret(error) => error.diagnostic(),
            Self::FenceLost(lost) => lost.diagnostic(),
            Self::Refused(diagnostic) => diagnostic.clone(),
        }
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Secret(_) => Disposition::Replace,
            Self::FenceLost(_) => Disposition::Superseded,
            Self::Client(ClientError::Unreachable(_)) => Disposition::Unavailable,
            Self::Client(ClientError::Fenced(_) | ClientError::Uncertain(_)) => Disposition::Retry,
            Self::Client(_) | Self::Refused(_) => Disposition::Fatal,
        }
    }
}

fn advice(error: &ClientError) -> (ErrorCode, Action) {
    match error {
        ClientError::Unreachable(_) => (
            ErrorCode::KafkaUnreachable,
            Action::manual("start the brokers, and make their `advertised.listeners` reachable from this machine")
                .note("The job's `brokers`, `tls` and `user` must match the listener."),
        ),
        ClientError::LoginRefused(_) => (
            ErrorCode::KafkaLoginRefused,
            Action::manual("correct the password")
                .then(Remedy::Password)
                .note("`user` and `sasl` must also match the account."),
        ),
        ClientError::Tls(_) => (
            ErrorCode::KafkaLoginRefused,
            Action::edit_job("set `ca` under [sink] to the CA that signed the brokers' certificates")
                .note("`brokers` must name TLS listeners, as in their certificates."),
        ),
        ClientError::ClientCertificate(_) => (
            ErrorCode::KafkaLoginRefused,
            "renew the client certificate of the job's secret".into(),
        ),
        ClientError::Denied(_) => (
            ErrorCode::KafkaNotAuthorized,
            "run the commands that `peer grants` prints".into(),
        ),
        ClientError::Fenced(_) | ClientError::Uncertain(_) => (
            ErrorCode::KafkaOutcomeUnknown,
            Action::nothing("The request is retried. If this persists, check the brokers."),
        ),
        ClientError::InvalidSetting(setting, _) => (ErrorCode::KafkaRejected, setting_fix(*setting)),
        ClientError::Refused(_) => (
            ErrorCode::KafkaRejected,
            "change the Kafka setting that the broker's error mentions".into(),
        ),
    }
}

fn setting_fix(setting: RejectedSetting) -> Action {
    Action::edit_job(match setting {
        RejectedSetting::Replication => "set `replication` under [sink.topics] to at most the number of brokers",
        RejectedSetting::TopicConfig => "remove the rejected key from `config` under [sink.topics]",
        RejectedSetting::TransactionTimeout => {
            "lower `transaction_timeout` under [sink] to the brokers' `transaction.max.timeout.ms`"
        }
    })
}

impl From<StoreError> for KafkaError {
    fn from(error: StoreError) -> Self {
        Self::Refused(Diagnostic {
            fix: Action::manual("raise `limits.spill` in cluster.toml and restart the peer, or free space in its `data_dir`")
                .note("A topic needs up to 110 bytes for each key."),
            ..error.diagnostic()
        })
    }
}

impl From<CorruptMeta> for KafkaError {
    fn from(error: CorruptMeta) -> Self {
        Self::damaged_meta_topic(&error.to_string())
    }
}

impl From<Unreadable> for KafkaError {
    fn from(error: Unreadable) -> Self {
        match error {
            Unreadable::Newer { .. } => Self::refused(
                ErrorCode::KafkaMetaTopic,
                "meta topic",
                &error.to_string(),
                "upgrade this peer",
            ),
            _ => Self::damaged_meta_topic(&error.to_string()),
        }
    }
}

impl From<FenceRefusal> for KafkaError {
    fn from(refusal: FenceRefusal) -> Self {
        match refusal {
            FenceRefusal::Purged => Self::damaged_meta_topic("the job was purged from the topic"),
            FenceRefusal::OtherJob(job) => Self::foreign_meta_topic(
                &format!("the topic belongs to job `{job}`"),
                "set `meta_topic` under [sink] to an unused name",
            ),
            FenceRefusal::Foreign(sentence) => FenceRow::foreign_progress_diagnostic(&sentence).into(),
            FenceRefusal::Superseded { seen, found } => Self::FenceLost(LostFence {
                held: seen,
                found: Some(found),
            }),
        }
    }
}

impl From<KafkaError> for FlowError {
    fn from(error: KafkaError) -> Self {
        let diagnostic = error.diagnostic();
        Self::Database(Box::new(DatabaseFailure {
            is_denied: matches!(diagnostic.code, ErrorCode::KafkaLoginRefused | ErrorCode::KafkaNotAuthorized),
            diagnostic,
            disposition: error.disposition(),
            cause: Box::new(error),
        }))
    }
}
