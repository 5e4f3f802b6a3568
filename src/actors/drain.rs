//! This peer's drain state (stored on disk and published by gossip), and any pending request to leave the cluster or restart.
//!
//! `peer node drain`, `undrain` and `leave` set this state, directly or through another peer. This module does not move tasks
//! itself. Placement stops the sinks of a draining peer, and a sink whose source task runs on a draining peer moves that task
//! elsewhere.

use std::sync::Arc;
use std::time::Duration;

use peer_cluster::membership::member::require_link;
use peer_flow::disk::StoreError;
use peer_flow::join::unwrap_join;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::NodeId;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::actors::peer_context::PeerContext;
use crate::gossip::keys::{Departure, Fact};
use crate::store::database::Store;
use crate::transport::message::{Request, Response};

/// Maximum wait for a published fact to appear in this peer's own roster entry. It normally takes milliseconds.
const SHOWN_MAX: Duration = Duration::from_secs(2);

/// Timeout for a drain or leave request to another peer. Within this time, that peer must store its drain state or begin to
/// leave.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// The drain and leave state of this peer. Clones share it.
#[derive(Clone)]
pub struct Drain {
    me: PeerContext,
    store: Arc<Store>,
    leaving: watch::Sender<Option<Departure>>,
    /// Locked during a change, so that the stored state and the published state stay consistent.
    change: Arc<Mutex<()>>,
}

impl Drain {
    /// Creates the drain state, backed by `store`. Nothing is published until `restore` is called.
    pub fn new(me: PeerContext, store: Arc<Store>) -> Self {
        Self {
            me,
            store,
            leaving: watch::Sender::new(None),
            change: Arc::default(),
        }
    }

    /// Publishes the drain state stored before the last restart, and waits until it appears in the roster. Must complete before
    /// any task starts.
    pub async fn restore(&self) -> Result<(), StoreError> {
        if !self.store.is_draining()? {
            return Ok(());
        }
        info!("this peer is still draining; run `peer node undrain` to let it accept tasks again");
        self.me.publish(&Fact::Draining(true));
        let mut roster = self.me.roster();
        let shown = roster.wait_for(|roster| roster.iter().any(|member| member.is_self && member.is_draining));
        if !timeout(SHOWN_MAX, shown).await.is_ok_and(|shown| shown.is_ok()) {
            warn!("the local member list does not yet show this peer as draining");
        }
        Ok(())
    }

    /// Stores and publishes whether this peer is draining. Returns false if the state is unchanged.
    ///
    /// # Errors
    /// The disk write failed. The state is unchanged.
    pub async fn set(&self, is_draining: bool) -> Result<bool, Diagnostic> {
        let _change = self.change.lock().await;
        let store = Arc::clone(&self.store);
        let stored = spawn_blocking(move || store.set_draining(is_draining)).await;
        let is_changed = unwrap_join(stored).map_err(|error| error.diagnostic())?;
        // A peer that is leaving permanently keeps draining, even after `peer node undrain`.
        let is_leaving = *self.leaving.borrow() == Some(Departure::Permanent);
        self.me.publish(&Fact::Draining(is_draining || is_leaving));
        info!(is_draining, is_changed, "received a drain or undrain request");
        Ok(is_changed)
    }

    /// Requests a shutdown of this process. A peer that leaves permanently hands over its tasks first, and accepts tasks again if
    /// it is started later. A peer that restarts keeps its tasks. Only the first request takes effect; later calls return false.
    pub fn leave(&self, leaving: Departure) -> bool {
        let is_first = self.leaving.send_if_modified(|asked| {
            let is_first = asked.is_none();
            *asked = asked.or(Some(leaving));
            is_first
        });
        if is_first && leaving == Departure::Permanent {
            self.me.publish(&Fact::Draining(true));
        }
        is_first
    }

    /// Drains or undrains `peer`, which may be this peer. Returns false if the state is unchanged.
    ///
    /// # Errors
    /// Fails if the peer rejects the request, in which case nothing changed. Also fails if the peer does not respond, in which
    /// case the outcome is unknown.
    pub async fn set_on_peer(&self, peer: &NodeId, is_draining: bool) -> Result<bool, Diagnostic> {
        if self.me.is_self(peer) {
            return self.set(is_draining).await;
        }
        self.send_request(peer, &Request::Drain { is_draining }).await
    }

    /// Asks `peer`, which may be this peer, to shut down. See [`Self::leave`].
    ///
    /// # Errors
    /// The peer did not respond, so the outcome is unknown.
    pub async fn leave_on_peer(&self, peer: &NodeId, is_restart: bool) -> Result<bool, Diagnostic> {
        if self.me.is_self(peer) {
            return Ok(self.leave(Departure::of(is_restart)));
        }
        self.send_request(peer, &Request::Leave { is_restart }).await
    }

    /// Sends a drain, undrain or leave request to another peer. Returns false if that peer was already in the requested state.
    async fn send_request(&self, peer: &NodeId, order: &Request) -> Result<bool, Diagnostic> {
        let silent = |found: &str| {
            let fix = "check `peer members` to see whether the command took effect; it is safe to repeat";
            Diagnostic::new(
                ErrorCode::DrainUnanswered,
                format!("peer {peer}"),
                found,
                "an answer to drain, undrain or leave",
                fix,
            )
        };
        require_link(&self.me.view().roster, peer)?;
        let address = self
            .me
            .address_of(peer)
            .ok_or_else(|| silent("the peer's address is unknown"))?;
        match timeout(REQUEST_TIMEOUT, self.me.endpoint().request(address, order)).await {
            Ok(Ok(Response::Drained { is_changed } | Response::Leaves { is_changed })) => Ok(is_changed),
            Ok(Ok(Response::Refused(fault))) => Err(fault.into_inner()),
            Ok(Ok(_)) => Err(silent("an unexpected response")),
            Ok(Err(error)) => Err(silent(&error.to_string())),
            Err(_) => Err(silent(&format!("no answer within {} s", REQUEST_TIMEOUT.as_secs()))),
        }
    }

    /// Waits until this peer is asked to leave, and returns whether it leaves permanently or for a restart.
    pub async fn leave_requested(&self) -> Departure {
        let mut asked = self.leaving.subscribe();
        let seen = asked.wait_for(Option::is_some).await.map(|asked| *asked);
        seen.ok().flatten().expect("the sender is this value's own")
    }
}
