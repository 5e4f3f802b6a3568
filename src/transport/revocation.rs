//! Refuses the connections of revoked peers, and closes those that are open when a peer is revoked.
//!
//! `accept` passes every incoming connection through the filter, `hello` the connection of every outgoing stream. The list comes from `actors::access`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use quinn::{Connection, ConnectionError};
use tokio_util::sync::CancellationToken;

use crate::core::access::revocation::RevocationList;
use crate::core::ids::NodeId;
use crate::transport::error::{CLOSED_AS_REVOKED, TransportError};
use crate::transport::key::{node_id_in, peer_name_in};
use crate::transport::tls::{chain_of, peer_of};

/// The revocation list of one endpoint, and the connections that it applies to. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct RevocationFilter(Arc<Mutex<FilterState>>);

#[derive(Debug, Default)]
struct FilterState {
    list: RevocationList,
    /// One entry for each incoming connection and each outgoing stream. They are weak, since a connection closes when its last handle is dropped.
    admitted: Vec<Weak<Connection>>,
    /// Cancelled once a member has refused this peer as revoked.
    shut_out: CancellationToken,
}

impl RevocationFilter {
    pub fn list(&self) -> RevocationList {
        self.state().list.clone()
    }

    /// Puts another list in force, for the open connections too.
    pub fn set_list(&self, list: RevocationList) {
        let mut state = self.state();
        for connection in state.admitted.iter().filter_map(Weak::upgrade) {
            close_if_revoked(&connection, &list);
        }
        state.list = list;
    }

    /// Returns the names in the peer keys with which these nodes are connected. A peer may tell another name by gossip, but not here.
    pub fn key_names(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<String> {
        let open: Vec<Arc<Connection>> = self.state().admitted.iter().filter_map(Weak::upgrade).collect();
        let of_nodes = open
            .iter()
            .filter(|connection| peer_of(connection).is_ok_and(|node| nodes.contains(&node)));
        // In a chain of two the second certificate was verified. A longer one may hold those of innocent peers.
        let chains = of_nodes
            .map(|connection| chain_of(connection))
            .filter(|chain| chain.len() == 2);
        chains.filter_map(|chain| peer_name_in(&chain[1])).collect()
    }

    /// Returns once this peer knows that it is revoked itself.
    pub async fn shut_out(&self) {
        let shut_out = self.state().shut_out.clone();
        shut_out.cancelled().await;
    }

    /// Looks at why a connection has ended. The word of a revoked peer does not count.
    pub(super) fn note_end(&self, connection: &Connection) {
        let state = self.state();
        let is_refusal = matches!(connection.close_reason(), Some(ConnectionError::ApplicationClosed(close)) if close.error_code == CLOSED_AS_REVOKED);
        if is_refusal && !close_if_revoked(connection, &state.list) {
            state.shut_out.cancel();
        }
    }

    /// Lets a connection be used. A later revocation closes it, as long as the returned handle is kept.
    ///
    /// # Errors
    /// [`TransportError::Revoked`]; the connection is closed.
    pub(super) fn admit(&self, connection: Connection) -> Result<Arc<Connection>, TransportError> {
        let mut state = self.state();
        if close_if_revoked(&connection, &state.list) {
            let addr = connection.remote_address();
            return Err(TransportError::Revoked { addr });
        }
        let connection = Arc::new(connection);
        state.admitted.retain(|admitted| admitted.strong_count() > 0);
        state.admitted.push(Arc::downgrade(&connection));
        Ok(connection)
    }

    fn state(&self) -> MutexGuard<'_, FilterState> {
        // Each field is valid at every step, so a panic leaves nothing half done.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether the other end is revoked. Every certificate that it showed counts, since it chooses their order.
fn close_if_revoked(connection: &Connection, list: &RevocationList) -> bool {
    let is_revoked = !list.is_empty()
        && chain_of(connection).iter().any(|certificate| {
            peer_name_in(certificate).is_some_and(|name| list.has_name(&name))
                || node_id_in(certificate).is_some_and(|node| list.has_node(&node))
        });
    if is_revoked {
        connection.close(CLOSED_AS_REVOKED, b"revoked");
    }
    is_revoked
}
