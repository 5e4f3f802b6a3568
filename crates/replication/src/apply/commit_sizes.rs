//! Statistics on the target transactions of the last minute: how many source transactions and row changes each one contained.
//!
//! Pure: the caller passes a monotonic time. `peer_flow::sink::meter` reports each committed group, and the result appears as
//! `commits` in a job's status. Commits of the copy are not included.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The length of the reporting window: long enough for an operator to read the figures, and short enough that they soon stop
/// reflecting a backlog that has cleared (a guess). The window holds one entry per second.
const SPAN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sizes {
    pub mean: f64,
    pub largest: u64,
}

/// The target transactions of the last minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RecentCommits {
    /// The length of the window in which these transactions were committed.
    pub span_ms: u64,
    /// The number of transactions, at least 1.
    pub commits: u64,
    /// The number of source transactions per target transaction.
    pub transactions: Sizes,
    /// The number of row changes per target transaction, counted before changes to the same key are merged.
    pub rows: Sizes,
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    total: u64,
    largest: u64,
}

impl Tally {
    fn add(&mut self, total: u64, largest: u64) {
        self.total += total;
        self.largest = self.largest.max(largest);
    }

    fn sizes(self, commits: u64) -> Sizes {
        Sizes {
            mean: self.total as f64 / commits as f64,
            largest: self.largest,
        }
    }
}

/// What was committed in one second.
#[derive(Clone, Copy, Debug, Default)]
struct SecondBucket {
    number: u64,
    commits: u64,
    transactions: Tally,
    rows: Tally,
}

/// Tracks the commits of one sink task, with one entry per second of the window.
#[derive(Debug, Default)]
pub struct CommitSizes(VecDeque<SecondBucket>);

impl CommitSizes {
    pub fn record(&mut self, now: Duration, transactions: u64, rows: u64) {
        self.prune(now);
        let number = now.as_secs();
        if self.0.back().is_none_or(|last| last.number != number) {
            self.0.push_back(SecondBucket {
                number,
                ..SecondBucket::default()
            });
        }
        let last = self.0.back_mut().expect("it was just put there");
        last.commits += 1;
        last.transactions.add(transactions, transactions);
        last.rows.add(rows, rows);
    }

    /// Returns the commits in the window that ends now; `None` if there were none.
    pub fn recent(&mut self, now: Duration) -> Option<RecentCommits> {
        self.prune(now);
        let mut commits = 0;
        let mut transactions = Tally::default();
        let mut rows = Tally::default();
        for second in &self.0 {
            commits += second.commits;
            transactions.add(second.transactions.total, second.transactions.largest);
            rows.add(second.rows.total, second.rows.largest);
        }
        (commits > 0).then(|| RecentCommits {
            span_ms: SPAN.as_millis() as u64,
            commits,
            transactions: transactions.sizes(commits),
            rows: rows.sizes(commits),
        })
    }

    fn prune(&mut self, now: Duration) {
        let oldest = (now.as_secs() + 1).saturating_sub(SPAN.as_secs());
        while self.0.front().is_some_and(|second| second.number < oldest) {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn empty_window_reports_nothing() {
        let mut sizes = CommitSizes::default();
        assert_eq!(sizes.recent(s(5)), None);
        sizes.record(s(5), 10, 20);
        assert!(sizes.recent(s(64)).is_some());
        assert_eq!(sizes.recent(s(65)), None);
    }

    #[test]
    fn mean_and_max_cover_last_minute() {
        let mut sizes = CommitSizes::default();
        sizes.record(s(1), 5_000, 50_000);
        for (second, transactions) in [(30, 1), (30, 2), (70, 9)] {
            sizes.record(s(second), transactions, transactions * 10);
        }
        let found = sizes.recent(s(80)).unwrap();
        assert_eq!((found.span_ms, found.commits), (60_000, 3));
        assert_eq!((found.transactions.mean, found.transactions.largest), (4.0, 9));
        assert_eq!((found.rows.mean, found.rows.largest), (40.0, 90));
    }

    #[test]
    fn memory_is_bounded() {
        let mut sizes = CommitSizes::default();
        for at in 0..100_000_u64 {
            sizes.record(Duration::from_millis(at * 10), 1, 1);
        }
        assert!(sizes.0.len() <= 60, "{}", sizes.0.len());
    }
}
