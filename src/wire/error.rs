//! What can be wrong with bytes from another peer, and with bytes that are too big to send.
//!
//! Returned by every file of `wire`; `transport` and `flow` wrap it. Bad bytes are never a panic: the stream they came
//! from is given up and opened anew.

use thiserror::Error;

use crate::core::disposition::Disposition;

/// Bytes that do not hold what they should. Nothing was changed; the stream they came from is of no use any more.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    /// More bytes than the limit of their kind, found before anything was allocated. The sender must cut smaller.
    #[error("{what} has {found} bytes, expected at most {max}")]
    TooLong {
        what: &'static str,
        /// Its length in bytes.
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
    #[error("{what} ended after {consumed} bytes but {found} were sent")]
    Trailing {
        what: &'static str,
        consumed: usize,
        found: usize,
    },
    /// The bytes changed on their way.
    #[error("checksum of a frame is {found:08x}, expected {expected:08x}")]
    Checksum {
        /// Computed from the bytes that came.
        found: u32,
        /// Sent in the header.
        expected: u32,
    },
    /// A layout that this build does not know.
    #[error("{what} version is {found}, expected {expected}")]
    Version { what: &'static str, found: u8, expected: u8 },
    /// A well-formed frame that does not belong here.
    #[error("frame kind is {found}, expected {expected} ({name})")]
    Kind { found: u8, expected: u8, name: &'static str },
    /// The compressed bytes do not give the announced original.
    #[error("compressed bytes are damaged: {reason}")]
    Compressed { reason: String },
    #[error("{what} cannot be read: {reason}")]
    Malformed { what: &'static str, reason: String },
}

impl WireError {
    pub(super) fn check_length(what: &'static str, found: usize, max: usize) -> Result<(), Self> {
        if found > max {
            return Err(Self::TooLong { what, found, max });
        }
        Ok(())
    }

    pub(super) fn check_version(what: &'static str, found: u8, expected: u8) -> Result<(), Self> {
        if found != expected {
            return Err(Self::Version { what, found, expected });
        }
        Ok(())
    }

    /// Another version never heals by itself; anything else is gone with the stream it came from.
    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Version { .. } | Self::TooLong { .. } => Disposition::Replace,
            _ => Disposition::Retry,
        }
    }
}
