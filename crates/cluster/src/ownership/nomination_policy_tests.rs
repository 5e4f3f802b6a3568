//! Tests of how nomination handles failures: the job's retry policy, the limit on moves, and the status that is reported.

use peer_replication::job::{Policy, ReschedulePolicy, RestartPolicy};

use super::*;

fn policy_seen(restart: RestartPolicy, moves_max: u32, moves: u32) -> NominationEvent {
    let reschedule = ReschedulePolicy {
        attempts: Some(moves_max),
        ..ReschedulePolicy::default()
    };
    NominationEvent::PolicySeen {
        policy: Policy { restart, reschedule },
        moves,
    }
}

fn strict_policy() -> RestartPolicy {
    RestartPolicy {
        attempts: 2,
        interval_ms: 60_000,
        delay_ms: 3000,
        delay_max_ms: 4000,
    }
}

#[test]
fn retries_follow_job_policy() {
    let mut peer = Peer::running(1);
    peer.at(100, policy_seen(strict_policy(), 9, 0));
    let mut now = 100;
    let mut waits = Vec::new();
    for _ in 0..2 {
        peer.at(now, NominationEvent::TaskEnded(Disposition::Retry, "lost".into()));
        let started = peer.ticks(now, now + 40_000).expect("tries again");
        waits.push((started - now).div_ceil(1000));
        now = started;
    }
    peer.did.clear();
    peer.at(now, NominationEvent::TaskEnded(Disposition::Retry, "lost".into()));
    assert_eq!(waits, [3, 4]);
    let given_away = [
        NominationEffect::ReleaseClaim,
        NominationEffect::CountMove("lost".into()),
        NominationEffect::PublishReason("lost".into()),
    ];
    assert_eq!(peer.did, given_away, "the third failure is one more than the two attempts");
}

#[test]
fn job_fails_after_last_allowed_move() {
    let mut peer = Peer::running(1);
    peer.at(100, policy_seen(RestartPolicy::default(), 1, 1));
    peer.at(
        100,
        NominationEvent::TaskEnded(Disposition::Replace, "PEER1301 no route".into()),
    );
    let [NominationEffect::MarkFailed(text)] = peer.did.as_slice() else {
        panic!("{:?}", peer.did);
    };
    assert!(text.contains("1 move ") && text.contains("PEER1301 no route"), "{text}");
    assert_eq!(peer.ticks(100, 600_000), None);
    assert_eq!(peer.state.retry_status(ms(200)), None, "nothing waits to be tried again");
    peer.at(600_000, NominationEvent::JobChanged { runs: true, revision: 2 });
    assert_eq!(peer.did.last(), Some(&start(1)));
}

#[test]
fn policy_change_applies_at_next_failure() {
    let mut peer = Peer::running(1);
    peer.at(100, policy_seen(strict_policy(), 0, 0));
    assert_eq!((peer.did.clone(), peer.ticks(100, 5000)), (vec![], None));
    peer.at(5000, NominationEvent::TaskEnded(Disposition::Replace, "no route".into()));
    assert!(
        matches!(peer.did.as_slice(), [NominationEffect::MarkFailed(_)]),
        "{:?}",
        peer.did
    );
}

#[test]
fn retry_status_shows_attempts_and_next_time() {
    let mut peer = Peer::running(1);
    assert_eq!(peer.state.retry_status(ms(50)), None, "nothing failed");
    peer.at(100, policy_seen(strict_policy(), 4, 1));
    peer.at(100, NominationEvent::TaskEnded(Disposition::Retry, "lost".into()));
    let waiting = peer.state.retry_status(ms(200)).expect("waits");
    let expected = RetryStatus {
        attempts: 1,
        attempts_max: 2,
        moves: 1,
        moves_max: Some(4),
        due: ms(3100),
    };
    assert_eq!(waiting, expected);
    peer.ticks(200, 10_000).expect("tries again");
    peer.at(10_000, NominationEvent::TaskEnded(Disposition::Replace, "no route".into()));
    let moved = peer.state.retry_status(ms(10_000)).expect("waits for others");
    assert_eq!((moved.attempts, moved.moves), (0, 2));
    peer.at(10_500, NominationEvent::ClaimSeen(claim("a", 2)))
        .at(10_500, roster(Some(0), true));
    assert_eq!(peer.state.retry_status(ms(10_500)), None, "another peer has it");
}
