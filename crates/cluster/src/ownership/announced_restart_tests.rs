//! Step-by-step tests of a sink whose owner has announced a restart.

use super::*;

/// Returns a candidate peer that learned at second 10 that the owner, `a`, is restarting.
fn awaiting() -> Peer {
    let mut peer = Peer::new(1);
    let named = Claim {
        owner_name: "sh-1".into(),
        ..claim("a", 4)
    };
    peer.at(0, NominationEvent::ClaimSeen(named))
        .at(0, roster(Some(1), true))
        .at(0, runs());
    peer.at(10_000, NominationEvent::PeerHeartbeat(node("a")))
        .at(10_000, roster(Some(0), false))
        .at(10_000, NominationEvent::OwnerRestarts);
    peer
}

#[test]
fn announced_restart_protects_owner_for_ninety_seconds() {
    let mut peer = awaiting();
    assert_eq!(peer.state.restarting_owner(ms(10_000)), Some("sh-1"));
    // Every roster check reports the announcement again, but only the first report counts.
    peer.at(60_000, roster(Some(0), false))
        .at(60_000, NominationEvent::OwnerRestarts);
    assert_eq!(peer.ticks(60_000, 200_000), Some(100_000), "did {:?}", peer.did);
    assert_eq!(peer.did, [NominationEffect::ProbeOwner(Some(node("a")))]);
    assert_eq!(peer.state.restarting_owner(ms(100_000)), None);
    peer.at(100_000, roster(Some(0), false))
        .at(100_000, NominationEvent::OwnerRestarts);
    assert_eq!(peer.ticks(100_250, 200_000), Some(101_000));
    assert_eq!(peer.did.last(), Some(&start(4)));
}

#[test]
fn takeover_after_restart_timeout_is_staggered() {
    let mut peer = awaiting();
    peer.at(20_000, roster(Some(2), false));
    assert_eq!(peer.ticks(20_000, 200_000), Some(102_000));
}

#[test]
fn restarted_owner_gets_normal_protection() {
    let mut peer = awaiting();
    peer.at(30_000, roster(Some(1), true));
    assert_eq!(peer.state.restarting_owner(ms(30_000)), None);
    assert_eq!(peer.ticks(30_000, 60_000), None);
    peer.at(60_000, NominationEvent::PeerHeartbeat(node("a")))
        .at(62_000, roster(Some(0), false));
    assert_eq!(
        peer.ticks(62_000, 200_000),
        Some(63_000),
        "three seconds: this time it vanished"
    );
}

#[test]
fn announced_restart_protects_only_that_owner() {
    let mut peer = awaiting();
    peer.at(20_000, NominationEvent::ClaimSeen(claim("b", 5)));
    assert_eq!(peer.ticks(20_000, 200_000), Some(23_000));
    let released = Claim {
        is_released: true,
        ..claim("a", 4)
    };
    let mut peer = awaiting();
    peer.at(20_000, NominationEvent::ClaimSeen(released));
    assert_eq!(peer.did, [start(4)], "it gave the sink up after all");
}
