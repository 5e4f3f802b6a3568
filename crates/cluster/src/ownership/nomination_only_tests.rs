//! Tests for a peer that is the only one eligible to run a sink.

use super::*;

/// Jitter is only needed when several peers could race for the fence.
#[test]
fn sole_candidate_skips_jitter_but_respects_live_owner() {
    let only = |is_owner_alive| NominationEvent::RosterChanged {
        rank: Some(0),
        is_only: true,
        is_owner_alive,
        live: vec![node("b")],
    };
    let mut peer = Peer::new(0);
    peer.random = 299;
    peer.at(0, only(false));
    peer.at(0, runs());
    assert_eq!(peer.did, [start(0)]);
    let mut other = Peer::new(0);
    other.at(0, NominationEvent::ClaimSeen(claim("b", 5)));
    other.at(0, only(true));
    other.at(0, runs());
    assert_eq!(other.ticks(0, 20_000), None, "{:?}", other.did);
}
