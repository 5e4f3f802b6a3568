//! What can be wrong with the files under data_dir.
//!
//! Made by `store`, shown by the command line at start and by the job table when a write fails. Nothing here is repaired
//! silently: the operator who reads the fault decides, and a damaged file is never changed.

use std::path::PathBuf;

use thiserror::Error;

use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;

/// An error of the local store. In every case what was stored before is still there and unchanged.
#[derive(Clone, Debug, Error)]
pub enum StoreError {
    /// A second process has the file open. Nothing was read or written.
    #[error("`{path}` is open in another process")]
    InUse { path: PathBuf },
    /// The file is not a database, or its checksums are wrong. It was not changed.
    #[error("`{path}` is damaged: {reason}")]
    Damaged { path: PathBuf, reason: String },
    /// The file has another format. It was not changed.
    #[error("`{path}` has format {found}, but this version of peer reads format {expected}")]
    UnknownFormat { path: PathBuf, found: u64, expected: u64 },
    #[error("cannot {operation} `{path}`: {reason}")]
    Io {
        operation: &'static str,
        path: PathBuf,
        reason: String,
    },
    /// A write did not become durable; the old value holds. The disk may be full. The database takes no further write until
    /// it is opened again.
    #[error("cannot write to `{path}`: {reason}")]
    Write { path: PathBuf, reason: String },
}

impl StoreError {
    /// Returns what the error means for the caller: an operator must act, always.
    pub fn disposition(&self) -> Disposition {
        Disposition::Fatal
    }

    pub fn fault(&self) -> Fault {
        match self {
            Self::InUse { path } => Fault::new(
                ErrorCode::DataDirLocked,
                shown(path),
                "another peer uses this data_dir",
                "one process per data_dir",
                "stop the other peer, or give this one its own `data_dir`",
            ),
            Self::Damaged { path, reason } => Fault::new(
                ErrorCode::DataFileCorrupt,
                shown(path),
                format!("a damaged file: {reason}"),
                "a peer database that passes its checks",
                format!(
                    "move the file away (mv {0} {0}.damaged) and start again; nothing is lost that is not elsewhere: the peer gets a \
                     new id, jobs come back from the other peers, positions are in the target databases. A peer that is \
                     alone needs its jobs submitted again",
                    path.display()
                ),
            ),
            Self::UnknownFormat { path, found, expected } => Fault::new(
                ErrorCode::UnknownDataFormat,
                shown(path),
                format!("format {found}, written by another version of peer"),
                format!("format {expected}"),
                "run the version of peer that wrote the file, or use an empty `data_dir`",
            ),
            Self::Io { operation, path, reason } => Fault::new(
                ErrorCode::DataDirUnusable,
                shown(path),
                format!("cannot {operation}: {reason}"),
                "a folder this user may write to",
                "correct owner and mode of the folder, or set another `data_dir`",
            ),
            Self::Write { path, reason } => Fault::new(
                ErrorCode::DataWriteFailed,
                shown(path),
                format!("cannot write: {reason}"),
                "a durable write",
                "look for a full or failing disk under `data_dir`, then start the peer again",
            ),
        }
    }
}

fn shown(path: &std::path::Path) -> String {
    format!("`{}`", path.display())
}
