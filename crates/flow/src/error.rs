//! The errors that can end a flow, classified by how the supervising task must react.
//!
//! The stages of both flows create them. The actor acts only on `disposition()`; operators read `report()`.

use std::time::Duration;

use peer_replication::apply::FoldError;
use peer_replication::check::finding::{Finding, Severity, faults};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Disposition, ErrorCode, Fault, Faults};
use peer_replication::ids::NodeId;
use peer_replication::job::{ErrorReport, Remedy};
use peer_replication::ownership::LostFence;
use peer_replication::redactable;
use peer_replication::wire::WireError;
use thiserror::Error;

use crate::byte_channel::ChannelClosed;
use crate::disk::error::StoreError;

/// Advice for a protocol error between two peers.
pub const BUG_ADVICE: &str = "this is a bug or a version mismatch; report it with the output of `peer version` from both peers";

/// An error that ends a flow. Anything not committed on the target is read again, starting at the position in the progress row.
#[derive(Debug, Error)]
pub enum FlowError {
    /// An error from a source or target database, of any kind.
    #[error("{}", .0.message)]
    Database(Box<DatabaseFailure>),
    #[error(transparent)]
    FenceLost(#[from] LostFence),
    /// The connection between the peers failed; the stream is gone.
    #[error("{message}")]
    Link {
        message: String,
        fault: Box<Fault>,
        disposition: Disposition,
    },
    /// Data from the other peer cannot be decoded, which makes the stream unusable.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The source task ended and reported why.
    #[error("{}", self.message())]
    Reported { peer: NodeId, report: Box<ErrorReport> },
    /// A stream that should carry a frame every second has been silent for too long.
    #[error("no data received from the other peer for {limit:?}, although it should send a frame every second")]
    Silent { limit: Duration },
    /// The other peer closed the stream without a reason.
    #[error("the stream ended while {0}")]
    Ended(&'static str),
    /// A downstream stage ended first. Its own error gives the reason.
    #[error(transparent)]
    StageEnded(#[from] ChannelClosed),
    /// An item arrived out of order. No part of it was applied.
    #[error("out-of-order data in the stream: found {found}, expected {expected}")]
    OutOfOrder { found: String, expected: &'static str },
    /// A row or a chunk of the copy exceeds the link's maximum frame size.
    #[error("{what} is {bytes} bytes, which exceeds the limit of {bytes_max}")]
    TooLarge {
        what: &'static str,
        bytes: usize,
        bytes_max: usize,
    },
    /// The rows of prepared XA transactions exceed the disk limit. None of them were forwarded.
    #[error("the rows of prepared XA transactions (most recently `{gtid}`) exceed the limit of {bytes_max} bytes on disk")]
    XaTooLarge {
        gtid: String,
        /// The limit in bytes for all prepared transactions combined.
        bytes_max: u64,
    },
    /// A local file operation failed. The file's contents are read from the source again.
    #[error("{}", format_faults(&.0.fault().into()))]
    Store(#[from] StoreError),
    /// The job or its databases do not meet the requirements. Holds every fault that was detected. Nothing was changed.
    #[error("{}", format_faults(.0))]
    Refused(Faults),
    /// A database denied access to a job that has never run. The error is reported to the submitter immediately, and is not
    /// retried.
    #[error(transparent)]
    FirstStart(Box<Self>),
    /// The copy of a snapshot-only job is complete.
    #[error("all tables have been copied, and this snapshot-only job is complete")]
    Completed,
    /// The flow did not stop in time and was cancelled. Nothing is partially committed.
    #[error("stopping took longer than {limit:?}")]
    StopTimedOut { limit: Duration },
    /// The flow panicked or its actor died, because of a bug or unexpected input. Nothing is partially committed.
    #[error("{}", self.message())]
    Died(Redactable),
}

/// A database-independent description of an error from a source or target. Each kind of database converts its errors to this
/// type.
#[derive(Debug)]
pub struct DatabaseFailure {
    pub code: ErrorCode,
    pub message: Redactable,
    /// A shorter form of `message`, if there is one.
    pub summary: Option<Redactable>,
    /// The source transaction of a conflict.
    pub gtid: Option<String>,
    pub fix: Redactable,
    pub remedy: Option<Remedy>,
    pub disposition: Disposition,
    /// Whether the server denied access. This can be fixed on the server, without changing the job.
    pub is_denied: bool,
    /// The original error, for [`FlowError::database_error`].
    pub cause: Box<dyn std::error::Error + Send + Sync>,
}

impl From<Fault> for FlowError {
    fn from(fault: Fault) -> Self {
        Self::Refused(fault.into())
    }
}

impl From<FoldError> for FlowError {
    fn from(error: FoldError) -> Self {
        let reason = std::error::Error::source(&error)
            .map(|reason| format!(": {reason}"))
            .unwrap_or_default();
        Self::out_of_order(format!("{error}{reason}"), "consecutive changes")
    }
}

impl FlowError {
    pub fn reported(peer: NodeId, report: ErrorReport) -> Self {
        Self::Reported {
            peer,
            report: Box::new(report),
        }
    }

    pub fn out_of_order(found: impl Into<String>, expected: &'static str) -> Self {
        Self::OutOfOrder {
            found: found.into(),
            expected,
        }
    }

    /// Returns the original database error if it has type `E`.
    pub fn database_error<E: std::error::Error + 'static>(&self) -> Option<&E> {
        match self {
            Self::Database(failure) => failure.cause.downcast_ref(),
            _ => None,
        }
    }

    /// Adjusts the error according to whether the job has run before (`has_run`). After a refused login, a missing privilege or a
    /// read-only server, a job that has run before keeps retrying, whereas a new job fails.
    #[must_use]
    pub fn classify(self, has_run: bool) -> Self {
        if has_run || !self.is_fixable_on_server() {
            return self;
        }
        Self::FirstStart(Box::new(self))
    }

    /// Returns whether every fault can be fixed on the server, without changing the job.
    pub fn is_fixable_on_server(&self) -> bool {
        let all = |faults: &[Fault]| faults.iter().all(|fault| fault.code.is_fixable_on_server());
        match self {
            Self::Database(failure) => failure.is_denied,
            Self::Refused(faults) => all(&faults.0),
            Self::Reported { report, .. } if report.faults.is_empty() => report.code.is_fixable_on_server(),
            Self::Reported { report, .. } => all(&report.faults),
            _ => false,
        }
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::FirstStart(_) => Disposition::Fatal,
            Self::Database(failure) if failure.disposition == Disposition::Unavailable => Disposition::Unavailable,
            Self::Reported { report, .. } if report.class == Disposition::Unavailable => Disposition::Unavailable,
            Self::Refused(_) if self.code() == ErrorCode::TargetReadOnly && self.is_fixable_on_server() => {
                Disposition::Unavailable
            }
            // Another peer may have the access that this one lacks, and each retry reads the secret again.
            error if error.is_fixable_on_server() => Disposition::Replace,
            Self::Database(failure) => failure.disposition,
            Self::FenceLost(_) => Disposition::Superseded,
            Self::Link { disposition, .. } => *disposition,
            Self::Wire(error) => error.disposition(),
            Self::Reported { report, .. } => report.class,
            Self::Silent { .. } | Self::Ended(_) | Self::StageEnded(_) | Self::StopTimedOut { .. } | Self::Died(_) => {
                Disposition::Retry
            }
            Self::OutOfOrder { .. } | Self::TooLarge { .. } | Self::Refused(_) | Self::Completed => Disposition::Fatal,
            Self::XaTooLarge { .. } => Disposition::Fatal,
            Self::Store(error) => error.disposition(),
        }
    }

    /// Returns the stable error code.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::FirstStart(error) => error.code(),
            Self::Database(failure) => failure.code,
            Self::FenceLost(_) => ErrorCode::FenceLost,
            Self::Link { fault, .. } => fault.code,
            Self::Reported { report, .. } => report.code,
            Self::Refused(faults) => faults.0.first().map_or(ErrorCode::OutOfOrder, |fault| fault.code),
            Self::Wire(_) => ErrorCode::MalformedPeerMessage,
            Self::Completed => ErrorCode::JobCompleted,
            Self::Silent { .. } => ErrorCode::StreamSilent,
            Self::Ended(_) | Self::StageEnded(_) => ErrorCode::StreamEnded,
            Self::OutOfOrder { .. } => ErrorCode::OutOfOrder,
            Self::TooLarge { .. } => ErrorCode::RowTooLarge,
            Self::StopTimedOut { .. } => ErrorCode::StopTimedOut,
            Self::Died(_) => ErrorCode::TaskDied,
            Self::XaTooLarge { .. } => ErrorCode::XaTooLarge,
            Self::Store(error) => error.fault().code,
        }
    }

    /// Returns the error message, including its sensitive parts.
    pub fn message(&self) -> Redactable {
        match self {
            Self::FirstStart(error) => error.message(),
            Self::Database(failure) => failure.message.clone(),
            Self::Reported { peer, report } => redactable!("{} (source task on `{peer}`)", report.text),
            Self::Refused(faults) => format_faults(faults),
            Self::Died(reason) => redactable!("the task died: {}", reason),
            other => other.to_string().into(),
        }
    }

    pub fn fix(&self) -> Redactable {
        match self {
            Self::FirstStart(error) => error.fix(),
            Self::Database(failure) => failure.fix.clone(),
            Self::Reported { report, .. } => report.fix.clone(),
            Self::Refused(faults) => joined(faults, |fault| fault.fix.clone()),
            Self::FenceLost(_) => LostFence::FIX.into(),
            Self::Link { fault, .. } => fault.fix.clone(),
            Self::Silent { .. } | Self::Ended(_) | Self::StageEnded(_) | Self::StopTimedOut { .. } => {
                "No action needed: the job retries automatically. Check the network between the two peers if this persists."
                    .into()
            }
            Self::Wire(_) | Self::OutOfOrder { .. } | Self::Died(_) => BUG_ADVICE.into(),
            Self::Completed => {
                "No action needed. `peer purge` removes the job; a new job with start = { gtid = … } can continue from this \
                 position."
                    .into()
            }
            Self::XaTooLarge { .. } => {
                "end the prepared transactions with XA COMMIT or XA ROLLBACK, then run `peer restart`".into()
            }
            Self::Store(error) => error.fault().fix,
            Self::TooLarge { .. } => "exclude the table, or keep its rows below the limit".into(),
        }
    }

    /// Returns the error report for operators. `at` is the wall-clock time as RFC 3339 UTC.
    pub fn report(&self, at: String) -> ErrorReport {
        ErrorReport {
            at,
            class: self.disposition(),
            code: self.code(),
            text: self.message(),
            summary: self.summary(),
            gtid: self.conflict_gtid(),
            fix: self.fix(),
            remedy: self.remedy(),
            faults: self.faults().to_vec(),
            repeated: None,
        }
    }

    /// Like `report`, for an error that ended the sink task on `peer`. If the error concerns a secret, the message names that
    /// peer, because each peer has its own secrets.
    pub fn sink_report(&self, peer: &str, at: String) -> ErrorReport {
        let mut report = self.report(at);
        if self.is_local_secret_error() {
            report.edit_text(|text| format!("{text} (sink task on `{peer}`)"));
        }
        report
    }

    fn is_local_secret_error(&self) -> bool {
        match self {
            Self::FirstStart(error) => error.is_local_secret_error(),
            Self::Database(failure) => matches!(
                failure.code,
                ErrorCode::SecretMissing
                    | ErrorCode::SecretForOtherDatabase
                    | ErrorCode::SecretUnusable
                    | ErrorCode::SecretUseForbidden
            ),
            _ => false,
        }
    }

    fn summary(&self) -> Option<Redactable> {
        match self {
            Self::FirstStart(error) => error.summary(),
            Self::Database(failure) => failure.summary.clone(),
            Self::Reported { peer, report } => Some(redactable!("{} (source task on `{peer}`)", report.summary.as_ref()?)),
            Self::Refused(Faults(faults)) if faults.len() > 1 => Some(faults[0].one_line()),
            _ => None,
        }
    }

    pub fn remedy(&self) -> Option<Remedy> {
        match self {
            Self::Reported { report, .. } => report.remedy.clone(),
            _ if matches!(self.code(), ErrorCode::HistoryChanged | ErrorCode::ProgressLost) => Some(Remedy::Resync),
            Self::Database(failure) => failure.remedy.clone(),
            _ => None,
        }
    }

    fn conflict_gtid(&self) -> Option<String> {
        match self {
            Self::Database(failure) => failure.gtid.clone(),
            _ => None,
        }
    }

    /// Returns the individual faults of a `Refused` error, or those reported by the source task; empty for any other error.
    fn faults(&self) -> &[Fault] {
        match self {
            Self::FirstStart(error) => error.faults(),
            Self::Refused(faults) => &faults.0,
            Self::Reported { report, .. } => &report.faults,
            _ => &[],
        }
    }
}

/// Formats all faults on one line.
fn format_faults(faults: &Faults) -> Redactable {
    joined(faults, Fault::one_line)
}

fn joined(faults: &Faults, part: impl Fn(&Fault) -> Redactable) -> Redactable {
    let parts: Vec<Redactable> = faults.0.iter().map(part).filter(|part| !part.is_empty()).collect();
    Redactable::join(&parts, "; ")
}

/// Fails with all findings of severity `least` or worse.
pub fn refuse(findings: &[Finding], least: Severity) -> Result<(), FlowError> {
    let faults = faults(findings, least);
    if faults.is_empty() {
        return Ok(());
    }
    Err(FlowError::Refused(faults))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_error_keeps_class_code_and_fix() {
        let report = ErrorReport {
            at: "2026-01-01T00:00:00Z".into(),
            ..ErrorReport::fatal(ErrorCode::UnexpectedServerReply, "binlog purged", "copy again")
        };
        let error = FlowError::Reported {
            peer: NodeId("a".into()),
            report: Box::new(report),
        };
        assert_eq!(error.disposition(), Disposition::Fatal);
        let again = error.report("2026-01-01T00:00:01Z".into());
        assert_eq!(
            (again.code, again.fix.as_str()),
            (ErrorCode::UnexpectedServerReply, "copy again")
        );
        assert!(again.text.contains("binlog purged"));
    }

    #[test]
    fn refusal_names_every_fault_and_every_fix() {
        let fault = |object: &str| Fault::new(ErrorCode::GtidMode, object, "OFF", "ON", format!("SET {object} = ON"));
        let error = FlowError::Refused(Faults(vec![fault("a"), fault("b")]));
        let report = error.report(String::new());
        assert_eq!(report.text, "a: found OFF, expected ON; b: found OFF, expected ON");
        assert_eq!((report.fix.as_str(), report.faults.len()), ("SET a = ON; SET b = ON", 2));
    }

    #[test]
    fn plain_fault_omits_found_and_expected() {
        let fault = Fault::new(ErrorCode::SecretMissing, "database a:1", "no password", "", "set it");
        let report = FlowError::Refused(Faults(vec![fault])).report(String::new());
        assert_eq!(report.text.as_str(), "database a:1: no password");
    }

    #[test]
    fn missing_secret_names_the_peer_of_the_sink_task() {
        let text = |code: ErrorCode| {
            let error = FlowError::Database(Box::new(DatabaseFailure {
                code,
                message: "no login".into(),
                summary: None,
                gtid: None,
                fix: Redactable::default(),
                remedy: None,
                disposition: Disposition::Replace,
                is_denied: false,
                cause: "no login".into(),
            }));
            error.sink_report("bj-2", String::new()).text.to_string()
        };
        assert_eq!(text(ErrorCode::SecretMissing), "no login (sink task on `bj-2`)");
        assert_eq!(text(ErrorCode::LoginRefused), "no login");
    }

    #[test]
    fn link_failure_is_retried() {
        assert_eq!(
            FlowError::Silent {
                limit: Duration::from_secs(5)
            }
            .disposition(),
            Disposition::Retry
        );
        assert_eq!(FlowError::from(ChannelClosed).disposition(), Disposition::Retry);
    }
}
