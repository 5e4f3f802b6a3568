//! Errors between peers, each with how the task must react and what an operator should do.
//!
//! Returned by everything in `transport`; `gossip` and the tasks wrap it. Codes PEER1201 to PEER1210 are about another peer,
//! PEER1211 to PEER1216 (`key`) about the key file.

use std::net::SocketAddr;
use std::time::Duration;

use peer_flow::error::FlowError;
use peer_replication::diagnostic::{Diagnostic, Disposition, ErrorCode};
use peer_replication::wire::WireError;
use thiserror::Error;

/// QUIC application code with which the connection of a revoked peer is closed.
pub(super) const CLOSED_AS_REVOKED: quinn::VarInt = quinn::VarInt::from_u32(1);
/// The same for a revocation that another member may still lift. The peer is refused, but does not exit.
pub(super) const CLOSED_AS_REINSTATED: quinn::VarInt = quinn::VarInt::from_u32(2);

/// TLS alerts that mean that the other side rejected our certificate: bad, unsupported or unknown certificate, unknown CA,
/// decrypt error, and certificate required (RFC 8446 section 6).
const CERTIFICATE_ALERTS: [u64; 6] = [42, 43, 46, 48, 51, 116];

/// QUIC carries TLS alert n as error 0x100 + n (RFC 9001 section 4.8).
const CRYPTO_ERRORS: u64 = 0x100;

/// A failure between peers. The affected stream is unusable; other streams are not affected.
#[derive(Debug, Error)]
pub enum TransportError {
    /// The key file cannot be used. Nothing was started.
    #[error(transparent)]
    Key(Box<Diagnostic>),
    /// The endpoint could not be created. Nothing was started.
    #[error("cannot listen on {addr}: {reason}")]
    Bind { addr: SocketAddr, reason: String },
    /// One side does not trust the other's certificate.
    #[error("the cluster key of {addr} does not match this peer's key")]
    KeyMismatch { addr: SocketAddr },
    /// The stream was refused, by either the other peer or this peer.
    #[error("{addr} refused the connection: {text}")]
    Refused {
        addr: SocketAddr,
        /// Error code of the refusal, `PEERnnnn`.
        code: ErrorCode,
        /// Human-readable reason for the refusal.
        text: String,
    },
    /// The other peer is revoked. The connection to it is closed.
    #[error("the peer at {addr} is revoked")]
    Revoked { addr: SocketAddr },
    /// The certificate is signed by the cluster's CA but contains no node ID.
    #[error("the certificate of {addr} has no node id")]
    Nameless { addr: SocketAddr },
    /// No answer in time. The next attempt makes a new connection.
    #[error("{addr} did not answer within {after:?}")]
    TimedOut { addr: SocketAddr, after: Duration },
    #[error("connection to {addr} was lost: {reason}")]
    Lost { addr: SocketAddr, reason: String },
    /// The stream ended cleanly where a message was expected.
    #[error("the peer at {addr} closed the stream")]
    Ended { addr: SocketAddr, expected: &'static str },
    /// Invalid data, or data too large to send.
    #[error("cannot exchange data with {addr}")]
    Wire { addr: SocketAddr, source: WireError },
    /// This endpoint is shut down.
    #[error("this peer is leaving")]
    ShutDown,
}

impl From<TransportError> for Diagnostic {
    fn from(error: TransportError) -> Self {
        error.diagnostic()
    }
}

impl TransportError {
    pub(crate) fn lost(addr: SocketAddr, reason: impl ToString) -> Self {
        Self::Lost {
            addr,
            reason: reason.to_string(),
        }
    }

    pub fn from_connection(addr: SocketAddr, error: &quinn::ConnectionError) -> Self {
        use quinn::ConnectionError as Cause;
        let code = match error {
            Cause::TransportError(error) => u64::from(error.code),
            Cause::ConnectionClosed(close) => u64::from(close.error_code),
            _ => 0,
        };
        if CERTIFICATE_ALERTS.iter().any(|alert| code == CRYPTO_ERRORS + alert) {
            return Self::KeyMismatch { addr };
        }
        match error {
            Cause::ApplicationClosed(close) if [CLOSED_AS_REVOKED, CLOSED_AS_REINSTATED].contains(&close.error_code) => {
                Self::Refused {
                    addr,
                    code: ErrorCode::PeerRevoked,
                    text: "the cluster has revoked the connecting peer".to_owned(),
                }
            }
            Cause::LocallyClosed => Self::Lost {
                addr,
                reason:
                    "this peer closed the connection, either because this peer is leaving or because the other peer was revoked"
                        .to_owned(),
            },
            _ => Self::Lost {
                addr,
                reason: error.to_string(),
            },
        }
    }

    /// Returns whether a new connection might succeed where this one failed.
    pub fn is_connection_lost(&self) -> bool {
        matches!(self, Self::TimedOut { .. } | Self::Lost { .. } | Self::Ended { .. })
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Key(_) => Disposition::Fatal,
            Self::Bind { .. } | Self::KeyMismatch { .. } | Self::Refused { .. } | Self::Nameless { .. } => Disposition::Replace,
            Self::Wire { source, .. } => source.disposition(),
            Self::TimedOut { .. } | Self::Lost { .. } | Self::Ended { .. } | Self::Revoked { .. } | Self::ShutDown => {
                Disposition::Retry
            }
        }
    }

    pub fn diagnostic(&self) -> Diagnostic {
        let peer = |addr: &SocketAddr| format!("peer {addr}");
        match self {
            Self::Key(fault) => Diagnostic::clone(fault),
            Self::Bind { addr, reason } => Diagnostic::new(
                ErrorCode::PeerPortUnavailable,
                format!("listen.peer {addr}"),
                reason,
                "a port of this host that is free for both UDP and TCP",
                BIND_FIX,
            ),
            Self::KeyMismatch { addr } => Diagnostic::new(
                ErrorCode::ClusterKeyMismatch,
                peer(addr),
                "key does not match",
                "the same cluster.key on both peers",
                KEY_FIX,
            ),
            Self::Refused { addr, code, text } => refusal(peer(addr), *code, text),
            Self::Revoked { addr } => refusal(peer(addr), ErrorCode::PeerRevoked, "the peer is revoked"),
            Self::Nameless { addr } => Diagnostic::new(
                ErrorCode::PeerIdentityMismatch,
                peer(addr),
                "a certificate without a node id",
                "a certificate generated by the peer",
                "run the same build of peer on that host",
            ),
            Self::TimedOut { addr, after } => Diagnostic::new(
                ErrorCode::PeerConnectionLost,
                peer(addr),
                format!("no answer within {} ms", after.as_millis()),
                "an answer",
                "check that the peer is running and that its port is open for UDP or TCP",
            ),
            Self::Lost { addr, reason } => Diagnostic::new(
                ErrorCode::PeerConnectionLost,
                peer(addr),
                reason,
                "an open connection",
                "check the log of that peer",
            ),
            Self::Ended { addr, expected } => Diagnostic::new(
                ErrorCode::PeerConnectionLost,
                peer(addr),
                "the end of the stream",
                *expected,
                "check the log of that peer",
            ),
            Self::Wire { addr, source } => Diagnostic::new(
                ErrorCode::MalformedPeerMessage,
                peer(addr),
                source.to_string(),
                "a frame in this build's format",
                "run the same build of peer on both hosts",
            ),
            Self::ShutDown => Diagnostic::new(
                ErrorCode::PeerConnectionLost,
                "this peer",
                "the peer is shutting down",
                "a running peer",
                "restart the peer",
            ),
        }
    }
}

const BIND_FIX: &str =
    "set listen.peer or --listen to an address of this host with a free port, or stop the process that uses the port";
const KEY_FIX: &str = "copy cluster.key from a cluster member to this peer, and restart this peer";

/// Returns the fault with which a peer exits after learning that it is revoked.
pub fn own_revocation() -> Diagnostic {
    refusal(
        "this peer".into(),
        ErrorCode::PeerRevoked,
        "the cluster has revoked this peer",
    )
}

fn refusal(object: String, code: ErrorCode, text: &str) -> Diagnostic {
    let (expected, fix) = match code {
        ErrorCode::ClusterKeyMismatch => ("the same cluster.key on both peers", KEY_FIX),
        ErrorCode::ClusterNameMismatch => ("the same cluster.name on both peers", "set cluster.name, or remove the seed"),
        ErrorCode::WireVersionMismatch => (
            "the same wire version on both peers",
            "run the same build of peer on both hosts",
        ),
        ErrorCode::PeerIdentityMismatch => ("the node id in the peer's certificate", "give each peer its own data_dir"),
        ErrorCode::PeerRevoked => (
            "a peer that is not revoked",
            "run `peer cluster audit` on a member to see who revoked the peer and why; `peer node revoke \
             NAME --undo` readmits it",
        ),
        _ => {
            return Diagnostic::new(
                ErrorCode::PeerRefused,
                object,
                text,
                "an accepted connection",
                "check the log of that peer",
            );
        }
    };
    Diagnostic::new(code, object, text, expected, fix)
}

impl From<TransportError> for FlowError {
    fn from(error: TransportError) -> Self {
        let Diagnostic { code, object, fix, .. } = error.diagnostic();
        Self::Link {
            diagnostic: Box::new(Diagnostic::stating(code, object, error.to_string(), fix)),
            disposition: error.disposition(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr() -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 7420))
    }

    #[test]
    fn refusal_keeps_error_code() {
        let refused = |code: ErrorCode| TransportError::Refused {
            addr: addr(),
            code,
            text: "no".into(),
        };
        for code in [
            ErrorCode::ClusterKeyMismatch,
            ErrorCode::ClusterNameMismatch,
            ErrorCode::WireVersionMismatch,
            ErrorCode::PeerIdentityMismatch,
        ] {
            assert_eq!(refused(code).diagnostic().code, code);
        }
        assert_eq!(refused(ErrorCode::Unknown(9999)).diagnostic().code, ErrorCode::PeerRefused);
    }

    #[test]
    fn connection_loss_is_retried_but_key_mismatch_is_not() {
        let lost = TransportError::from_connection(addr(), &quinn::ConnectionError::Reset);
        assert!(lost.is_connection_lost());
        assert_eq!(lost.disposition(), Disposition::Retry);
        let foreign = TransportError::KeyMismatch { addr: addr() };
        assert!(!foreign.is_connection_lost());
        assert_eq!(foreign.disposition(), Disposition::Replace);
        assert!(foreign.diagnostic().to_string().contains("key does not match"));
    }
}
