//! Errors of gossip and of the job table exchange.
//!
//! They are created here and in `keys`, `membership` and `table_sync`. Callers log them or return them to the operator. None of
//! them stops gossip. When a fact is rejected, its old value stays in place.

use std::time::Duration;

use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use thiserror::Error;

use crate::transport::error::TransportError;

#[derive(Debug, Error)]
pub enum GossipError {
    /// A value is too long for gossip. Publishing it would block all of this peer's later keys, so nothing was published.
    #[error("the value of `{key}` is {found} bytes, which exceeds the gossip limit of {expected}")]
    ValueTooLong {
        key: String,
        /// Bytes of the value.
        found: usize,
        /// Maximum allowed bytes.
        expected: usize,
    },
    /// A key is empty or contains bytes that the gossip library does not accept. Nothing was published.
    #[error("gossip key `{key}` is not printable ASCII")]
    BadKey { key: String },
    /// The total size of this peer's facts is too large. Nothing was published.
    #[error("the state that this peer publishes would be {found} bytes, which exceeds the gossip limit of {expected}")]
    TotalTooLong {
        /// Bytes of all keys and values.
        found: usize,
        /// Maximum allowed bytes.
        expected: usize,
    },
    /// A peer violated the exchange protocol. Records that were already merged are kept.
    #[error("table exchange: found {found}, expected {expected}")]
    Protocol { found: &'static str, expected: &'static str },
    /// A peer stopped responding during an exchange. Records that were already merged are kept.
    #[error("table exchange: no answer within {after:?}")]
    Silent { after: Duration },
    /// The local or remote table has more jobs than an exchange supports. Nothing was exchanged.
    #[error("the job table has {found} records, but at most {expected} can be exchanged")]
    TableTooLong {
        found: usize,
        /// Maximum allowed number of records.
        expected: usize,
    },
    /// The link failed. Records that were already merged are kept, and the next exchange transfers the rest.
    #[error("table exchange: link failed")]
    Transport(#[from] TransportError),
}

impl GossipError {
    pub fn diagnostic(&self) -> Diagnostic {
        match self {
            Self::ValueTooLong { key, found, expected } => Diagnostic::new(
                ErrorCode::GossipValueTooLong,
                format!("`{key}` of this peer"),
                format!("{found} bytes"),
                format!("at most {expected} bytes"),
                "shorten the value in cluster.toml",
            ),
            Self::BadKey { key } => Diagnostic::new(
                ErrorCode::GossipKeyInvalid,
                format!("gossip key `{key}`"),
                "characters other than printable ASCII",
                "printable ASCII",
                "rename the key",
            ),
            Self::TotalTooLong { found, expected } => Diagnostic::new(
                ErrorCode::GossipStateTooLarge,
                "the state that this peer publishes",
                format!("{found} bytes"),
                format!("at most {expected} bytes"),
                "shorten `meta` in cluster.toml, or run fewer tasks on this peer (`capacity`)",
            ),
            Self::Protocol { .. } | Self::Silent { .. } => Diagnostic::new(
                ErrorCode::TableExchangeIncomplete,
                "exchange of the job table",
                self.to_string(),
                "a completed exchange",
                "No action needed: the exchange is retried within seconds. Check the other peer's log if this persists.",
            ),
            Self::TableTooLong { found, expected } => Diagnostic::new(
                ErrorCode::JobTableTooLarge,
                "exchange of the job table",
                format!("{found} jobs, including purged jobs"),
                format!("at most {expected}"),
                "use fewer job names in one cluster",
            ),
            Self::Transport(error) => error.diagnostic(),
        }
    }
}
