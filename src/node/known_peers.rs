//! Remembers the other members across restarts. A restarted peer can then find its cluster without a seed, and knows that it must
//! synchronise before acting on its old job table.
//!
//! Started by `startup`. It reads from gossip, and writes to the store only when a member joins, changes its address or leaves.

use std::sync::Arc;

use itertools::Itertools;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::gossip::keys::Departure;
use crate::gossip::view::PeerFacts;
use crate::store::database::Store;

/// Maximum number of stored addresses. One reachable address is enough to rejoin the cluster.
const ADDRESSES_MAX: usize = 64;

/// Keeps the stored member addresses in sync with gossip, until `stop` is cancelled.
pub(super) async fn remember(store: Arc<Store>, mut facts: watch::Receiver<Arc<Vec<PeerFacts>>>, stop: CancellationToken) {
    let mut written: Option<Vec<String>> = None;
    loop {
        let members = addresses(&facts.borrow_and_update());
        // Do not store an empty list. It means that this peer has only just started, or that the other peers were stopped and may
        // restart before this one. Keeping a stale address is cheap, because it delays a start by only a few seconds.
        let is_changed = !members.is_empty() && written.as_ref() != Some(&members);
        if is_changed {
            let store = store.clone();
            let known = members.clone();
            let kept = tokio::task::spawn_blocking(move || store.set_known_peers(&known)).await;
            if let Ok(Err(error)) = kept {
                warn!(%error, "cannot save the addresses of the other peers");
            }
            written = Some(members);
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = facts.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the addresses of the other members in a stable order. Silent members are included because they may return; members
/// that left permanently are not.
fn addresses(peers: &[PeerFacts]) -> Vec<String> {
    let members = peers
        .iter()
        .filter(|peer| !peer.is_self && !peer.leaving.is_some_and(Departure::is_final));
    let mut addresses: Vec<String> = members.map(|peer| peer.address.to_string()).sorted().dedup().collect();
    addresses.truncate(ADDRESSES_MAX);
    addresses
}
