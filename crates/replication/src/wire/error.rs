//! Errors for invalid data from another peer, and for data that is too large to send.
//!
//! Every module of `wire` returns them, and `transport` and `peer_flow` wrap them. Invalid data never causes a panic: its stream is
//! closed and reopened.

use thiserror::Error;

use crate::diagnostic::disposition::Disposition;

/// Invalid data. Nothing was changed, but the stream that carried it is unusable.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    /// The data exceeds the limit for its kind, detected before any allocation. The sender must split it further.
    #[error("{what} has {found} bytes, expected at most {max}")]
    TooLong {
        what: &'static str,
        /// The data's length in bytes.
        found: usize,
        /// The limit in bytes.
        max: usize,
    },
    #[error("{what} ended after {found} bytes, expected {expected}")]
    Truncated {
        what: &'static str,
        found: usize,
        expected: usize,
    },
    #[error("{what} ended after {consumed} bytes, but {found} bytes were sent")]
    Trailing {
        what: &'static str,
        consumed: usize,
        found: usize,
    },
    /// The data was corrupted in transit.
    #[error("checksum of a frame is {found:08x}, expected {expected:08x}")]
    Checksum {
        /// The checksum computed from the received bytes.
        found: u32,
        /// The checksum in the header.
        expected: u32,
    },
    /// A layout that this build does not know.
    #[error("{what} version is {found}, expected {expected}")]
    Version { what: &'static str, found: u8, expected: u8 },
    /// A well-formed frame of an unexpected kind.
    #[error("frame kind is {found}, expected {expected} ({name})")]
    Kind { found: u8, expected: u8, name: &'static str },
    /// The data does not decompress to the declared length.
    #[error("compressed data is corrupt: {reason}")]
    Compressed { reason: String },
    #[error("{what} cannot be read: {reason}")]
    Malformed { what: &'static str, reason: String },
}

impl WireError {
    pub(crate) fn truncated(what: &'static str, found: usize, expected: usize) -> Self {
        Self::Truncated { what, found, expected }
    }

    pub fn malformed(what: &'static str, reason: impl ToString) -> Self {
        Self::Malformed {
            what,
            reason: reason.to_string(),
        }
    }

    pub(crate) fn check_length(what: &'static str, found: usize, max: usize) -> Result<(), Self> {
        if found > max {
            return Err(Self::TooLong { what, found, max });
        }
        Ok(())
    }

    pub(crate) fn check_version(what: &'static str, found: u8, expected: u8) -> Result<(), Self> {
        if found != expected {
            return Err(Self::Version { what, found, expected });
        }
        Ok(())
    }

    /// A version mismatch or oversized data would recur with the same peer. Any other error affects only its own stream, so a
    /// retry may succeed.
    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Version { .. } | Self::TooLong { .. } => Disposition::Replace,
            _ => Disposition::Retry,
        }
    }
}
