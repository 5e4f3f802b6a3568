//! How far the target is behind the source (docs/algorithms/lag.md): zero when idle, growing when stuck.
//!
//! Pure. The receiver reports heartbeats and received transactions, the applier reports applied transactions, and the status
//! publisher reads the result. Times ending in `_us` come from the source's clock; `now` is this host's monotonic clock. The two
//! are never subtracted from each other: the local clock only measures the time since a heartbeat.
//!
//! Heartbeats overtake the rows that are queued for the link. A heartbeat whose position is not yet applied therefore shows that
//! changes are missing, even if everything received has been applied. The age of those changes is derived from what was applied
//! last.

use std::collections::VecDeque;
use std::time::Duration;

use crate::stream::transaction_set::TransactionSet;

/// The lag in milliseconds from which a job counts as behind. A job with less lag is never reported as stalled, bottlenecked
/// or at risk of a binlog purge. The value is a guess: five heartbeat intervals.
pub const BEHIND_MS: u64 = 5_000;
/// How long the source may be silent before the lag starts to grow, even if every known transaction is applied. This is three
/// heartbeat intervals.
const SILENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct Heartbeat {
    /// The transactions that the source had executed.
    executed: TransactionSet,
    source_now_us: u64,
    /// When the heartbeat arrived, by the local clock.
    at: Duration,
    /// Whether the target has applied everything in `executed`.
    is_reached: bool,
}

/// Tracks heartbeats, and received and applied transactions. Its queue is bounded by the receiver's buffer limit.
#[derive(Debug, Default)]
pub struct LagClock {
    last: Option<Heartbeat>,
    /// The time, by the source's clock, up to which all changes are applied. It comes from the last heartbeat that the target
    /// caught up with, the last applied transaction, or the first contact with the source.
    level_us: Option<u64>,
    /// The local time since which the target has been behind without applying anything. This gives a lower bound on the lag
    /// that is unaffected by jumps of the source's clock.
    still_since: Option<Duration>,
    /// Commit times of transactions received and not applied, oldest first.
    pending_us: VecDeque<u64>,
    /// The lag carried over from earlier sink tasks, as of local time zero.
    inherited: Option<Duration>,
}

impl LagClock {
    pub fn inheriting(inherited: Option<Duration>) -> Self {
        Self {
            inherited,
            ..Self::default()
        }
    }

    /// Records a heartbeat: the transactions that the source had executed at `source_now_us`. `applied` is the target's set.
    pub fn heartbeat(&mut self, executed: TransactionSet, source_now_us: u64, applied: &TransactionSet, now: Duration) {
        let is_reached = executed.is_subset_of(applied);
        if is_reached {
            self.level_us = Some(source_now_us);
        } else if self.level_us.is_none() {
            let inherited_us = self.inherited.map_or(0, |lag| as_ms(lag + now).saturating_mul(1000));
            self.level_us = Some(source_now_us.saturating_sub(inherited_us));
        }
        self.still_since = if is_reached { None } else { self.still_since.or(Some(now)) };
        self.last = Some(Heartbeat {
            executed,
            source_now_us,
            at: now,
            is_reached,
        });
    }

    /// Records a received transaction. `commit_us` is its commit time on the source, or 0 if unknown.
    pub fn received(&mut self, commit_us: u64) {
        self.pending_us.push_back(commit_us);
    }

    /// Records that the oldest `transactions` received transactions are finished. `applied` is the target's set now.
    pub fn applied(&mut self, transactions: usize, applied: &TransactionSet, now: Duration) {
        let mut done = self.pending_us.drain(..transactions.min(self.pending_us.len()));
        self.level_us = done.next_back().filter(|us| *us > 0).or(self.level_us);
        self.still_since = self.still_since.map(|_| now);
        if let Some(last) = &mut self.last
            && !last.is_reached
            && last.executed.is_subset_of(applied)
        {
            last.is_reached = true;
            self.level_us = Some(last.source_now_us);
            self.still_since = None;
        }
    }

    /// Forgets the transactions that were received but not applied. Their stream has ended, and they will be sent again.
    pub fn forget_received(&mut self) {
        self.level_us = self.oldest_us();
        self.pending_us.clear();
    }

    /// Whether any received transaction is not yet applied.
    pub fn is_waiting(&self) -> bool {
        !self.pending_us.is_empty()
    }

    /// Returns the source time of the oldest change that the target may still lack.
    fn oldest_us(&self) -> Option<u64> {
        self.pending_us.iter().copied().find(|us| *us > 0).or(self.level_us)
    }

    /// The lag; `None` before the first heartbeat, unless a lag was inherited.
    pub fn lag_ms(&self, now: Duration) -> Option<u64> {
        let Some(last) = &self.last else {
            return self.inherited.map(|lag| as_ms(lag + now));
        };
        let silence = now.saturating_sub(last.at);
        if last.is_reached {
            return Some(if silence < SILENCE_MAX { 0 } else { as_ms(silence) });
        }
        let source_now_us = last
            .source_now_us
            .saturating_add(u64::try_from(silence.as_micros()).unwrap_or(u64::MAX));
        let oldest_us = self.oldest_us().unwrap_or(last.source_now_us);
        let behind = Duration::from_micros(source_now_us.saturating_sub(oldest_us));
        let still = self.still_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        Some(as_ms(behind.max(still).max(if silence < SILENCE_MAX {
            Duration::ZERO
        } else {
            silence
        })))
    }

    /// Whether the last heartbeat is recent and everything that the source had executed by then is applied.
    pub fn is_caught_up(&self, now: Duration) -> bool {
        self.last
            .as_ref()
            .is_some_and(|last| last.is_reached && now.saturating_sub(last.at) < SILENCE_MAX)
    }
}

pub fn as_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(last: u64) -> TransactionSet {
        TransactionSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}")).expect("a valid set")
    }

    const fn s(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn failed_retry_does_not_reset_lag() {
        let executed = TransactionSet::parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1").unwrap();
        let second = Duration::from_secs(1);
        let mut clock = LagClock::inheriting(Some(25 * second));
        clock.heartbeat(executed, 100_000_000, &TransactionSet::default(), second);
        assert_eq!(clock.lag_ms(second), Some(26_000));
        clock.received(76_000_000);
        clock.forget_received();
        assert_eq!(clock.lag_ms(second), Some(24_000));
    }

    #[test]
    fn lag_is_unknown_before_first_heartbeat() {
        assert_eq!(LagClock::default().lag_ms(s(9)), None);
        assert!(!LagClock::default().is_caught_up(s(9)));
    }

    #[test]
    fn idle_source_has_zero_lag() {
        let mut clock = LagClock::default();
        for second in 0..100 {
            clock.heartbeat(set(5), 1_000_000 * (second + 7_000), &set(5), s(second));
            assert_eq!(clock.lag_ms(s(second)), Some(0));
            assert!(clock.is_caught_up(s(second)));
        }
    }

    #[test]
    fn lag_grows_when_a_received_transaction_is_stuck() {
        let mut clock = LagClock::default();
        clock.received(10_000_000);
        clock.heartbeat(set(6), 11_000_000, &set(5), s(1));
        assert_eq!(clock.lag_ms(s(1)), Some(1000));
        assert_eq!(clock.lag_ms(s(2)), Some(2000));
        clock.heartbeat(set(6), 13_000_000, &set(5), s(3));
        assert_eq!(clock.lag_ms(s(3)), Some(3000));
        assert!(!clock.is_caught_up(s(3)));
        clock.applied(1, &set(6), s(3));
        assert_eq!(clock.lag_ms(s(3)), Some(0));
    }

    #[test]
    fn lag_grows_when_reader_is_stuck() {
        let mut clock = LagClock::default();
        clock.heartbeat(set(5), 10_000_000, &set(5), s(0));
        clock.heartbeat(set(9), 11_000_000, &set(5), s(1));
        clock.heartbeat(set(9), 15_000_000, &set(5), s(5));
        assert_eq!(clock.lag_ms(s(5)), Some(5000));
    }

    #[test]
    fn lag_grows_after_heartbeats_stop() {
        let mut clock = LagClock::default();
        clock.heartbeat(set(5), 10_000_000, &set(5), s(0));
        assert_eq!(clock.lag_ms(Duration::from_millis(2900)), Some(0));
        assert_eq!(clock.lag_ms(s(3)), Some(3000));
        assert_eq!(clock.lag_ms(s(60)), Some(60_000));
        assert!(!clock.is_caught_up(s(3)));
    }

    #[test]
    fn lag_is_independent_of_clock_skew() {
        let offset_us = 86_400_000_000;
        let mut ahead = LagClock::default();
        let mut behind = LagClock::default();
        for (clock, offset) in [(&mut ahead, offset_us), (&mut behind, 0)] {
            clock.received(offset + 1_000_000);
            clock.heartbeat(set(2), offset + 3_000_000, &set(1), s(100));
        }
        assert_eq!(ahead.lag_ms(s(101)), behind.lag_ms(s(101)));
    }

    #[test]
    fn lag_survives_stream_loss() {
        let mut clock = LagClock::default();
        clock.heartbeat(set(1), 5_000_000, &set(1), s(0));
        clock.received(1_000);
        clock.forget_received();
        clock.heartbeat(set(2), 6_000_000, &set(1), s(1));
        assert_eq!((clock.lag_ms(s(1)), clock.is_waiting()), (Some(5999), false));
    }

    /// On a slow link, every heartbeat reports transactions that have not arrived yet, although the target has applied
    /// everything that it received.
    #[test]
    fn link_delay_counts_as_lag() {
        let mut clock = LagClock::default();
        for second in 1..100_u64 {
            let arrived = second.saturating_sub(4);
            clock.received(1_000_000 * arrived);
            clock.applied(1, &set(arrived.max(1)), s(second));
            clock.heartbeat(set(second), 1_000_000 * second, &set(arrived.max(1)), s(second));
            if second > 5 {
                assert_eq!(clock.lag_ms(s(second)), Some(4_000), "at {second}");
                assert!(!clock.is_caught_up(s(second)));
            }
        }
    }

    #[test]
    fn lag_survives_source_clock_rollback() {
        let mut clock = LagClock::default();
        clock.heartbeat(set(5), 7_200_000_000, &set(5), s(0));
        for second in 1..10 {
            clock.heartbeat(set(6), 3_600_000_000 + 1_000_000 * second, &set(5), s(second));
        }
        assert_eq!(clock.lag_ms(s(9)), Some(8_000));
        clock.applied(1, &set(6), s(9));
        assert_eq!(clock.lag_ms(s(9)), Some(0));
    }
}
