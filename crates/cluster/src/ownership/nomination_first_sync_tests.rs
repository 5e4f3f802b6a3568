//! Tests for a peer that has just started, whose stored information about a sink may be stale.

use super::*;

/// Returns a peer that has loaded this claim from disk and has not heard from any other peer, so it appears to be alone.
fn started(claim: Claim) -> Peer {
    let mut peer = Peer {
        state: Nomination::new(node("me")),
        did: Vec::new(),
        random: 0,
    };
    let alone = NominationEvent::RosterChanged {
        rank: Some(0),
        is_only: true,
        is_owner_alive: false,
        live: vec![],
    };
    peer.at(0, alone).at(0, NominationEvent::ClaimSeen(claim)).at(0, runs());
    peer
}

fn released(epoch: u64) -> Claim {
    Claim {
        is_released: true,
        ..claim("me", epoch)
    }
}

#[test]
fn new_peer_waits_for_first_sync() {
    for old in [released(4), claim("me", 4), claim("a", 4)] {
        let mut peer = started(old);
        assert_eq!(peer.ticks(0, 60_000), None, "{:?}", peer.did);
        peer.at(60_000, NominationEvent::ClaimSeen(claim("b", 5)))
            .at(60_000, roster(Some(0), true))
            .at(60_000, NominationEvent::FirstSync(FirstSync::Done));
        assert_eq!(peer.ticks(60_000, 120_000), None, "{:?}", peer.did);
    }
}

#[test]
fn synced_peer_resumes_its_jobs_immediately() {
    let mut peer = started(claim("me", 4));
    peer.at(700, roster(Some(9), true))
        .at(700, NominationEvent::FirstSync(FirstSync::Done));
    assert_eq!(peer.did, [start(4)]);
}

#[test]
fn isolated_peer_probes_target_before_takeover() {
    let mut peer = started(released(4));
    peer.at(3000, NominationEvent::FirstSync(FirstSync::Missed));
    assert_eq!(peer.did, [NominationEffect::ProbeOwner(None)]);
    peer.at(3100, NominationEvent::OwnerSeen { lasts: PROTECTION });
    assert_eq!(
        peer.ticks(3250, 60_000),
        Some(6250),
        "another look, as long as somebody works there"
    );
    assert_eq!(
        peer.did,
        [NominationEffect::ProbeOwner(None), NominationEffect::ProbeOwner(None)]
    );
    assert_eq!(peer.ticks(6500, 60_000), Some(7250));
    assert_eq!(peer.did.last(), Some(&start(4)));
}

#[test]
fn isolated_peer_starts_new_job_immediately() {
    let mut peer = Peer::new(0);
    peer.at(0, NominationEvent::FirstSync(FirstSync::Missed)).at(0, runs());
    assert_eq!(peer.did, [start(0)]);
}
