//! Every way a flow ends other than by its own stop, by what the task above must do about it.
//!
//! Made by the stages of both flows. The actor acts on `disposition()` alone; operators read `report()`.

use std::time::Duration;

use thiserror::Error;

use crate::core::apply::net_effect::FoldError;
use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::fault::{Fault, Faults};
use crate::core::ids::NodeId;
use crate::core::job::status::ErrorReport;
use crate::core::ownership::fence::LostFence;
use crate::core::redactable::{Redactable, redactable};
use crate::flow::byte_channel::ChannelClosed;
use crate::store::StoreError;
use crate::transport::error::TransportError;
use crate::wire::error::WireError;

/// What an operator can do when two peers do not understand each other.
pub const BUG_ADVICE: &str = "this is a bug or a mix of versions: report it with `peer version` of both peers";

/// An error of a flow. What was not committed in the target is read again from the progress row.
#[derive(Debug, Error)]
pub enum FlowError {
    /// A source or a target of any kind failed.
    #[error("{}", .0.message)]
    Database(Box<DatabaseFailure>),
    #[error(transparent)]
    FenceLost(#[from] LostFence),
    /// The connection between the peers failed; the stream is gone.
    #[error(transparent)]
    Link(#[from] TransportError),
    /// Bytes from the other peer cannot be read; the stream is of no use any more.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The source task ended and reported why.
    #[error("{}", self.message())]
    Reported { peer: NodeId, report: Box<ErrorReport> },
    /// No frame for too long on a stream that should carry one each second.
    #[error("nothing came from the other peer for {limit:?}, expected a frame each second")]
    Silent { limit: Duration },
    /// The other peer closed the stream without a reason.
    #[error("the stream ended while {while_}")]
    Ended { while_: &'static str },
    /// A stage ended before the one that feeds it; its own error has the reason.
    #[error(transparent)]
    StageEnded(#[from] ChannelClosed),
    /// No source peer is reached from here, but another peer reaches one and the target: the sink had better run there.
    #[error("no peer of the source is reached from here, `{peer}` reaches one and the target")]
    Relocated { peer: String },
    /// An item stands where it must not. Nothing of it was applied.
    #[error("found {found} in the sequence, expected {expected}")]
    OutOfOrder { found: String, expected: &'static str },
    /// A row or a piece of the copy is larger than a frame of the link.
    #[error("{what} takes {bytes} bytes, expected at most {bytes_max}")]
    TooLarge {
        what: &'static str,
        bytes: usize,
        bytes_max: usize,
    },
    /// Prepared XA transactions have more rows than may wait on disk; nothing of them was passed on.
    #[error("the rows of prepared XA transactions, those of `{gtid}` the last, take more than {bytes_max} bytes on disk")]
    XaTooLarge {
        gtid: String,
        /// The limit for all together.
        bytes_max: u64,
    },
    /// A file of this peer failed. What it held is read from the source again.
    #[error("{}", described(&.0.fault().into()))]
    Store(#[from] StoreError),
    /// The job or its databases do not have the form they must have; every fault that could be seen. Nothing was changed.
    #[error("{}", described(.0))]
    Refused(Faults),
    /// A database refuses access to a job that has never run: the refusal is reported at once to whoever submitted it, and it is not retried.
    #[error(transparent)]
    FirstStart(Box<Self>),
    /// The copy is complete, and the job was to do nothing else.
    #[error("every table is copied, and the job ends with its copy")]
    Completed,
    /// The flow did not come to its end in time after it was asked to stop; it was cancelled. Nothing is half committed.
    #[error("stopping took longer than {limit:?}")]
    StopTimedOut { limit: Duration },
    /// The flow panicked or its actor died: a bug, or input it could not survive. Nothing is half committed.
    #[error("{}", self.message())]
    Died { reason: Redactable },
}

/// What the flow needs to know about an error of a source or a target. Each kind of database converts its own errors to this.
#[derive(Debug)]
pub struct DatabaseFailure {
    pub code: ErrorCode,
    pub message: Redactable,
    /// A shorter form of `message`, if there is one.
    pub summary: Option<Redactable>,
    /// The source transaction of a conflict.
    pub gtid: Option<String>,
    pub fix: Redactable,
    pub disposition: Disposition,
    /// The server refuses access, which can be fixed there without a change of the job.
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
        Self::out_of_order(format!("{error}{reason}"), "changes that follow each other")
    }
}

impl FlowError {
    pub fn out_of_order(found: impl Into<String>, expected: &'static str) -> Self {
        Self::OutOfOrder {
            found: found.into(),
            expected,
        }
    }

    /// Returns the original error of a database if it has the type `E`.
    pub fn database_error<E: std::error::Error + 'static>(&self) -> Option<&E> {
        match self {
            Self::Database(failure) => failure.cause.downcast_ref(),
            _ => None,
        }
    }

    /// Returns the error as it applies to this job. A job that has run before retries until a login, a privilege or a read-only
    /// server is fixed. One that has not (`has_run` is false) fails.
    #[must_use]
    pub fn judged(self, has_run: bool) -> Self {
        if has_run || !self.is_fixable_on_server() {
            return self;
        }
        Self::FirstStart(Box::new(self))
    }

    /// Returns whether every fault can be fixed at the server, without a change of the job.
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
            // Another peer may have the access that this one lacks, and each retry reads the secret again.
            error if error.is_fixable_on_server() => Disposition::Replace,
            Self::Database(failure) => failure.disposition,
            Self::FenceLost(_) => Disposition::Superseded,
            Self::Link(error) => error.disposition(),
            Self::Wire(error) => error.disposition(),
            Self::Reported { report, .. } => report.class,
            Self::Silent { .. } | Self::Ended { .. } | Self::StageEnded(_) | Self::StopTimedOut { .. } | Self::Died { .. } => {
                Disposition::Retry
            }
            Self::OutOfOrder { .. } | Self::TooLarge { .. } | Self::Refused(_) | Self::Completed => Disposition::Fatal,
            Self::Relocated { .. } => Disposition::Replace,
            Self::XaTooLarge { .. } => Disposition::Fatal,
            Self::Store(error) => error.disposition(),
        }
    }

    /// Stable number of this kind of error.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::FirstStart(error) => error.code(),
            Self::Database(failure) => failure.code,
            Self::FenceLost(_) => ErrorCode::FenceLost,
            Self::Link(error) => error.fault().code,
            Self::Reported { report, .. } => report.code,
            Self::Refused(faults) => faults.0.first().map_or(ErrorCode::OutOfOrder, |fault| fault.code),
            Self::Wire(_) => ErrorCode::MalformedPeerMessage,
            Self::Completed => ErrorCode::JobCompleted,
            Self::Silent { .. } => ErrorCode::StreamSilent,
            Self::Ended { .. } | Self::StageEnded(_) => ErrorCode::StreamEnded,
            Self::OutOfOrder { .. } => ErrorCode::OutOfOrder,
            Self::TooLarge { .. } => ErrorCode::RowTooLarge,
            Self::StopTimedOut { .. } => ErrorCode::StopTimedOut,
            Self::Died { .. } => ErrorCode::TaskDied,
            Self::Relocated { .. } => ErrorCode::SinkRelocated,
            Self::XaTooLarge { .. } => ErrorCode::XaTooLarge,
            Self::Store(error) => error.fault().code,
        }
    }

    /// Returns the text of the error with its sensitive parts.
    pub fn message(&self) -> Redactable {
        match self {
            Self::FirstStart(error) => error.message(),
            Self::Database(failure) => failure.message.clone(),
            Self::Reported { peer, report } => redactable!("the source task at `{peer}` ended: {}", report.text),
            Self::Refused(faults) => described(faults),
            Self::Died { reason } => redactable!("the task died: {}", reason),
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
            Self::Link(error) => error.fault().fix,
            Self::Silent { .. } | Self::Ended { .. } | Self::StageEnded(_) | Self::StopTimedOut { .. } => {
                "No action needed: it will be retried. Check the network between the two peers if this persists.".into()
            }
            Self::Wire(_) | Self::OutOfOrder { .. } | Self::Died { .. } => BUG_ADVICE.into(),
            Self::Completed => {
                "No action needed. `peer purge` forgets the job; another one with start = { gtid = … } goes on from here.".into()
            }
            Self::Relocated { .. } => {
                "No action needed: the sink moves. Check the network between this peer and the source's site.".into()
            }
            Self::XaTooLarge { .. } => "end prepared transactions with XA COMMIT or XA ROLLBACK, then `peer restart`".into(),
            Self::Store(error) => error.fault().fix,
            Self::TooLarge { .. } => "exclude the table, or keep its rows below the limit".into(),
        }
    }

    /// The error as operators see it; `at` is the wall clock, RFC 3339 UTC.
    pub fn report(&self, at: String) -> ErrorReport {
        ErrorReport {
            at,
            class: self.disposition(),
            code: self.code(),
            text: self.message(),
            summary: self.summary(),
            gtid: self.conflict_gtid(),
            fix: self.fix(),
            faults: self.faults().to_vec(),
            repeated: None,
        }
    }

    fn summary(&self) -> Option<Redactable> {
        match self {
            Self::FirstStart(error) => error.summary(),
            Self::Database(failure) => failure.summary.clone(),
            Self::Reported { peer, report } => {
                Some(redactable!("the source task at `{peer}` ended: {}", report.summary.as_ref()?))
            }
            Self::Refused(Faults(faults)) if faults.len() > 1 => Some(described(&faults[0].clone().into())),
            _ => None,
        }
    }

    fn conflict_gtid(&self) -> Option<String> {
        match self {
            Self::Database(failure) => failure.gtid.clone(),
            _ => None,
        }
    }

    /// The single faults of a refusal; empty for every other error.
    fn faults(&self) -> &[Fault] {
        match self {
            Self::FirstStart(error) => error.faults(),
            Self::Refused(faults) => &faults.0,
            Self::Reported { report, .. } => &report.faults,
            _ => &[],
        }
    }
}

/// All faults in one line.
fn described(faults: &Faults) -> Redactable {
    joined(faults, |fault| {
        let Fault { object, expected, .. } = fault;
        redactable!("{object}: found {}, expected {expected}", fault.found)
    })
}

fn joined(faults: &Faults, part: impl Fn(&Fault) -> Redactable) -> Redactable {
    let parts: Vec<Redactable> = faults.0.iter().map(part).filter(|part| !part.is_empty()).collect();
    Redactable::join(&parts, "; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_source_reported_keeps_its_class_code_and_fix() {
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
    fn a_refusal_names_every_fault_and_every_fix() {
        let fault = |object: &str| Fault::new(ErrorCode::GtidMode, object, "OFF", "ON", format!("SET {object} = ON"));
        let error = FlowError::Refused(Faults(vec![fault("a"), fault("b")]));
        let report = error.report(String::new());
        assert_eq!(report.text, "a: found OFF, expected ON; b: found OFF, expected ON");
        assert_eq!((report.fix.as_str(), report.faults.len()), ("SET a = ON; SET b = ON", 2));
    }

    #[test]
    fn a_dead_link_is_tried_again() {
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
