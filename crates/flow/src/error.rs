//! The errors that can end a flow, classified by how the supervising task must react.
//!
//! The stages of both flows create them. The actor acts only on `disposition()`; operators read `report()`.

use std::time::Duration;

use peer_replication::apply::FoldError;
use peer_replication::check::finding::faults;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, Diagnostics, Disposition, ErrorCode, Remedy, Severity};
use peer_replication::job::ErrorReport;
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
    #[error("{}", self.message())]
    Database(Box<DatabaseFailure>),
    #[error(transparent)]
    FenceLost(#[from] LostFence),
    /// The connection between the peers failed; the stream is gone.
    #[error("{}", self.message())]
    Link {
        diagnostic: Box<Diagnostic>,
        disposition: Disposition,
    },
    /// Data from the other peer cannot be decoded, which makes the stream unusable.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The source task ended and reported why.
    #[error("{}", self.message())]
    Reported(Box<ErrorReport>),
    /// A stream that should carry a frame every second has been silent for too long.
    #[error("no data received from the other peer for {limit:?}, although it should send a frame every second")]
    Silent { limit: Duration },
    /// Nothing has failed, but what the stream was opened for no longer holds. The next stream decides again.
    #[error("{}", self.message())]
    Interrupted(Box<Diagnostic>),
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
    #[error("{}", self.message())]
    Store(#[from] StoreError),
    /// The job or its databases do not meet the requirements. Holds every fault that was detected. Nothing was changed.
    #[error("{}", self.message())]
    Refused(Diagnostics),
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
    pub diagnostic: Diagnostic,
    pub disposition: Disposition,
    /// Whether the server denied access. This can be fixed on the server, without changing the job.
    pub is_denied: bool,
    /// The original error, for [`FlowError::database_error`].
    pub cause: Box<dyn std::error::Error + Send + Sync>,
}

impl From<Diagnostic> for FlowError {
    fn from(fault: Diagnostic) -> Self {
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
    /// Wraps the error of the source task on the peer with this name.
    pub fn reported(peer: &str, mut report: ErrorReport) -> Self {
        for diagnostic in &mut report.diagnostics.0 {
            diagnostic.subjects.source_peer = Some(peer.to_owned());
        }
        Self::Reported(Box::new(report))
    }

    pub fn interrupted(reason: &str) -> Self {
        let fix = Action::nothing("The stream is opened again.");
        Self::Interrupted(Box::new(Diagnostic::stating(ErrorCode::StreamEnded, "stream", reason, fix)))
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
        let all = |faults: &[Diagnostic]| faults.iter().all(|fault| fault.code.is_fixable_on_server());
        match self {
            Self::Database(failure) => failure.is_denied,
            Self::Refused(faults) => all(&faults.0),
            Self::Reported(report) => all(&report.diagnostics.0),
            _ => false,
        }
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::FirstStart(_) => Disposition::Fatal,
            Self::Database(failure) if failure.disposition == Disposition::Unavailable => Disposition::Unavailable,
            Self::Reported(report) if report.class == Disposition::Unavailable => Disposition::Unavailable,
            Self::Refused(_) if self.code() == ErrorCode::TargetReadOnly && self.is_fixable_on_server() => {
                Disposition::Unavailable
            }
            // Another peer may have the access that this one lacks, and each retry reads the secret again.
            error if error.is_fixable_on_server() => Disposition::Replace,
            Self::Database(failure) => failure.disposition,
            Self::FenceLost(_) => Disposition::Superseded,
            Self::Link { disposition, .. } => *disposition,
            Self::Wire(error) => error.disposition(),
            Self::Reported(report) => report.class,
            Self::Silent { .. }
            | Self::Interrupted(_)
            | Self::Ended(_)
            | Self::StageEnded(_)
            | Self::StopTimedOut { .. }
            | Self::Died(_) => Disposition::Retry,
            Self::OutOfOrder { .. } | Self::TooLarge { .. } | Self::Refused(_) | Self::Completed => Disposition::Fatal,
            Self::XaTooLarge { .. } => Disposition::Fatal,
            Self::Store(error) => error.disposition(),
        }
    }

    /// Describes the error for users. The list is never empty.
    pub fn diagnostics(&self) -> Diagnostics {
        let (code, fix) = match self {
            Self::FirstStart(error) => return error.diagnostics(),
            Self::Database(failure) => return failure.diagnostic.clone().into(),
            Self::FenceLost(lost) => return lost.diagnostic().into(),
            Self::Link { diagnostic, .. } | Self::Interrupted(diagnostic) => return Diagnostic::clone(diagnostic).into(),
            Self::Reported(report) => return report.diagnostics.clone(),
            Self::Refused(diagnostics) => return diagnostics.clone(),
            Self::Store(error) => return error.diagnostic().into(),
            Self::Died(reason) => {
                return Diagnostic::stating(
                    ErrorCode::TaskDied,
                    "task",
                    redactable!("the task died: {}", reason),
                    BUG_ADVICE,
                )
                .into();
            }
            Self::Wire(_) | Self::OutOfOrder { .. } => (ErrorCode::MalformedPeerMessage, BUG_ADVICE.into()),
            Self::Completed => (ErrorCode::JobCompleted, Remedy::Automatic.into()),
            Self::Silent { .. } | Self::Ended(_) | Self::StageEnded(_) | Self::StopTimedOut { .. } => (
                ErrorCode::StreamEnded,
                Action::nothing("The stream is opened again. If this persists, check the network between the two peers."),
            ),
            Self::TooLarge { .. } => (
                ErrorCode::RowTooLarge,
                Action::manual("on the source, save and shorten the row of about that size").then(Remedy::Resync),
            ),
            Self::XaTooLarge { .. } => (
                ErrorCode::XaTooLarge,
                Action::manual("end the prepared transactions with XA COMMIT or XA ROLLBACK").then(Remedy::Resync),
            ),
        };
        Diagnostic::stating(code, "stream", self.to_string(), fix).into()
    }

    /// Returns the first of [`Self::diagnostics`].
    pub fn diagnostic(&self) -> Diagnostic {
        self.diagnostics().primary().clone()
    }

    pub fn code(&self) -> ErrorCode {
        self.diagnostic().code
    }

    /// Returns the error message, including its sensitive parts.
    pub fn message(&self) -> Redactable {
        self.diagnostics().one_line()
    }

    /// `at` is the wall-clock time as RFC 3339 UTC.
    pub fn report(&self, at: String) -> ErrorReport {
        ErrorReport::new(at, self.disposition(), self.diagnostics())
    }

    /// Like `report`, for an error that ended the sink task on `peer`. If the error concerns a secret, the message names that
    /// peer, because each peer has its own secrets.
    pub fn sink_report(&self, peer: &str, at: String) -> ErrorReport {
        let mut report = self.report(at);
        for diagnostic in &mut report.diagnostics.0 {
            if diagnostic.code.is_secret_error() && diagnostic.subjects.source_peer.is_none() {
                diagnostic.subjects.sink_peer = Some(peer.to_owned());
            }
        }
        report
    }
}

/// Fails with all findings of severity `least` or worse.
pub fn refuse(findings: &[Diagnostic], least: Severity) -> Result<(), FlowError> {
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
        let error = FlowError::reported("a", report);
        assert_eq!(error.disposition(), Disposition::Fatal);
        let again = error.report("2026-01-01T00:00:01Z".into());
        assert_eq!(
            (again.code(), again.diagnostics.primary().fix.sentence().as_str()),
            (ErrorCode::UnexpectedServerReply, "copy again")
        );
        assert!(again.text().contains("binlog purged"));
    }

    #[test]
    fn refusal_names_every_fault_and_every_fix() {
        let fault = |object: &str| Diagnostic::new(ErrorCode::GtidMode, object, "OFF", "ON", format!("SET {object} = ON"));
        let error = FlowError::Refused(Diagnostics(vec![fault("a"), fault("b")]));
        let report = error.report(String::new());
        assert_eq!(report.text(), "a: found OFF, expected ON; b: found OFF, expected ON");
        assert_eq!(report.diagnostics.0, [fault("a"), fault("b")]);
    }

    #[test]
    fn plain_fault_omits_found_and_expected() {
        let fault = Diagnostic::new(ErrorCode::SecretMissing, "database a:1", "no password", "", "set it");
        let report = FlowError::Refused(Diagnostics(vec![fault])).report(String::new());
        assert_eq!(report.text().as_str(), "database a:1: no password");
    }

    #[test]
    fn missing_secret_names_the_peer_of_the_sink_task() {
        let text = |code: ErrorCode| {
            let error = FlowError::Database(Box::new(DatabaseFailure {
                diagnostic: Diagnostic::stating(code, "target", "no login", ""),
                disposition: Disposition::Replace,
                is_denied: false,
                cause: "no login".into(),
            }));
            error.sink_report("bj-2", String::new()).text().to_string()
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
