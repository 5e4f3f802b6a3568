//! The first exchange on every stream, which identifies and admits the other peer.
//!
//! `endpoint` sends the hello on outgoing streams, and `accept` answers it on incoming streams. TLS has already proved that the
//! other end has the cluster key. This module checks the cluster name, the wire version, and that the node id matches the
//! certificate.

use std::net::SocketAddr;

use peer_replication::diagnostic::ErrorCode;
use peer_replication::ids::NodeId;
use quinn::Connection;

use crate::transport::error::TransportError;
use crate::transport::message::{Hello, HelloResponse, StreamKind};
use crate::transport::revocation::RevocationFilter;
use crate::transport::stream::Stream;
use crate::transport::tls::peer_of;

/// This peer's identity and settings for the hello exchange.
#[derive(Clone, Debug)]
pub struct LocalIdentity {
    pub node_id: NodeId,
    pub cluster_name: String,
    pub wire_version: u32,
    /// Maximum unacknowledged bytes that a connection buffers.
    pub send_window_max: u64,
    /// Filter that refuses revoked peers.
    pub revocations: RevocationFilter,
}

/// Why a stream is refused. The reason is sent to the other side and logged by this peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloRefusal {
    /// `PEERnnnn`.
    pub code: ErrorCode,
    /// Human-readable reason. Both sides log it, so it includes both values.
    pub text: String,
}

/// Opens a stream on a connection and introduces this peer.
///
/// # Errors
/// The other side's refusal, or a lost connection; nothing is left open.
pub async fn greet(connection: &Connection, local: &LocalIdentity, kind: StreamKind) -> Result<Stream, TransportError> {
    let addr = connection.remote_address();
    let opened = greet_on(connection, local, kind, addr).await;
    local.revocations.on_close(connection);
    // In TLS 1.3, the server rejects our certificate only after our side of the handshake has finished. The rejection then looks
    // like a lost connection, and only the close reason shows the real cause.
    match (opened, connection.close_reason()) {
        (Err(error), Some(reason)) if error.is_connection_lost() => Err(TransportError::from_connection(addr, &reason)),
        (opened, _) => opened,
    }
}

async fn greet_on(
    connection: &Connection,
    local: &LocalIdentity,
    kind: StreamKind,
    addr: SocketAddr,
) -> Result<Stream, TransportError> {
    let peer = peer_of(connection)?;
    let connection = local.revocations.admit(connection.clone())?;
    let opened = connection.open_bi().await;
    let halves = opened.map_err(|error| TransportError::from_connection(addr, &error))?;
    let mut stream = Stream::new(halves, connection, local.send_window_max, peer);
    // Rows flow only toward the side that opened a subscription. That side sends credit, which must not wait behind other jobs' rows.
    let sent_as = if kind == StreamKind::Subscribe {
        StreamKind::Control
    } else {
        kind
    };
    stream.set_priority(priority(sent_as));
    let LocalIdentity {
        node_id,
        cluster_name,
        wire_version,
        ..
    } = local.clone();
    stream
        .send(&Hello {
            wire_version,
            cluster_name,
            node_id,
            kind,
        })
        .await?;
    match stream.recv::<HelloResponse>().await? {
        HelloResponse::Accepted => Ok(stream),
        HelloResponse::Refused { code, text } => {
            let code = code.parse().unwrap_or(ErrorCode::PeerRefused);
            Err(TransportError::Refused { addr, code, text })
        }
    }
}

/// Returns a stream's send priority. Batches of changes have the lowest, so that they cannot delay gossip and make this peer look
/// dead.
pub(super) fn priority(kind: StreamKind) -> i32 {
    match kind {
        StreamKind::Subscribe => 0,
        StreamKind::TableSync => 1,
        StreamKind::Gossip | StreamKind::Control => 2,
    }
}

/// Decides whether a peer with this hello, whose certificate names `certified`, may use the stream.
///
/// # Errors
/// The reason for the refusal.
pub fn validate(local: &LocalIdentity, hello: &Hello, certified: &NodeId) -> Result<(), HelloRefusal> {
    let theirs = hello.wire_version;
    let ours = local.wire_version;
    if theirs != ours {
        let text = format!(
            "wire version is {theirs} at peer `{}`, {ours} at peer `{}`",
            hello.node_id, local.node_id
        );
        return Err(HelloRefusal {
            code: ErrorCode::WireVersionMismatch,
            text,
        });
    }
    let theirs = &hello.cluster_name;
    let ours = &local.cluster_name;
    if theirs != ours {
        let text = format!(
            "cluster name is `{theirs}` at peer `{}`, `{ours}` at peer `{}`",
            hello.node_id, local.node_id
        );
        return Err(HelloRefusal {
            code: ErrorCode::ClusterNameMismatch,
            text,
        });
    }
    if hello.node_id != *certified {
        let text = format!("node id is `{}`, but the peer's certificate has `{certified}`", hello.node_id);
        return Err(HelloRefusal {
            code: ErrorCode::PeerIdentityMismatch,
            text,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local() -> LocalIdentity {
        LocalIdentity {
            node_id: NodeId("here".into()),
            cluster_name: "prod".into(),
            wire_version: 1,
            send_window_max: 1 << 20,
            revocations: RevocationFilter::default(),
        }
    }

    fn hello() -> Hello {
        Hello {
            wire_version: 1,
            cluster_name: "prod".into(),
            node_id: NodeId("there".into()),
            kind: StreamKind::Control,
        }
    }

    fn refused(hello: &Hello) -> HelloRefusal {
        validate(&local(), hello, &NodeId("there".into())).expect_err("refused")
    }

    #[test]
    fn accepts_peer_of_same_cluster() {
        assert_eq!(validate(&local(), &hello(), &NodeId("there".into())), Ok(()));
    }

    #[test]
    fn mismatch_error_shows_both_values() {
        let name = refused(&Hello {
            cluster_name: "test".into(),
            ..hello()
        });
        assert_eq!(name.code, ErrorCode::ClusterNameMismatch);
        assert!(name.text.contains("`test`") && name.text.contains("`prod`"), "{}", name.text);
        let version = refused(&Hello {
            wire_version: 2,
            ..hello()
        });
        assert_eq!(version.code, ErrorCode::WireVersionMismatch);
        assert!(
            version.text.contains("is 2 at") && version.text.contains("1 at"),
            "{}",
            version.text
        );
        assert_eq!(
            refused(&Hello {
                node_id: NodeId("else".into()),
                ..hello()
            })
            .code,
            ErrorCode::PeerIdentityMismatch
        );
    }

    #[test]
    fn version_is_checked_first() {
        let all_wrong = Hello {
            wire_version: 2,
            cluster_name: "test".into(),
            ..hello()
        };
        assert_eq!(refused(&all_wrong).code, ErrorCode::WireVersionMismatch);
    }
}
