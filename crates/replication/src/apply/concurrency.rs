//! How many transactions run on the target at once (docs/algorithms/fenced-commit.md#concurrency).
//!
//! Fed by `peer_mysql::sink::writer::writer_pool`. The limit is found by hill climbing on the throughput, and is halved while the
//! target is busy. Pure: the caller passes a monotonic time.

use std::time::Duration;

const INITIAL: usize = 4;
/// The lowest limit that a trial may use. With two connections, one can keep working while the other waits for its commit.
const TRIAL_MIN: usize = 2;
/// The minimum duration of a throughput measurement. A measurement must also cover at least two commits per connection.
const PERIOD_MIN: Duration = Duration::from_millis(500);
/// A higher limit is kept only if the relative rise in throughput is at least this fraction of the relative rise in connections.
/// For example, 50% more connections must yield 10% more throughput.
const GAIN_MIN: f64 = 0.2;
/// A lower limit is kept if throughput stays above this fraction of its previous value.
const RETAINED_MIN: f64 = 0.97;
/// The number of measurement periods to wait after a failed trial before starting the next trial.
const REST_PERIODS: u32 = 3;
/// Commits count as slow if their mean duration exceeds both this threshold and `SLOW_COMMIT_FACTOR` times the baseline.
const SLOW_COMMIT: Duration = Duration::from_millis(250);
const SLOW_COMMIT_FACTOR: u32 = 8;

#[derive(Debug)]
pub struct Concurrency {
    limit: usize,
    max: usize,
    is_busy: bool,
    /// Number of upcoming completions to ignore, because those transactions began before the limit last changed.
    settling: usize,
    period: Option<Period>,
    /// The limit before the current trial, and its throughput.
    trial: Option<(usize, f64)>,
    tries_more: bool,
    rest: u32,
    /// The baseline commit time, which is the lowest mean measured. It drifts slowly upward, so that a lasting slowdown
    /// becomes the new baseline.
    usual_commit: Duration,
}

#[derive(Debug, Default)]
struct Period {
    began: Duration,
    commits: u32,
    /// Number of commits that completed while every connection was in use.
    saturated: u32,
    weight: u64,
    commit_time: Duration,
}

#[derive(Clone, Copy, Debug)]
pub struct Completion {
    /// A measure of the transaction's work, in any constant unit.
    pub weight: u64,
    /// The duration of the transaction's `COMMIT`.
    pub commit_time: Duration,
    /// Every connection was in use.
    pub was_saturated: bool,
}

impl Default for Concurrency {
    fn default() -> Self {
        Self {
            limit: INITIAL,
            max: INITIAL,
            is_busy: false,
            settling: 0,
            period: None,
            trial: None,
            tries_more: true,
            rest: 0,
            usual_commit: Duration::MAX,
        }
    }
}

impl Concurrency {
    pub fn limit(&self) -> usize {
        self.limit.min(self.max)
    }

    /// Returns the connections that may read ahead for a single writer: all others that the job may have, unless the target is busy.
    pub fn spare(&self) -> usize {
        if self.is_busy { 0 } else { self.max - 1 }
    }

    /// Sets the upper bound. If it rises, the limit starts from at least the initial value again.
    pub fn set_max(&mut self, max: usize) {
        if max > self.max && self.limit < INITIAL {
            (self.limit, self.period, self.trial) = (INITIAL, None, None);
        }
        self.max = max.max(1);
    }

    /// Takes a sample of the target's load. Each busy sample halves the limit.
    pub fn set_busy(&mut self, is_busy: bool) {
        self.is_busy = is_busy;
        if is_busy {
            self.reduce_to(self.limit() / 2);
        }
    }

    pub fn reduce_to(&mut self, limit: usize) {
        (self.limit, self.period, self.trial) = (limit.max(1), None, None);
        (self.tries_more, self.rest) = (true, REST_PERIODS);
    }

    pub fn completed(&mut self, now: Duration, completion: Completion) {
        let limit = self.limit();
        if self.settling > 0 {
            self.settling -= 1;
            return;
        }
        let Some(period) = &mut self.period else {
            self.period = Some(Period {
                began: now,
                ..Period::default()
            });
            return;
        };
        period.commits += 1;
        period.saturated += u32::from(completion.was_saturated);
        period.weight += completion.weight;
        period.commit_time += completion.commit_time;
        let elapsed = now.saturating_sub(period.began);
        if elapsed < PERIOD_MIN || (period.commits as usize) < 2 * limit {
            return;
        }
        let throughput = period.weight as f64 / elapsed.as_secs_f64();
        let commit = period.commit_time / period.commits;
        let was_saturated = period.saturated * 2 > period.commits;
        self.period = None;
        self.usual_commit = commit.min(self.usual_commit.saturating_add(self.usual_commit / 16));
        if commit > SLOW_COMMIT.max(self.usual_commit * SLOW_COMMIT_FACTOR) {
            self.reduce_to(limit / 2);
        } else if !self.is_busy && (was_saturated || self.trial.is_some()) {
            self.climb(throughput);
        }
        if self.limit() != limit {
            self.settling = limit.max(self.limit());
        }
    }

    fn climb(&mut self, throughput: f64) {
        let limit = self.limit();
        let required = |previous: usize| {
            if limit > previous {
                1.0 + GAIN_MIN * (limit - previous) as f64 / previous as f64
            } else {
                RETAINED_MIN
            }
        };
        if let Some((previous, reference)) = self.trial.take()
            && throughput < reference * required(previous)
        {
            (self.limit, self.tries_more, self.rest) = (previous, !self.tries_more, REST_PERIODS);
            return;
        }
        if self.rest > 0 {
            self.rest -= 1;
            return;
        }
        self.limit = if self.tries_more {
            (limit * 3).div_ceil(2).min(self.max)
        } else {
            (limit * 2 / 3).max(TRIAL_MIN).min(limit)
        };
        if self.limit == limit {
            (self.tries_more, self.rest) = (!self.tries_more, REST_PERIODS);
        } else {
            self.trial = Some((limit, throughput));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_millis(2);

    struct Model {
        concurrency: Concurrency,
        now: Duration,
    }

    impl Model {
        fn new(max: usize) -> Self {
            let mut concurrency = Concurrency::default();
            let now = Duration::ZERO;
            concurrency.set_max(max);
            Self { concurrency, now }
        }

        /// Runs transactions of 100 ms on a target with this many cores, and returns the median limit.
        fn run(&mut self, cores: usize, commit_time: Duration, transactions: usize) -> usize {
            let mut limits = Vec::new();
            for _ in 0..transactions {
                limits.push(self.concurrency.limit());
                self.now += Duration::from_millis(100) / self.concurrency.limit().min(cores) as u32;
                let completion = Completion {
                    weight: 1,
                    commit_time,
                    was_saturated: true,
                };
                self.concurrency.completed(self.now, completion);
            }
            limits.sort_unstable();
            limits[transactions / 2]
        }
    }

    #[test]
    fn limit_tracks_target_capacity_up_to_max() {
        assert_eq!(Model::new(64).run(2, QUICK, 3000), 2);
        assert!((12..=21).contains(&Model::new(64).run(12, QUICK, 3000)));
        assert_eq!(Model::new(16).run(32, QUICK, 3000), 16);
        assert_eq!(Model::new(1).run(32, QUICK, 3000), 1);
    }

    #[test]
    fn busy_target_gets_one_connection_until_it_has_recovered() {
        let mut model = Model::new(16);
        model.run(32, QUICK, 1000);
        (0..4).for_each(|_| model.concurrency.set_busy(true));
        assert_eq!(model.run(32, QUICK, 1000), 1);
        model.concurrency.set_busy(false);
        assert_eq!(model.run(32, QUICK, 3000), 16);
    }

    #[test]
    fn only_commit_slowdown_reduces_limit() {
        let mut model = Model::new(16);
        let slow = Duration::from_millis(400);
        model.run(32, QUICK, 1000);
        model.run(32, slow, 400);
        assert_eq!(model.concurrency.limit(), 1);
        assert_eq!(Model::new(16).run(32, slow, 3000), 16);
    }
}
