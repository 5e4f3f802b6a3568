//! Failures of the Kafka client, classified by what the caller can do about them.
//!
//! `client` creates them from the errors of its library. The caller adds error codes and advice for operators.

use krafka::KrafkaError;
use krafka::error::ErrorCode;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::redactable;
use thiserror::Error;

/// Why a call to Kafka failed. Each message states the action and the response.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ClientError {
    /// No broker responded; the caller may retry later. A TLS or SASL mismatch looks the same, because the listener just closes
    /// the connection.
    #[error("{0}")]
    Unreachable(Redactable),
    /// The broker refused the user, the password or the SASL mechanism.
    #[error("{0}")]
    LoginRefused(Redactable),
    /// The TLS handshake failed, or the CA cannot be read.
    #[error("{0}")]
    Tls(Redactable),
    /// The broker requires a client certificate and got none, or the certificate is rejected or unusable.
    #[error("{0}")]
    ClientCertificate(Redactable),
    /// The user lacks an ACL.
    #[error("{0}")]
    Denied(Redactable),
    /// Another producer took the transactional id, or the transaction timed out. The caller must check who owns the job before it
    /// creates a new producer.
    #[error("{0}")]
    Fenced(Redactable),
    /// The broker does not accept a setting of the job.
    #[error("{1}")]
    InvalidSetting(RejectedSetting, Redactable),
    /// The record or request is not acceptable, and a retry would be refused too.
    #[error("{0}")]
    Refused(Redactable),
    /// The outcome of the call is unknown. The caller must reacquire the job and read what was committed.
    #[error("{0}")]
    Uncertain(Redactable),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectedSetting {
    Replication,
    TopicConfig,
    TransactionTimeout,
}

type Variant = fn(Redactable) -> ClientError;

/// Broker error codes whose meaning is unambiguous.
const DEFINITE_CODES: &[(ErrorCode, Variant)] = &[
    (ErrorCode::SaslAuthenticationFailed, ClientError::LoginRefused),
    (ErrorCode::UnsupportedSaslMechanism, ClientError::LoginRefused),
    (ErrorCode::ClusterAuthorizationFailed, ClientError::Denied),
    (ErrorCode::TopicAuthorizationFailed, ClientError::Denied),
    (ErrorCode::TransactionalIdAuthorizationFailed, ClientError::Denied),
    (ErrorCode::InvalidProducerEpoch, ClientError::Fenced),
    (ErrorCode::InvalidProducerIdMapping, ClientError::Fenced),
    (ErrorCode::ProducerFenced, ClientError::Fenced),
    (ErrorCode::InvalidConfig, |text| {
        ClientError::InvalidSetting(RejectedSetting::TopicConfig, text)
    }),
    (ErrorCode::InvalidPartitions, ClientError::Refused),
    (ErrorCode::InvalidRecord, ClientError::Refused),
    (ErrorCode::InvalidReplicationFactor, |text| {
        ClientError::InvalidSetting(RejectedSetting::Replication, text)
    }),
    (ErrorCode::InvalidRequest, ClientError::Refused),
    (ErrorCode::InvalidTimestamp, ClientError::Refused),
    (ErrorCode::InvalidTopic, ClientError::Refused),
    (ErrorCode::InvalidTransactionTimeout, |text| {
        ClientError::InvalidSetting(RejectedSetting::TransactionTimeout, text)
    }),
    (ErrorCode::MessageTooLarge, ClientError::Refused),
    (ErrorCode::PolicyViolation, ClientError::Refused),
    (ErrorCode::RecordListTooLarge, ClientError::Refused),
    (ErrorCode::TopicDeletionDisabled, ClientError::Refused),
    (ErrorCode::UnsupportedCompressionType, ClientError::Refused),
    (ErrorCode::UnsupportedVersion, ClientError::Refused),
];

impl ClientError {
    /// Classifies an error of the library. `action` completes the sentence "cannot …".
    pub(super) fn new(action: &str, error: &KrafkaError) -> Self {
        variant_of(error)(redactable!("cannot {action}: {}", message_of(error)))
    }

    pub(crate) fn message(&self) -> &Redactable {
        let (Self::Unreachable(text)
        | Self::LoginRefused(text)
        | Self::Tls(text)
        | Self::ClientCertificate(text)
        | Self::Denied(text)
        | Self::Fenced(text)
        | Self::InvalidSetting(_, text)
        | Self::Refused(text)
        | Self::Uncertain(text)) = self;
        text
    }

    /// Classifies an error inside a transaction. An unanswered request may still have reached the broker, so its outcome is
    /// uncertain.
    pub(super) fn in_transaction(action: &str, error: &KrafkaError) -> Self {
        match Self::new(action, error) {
            Self::Unreachable(text) => Self::Uncertain(text),
            other => other,
        }
    }
}

/// Returns the error's message, marked for redaction if it may contain row data. A broker may quote a rejected record, but
/// connection and login failures occur before any record is sent.
fn message_of(error: &KrafkaError) -> Redactable {
    let text = error.to_string();
    match error {
        KrafkaError::Network(_) | KrafkaError::Timeout { .. } | KrafkaError::Auth { .. } | KrafkaError::Config { .. } => {
            text.into()
        }
        KrafkaError::Broker { code, .. } => Redactable::new(format!("broker error {code:?}: [redacted]"), text),
        _ => Redactable::sensitive(text),
    }
}

/// Returns the `ClientError` variant for a library error. The library reports some causes only in its message text, which is one
/// reason why its version is pinned.
fn variant_of(error: &KrafkaError) -> Variant {
    match error {
        _ if is_about_client_certificate(error) => ClientError::ClientCertificate,
        KrafkaError::Network(_) | KrafkaError::Timeout { .. } => ClientError::Unreachable,
        KrafkaError::Auth { message, .. } if message.contains("TLS handshake") => ClientError::Tls,
        KrafkaError::Auth { .. } => ClientError::LoginRefused,
        KrafkaError::Config { message } if message.contains("in-memory PEM") => ClientError::Tls,
        // Partitions were added to the topic after this producer fetched its metadata.
        KrafkaError::Config { message } if message.contains("invalid partition") => ClientError::Uncertain,
        KrafkaError::Config { .. } => ClientError::Refused,
        KrafkaError::Protocol { message, .. } if message.starts_with("topic name") => ClientError::Refused,
        KrafkaError::Fenced { .. } => ClientError::Fenced,
        KrafkaError::Broker { code, .. } => variant_of_code(|definite| definite == *code),
        KrafkaError::TransactionAbortable { message } => {
            variant_of_code(|definite| message.ends_with(&format!("failed with {definite:?}")))
        }
        _ => ClientError::Uncertain,
    }
}

/// Whether the broker answered with a TLS alert about the client's certificate, or the certificate does not match its key. In TLS 1.3
/// the alert arrives after the handshake, so the library reports it as a network error.
fn is_about_client_certificate(error: &KrafkaError) -> bool {
    let text = error.to_string();
    let alert = text.split_once("received fatal alert: ").map(|(_, alert)| alert);
    alert.is_some_and(|alert| alert.contains("Certificate") || alert.contains("UnknownCA")) || text.contains("set client auth")
}

fn variant_of_code(is_answered: impl Fn(ErrorCode) -> bool) -> Variant {
    let found = DEFINITE_CODES.iter().find(|(code, _)| is_answered(*code));
    found.map_or(ClientError::Uncertain, |(_, variant)| *variant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_error_is_classified_by_code() {
        let error = KrafkaError::transaction_abortable("produce to ProducerFenced-0 failed with MessageTooLarge");
        assert!(matches!(ClientError::new("write", &error), ClientError::Refused(_)));
    }

    #[test]
    fn broker_message_is_redacted_but_not_code() {
        let error = ClientError::new("write", &KrafkaError::broker(ErrorCode::InvalidRecord, "bad key 7654321"));
        assert_eq!(error.to_string(), "cannot write: broker error InvalidRecord: [redacted]");
        assert!(error.message().reveal().contains("7654321"));
    }

    #[test]
    fn unanswered_commit_is_uncertain() {
        let error = ClientError::in_transaction("commit", &KrafkaError::timeout("EndTxn"));
        assert!(matches!(error, ClientError::Uncertain(_)), "{error:?}");
    }
}
