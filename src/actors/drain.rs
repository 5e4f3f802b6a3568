//! Whether this peer is draining (kept on disk, published by gossip), and whether it is to leave, for good or for a restart.
//!
//! `peer drain`, `undrain` and `leave` set this state, here or through another peer. This module moves no task: placement stops
//! the sinks of a peer that is no longer eligible, and sinks elsewhere choose another peer for their source tasks.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::actors::peer_context::PeerContext;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::NodeId;
use crate::flow::join::joined;
use crate::gossip::keys::{Fact, Leaving};
use crate::store::database::Store;
use crate::store::error::StoreError;
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// How long this peer's roster entry may take to show a published fact. It normally takes milliseconds.
const SHOWN_MAX: Duration = Duration::from_secs(2);

/// How long another peer may take to carry out an order: to keep on its disk that it drains, or to begin to leave.
const ORDER_TIME_MAX: Duration = Duration::from_secs(4);

/// The drain and leave state of this peer. Clones share it.
#[derive(Clone)]
pub struct Drain {
    me: PeerContext,
    store: Arc<Store>,
    leaving: watch::Sender<Option<Leaving>>,
    /// Held during a change, so that disk and gossip change together.
    change: Arc<Mutex<()>>,
}

impl Drain {
    /// Creates the state on top of `store`. Nothing is published until `restore`.
    pub fn new(me: PeerContext, store: Arc<Store>) -> Self {
        Self {
            me,
            store,
            leaving: watch::Sender::new(None),
            change: Arc::default(),
        }
    }

    /// Publishes the drain state that an earlier process stored, and waits until the roster shows it. No task may start before
    /// that.
    pub async fn restore(&self) -> Result<(), StoreError> {
        if !self.store.is_draining()? {
            return Ok(());
        }
        info!("this peer still drains; `peer undrain` ends that");
        self.me.publish(&Fact::Draining(true));
        let mut roster = self.me.roster();
        let shown = roster.wait_for(|roster| roster.iter().any(|member| member.is_self && member.is_draining));
        if !timeout(SHOWN_MAX, shown).await.is_ok_and(|shown| shown.is_ok()) {
            warn!("the own roster does not show yet that this peer drains");
        }
        Ok(())
    }

    /// Stores and publishes whether this peer drains. Returns false if that was its state already.
    ///
    /// # Errors
    /// The disk refused; nothing changed.
    pub async fn set(&self, is_draining: bool) -> Result<bool, Fault> {
        let _change = self.change.lock().await;
        let store = Arc::clone(&self.store);
        let stored = spawn_blocking(move || store.set_draining(is_draining)).await;
        let is_changed = joined(stored).map_err(|error| error.fault())?;
        // A peer that leaves for good keeps draining, even after an undrain.
        let is_leaving = *self.leaving.borrow() == Some(Leaving::ForGood);
        self.me.publish(&Fact::Draining(is_draining || is_leaving));
        info!(is_draining, is_changed, "ordered to drain or to take tasks again");
        Ok(is_changed)
    }

    /// Asks this process to end soon. If it leaves for good, it hands its tasks over first, and its next start takes tasks again.
    /// If it restarts, its tasks wait for it. Only the first request counts: a later one returns false.
    pub fn leave(&self, leaving: Leaving) -> bool {
        let is_first = self.leaving.send_if_modified(|asked| {
            let is_first = asked.is_none();
            *asked = asked.or(Some(leaving));
            is_first
        });
        if is_first && leaving == Leaving::ForGood {
            self.me.publish(&Fact::Draining(true));
        }
        is_first
    }

    /// Lets any peer give its tasks away, or take tasks again; returns false if it was so already.
    ///
    /// # Errors
    /// It refused, and nothing changed; or it did not answer, and that is not known.
    pub async fn set_at(&self, peer: &NodeId, is_draining: bool) -> Result<bool, Fault> {
        if self.me.is_self(peer) {
            return self.set(is_draining).await;
        }
        self.order(peer, &Request::Drain { is_draining }).await
    }

    /// Lets any peer end soon, see [`Self::leave`].
    ///
    /// # Errors
    /// It did not answer, and whether it leaves is not known.
    pub async fn leave_at(&self, peer: &NodeId, is_restart: bool) -> Result<bool, Fault> {
        if self.me.is_self(peer) {
            return Ok(self.leave(Leaving::of(is_restart)));
        }
        self.order(peer, &Request::Leave { is_restart }).await
    }

    /// Orders another peer to drain, to undrain or to leave. Returns false if that was its state already.
    async fn order(&self, peer: &NodeId, order: &Request) -> Result<bool, Fault> {
        let silent = |found: &str| {
            let fix = "look at `peer members` before you repeat it; repeating is safe";
            Fault::new(
                ErrorCode::DrainUnanswered,
                format!("peer {peer}"),
                found,
                "an answer to drain, undrain or leave",
                fix,
            )
        };
        let address = self.me.address_of(peer).ok_or_else(|| silent("its address is not known"))?;
        match timeout(ORDER_TIME_MAX, self.me.endpoint().ask(address, order)).await {
            Ok(Ok(Response::Drained { is_changed } | Response::Leaves { is_changed })) => Ok(is_changed),
            Ok(Ok(Response::Refused { fault })) => Err(fault.into_inner()),
            Ok(Ok(_)) => Err(silent("an answer to another question")),
            Ok(Err(error)) => Err(silent(&error.to_string())),
            Err(_) => Err(silent(&format!("no answer within {} s", ORDER_TIME_MAX.as_secs()))),
        }
    }

    /// Answers the order of another peer.
    pub async fn answer(&self, is_draining: bool) -> Response {
        match self.set(is_draining).await {
            Ok(is_changed) => Response::Drained { is_changed },
            Err(fault) => Response::Refused { fault: Json::new(fault) },
        }
    }

    /// Returns when somebody asked this peer to leave, and how.
    pub async fn leave_asked(&self) -> Leaving {
        let mut asked = self.leaving.subscribe();
        let seen = asked.wait_for(Option::is_some).await.map(|asked| *asked);
        seen.ok().flatten().expect("the sender is this value's own")
    }
}
