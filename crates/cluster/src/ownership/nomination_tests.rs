//! Step-by-step tests of the nomination for one job's sink on one peer.

use super::*;

#[path = "nomination_lost_tests.rs"]
mod lost;
#[path = "nomination_policy_tests.rs"]
mod policy;

fn node(name: &str) -> NodeId {
    NodeId(name.into())
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn claim(owner: &str, epoch: u64) -> Claim {
    Claim {
        owner: node(owner),
        epoch: Epoch(epoch),
        ..Claim::default()
    }
}

/// Feeds events to one peer and records the resulting effects.
struct Peer {
    state: Nomination,
    did: Vec<NominationEffect>,
    random: u64,
}

impl Peer {
    fn new(rank: u32) -> Self {
        let mut peer = Self {
            state: Nomination::new(node("me")),
            did: Vec::new(),
            random: 0,
        };
        peer.at(0, roster(Some(rank), false))
            .at(0, NominationEvent::FirstSync(FirstSync::Done));
        peer
    }

    fn running(epoch: u64) -> Self {
        let mut peer = Self::new(0);
        peer.at(0, runs());
        peer.at(10, NominationEvent::AcquireWon(Epoch(epoch)));
        peer.at(10, NominationEvent::ClaimSeen(claim("me", epoch)));
        peer.did.clear();
        peer
    }

    fn at(&mut self, now: u64, event: NominationEvent) -> &mut Self {
        let effects = self.state.advance(event, ms(now), self.random);
        self.did.extend(effects);
        self
    }

    /// Sends ticks until the peer produces an effect, and returns the time of that tick.
    fn ticks(&mut self, from: u64, to: u64) -> Option<u64> {
        let before = self.did.len();
        (from..=to).step_by(250).find(|now| {
            self.at(*now, NominationEvent::Tick);
            self.did.len() > before
        })
    }
}

fn roster(rank: Option<u32>, is_owner_alive: bool) -> NominationEvent {
    NominationEvent::RosterChanged {
        rank,
        is_only: false,
        is_owner_alive,
        live: vec![node("a"), node("b")],
    }
}

fn runs() -> NominationEvent {
    NominationEvent::JobChanged { runs: true, revision: 1 }
}

fn start(above: u64) -> NominationEffect {
    NominationEffect::StartSink { above: Epoch(above) }
}

#[test]
fn start_is_staggered_by_rank() {
    let mut best = Peer::new(0);
    best.at(0, runs());
    assert_eq!(best.did, [start(0)]);
    let mut second = Peer::new(1);
    second.at(0, runs());
    assert_eq!((second.ticks(0, 5000), second.did.clone()), (Some(1000), vec![start(0)]));
}

#[test]
fn competing_claim_cancels_nomination() {
    let mut peer = Peer::new(1);
    peer.at(0, runs())
        .at(500, NominationEvent::ClaimSeen(claim("a", 1)))
        .at(500, roster(Some(1), true));
    assert_eq!(peer.ticks(500, 20_000), None);
    assert_eq!(peer.state.phase(), NominationPhase::Idle);
}

#[test]
fn vanished_owner_is_protected_then_pinged_then_replaced() {
    let mut peer = Peer::new(0);
    peer.at(0, NominationEvent::ClaimSeen(claim("a", 4)))
        .at(0, roster(Some(0), true))
        .at(0, runs());
    peer.at(10_000, NominationEvent::PeerHeartbeat(node("a")));
    peer.at(10_000, NominationEvent::Tick)
        .at(12_000, NominationEvent::Tick)
        .at(12_000, roster(Some(0), false));
    assert_eq!(peer.ticks(12_000, 20_000), Some(13_000), "three seconds after the last sign");
    assert_eq!(peer.did, [NominationEffect::ProbeOwner(Some(node("a")))]);
    assert_eq!(peer.ticks(13_250, 20_000), Some(14_000));
    assert_eq!(peer.did.last(), Some(&start(4)));
}

#[test]
fn ping_reply_renews_owner_protection() {
    let mut peer = Peer::new(0);
    peer.at(0, NominationEvent::ClaimSeen(claim("a", 4))).at(0, runs());
    assert_eq!(peer.ticks(0, 10_000), Some(3000));
    peer.at(3500, NominationEvent::OwnerSeen { lasts: PROTECTION });
    assert_eq!(peer.ticks(3500, 20_000), Some(6500));
    assert_eq!(
        peer.did,
        [
            NominationEffect::ProbeOwner(Some(node("a"))),
            NominationEffect::ProbeOwner(Some(node("a")))
        ]
    );
}

#[test]
fn owner_protection_runs_from_last_commit() {
    let mut peer = Peer::new(0);
    peer.at(0, NominationEvent::ClaimSeen(claim("a", 4))).at(0, runs());
    assert_eq!(peer.ticks(0, 10_000), Some(3000));
    let lasts = Duration::from_millis(500);
    peer.at(3100, NominationEvent::OwnerSeen { lasts });
    assert_eq!(
        peer.ticks(3100, 20_000),
        Some(3600),
        "searched again when the trace is too old to count"
    );
    assert_eq!(peer.ticks(3850, 20_000), Some(4600));
    assert_eq!(peer.did.last(), Some(&start(4)));
}

#[test]
fn released_sink_is_taken_over_immediately() {
    let mut peer = Peer::new(0);
    peer.at(
        0,
        NominationEvent::ClaimSeen(Claim {
            is_released: true,
            ..claim("a", 4)
        }),
    )
    .at(100, runs());
    assert_eq!(peer.did, [start(4)]);
}

#[test]
fn drained_sink_is_taken_over_without_delay() {
    let released = || {
        NominationEvent::ClaimSeen(Claim {
            is_released: true,
            ..claim("a", 4)
        })
    };
    let follower = || {
        let mut peer = Peer::new(1);
        peer.at(0, NominationEvent::ClaimSeen(claim("a", 4)))
            .at(0, roster(Some(1), true))
            .at(0, runs());
        assert_eq!((peer.ticks(0, 10_000), peer.state.phase()), (None, NominationPhase::Idle));
        peer
    };
    // First the roster reports that the higher-ranked peer is draining, and then the claim is released.
    let mut peer = follower();
    peer.at(10_000, roster(Some(0), true)).at(10_400, released());
    assert_eq!(peer.did, [start(4)]);
    // In the opposite order, the change of rank ends the wait for the higher-ranked peer.
    let mut peer = follower();
    peer.at(10_000, released());
    assert_eq!(peer.did, [], "a second for the better peer");
    peer.at(10_400, roster(Some(0), true));
    assert_eq!(peer.did, [start(4)]);
}

#[test]
fn draining_owner_releases_sink_permanently() {
    let mut peer = Peer::running(4);
    peer.at(1000, roster(None, true));
    assert_eq!(peer.did.last(), Some(&NominationEffect::StopSink));
    peer.at(1100, NominationEvent::TaskEnded(Disposition::Retry, "".into()));
    assert_eq!(peer.did.last(), Some(&NominationEffect::ReleaseClaim));
    peer.did.clear();
    assert_eq!(peer.ticks(1250, 20_000), None);
    // The peer is no longer draining, but it still does not start the sink, because another peer owns it.
    peer.at(20_000, NominationEvent::ClaimSeen(claim("a", 5)))
        .at(20_000, roster(Some(0), true));
    assert_eq!((peer.ticks(20_250, 40_000), peer.did.clone()), (None, vec![]));
}

#[test]
fn suspended_peer_awaits_two_heartbeats_per_peer() {
    let mut peer = Peer::new(0);
    peer.at(
        0,
        NominationEvent::ClaimSeen(Claim {
            is_released: true,
            ..claim("a", 1)
        }),
    );
    peer.at(0, NominationEvent::GossipLate { late_ms: 2001 }).at(0, runs());
    for (now, id) in [(100, "a"), (200, "b"), (300, "a")] {
        peer.at(now, NominationEvent::PeerHeartbeat(node(id)));
    }
    assert_eq!(peer.did, []);
    peer.at(400, NominationEvent::PeerHeartbeat(node("b")));
    assert_eq!(peer.did, [start(1)]);
}

#[test]
fn suspended_isolated_peer_waits_three_seconds() {
    let mut peer = Peer::new(0);
    peer.at(0, NominationEvent::Tick)
        .at(9000, NominationEvent::Tick)
        .at(9000, runs());
    assert_eq!(peer.ticks(9000, 20_000), Some(12_000));
}

#[test]
fn short_gossip_delay_does_not_pause_nomination() {
    let mut peer = Peer::new(0);
    peer.at(0, NominationEvent::GossipLate { late_ms: 2000 }).at(0, runs());
    assert_eq!(peer.did, [start(0)]);
}

#[test]
fn resumed_job_waits_for_old_task_to_end() {
    let mut peer = Peer::running(1);
    peer.at(
        100,
        NominationEvent::JobChanged {
            runs: false,
            revision: 1,
        },
    );
    peer.at(110, runs());
    assert_eq!(peer.did, [NominationEffect::StopSink]);
    peer.at(200, NominationEvent::TaskEnded(Disposition::Retry, "cancelled".into()));
    assert_eq!(peer.did, [NominationEffect::StopSink, start(1)]);
}

#[test]
fn new_revision_restarts_the_task() {
    let mut peer = Peer::running(1);
    peer.at(100, NominationEvent::JobChanged { runs: true, revision: 2 });
    peer.at(200, NominationEvent::TaskEnded(Disposition::Retry, "cancelled".into()));
    assert_eq!(peer.did, [NominationEffect::StopSink, start(1)]);
}

#[test]
fn fatal_error_fails_job_until_it_changes() {
    let mut peer = Peer::running(1);
    peer.at(100, NominationEvent::TaskEnded(Disposition::Fatal, "no such table".into()))
        .at(110, runs());
    assert_eq!(peer.ticks(110, 60_000), None);
    assert_eq!(peer.did, [NominationEffect::MarkFailed("no such table".into())]);
    peer.at(60_000, NominationEvent::JobChanged { runs: true, revision: 2 });
    assert_eq!(peer.did.last(), Some(&start(1)));
}

#[test]
fn failing_sink_moves_after_five_retries() {
    let mut peer = Peer::running(1);
    let mut now = 100;
    let mut starts = Vec::new();
    for _ in 0..6 {
        peer.at(now, NominationEvent::TaskEnded(Disposition::Retry, "lost".into()));
        if peer.did.contains(&NominationEffect::ReleaseClaim) {
            break;
        }
        let started = peer.ticks(now, now + 40_000).expect("tries again");
        starts.push((started - now).div_ceil(1000));
        now = started;
    }
    assert_eq!(starts, [1, 2, 4, 8, 16]);
    let released = Claim {
        is_released: true,
        ..claim("me", 1)
    };
    peer.did.clear();
    peer.at(now, NominationEvent::ClaimSeen(released));
    assert_eq!(
        peer.ticks(now, now + 60_000),
        Some(now + 30_000),
        "it comes back when nobody else took it"
    );
}

#[test]
fn peer_specific_error_moves_job_immediately() {
    let mut peer = Peer::running(1);
    peer.at(100, NominationEvent::TaskEnded(Disposition::Replace, "no route".into()));
    assert_eq!(
        peer.did,
        [
            NominationEffect::ReleaseClaim,
            NominationEffect::PublishReason("no route".into())
        ]
    );
}

#[test]
fn fenced_owner_stops_without_reacquiring() {
    let mut peer = Peer::running(1);
    peer.at(100, NominationEvent::TaskEnded(Disposition::Superseded, "epoch 2".into()));
    assert_eq!(peer.ticks(100, 3000), None);
    peer.at(3000, NominationEvent::ClaimSeen(claim("b", 2)))
        .at(3000, roster(Some(0), true));
    assert_eq!(peer.ticks(3000, 60_000), None);
    assert_eq!(peer.did, []);
}

#[test]
fn fenced_owner_probes_unknown_successor() {
    let mut peer = Peer::running(1);
    peer.at(100, NominationEvent::TaskEnded(Disposition::Superseded, "epoch 2".into()));
    let sought = peer.ticks(100, 10_000).expect("seeks");
    assert_eq!(peer.did, [NominationEffect::ProbeOwner(None)]);
    peer.at(sought + 100, NominationEvent::OwnerSeen { lasts: PROTECTION });
    let again = peer.ticks(sought + 100, 20_000).expect("seeks again");
    assert!(again >= sought + 3000, "{again} ms");
    assert_eq!(
        peer.did,
        [NominationEffect::ProbeOwner(None), NominationEffect::ProbeOwner(None)]
    );
    peer.ticks(again, 30_000).expect("starts: nothing was found");
    assert_eq!(peer.did.last(), Some(&NominationEffect::StartSink { above: Epoch(1) }));
}

#[test]
fn newer_claim_stops_stale_owner() {
    let mut peer = Peer::running(1);
    peer.at(100, NominationEvent::ClaimSeen(claim("b", 2)));
    assert_eq!(peer.did, [NominationEffect::StopSink]);
}

#[test]
fn ineligible_peer_hands_task_over() {
    let mut peer = Peer::running(1);
    peer.at(100, roster(None, false));
    assert_eq!(peer.did[1..], [NominationEffect::StopSink]);
    peer.at(200, NominationEvent::TaskEnded(Disposition::Retry, "cancelled".into()));
    assert_eq!(
        peer.did.last(),
        Some(&NominationEffect::ReleaseClaim),
        "only once the flow has ended"
    );
    assert_eq!(peer.ticks(200, 20_000), None);
}

#[test]
fn isolated_owner_keeps_running() {
    let mut peer = Peer::running(1);
    peer.at(
        100,
        NominationEvent::RosterChanged {
            rank: Some(0),
            is_only: true,
            is_owner_alive: true,
            live: vec![],
        },
    );
    peer.at(9000, NominationEvent::GossipLate { late_ms: 5000 });
    assert_eq!(peer.ticks(9000, 60_000), None);
    assert_eq!(peer.did, []);
}

#[path = "announced_restart_tests.rs"]
mod announced;

#[path = "nomination_only_tests.rs"]
mod only;

#[path = "nomination_first_sync_tests.rs"]
mod first_sync;
