//! Which databases this peer reaches: when to probe each, and what to publish as `attr.reach.<host:port>`.
//!
//! A database is probed only if a running job uses it and has a constraint on it. The probe logs in with that job's account.
//! `actors::placement::reach` keeps this state and opens the sessions. At most `DATABASES_MAX` databases are tracked, with
//! `CONCURRENT_PROBES_MAX` concurrent probes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use peer_replication::backoff::Backoff;
use peer_replication::job::database::{DatabaseSpec, address};
use peer_replication::job::kafka::KafkaSink;
use peer_replication::job::{JobSpec, SinkSpec};

use crate::placement::attribute_name::reach_address;

/// How long a database counts as reachable after a successful probe. A shorter time is more accurate, but lets a brief outage
/// stop tasks.
pub(crate) const RECENT: Duration = Duration::from_secs(120);
/// Interval between successful probes. Each probe opens one session per peer and database, so this trades load against freshness
/// (a guess).
const AGAIN: Duration = Duration::from_secs(30);
/// Initial and maximum delay after a failed probe. The delay doubles, and the maximum bounds how late a recovery is detected.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Timeout of one probe.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of databases that are probed and published, taken in address order. Their addresses must fit in one gossip
/// value (8 KiB).
pub(crate) const DATABASES_MAX: usize = 30;
/// Maximum length of a probed address: a host name of 253 bytes and a port.
const ADDRESS_BYTES_MAX: usize = 260;
pub(crate) const CONCURRENT_PROBES_MAX: usize = 4;

// All addresses, with quotes and commas, must fit in one gossip value. A reachable database must be probed again before its
// result expires, even if all other probes time out.
const _: () = assert!(DATABASES_MAX * (ADDRESS_BYTES_MAX + 3) + 2 <= 8 * 1024);
const _: () =
    assert!(AGAIN.as_secs() + (DATABASES_MAX / CONCURRENT_PROBES_MAX + 2) as u64 * PROBE_TIMEOUT.as_secs() < RECENT.as_secs());

/// Everything that is needed to log in to a source or a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerLogin {
    Mysql(DatabaseSpec),
    /// The login to a Kafka cluster, which is identified by the address of its first broker.
    Kafka(Box<KafkaSink>),
}

impl ServerLogin {
    pub fn from_sink(sink: &SinkSpec) -> Self {
        match sink {
            SinkSpec::Mysql(sink) => Self::Mysql(sink.endpoint.clone()),
            SinkSpec::Kafka(sink) => Self::Kafka(sink.clone()),
        }
    }

    fn endpoint(&self) -> &DatabaseSpec {
        match self {
            Self::Mysql(database) => database,
            Self::Kafka(sink) => &sink.endpoint,
        }
    }
}

/// Returns the addresses that a job's constraints and preferences refer to.
pub(crate) fn referenced_addresses(spec: &JobSpec) -> BTreeSet<&str> {
    let wishes = [&spec.preferences, &spec.source.preferences, &spec.sink.preferences];
    let constraints = [&spec.constraints, &spec.source.constraints, &spec.sink.constraints];
    let affinities = wishes.iter().flat_map(|wishes| &wishes.affinities);
    let tests = constraints
        .into_iter()
        .flatten()
        .chain(affinities.map(|affinity| &affinity.test));
    let spreads = wishes.iter().flat_map(|wishes| &wishes.spreads);
    tests
        .flat_map(|test| [test.attribute.as_str(), test.value.as_str()])
        .chain(spreads.map(|spread| spread.attribute.as_str()))
        .filter_map(reach_address)
        .collect()
}

/// Returns the address and login of each of the job's databases that its placement rules refer to.
pub fn databases(spec: &JobSpec) -> Vec<(String, ServerLogin)> {
    let named = referenced_addresses(spec);
    let own = [
        ServerLogin::Mysql(spec.source.endpoint.clone()),
        ServerLogin::from_sink(&spec.sink),
    ]
    .map(|login| (address(login.endpoint()), login));
    own.into_iter()
        .filter(|(address, _)| named.contains(address.as_str()) && address.len() <= ADDRESS_BYTES_MAX)
        .collect()
}

/// Returns the addresses that a job's placement rules may refer to. A side with `hosts` is excluded, because the job must
/// survive the loss of any one server.
pub fn job_addresses(spec: &JobSpec) -> Vec<String> {
    let source = spec.source.standbys.is_empty().then_some(&spec.source.endpoint);
    let has_one_target = spec.sink.as_mysql().is_none_or(|sink| sink.standbys.is_empty());
    source
        .into_iter()
        .chain(has_one_target.then(|| spec.sink.endpoint()))
        .map(address)
        .collect()
}

/// Returns an address that appears in a job's placement rules but is not one of the job's databases. No peer would ever probe
/// such an address.
pub fn unknown_address(spec: &JobSpec) -> Option<&str> {
    let own = job_addresses(spec);
    referenced_addresses(spec)
        .into_iter()
        .find(|named| !own.iter().any(|own| own == named))
}

/// The probe state of one database, which alternates between waiting and being probed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Entry {
    /// The logins of the jobs that use this database, tried in rotation.
    accounts: Vec<ServerLogin>,
    tries: usize,
    failures: u32,
    reached_at: Option<Duration>,
    due: Duration,
    is_busy: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReachabilityTable {
    entries: BTreeMap<String, Entry>,
}

impl ReachabilityTable {
    /// Abandons the probes in progress, whose results will never arrive.
    pub fn cancel_probes(&mut self) {
        self.entries.values_mut().for_each(|entry| entry.is_busy = false);
    }

    /// Sets the databases to probe, and drops all others. New databases are due immediately.
    pub fn set_targets(&mut self, wanted: impl IntoIterator<Item = (String, ServerLogin)>) {
        let mut accounts: BTreeMap<String, Vec<ServerLogin>> = BTreeMap::new();
        for (address, database) in wanted {
            let known = accounts.entry(address).or_default();
            if !known.contains(&database) {
                known.push(database);
            }
        }
        let mut old = std::mem::take(&mut self.entries);
        for (address, accounts) in accounts.into_iter().take(DATABASES_MAX) {
            let mut entry = old.remove(&address).unwrap_or_default();
            if entry.accounts != accounts {
                (entry.due, entry.failures) = (Duration::ZERO, 0);
                entry.accounts = accounts;
            }
            self.entries.insert(address, entry);
        }
    }

    /// Marks a database as reachable because it was reachable before this peer restarted. The next probe confirms or corrects
    /// this.
    pub fn assume_reachable(&mut self, address: &str, now: Duration) {
        if let Some(entry) = self.entries.get_mut(address) {
            entry.reached_at = Some(now);
        }
    }

    /// Returns the most overdue database to probe; `None` if none is due or `CONCURRENT_PROBES_MAX` probes are running.
    pub fn next(&mut self, now: Duration) -> Option<(String, ServerLogin)> {
        if self.entries.values().filter(|entry| entry.is_busy).count() >= CONCURRENT_PROBES_MAX {
            return None;
        }
        let due = self
            .entries
            .iter_mut()
            .filter(|(_, entry)| !entry.is_busy && entry.due <= now);
        let (address, entry) = due.min_by_key(|(_, entry)| entry.due)?;
        let account = entry.accounts.get(entry.tries % entry.accounts.len().max(1))?.clone();
        entry.is_busy = true;
        entry.tries += 1;
        Some((address.clone(), account))
    }

    /// Records the result of a probe. `is_open` is true if the probe opened a session.
    pub fn record_probe(&mut self, address: &str, is_open: bool, now: Duration) {
        let Some(entry) = self.entries.get_mut(address) else { return };
        entry.is_busy = false;
        if is_open {
            (entry.reached_at, entry.failures, entry.due) = (Some(now), 0, now + AGAIN);
        } else {
            let wait = Backoff::doubling(RETRY_MIN, RETRY_MAX).delay(entry.failures);
            (entry.failures, entry.due) = (entry.failures.saturating_add(1), now + wait);
        }
    }

    /// The databases to which a session was opened recently.
    pub fn reachable(&self, now: Duration) -> BTreeSet<String> {
        let is_recent = |entry: &Entry| entry.reached_at.is_some_and(|at| now.saturating_sub(at) < RECENT);
        let recent = self.entries.iter().filter(|(_, entry)| is_recent(entry));
        recent.map(|(address, _)| address.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::spec;
    use peer_replication::job::Constraint;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn database(host: &str, user: &str) -> DatabaseSpec {
        let mut database = spec("orders").source.endpoint;
        (database.host, database.port, database.user) = (host.into(), 3306, user.into());
        database
    }

    fn reachability_table(hosts: &[&str]) -> ReachabilityTable {
        let mut reach = ReachabilityTable::default();
        reach.set_targets(
            hosts
                .iter()
                .map(|host| (format!("{host}:3306"), ServerLogin::Mysql(database(host, "u")))),
        );
        reach
    }

    fn published_at(reach: &ReachabilityTable, now: Duration) -> Vec<String> {
        reach.reachable(now).into_iter().collect()
    }

    #[test]
    fn successful_probe_counts_until_it_expires() {
        let mut reach = reachability_table(&["a"]);
        assert_eq!(reach.next(SECOND).map(|(address, _)| address), Some("a:3306".into()));
        assert_eq!(reach.next(SECOND), None, "it is being tried");
        assert!(published_at(&reach, SECOND).is_empty());
        reach.record_probe("a:3306", true, SECOND);
        assert_eq!(reach.next(SECOND * 30), None);
        assert!(reach.next(SECOND * 31).is_some());
        reach.record_probe("a:3306", false, SECOND * 31);
        assert_eq!(published_at(&reach, SECOND * 120), ["a:3306"]);
        assert!(published_at(&reach, SECOND * 121).is_empty());
    }

    #[test]
    fn failed_probes_back_off_to_thirty_seconds() {
        let mut reach = reachability_table(&["a"]);
        let mut tries = Vec::new();
        for second in 0..150 {
            if reach.next(SECOND * second).is_some() {
                reach.record_probe("a:3306", false, SECOND * second);
                tries.push(second);
            }
        }
        assert_eq!(tries, [0, 2, 6, 14, 30, 60, 90, 120]);
    }

    #[test]
    fn probes_and_results_are_bounded() {
        let hosts: Vec<String> = (0..100).map(|n| format!("h{n:03}")).collect();
        let mut reach = reachability_table(&hosts.iter().map(String::as_str).collect::<Vec<_>>());
        let busy: Vec<String> = std::iter::from_fn(|| reach.next(SECOND).map(|(address, _)| address)).collect();
        assert_eq!(busy.len(), CONCURRENT_PROBES_MAX);
        for _ in 0..100 {
            let done: Vec<String> = reach.entries.keys().cloned().collect();
            done.iter().for_each(|address| reach.record_probe(address, true, SECOND));
        }
        assert_eq!(published_at(&reach, SECOND).len(), DATABASES_MAX);
    }

    #[test]
    fn unused_database_is_dropped() {
        let mut reach = reachability_table(&["a"]);
        reach.assume_reachable("a:3306", SECOND);
        reach.assume_reachable("b:3306", SECOND);
        assert_eq!(published_at(&reach, SECOND), ["a:3306"]);
        reach.set_targets([]);
        assert!(published_at(&reach, SECOND).is_empty());
    }

    #[test]
    fn probes_rotate_through_accounts() {
        let mut reach = ReachabilityTable::default();
        reach.set_targets(["u", "v", "u"].map(|user| ("a:3306".to_owned(), ServerLogin::Mysql(database("a", user)))));
        let mut users = Vec::new();
        for second in [0, 10, 30] {
            users.extend(
                reach
                    .next(SECOND * second)
                    .map(|(_, account)| account.endpoint().user.clone()),
            );
            reach.record_probe("a:3306", false, SECOND * second);
        }
        assert_eq!(users, ["u", "v", "u"]);
    }

    #[test]
    fn lists_referenced_databases_by_address() {
        let mut spec = spec("orders");
        spec.source.endpoint = database("::1", "u");
        *spec.sink.endpoint_mut() = database("t", "u");
        assert!(databases(&spec).is_empty());
        let test = |address: &str| Constraint {
            attribute: format!("${{attr.reach.{address}}}"),
            operator: "is_set".into(),
            value: String::new(),
        };
        spec.constraints.push(test("[::1]:3306"));
        spec.sink.constraints.push(test("t:3306"));
        let found: Vec<String> = databases(&spec).into_iter().map(|(address, _)| address).collect();
        assert_eq!(
            (found, unknown_address(&spec)),
            (vec!["[::1]:3306".into(), "t:3306".into()], None)
        );
        spec.sink.constraints.push(test("t:3307"));
        assert_eq!(unknown_address(&spec), Some("t:3307"));
    }
}
