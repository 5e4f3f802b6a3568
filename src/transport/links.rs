//! The open connections of this peer, whichever side dialed them.
//!
//! Both ends can open streams on a connection, so a peer that accepts no connections is reached through one that it dialed.
//! Connections are therefore found by the node ID in their certificate. An address is only where to dial: peers behind different
//! NAT gateways may have the same address.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use peer_replication::ids::NodeId;
use quinn::Connection;
use tokio_util::sync::DropGuard;

/// Where to open a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The address to dial if there is no connection.
    pub addr: SocketAddr,
    /// The peer that must answer. `None` accepts any member at `addr`, as is needed for a seed.
    pub peer: Option<NodeId>,
}

impl Destination {
    pub fn peer(peer: NodeId, addr: SocketAddr) -> Self {
        Self { addr, peer: Some(peer) }
    }

    pub(super) fn accepts(&self, peer: &NodeId) -> bool {
        self.peer.as_ref().is_none_or(|wanted| wanted == peer)
    }
}

impl From<SocketAddr> for Destination {
    fn from(addr: SocketAddr) -> Self {
        Self { addr, peer: None }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}

/// Which side dialed a connection.
#[derive(Debug)]
pub(super) enum LinkOrigin {
    Accepted,
    Dialed {
        addr: SocketAddr,
        /// Dropping this stops the task that accepts streams, so that the connection closes with its last stream.
        _accepting: DropGuard,
    },
}

/// The open connections. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Links(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Oldest first.
    open: Vec<Link>,
    dial_locks: HashMap<SocketAddr, Weak<tokio::sync::Mutex<()>>>,
}

#[derive(Debug)]
struct Link {
    peer: NodeId,
    connection: Connection,
    origin: LinkOrigin,
    /// Whether this peer opens no further streams on the connection.
    is_retired: bool,
    /// The number of acknowledgements and keep-alives received at the last call of `Links::take_heard`.
    frames_seen: u64,
}

impl Link {
    fn is_dialed_at(&self, wanted: SocketAddr) -> bool {
        matches!(self.origin, LinkOrigin::Dialed { addr, .. } if addr == wanted)
    }
}

impl Links {
    pub(super) fn add(&self, peer: NodeId, connection: Connection, origin: LinkOrigin) {
        let open = &mut self.state().open;
        if let LinkOrigin::Dialed { addr, .. } = origin {
            open.retain(|replaced| !replaced.is_dialed_at(addr));
        }
        open.push(Link {
            peer,
            connection,
            origin,
            is_retired: false,
            frames_seen: 0,
        });
    }

    /// Returns the connection that was dialed at the destination's address, or else the newest connection with its peer.
    pub(super) fn find(&self, to: &Destination) -> Option<Connection> {
        let state = self.state();
        let dialed = |link: &&Link| link.is_dialed_at(to.addr) && to.accepts(&link.peer);
        let of_peer = |link: &&Link| to.peer.as_ref() == Some(&link.peer);
        let usable = || state.open.iter().filter(|link| !link.is_retired);
        let found = usable().find(dialed).or_else(|| usable().rfind(of_peer));
        found.map(|link| link.connection.clone())
    }

    /// Returns the connection that was dialed at an address, and the peer that answered.
    pub(super) fn dialed_at(&self, addr: SocketAddr) -> Option<(NodeId, Connection)> {
        let state = self.state();
        let link = state.open.iter().find(|link| link.is_dialed_at(addr) && !link.is_retired)?;
        Some((link.peer.clone(), link.connection.clone()))
    }

    /// Returns the lock that makes concurrent callers for one address share a connection.
    pub(super) fn dial_lock(&self, addr: SocketAddr) -> Arc<tokio::sync::Mutex<()>> {
        let locks = &mut self.state().dial_locks;
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&addr).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(addr, Arc::downgrade(&lock));
        lock
    }

    /// Makes the next stream dial again. The connection may only be slow, so it keeps its streams, and accepts new ones until it
    /// is replaced. An accepted connection is not retired, because only the other side can replace it.
    pub(super) fn retire(&self, connection: &Connection) {
        for link in &mut self.state().open {
            let is_dialed = matches!(link.origin, LinkOrigin::Dialed { .. });
            link.is_retired |= is_dialed && link.connection.stable_id() == connection.stable_id();
        }
    }

    /// Returns the peers that sent an acknowledgement or a keep-alive since the last call.
    pub(super) fn take_heard(&self) -> BTreeSet<NodeId> {
        let mut heard = BTreeSet::new();
        for link in &mut self.state().open {
            let received = link.connection.stats().frame_rx;
            let frames = received.acks + received.ping;
            if std::mem::replace(&mut link.frames_seen, frames) != frames {
                heard.insert(link.peer.clone());
            }
        }
        heard
    }

    /// Returns whether there are connections with a peer, and that peer dialed all of them.
    pub(super) fn is_inbound_only(&self, peer: &NodeId) -> bool {
        let state = self.state();
        let mut links = state.open.iter().filter(|link| link.peer == *peer).peekable();
        links.peek().is_some() && links.all(|link| matches!(link.origin, LinkOrigin::Accepted))
    }

    /// Returns the addresses to which the connections currently send.
    pub(super) fn remote_addresses(&self) -> HashSet<SocketAddr> {
        self.state()
            .open
            .iter()
            .map(|link| link.connection.remote_address())
            .collect()
    }

    /// Locks the state, and removes the connections that have closed.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock();
        state.open.retain(|link| link.connection.close_reason().is_none());
        state
    }
}
