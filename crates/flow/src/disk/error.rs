//! Errors for the files under data_dir.
//!
//! `disk` and the program's `store` create them. The command line reports those that occur at startup, and the job table reports
//! failed writes. Nothing is repaired silently: a damaged file is never modified, and the operator decides what to do.

use std::path::PathBuf;

use peer_replication::diagnostic::{Diagnostic, Disposition, ErrorCode};
use thiserror::Error;

/// An error of the local store. Previously stored data is always left unchanged.
#[derive(Clone, Debug, Error)]
pub enum StoreError {
    /// A second process has the file open. Nothing was read or written.
    #[error("`{path}` is open in another process")]
    InUse { path: PathBuf },
    /// The file is not a database, or its checksums are wrong. It was not changed.
    #[error("`{path}` is damaged: {reason}")]
    Damaged { path: PathBuf, reason: String },
    /// The file is intact, but this version cannot read all of it. It was not changed.
    #[error("`{path}` cannot be used: {reason}")]
    UnknownFormat { path: PathBuf, reason: String },
    #[error("cannot {operation} `{path}`: {reason}")]
    Io {
        operation: &'static str,
        path: PathBuf,
        reason: String,
    },
    /// A write could not be made durable, possibly because the disk is full. The old value remains. The database rejects further
    /// writes until it is reopened.
    #[error("cannot write to `{path}`: {reason}")]
    Write { path: PathBuf, reason: String },
}

impl StoreError {
    /// Returns how to handle the error. Store errors always need an operator.
    pub(crate) fn disposition(&self) -> Disposition {
        Disposition::Fatal
    }

    pub fn diagnostic(&self) -> Diagnostic {
        match self {
            Self::InUse { path } => Diagnostic::new(
                ErrorCode::DataDirLocked,
                shown(path),
                "another peer uses this data_dir",
                "one process per data_dir",
                "stop the other peer, or give this peer its own `data_dir`",
            ),
            Self::Damaged { path, reason } => Diagnostic::new(
                ErrorCode::DataFileCorrupt,
                shown(path),
                format!("a damaged file: {reason}"),
                "a peer database that passes its integrity check",
                format!(
                    "move the file away (mv {0} {0}.damaged) and restart the peer, which recovers its jobs from the others; a single peer needs its jobs submitted again",
                    path.display()
                ),
            ),
            Self::UnknownFormat { path, reason } => Diagnostic::new(
                ErrorCode::UnknownDataFormat,
                shown(path),
                reason.as_str(),
                "a file that this version of peer can read completely",
                "run the version of peer that wrote the file, or use an empty `data_dir`",
            ),
            Self::Io { operation, path, reason } => Diagnostic::new(
                ErrorCode::DataDirUnusable,
                shown(path),
                format!("cannot {operation}: {reason}"),
                "a directory that this user can write to",
                "make sure that the directory exists and has free space, and that the user who runs peer can write to it and its files",
            ),
            Self::Write { path, reason } => Diagnostic::new(
                ErrorCode::DataDirUnusable,
                shown(path),
                format!("cannot write: {reason}"),
                "a durable write",
                "check whether the disk that holds `data_dir` is full or failing, then try again",
            ),
        }
    }
}

fn shown(path: &std::path::Path) -> String {
    format!("`{}`", path.display())
}
