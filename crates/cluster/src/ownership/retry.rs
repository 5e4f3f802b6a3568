//! How often a failing task is retried on this peer, and when it should move to another peer.
//!
//! Implements `[restart]` in a job file. Delays double, by default from 1 s to 30 s. Once the allowed attempts are used up (by default,
//! five in ten minutes), the peer leaves the task to the other peers, if there are any, for a period that doubles from 30 s to 5 min.
//! `[reschedule]` limits such moves, which are counted in the job's record. An unavailable server counts toward neither limit.
//! Pure: the caller passes `now` and a random number.

use std::collections::VecDeque;
use std::time::Duration;

use peer_replication::backoff::Backoff;
use peer_replication::job::{Policy, RestartPolicy};

/// How often an unavailable server is tried.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The first delay after a server that was in use has become unavailable, because another one may already have taken over.
const FAILOVER_DELAY: Duration = Duration::from_millis(250);

/// The initial period for which a peer avoids a task. Long enough for the next-ranked peer (1 s per rank) to acquire the fence; a
/// guess.
pub(crate) const AVOID_MIN: Duration = Duration::from_secs(30);
/// Longest time a peer avoids a task.
pub(crate) const AVOID_MAX: Duration = Duration::from_secs(300);

/// The initial period for which a peer leaves a task to others when it cannot run the task itself. It is long enough for the
/// next two peers in the ranking (1 s each) to try.
pub(crate) const MOVE_DELAY_MIN: Duration = Duration::from_secs(4);
/// The maximum period for which a peer leaves a task to others when it cannot run the task itself. It also applies without other peers,
/// because a server may lock an account after repeated wrong passwords.
pub(crate) const MOVE_DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryAction {
    /// Try again here after this delay.
    Again(Duration),
    /// Leave the task to other peers for this long.
    Move(Duration),
    /// The task has moved as often as the job allows, so no peer retries it.
    Fail,
}

/// The retry state of one job on this peer: its policy, the failures so far, and the next action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Retry {
    policy: Policy,
    attempts: Attempts,
    /// The moves by all peers that count toward the limit, as last seen in the job's record.
    moves_seen: u32,
    not_before: Duration,
    /// Until when this peer leaves the task to others, if there are any.
    avoided_until: Duration,
    /// Whether the last attempt found a server unavailable.
    is_probing: bool,
    /// The delay of the next probe; `None` for `PROBE_INTERVAL`.
    probe_delay: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryStatus {
    /// The number of failures on this peer that count toward the attempt limit. A move resets it to 0.
    pub attempts: u32,
    pub attempts_max: u32,
    /// The number of times that the task has moved. If moves are limited, this counts the moves of all peers; otherwise only
    /// those of this peer.
    pub moves: u32,
    /// The maximum number of moves; `None` if unlimited.
    pub moves_max: Option<u32>,
    /// When this peer retries, unless another peer has taken the job.
    pub due: Duration,
}

impl Retry {
    /// Sets the current policy, and the number of moves that currently count toward the limit.
    pub(crate) fn set_policy(&mut self, policy: Policy, moves: u32) {
        (self.policy, self.moves_seen) = (policy, moves);
    }

    /// Records a failure. `is_here` means that a retry on this peer may succeed.
    pub(crate) fn record_failure(&mut self, is_here: bool, now: Duration, random: u64) -> RetryAction {
        self.is_probing = false;
        let restart = &self.policy.restart;
        let next = if is_here {
            self.attempts.record_failure(restart, now, random)
        } else {
            self.attempts.require_move(restart, now)
        };
        match next {
            RetryAction::Again(wait) => self.not_before = now + wait,
            RetryAction::Move(_) if self.policy.reschedule.attempts.is_some_and(|most| self.moves_seen >= most) => {
                return RetryAction::Fail;
            }
            RetryAction::Move(wait) => {
                self.moves_seen = self.moves_seen.saturating_add(1);
                self.avoided_until = now + wait;
                self.not_before = now
                    + if is_here {
                        wait.min(restart.delay(restart.attempts.saturating_add(1)))
                    } else {
                        wait
                    };
            }
            RetryAction::Fail => {}
        }
        next
    }

    /// Records that a server is unavailable, and schedules the next probe.
    pub(crate) fn record_outage(&mut self, now: Duration, random: u64) {
        self.is_probing = true;
        let delay = self.probe_delay.unwrap_or(PROBE_INTERVAL);
        self.probe_delay = Some(Backoff::doubling(FAILOVER_DELAY, PROBE_INTERVAL).after(delay));
        self.not_before = now + jittered(delay, random);
        self.avoided_until = Duration::ZERO;
    }

    /// Records how long the task ran, if it had acquired the fence before it ended.
    pub(crate) fn record_uptime(&mut self, time: Duration) {
        self.attempts.record_uptime(&self.policy.restart, time);
        if time >= PROBE_INTERVAL {
            self.probe_delay = Some(FAILOVER_DELAY);
        }
    }

    /// Resets the state, because an operator requested it or the job changed.
    pub(crate) fn reset(&mut self) {
        self.attempts.reset();
        self.not_before = Duration::ZERO;
        self.avoided_until = Duration::ZERO;
        self.is_probing = false;
    }

    /// Returns the earliest time of the next attempt. `is_only` means that no other peer is eligible for the task.
    pub(crate) fn not_before(&self, is_only: bool) -> Duration {
        if is_only {
            self.not_before
        } else {
            self.not_before.max(self.avoided_until)
        }
    }

    /// Whether moves are limited, and therefore counted in the job's record.
    pub(crate) fn has_limit(&self) -> bool {
        self.policy.reschedule.attempts.is_some()
    }

    /// Returns the number of moves that counted toward the limit at the last failure.
    pub(crate) fn moves(&self) -> u32 {
        self.moves_seen
    }

    /// Returns the message that explains why the job failed. `text` is the last error.
    pub(crate) fn failure_message(&self, text: &str) -> String {
        format!(
            "gave up after {} {} between peers, the maximum that `reschedule` allows: {text}",
            self.moves_seen,
            if self.moves_seen == 1 { "move" } else { "moves" }
        )
    }

    /// Returns the current retry status; `None` if nothing has failed since the last reset.
    pub(crate) fn status(&self, now: Duration, is_only: bool) -> Option<RetryStatus> {
        let moves_max = self.policy.reschedule.attempts;
        let standing = RetryStatus {
            attempts: self.attempts.failures(&self.policy.restart, now),
            attempts_max: self.policy.restart.attempts,
            moves: if moves_max.is_some() {
                self.moves_seen
            } else {
                self.attempts.moves
            },
            moves_max,
            due: self.not_before(is_only),
        };
        (self.is_probing || standing.attempts > 0 || self.attempts.moves > 0).then_some(standing)
    }
}

/// The failures of one task on one peer; at most `attempts` + 1 of them are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attempts {
    failures: VecDeque<Duration>,
    moves: u32,
}

impl Attempts {
    /// Records a failure that a retry may fix.
    pub(crate) fn record_failure(&mut self, policy: &RestartPolicy, now: Duration, random: u64) -> RetryAction {
        self.prune(policy, now);
        self.failures.push_back(now);
        let failures = count(&self.failures);
        if failures > policy.attempts {
            return self.moved(AVOID_MIN, AVOID_MAX);
        }
        RetryAction::Again(jittered(policy.delay(failures), random))
    }

    /// Records a failure that only a move to another peer may fix.
    pub(crate) fn require_move(&mut self, policy: &RestartPolicy, now: Duration) -> RetryAction {
        self.prune(policy, now);
        self.moved(MOVE_DELAY_MIN, MOVE_DELAY_MAX)
    }

    /// Returns the number of failures that count toward the attempt limit at `now`. A move resets it to 0.
    pub(crate) fn failures(&self, policy: &RestartPolicy, now: Duration) -> u32 {
        let counts = |at: &&Duration| now.saturating_sub(**at) <= policy.interval();
        u32::try_from(self.failures.iter().filter(counts).count()).unwrap_or(u32::MAX)
    }

    /// Resets the state, because an operator requested it or the job changed.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Records how long the task ran before it ended. Running for a whole interval clears all earlier failures.
    pub(crate) fn record_uptime(&mut self, policy: &RestartPolicy, time: Duration) {
        if time >= policy.interval() {
            self.reset();
        }
    }

    fn moved(&mut self, avoid_min: Duration, avoid_max: Duration) -> RetryAction {
        let avoid = Backoff::doubling(avoid_min, avoid_max).delay(self.moves);
        self.moves = self.moves.saturating_add(1);
        self.failures.clear();
        RetryAction::Move(avoid)
    }

    fn prune(&mut self, policy: &RestartPolicy, now: Duration) {
        while self
            .failures
            .front()
            .is_some_and(|at| now.saturating_sub(*at) > policy.interval())
        {
            self.failures.pop_front();
        }
    }
}

fn count(failures: &VecDeque<Duration>) -> u32 {
    u32::try_from(failures.len()).unwrap_or(u32::MAX)
}

/// Adds up to 25%, so that tasks that failed together do not all retry at the same time.
fn jittered(delay: Duration, random: u64) -> Duration {
    let quarter_ms = u64::try_from(delay.as_millis() / 4).unwrap_or(u64::MAX);
    delay + Duration::from_millis(random % quarter_ms.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn delays_double_and_the_sixth_failure_moves_the_task() {
        let policy = RestartPolicy::default();
        let mut attempts = Attempts::default();
        let next: Vec<RetryAction> = (0..6).map(|n| attempts.record_failure(&policy, s(n * 10), 0)).collect();
        let again = |seconds| RetryAction::Again(s(seconds));
        assert_eq!(
            next,
            [again(1), again(2), again(4), again(8), again(16), RetryAction::Move(s(30))]
        );
    }

    #[test]
    fn avoidance_period_grows_and_resets_after_recovery() {
        let policy = RestartPolicy::default();
        let mut attempts = Attempts::default();
        let mut sixth = |now| (0..6).map(|_| attempts.record_failure(&policy, s(now), 0)).last();
        let next: Vec<Option<RetryAction>> = (0..5).map(&mut sixth).collect();
        assert_eq!(
            next,
            [30, 60, 120, 240, 300].map(|seconds| Some(RetryAction::Move(s(seconds))))
        );
        attempts.record_uptime(&policy, s(599));
        assert_eq!(attempts.require_move(&policy, s(9)), RetryAction::Move(MOVE_DELAY_MAX));
        attempts.record_uptime(&policy, s(600));
        assert_eq!(attempts.require_move(&policy, s(9)), RetryAction::Move(MOVE_DELAY_MIN));
    }

    #[test]
    fn unrunnable_job_is_retried_twice_per_minute() {
        let policy = RestartPolicy::default();
        let mut attempts = Attempts::default();
        let next: Vec<RetryAction> = (0..5).map(|n| attempts.require_move(&policy, s(n))).collect();
        assert_eq!(next, [4, 8, 16, 30, 30].map(|seconds| RetryAction::Move(s(seconds))));
    }

    #[test]
    fn infrequent_failures_do_not_move_task() {
        let policy = RestartPolicy::default();
        let mut attempts = Attempts::default();
        for n in 0..50 {
            assert_eq!(attempts.record_failure(&policy, s(n * 601), 0), RetryAction::Again(s(1)));
        }
    }

    #[test]
    fn outage_of_any_length_uses_up_no_attempt() {
        let mut retry = Retry::default();
        for now in (0..1000).map(s) {
            retry.record_outage(now, 0);
            let status = retry.status(now, false).expect("the next probe is shown");
            assert_eq!((status.attempts, status.moves, status.due), (0, 0, now + PROBE_INTERVAL));
        }
    }

    #[test]
    fn only_eligible_peer_does_not_wait_for_others() {
        let mut retry = Retry::default();
        for _ in 0..30 {
            retry.record_failure(true, s(0), 0);
        }
        assert_eq!([true, false].map(|is_only| retry.not_before(is_only)), [s(30), AVOID_MAX]);
    }

    #[test]
    fn jitter_adds_at_most_a_quarter() {
        for random in [0, 1, 249, 250, 251, u64::MAX] {
            let delay = jittered(s(1), random);
            assert!(delay >= s(1) && delay <= Duration::from_millis(1250), "{delay:?}");
        }
    }

    #[test]
    fn server_that_was_in_use_is_probed_quickly_at_first() {
        let mut retry = Retry::default();
        let mut delay_ms = |uptime: Option<Duration>| {
            if let Some(uptime) = uptime {
                retry.record_uptime(uptime);
            }
            retry.record_outage(Duration::ZERO, 0);
            retry.not_before(true).as_millis()
        };
        let uptimes = [None, Some(s(60)), None, Some(s(1)), None, None];
        assert_eq!(uptimes.map(&mut delay_ms), [2000, 250, 500, 1000, 2000, 2000]);
    }
}
