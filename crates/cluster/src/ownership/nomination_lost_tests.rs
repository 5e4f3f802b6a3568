//! Step-by-step tests for an owner whose claim never reached the other peers. The simulation (`tests/cluster/nomination_sim`)
//! found this case.

use super::*;

#[test]
fn unannounced_dead_successor_is_replaced() {
    let mut peer = Peer::running(4);
    // The claim still names this peer, so the roster's "owner is alive" says nothing about the peer that took the fence.
    peer.at(1000, roster(Some(0), true));
    peer.at(5000, NominationEvent::TaskEnded(Disposition::Superseded, "epoch 5".into()));
    assert_eq!(peer.ticks(5000, 20_000), Some(8000));
    assert_eq!(
        peer.did,
        [NominationEffect::ProbeOwner(None)],
        "the target may show it at work"
    );
    assert_eq!(peer.ticks(8250, 20_000), Some(9000));
    assert_eq!(peer.did.last(), Some(&start(4)));
}
