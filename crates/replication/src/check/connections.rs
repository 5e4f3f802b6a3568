//! Judges whether a server has enough connections for the jobs that use it (docs/operations/capacity.md#connections).

/// The connections that the jobs of a peer share on one server, including those that are opened briefly.
const SHARED_CONNECTIONS: u64 = 4;

/// A server's limits, and what uses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionBudget {
    pub max_connections: u64,
    /// The limit of the job's account; `None` if there is none.
    pub account_limit: Option<u64>,
    /// Open connections of other accounts.
    pub others: u64,
    /// The cluster's jobs on this server, including the one that is being checked.
    pub jobs: u64,
    /// Those of them that use the same account.
    pub account_jobs: u64,
}

/// A limit that is too low, with a value that is enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    Server { enough: u64 },
    Account { enough: u64 },
}

impl ConnectionBudget {
    /// Returns the connections that the jobs need if all are busy at once: each then has a writer on its target, and may have a binlog
    /// dump of its own on its source.
    pub fn needed(&self) -> u64 {
        self.jobs + SHARED_CONNECTIONS
    }

    pub fn needed_by_account(&self) -> u64 {
        self.account_jobs + SHARED_CONNECTIONS
    }

    /// A tenth of `max_connections` must remain for the applications' peaks.
    pub fn shortage(&self) -> Option<Shortage> {
        let with_reserve = |count: u64| (count * 3 / 2).next_multiple_of(10);
        let total = self.others + self.needed();
        if total > self.max_connections - self.max_connections / 10 {
            let enough = with_reserve(total);
            return Some(Shortage::Server { enough });
        }
        let enough = with_reserve(self.needed_by_account());
        let is_short = self.account_limit.is_some_and(|limit| self.needed_by_account() > limit);
        is_short.then_some(Shortage::Account { enough })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: ConnectionBudget = ConnectionBudget {
        max_connections: 151,
        account_limit: None,
        others: 20,
        jobs: 100,
        account_jobs: 100,
    };

    #[test]
    fn hundred_jobs_fit_a_default_server() {
        assert_eq!(DEFAULT.shortage(), None);
    }

    #[test]
    fn suggested_limits_are_enough() {
        let mut budget = ConnectionBudget {
            others: 40,
            account_limit: Some(103),
            ..DEFAULT
        };
        let Some(Shortage::Server { enough }) = budget.shortage() else {
            panic!("144 of 151 connections")
        };
        budget.max_connections = enough;
        let Some(Shortage::Account { enough }) = budget.shortage() else {
            panic!("104 of 103 connections")
        };
        budget.account_limit = Some(enough);
        assert_eq!(budget.shortage(), None);
    }
}
