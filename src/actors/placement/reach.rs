//! Publishes by gossip what this peer can log in to: the secrets that it holds, and which of the databases that jobs refer to as
//! `attr.reach.<host:port>` answer.
//!
//! `node` starts it. It finds the databases in the job table. Each probe connects, logs in with the job's account, and runs one
//! short query. `peer_cluster::placement::reach` decides what to probe and when, and what to publish.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use peer_cluster::job_table::JobRecord;
use peer_cluster::job_table::merge::{EffectiveState, effective};
use peer_cluster::placement::reach::{self, PROBE_TIMEOUT, ReachabilityTable, ServerLogin};
use peer_flow::join::unwrap_join;
use peer_flow::login::credentials;
use peer_flow::timer::ticker;
use peer_mysql::connector::Connector;
use peer_replication::ids::JobName;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::actors::job_table::view::TableView;
use crate::actors::peer_context::PeerContext;
use crate::actors::targets;
use crate::gossip::keys::Fact;

/// Interval at which the job table is checked and due probes are started. A job with a reach constraint cannot start until its
/// databases have been probed, so a shorter interval starts such jobs sooner.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which the secrets are listed. A new secret makes this peer eligible after at most this time.
const SECRETS_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum wait for a published fact to appear in this peer's own roster entry. It normally takes milliseconds.
const SHOWN_MAX: Duration = Duration::from_secs(2);

/// The databases to probe for each job, recomputed only when the job's record changes.
type ProbeTargets = BTreeMap<JobName, (Arc<JobRecord>, Vec<(String, ServerLogin)>)>;

pub(crate) struct Prober {
    me: PeerContext,
    table: watch::Receiver<Arc<TableView>>,
    reach: ReachabilityTable,
    asked: ProbeTargets,
    published: BTreeSet<String>,
}

impl Prober {
    /// Initializes the state from the job table as loaded from disk. If this peer owned a job before it stopped, the job's
    /// databases are assumed to be reachable. The function returns only once the roster shows them as reachable. Otherwise the
    /// job would move to another peer before the first probe completes.
    pub(crate) async fn begin(me: PeerContext, table: watch::Receiver<Arc<TableView>>) -> Self {
        let mut reaching = Self {
            me,
            table,
            reach: ReachabilityTable::default(),
            asked: ProbeTargets::new(),
            published: BTreeSet::new(),
        };
        reaching.read_job_table();
        let now = reaching.me.clock().now();
        let is_own = |record: &JobRecord| {
            let claim = record.claim.as_ref().filter(|claim| !claim.is_released);
            claim.is_some_and(|claim| reaching.me.is_self(&claim.owner))
        };
        let owned = reaching.asked.values().filter(|(record, _)| is_own(record));
        for address in owned.flat_map(|(_, databases)| databases).map(|(address, _)| address) {
            reaching.reach.assume_reachable(address, now);
        }
        reaching.publish();
        reaching.publish_secrets().await;
        reaching.await_published().await;
        reaching
    }

    async fn await_published(&self) {
        let keys: Vec<String> = self.published.iter().map(|address| format!("reach.{address}")).collect();
        let mut roster = self.me.roster();
        let shown = roster.wait_for(|roster| {
            let own = roster.iter().find(|member| member.is_self);
            own.is_some_and(|own| keys.iter().all(|key| own.attributes.contains_key(key)))
        });
        if !keys.is_empty() && !timeout(SHOWN_MAX, shown).await.is_ok_and(|shown| shown.is_ok()) {
            warn!("the local member list does not yet show which databases this peer can reach");
        }
    }

    pub(crate) async fn run(&mut self, stop: CancellationToken) {
        // If this component was restarted, its earlier probes were cancelled, so stop waiting for their results.
        self.reach.cancel_probes();
        let mut polls = ticker(POLL_INTERVAL);
        let mut listings = ticker(SECRETS_INTERVAL);
        // The running probes, at most `reach::CONCURRENT_PROBES_MAX`. Dropping the set aborts them when this task ends.
        let mut tries: JoinSet<(String, bool)> = JoinSet::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                // An error means that the table's writer has stopped during shutdown, so there are no more changes.
                _ = polls.tick() => if self.table.has_changed().unwrap_or(false) {
                    self.read_job_table();
                },
                _ = listings.tick() => self.publish_secrets().await,
                Some(ended) = tries.join_next() => {
                    let (address, is_open) = unwrap_join(ended);
                    self.reach.record_probe(&address, is_open, self.me.clock().now());
                },
            }
            while let Some((address, database)) = self.reach.next(self.me.clock().now()) {
                let connector = self.me.connector().clone();
                tries.spawn(async move {
                    let is_open = can_log_in(&connector, &address, database).await;
                    (address, is_open)
                });
            }
            self.publish();
        }
    }

    fn read_job_table(&mut self) {
        let table = self.table.borrow_and_update().clone();
        let mut old = std::mem::take(&mut self.asked);
        let mut is_changed = false;
        for record in table.records() {
            let known = old.remove(&record.name).filter(|(known, _)| Arc::ptr_eq(known, record));
            is_changed |= known.is_none();
            let entry = known.unwrap_or_else(|| (record.clone(), probe_targets(record)));
            self.asked.insert(record.name.clone(), entry);
        }
        if is_changed || !old.is_empty() {
            self.reach
                .set_targets(self.asked.values().flat_map(|(_, databases)| databases.clone()));
        }
    }

    async fn publish_secrets(&self) {
        let store = Arc::clone(self.me.connector().secrets());
        let secrets = unwrap_join(spawn_blocking(move || credentials::inventory(&store)).await);
        self.me.publish(&Fact::Secrets(secrets));
    }

    fn publish(&mut self) {
        let reached = self.reach.reachable(self.me.clock().now());
        if reached != self.published {
            self.me.publish(&Fact::Reach(reached.clone()));
            self.published = reached;
        }
    }
}

/// Returns the databases that a job's constraints refer to, or an empty list if the job has a hold.
fn probe_targets(record: &JobRecord) -> Vec<(String, ServerLogin)> {
    match effective(record) {
        EffectiveState::Run(run) => run.job_spec().map(|spec| reach::databases(&spec)).unwrap_or_default(),
        EffectiveState::Held(_) | EffectiveState::Absent => Vec::new(),
    }
}

async fn can_log_in(connector: &Connector, address: &str, login: ServerLogin) -> bool {
    match timeout(PROBE_TIMEOUT, targets::try_login(connector, login)).await {
        Ok(None) => true,
        Ok(Some(lost)) => {
            debug!(%address, error = %lost.fault.found, "cannot reach a database that a job refers to");
            false
        }
        Err(_) => {
            debug!(%address, "no answer from a database that a job refers to");
            false
        }
    }
}
