//! Remembers the other members over a restart, so that a peer that comes back finds its cluster without a seed and knows that there is
//! somebody to synchronise with before it acts on its old job table.
//!
//! Started by `parts`. Fed by gossip, feeds the store; writes only when a member comes, moves or leaves.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::gossip::keys::Leaving;
use crate::gossip::view::PeerFacts;
use crate::store::database::Store;

/// Most addresses that are remembered; one that answers is enough.
const ADDRESSES_MAX: usize = 64;

/// Keeps the store as gossip has it until stopped.
pub(super) async fn remember(store: Arc<Store>, mut facts: watch::Receiver<Arc<Vec<PeerFacts>>>, stop: CancellationToken) {
    let mut written: Option<Vec<String>> = None;
    loop {
        let members = addresses(&facts.borrow_and_update());
        // An empty list is not stored: this peer has only just started, or the others were stopped and may come back first. A
        // stale address delays a start by only a few seconds.
        let is_changed = !members.is_empty() && written.as_ref() != Some(&members);
        if is_changed {
            let (store, known) = (store.clone(), members.clone());
            let kept = tokio::task::spawn_blocking(move || store.set_known_peers(&known)).await;
            if let Ok(Err(error)) = kept {
                warn!(%error, "the addresses of the other peers were not kept");
            }
            written = Some(members);
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = facts.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the addresses of the other members in a stable order. Silent ones may come back and are included; those that left for
/// good are not.
fn addresses(peers: &[PeerFacts]) -> Vec<String> {
    let members = peers
        .iter()
        .filter(|peer| !peer.is_self && !peer.leaving.is_some_and(Leaving::is_final));
    let mut addresses: Vec<String> = members.map(|peer| peer.address.to_string()).collect();
    addresses.sort();
    addresses.dedup();
    addresses.truncate(ADDRESSES_MAX);
    addresses
}
