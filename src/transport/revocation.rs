//! Refuses the connections of revoked peers, and closes those that are open when a peer is revoked.
//!
//! `accept` passes every connection through the filter, and `hello` does the same for the connection of every outgoing
//! stream. The list comes from `actors::access`.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use peer_cluster::access::{Introducer, RevocationList};
use peer_replication::ids::NodeId;
use peer_replication::text::Label;
use quinn::{Connection, ConnectionError};
use tokio_util::sync::CancellationToken;

use crate::transport::error::{CLOSED_AS_REINSTATED, CLOSED_AS_REVOKED, TransportError};
use crate::transport::key::{node_id_in, peer_name_in};
use crate::transport::tls::{chain_of, peer_of};

/// The revocation list of one endpoint, and the connections that it applies to. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct RevocationFilter(Arc<Mutex<FilterState>>);

#[derive(Debug, Default)]
struct FilterState {
    list: RevocationList,
    /// One entry for each connection and each outgoing stream. The references are weak, because a connection closes when
    /// its last handle is dropped.
    admitted: Vec<Weak<Connection>>,
    /// Cancelled when another member refuses this peer because it is revoked.
    revoked: CancellationToken,
}

impl RevocationFilter {
    pub fn list(&self) -> RevocationList {
        self.0.lock().list.clone()
    }

    /// Replaces the revocation list, and closes the open connections of revoked peers.
    pub fn set_list(&self, list: RevocationList) {
        let mut state = self.0.lock();
        for connection in state.admitted.iter().filter_map(Weak::upgrade) {
            close_if_revoked(&connection, &list);
        }
        state.list = list;
    }

    /// Returns the peer names in the peer keys that these nodes used to connect. Unlike names in gossip, these cannot be forged.
    pub fn key_names(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<String> {
        let open: Vec<Arc<Connection>> = self.0.lock().admitted.iter().filter_map(Weak::upgrade).collect();
        let of_nodes = open
            .iter()
            .filter(|connection| peer_of(connection).is_ok_and(|node| nodes.contains(&node)));
        // Use only chains of exactly two certificates, because TLS has then verified that the second issued the first. A longer
        // chain may include other peers' certificates.
        let chains = of_nodes
            .map(|connection| chain_of(connection))
            .filter(|chain| chain.len() == 2);
        chains.filter_map(|chain| peer_name_in(&chain[1])).collect()
    }

    /// Waits until this peer learns that it has been revoked.
    pub async fn revoked(&self) {
        let revoked = self.0.lock().revoked.clone();
        revoked.cancelled().await;
    }

    /// Signals `revoked` if the other end closed the connection because this peer is revoked. This is ignored if the other end
    /// is itself revoked, because a revoked peer could otherwise shut down cluster members.
    pub(super) fn on_close(&self, connection: &Connection) {
        let state = self.0.lock();
        let is_refusal = matches!(connection.close_reason(), Some(ConnectionError::ApplicationClosed(close)) if close.error_code == CLOSED_AS_REVOKED);
        if is_refusal && !close_if_revoked(connection, &state.list) {
            state.revoked.cancel();
        }
    }

    /// Admits a connection. As long as the returned handle is kept, a later revocation closes the connection.
    ///
    /// # Errors
    /// [`TransportError::Revoked`]; the connection is closed.
    pub(super) fn admit(&self, connection: Connection) -> Result<Arc<Connection>, TransportError> {
        let mut state = self.0.lock();
        if close_if_revoked(&connection, &state.list) {
            let addr = connection.remote_address();
            return Err(TransportError::Revoked { addr });
        }
        let connection = Arc::new(connection);
        state.admitted.retain(|admitted| admitted.strong_count() > 0);
        state.admitted.push(Arc::downgrade(&connection));
        Ok(connection)
    }
}

/// Identifies the key of the other end. Returns `None` for a chain that no peer sends. TLS ignores superfluous certificates, so
/// the other end could put any name in them.
pub(super) fn introducer_of(connection: &Connection) -> Option<Introducer> {
    match chain_of(connection).as_slice() {
        [leaf] => Label::parse(&node_id_in(leaf)?.0).map(Introducer::Node),
        [_, issuer] => Label::parse(&peer_name_in(issuer)?).map(Introducer::Key),
        _ => None,
    }
}

/// Closes the connection and returns true if the other end is revoked. All certificates in its chain are checked, because the
/// other end controls their order.
fn close_if_revoked(connection: &Connection, list: &RevocationList) -> bool {
    let is_in = |list: &RevocationList| {
        chain_of(connection).iter().any(|certificate| {
            peer_name_in(certificate).is_some_and(|name| list.has_name(&name))
                || node_id_in(certificate).is_some_and(|node| list.has_node(&node))
        })
    };
    let is_revoked = !list.is_empty() && is_in(list);
    if is_revoked {
        let is_final = is_in(&list.without_reinstated());
        connection.close(if is_final { CLOSED_AS_REVOKED } else { CLOSED_AS_REINSTATED }, b"revoked");
    }
    is_revoked
}
