//! The error of a command: its kind, and every fault that caused it.
//!
//! The commands, the listeners and the command line all return this error. The kind determines only the HTTP status and the exit
//! code. The JSON is `{"error":{"code","what","found","expected","fix","faults":[…]}}` everywhere. Codes PEER1051–1069 belong to
//! the listeners and the command line.

use peer_cluster::job_table::operations::OperationError;
use peer_replication::diagnostic::nearest_name::nearest;
use peer_replication::diagnostic::redactable::{Audience, rendered};
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::ids::JobName;
use serde::{Deserialize, Serialize};

use crate::actors::job_table::writer::JobTableError;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommandErrorKind {
    Usage,
    Invalid,
    Unauthenticated,
    Forbidden,
    /// There is no such job or peer.
    Unknown,
    /// The command conflicts with the current state. For example, the job exists with different content or an unexpected version.
    Exists,
    /// This peer cannot answer now. A retry, on this peer or another, may succeed.
    NotReady,
    /// Any other failure, such as a local operation that failed or a peer's error response with an unrecognized status.
    #[default]
    Failed,
    /// No peer answered the command line.
    NoPeer,
    /// The user interrupted the command with Ctrl-C.
    Interrupted,
}

impl CommandErrorKind {
    pub fn status(self) -> u16 {
        match self {
            Self::Usage | Self::Invalid => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden => 403,
            Self::Unknown => 404,
            Self::Exists => 409,
            Self::NotReady => 503,
            Self::Failed | Self::NoPeer | Self::Interrupted => 500,
        }
    }

    /// Maps the HTTP status of a peer's error response to a kind. Kinds that share a status also share an exit code.
    pub fn from_status(status: u16) -> Self {
        let kinds = [
            Self::Invalid,
            Self::Unauthenticated,
            Self::Forbidden,
            Self::Unknown,
            Self::Exists,
            Self::NotReady,
        ];
        kinds.into_iter().find(|kind| kind.status() == status).unwrap_or(Self::Failed)
    }

    /// Returns whether the error is transient, for example because the peer is starting or busy.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::NotReady | Self::NoPeer)
    }

    /// Returns the exit code of the command line. 130 is the shell convention for SIGINT.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Usage => 2,
            Self::NoPeer => 3,
            Self::Interrupted => 130,
            Self::Invalid
            | Self::Unauthenticated
            | Self::Forbidden
            | Self::Unknown
            | Self::Exists
            | Self::NotReady
            | Self::Failed => 1,
        }
    }
}

/// Why a command failed. Nothing was changed, unless a fault says that the outcome is unknown. The JSON omits the kind, which the
/// HTTP status carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{faults}")]
pub struct CommandError {
    #[serde(skip)]
    pub kind: CommandErrorKind,
    /// All faults, the most important first.
    #[serde(rename = "error")]
    pub faults: Diagnostics,
}

impl CommandError {
    pub fn new(kind: CommandErrorKind, faults: impl Into<Diagnostics>) -> Self {
        Self {
            kind,
            faults: faults.into(),
        }
    }

    pub fn invalid(faults: impl Into<Diagnostics>) -> Self {
        Self::new(CommandErrorKind::Invalid, faults)
    }

    /// Creates the error for a job whose current state conflicts with the command.
    pub fn exists(faults: impl Into<Diagnostics>) -> Self {
        Self::new(CommandErrorKind::Exists, faults)
    }

    pub fn failed(faults: impl Into<Diagnostics>) -> Self {
        Self::new(CommandErrorKind::Failed, faults)
    }

    pub fn unknown_job(name: &str) -> Self {
        let fix = "see `peer jobs` for the names; a job just submitted on another peer may not have reached this peer yet";
        let fault = Diagnostic::new(
            ErrorCode::UnknownJob,
            format!("job `{name}`"),
            "no such job",
            "the name of a job",
            fix,
        );
        Self::new(CommandErrorKind::Unknown, fault)
    }

    pub fn unknown_peer(name: &str) -> Self {
        let fix = "see `peer members` for the names and, with --json, the ids";
        let fault = Diagnostic::new(
            ErrorCode::UnknownPeer,
            format!("peer `{name}`"),
            "no such peer",
            "the name or id of a peer",
            fix,
        );
        Self::new(CommandErrorKind::Unknown, fault)
    }

    /// Returns the error with any text that `audience` may not see redacted.
    #[must_use]
    pub(crate) fn rendered(mut self, audience: Audience) -> Self {
        if let Some(faults) = rendered(&self.faults, audience).and_then(|json| serde_json::from_value(json).ok()) {
            self.faults = faults;
        }
        self
    }

    /// Adds a "did you mean" suggestion if one of the `known` names is similar to `word`.
    #[must_use]
    pub fn with_suggestion<'a>(mut self, word: &str, known: impl IntoIterator<Item = &'a str>) -> Self {
        if let (Some(meant), Some(fault)) = (nearest(word, known), self.faults.0.first_mut()) {
            fault.fix = format!("did you mean `{meant}`?").into();
        }
        self
    }

    pub fn not_ready(what: &str, found: &str) -> Self {
        let fix = "try again in a few seconds, or ask another peer with --address";
        let fault = Diagnostic::new(ErrorCode::PeerNotReady, what, found, "a peer that is ready", fix);
        Self::new(CommandErrorKind::NotReady, fault)
    }

    pub fn usage(what: &str, found: &str, expected: &str, fix: &str) -> Self {
        Self::new(
            CommandErrorKind::Usage,
            Diagnostic::new(ErrorCode::Usage, what, found, expected, fix),
        )
    }

    /// Creates the error for a local failure, such as an unreadable file or terminal.
    pub fn local(what: &str, found: &str, expected: &str, fix: &str) -> Self {
        Self::failed(Diagnostic::new(ErrorCode::LocalFailure, what, found, expected, fix))
    }
}

pub fn table_error(name: &JobName, error: JobTableError) -> CommandError {
    match error {
        JobTableError::Refused(OperationError::Absent) => CommandError::unknown_job(&name.0),
        JobTableError::Refused(error @ OperationError::Undecided { .. }) => CommandError::exists(Diagnostic::new(
            ErrorCode::ConcurrentJobVersions,
            format!("job {name}"),
            error.to_string(),
            "a single version, or versions that differ only in `link` and `apply`",
            format!("see `peer status {name}`, then submit the correct version with `peer submit --update`"),
        )),
        JobTableError::Refused(OperationError::Version(error)) => CommandError::exists(Diagnostic::new(
            ErrorCode::VersionNotRevertible,
            format!("job {name}"),
            error.to_string(),
            "a version number that identifies exactly one version still kept in the job's history",
            format!("see `peer history {name}`, or submit the job file that you want with `peer submit --update`"),
        )),
        JobTableError::Refused(error) => CommandError::exists(Diagnostic::new(
            ErrorCode::JobVersionChanged,
            format!("job {name}"),
            error.to_string(),
            "no concurrent change to the job",
            format!("check `peer status {name}`, and repeat the command if it is still needed"),
        )),
        JobTableError::Store(error) => CommandError::new(CommandErrorKind::NotReady, error.diagnostic()),
        JobTableError::Busy => CommandError::not_ready("job table", "too many changes are waiting for the disk"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_transient_errors() {
        for kind in [
            CommandErrorKind::NotReady,
            CommandErrorKind::Forbidden,
            CommandErrorKind::Exists,
        ] {
            assert_eq!(CommandErrorKind::from_status(kind.status()), kind);
        }
        assert_eq!(CommandErrorKind::from_status(500), CommandErrorKind::Failed);
        assert!(CommandErrorKind::from_status(503).is_transient() && !CommandErrorKind::from_status(400).is_transient());
    }

    #[test]
    fn json_has_first_fault_and_full_list() {
        let fault = |code| Diagnostic::new(code, "port", "70000", "1 to 65535", "choose a port");
        let error = CommandError::invalid(Diagnostics(vec![
            fault(ErrorCode::JobFileSyntax),
            fault(ErrorCode::JobFileUnknownKey),
        ]));
        let json = serde_json::to_value(&error).expect("serializes");
        assert_eq!(json["error"]["code"], "PEER1101");
        assert_eq!(json["error"]["faults"].as_array().map(Vec::len), Some(2));
        let back: CommandError = serde_json::from_value(json).expect("reads back");
        assert_eq!((back.kind, back.faults), (CommandErrorKind::Failed, error.faults));
    }
}
