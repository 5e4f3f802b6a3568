//! Tries the databases that jobs ask about as `attr.reach.<host:port>`, and publishes by gossip which of them answer.
//!
//! `node` starts it. It reads the job table and opens sessions as the jobs would: a try is a connection, a login and one short
//! query. `core::placement::reach` decides what is tried when, and what is published.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::actors::job_table::snapshot::TableView;
use crate::actors::peer_context::PeerContext;
use crate::actors::targets;
use crate::core::ids::JobName;
use crate::core::job::merge::{Effective, effective};
use crate::core::job::record::JobRecord;
use crate::core::placement::reach::{self, ReachTable, ServerLogin, TRY_MAX};
use crate::flow::join::joined;
use crate::gossip::keys::Fact;

/// How often the job table and the due tries are checked. A shorter period starts new jobs sooner, but reads the records more
/// often.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long this peer's roster entry may take to show a published fact. It normally takes milliseconds.
const SHOWN_MAX: Duration = Duration::from_secs(2);

/// The databases that one job asks about, worked out once per change of its record.
type Asked = BTreeMap<JobName, (Arc<JobRecord>, Vec<(String, ServerLogin)>)>;

pub(crate) struct Reaching {
    me: PeerContext,
    table: watch::Receiver<Arc<TableView>>,
    reach: ReachTable,
    asked: Asked,
    published: BTreeSet<String>,
}

impl Reaching {
    /// Starts from the job table as loaded from disk. The databases of jobs that this peer owned when it ended count as reached,
    /// and the roster shows that on return. Otherwise those jobs would move away before the first try has ended.
    pub(crate) async fn begin(me: PeerContext, table: watch::Receiver<Arc<TableView>>) -> Self {
        let mut reaching = Self {
            me,
            table,
            reach: ReachTable::default(),
            asked: Asked::new(),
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
            reaching.reach.presume(address, now);
        }
        reaching.publish();
        reaching.await_shown().await;
        reaching
    }

    async fn await_shown(&self) {
        let keys: Vec<String> = self.published.iter().map(|address| format!("reach.{address}")).collect();
        let mut roster = self.me.roster();
        let shown = roster.wait_for(|roster| {
            let own = roster.iter().find(|member| member.is_self);
            own.is_some_and(|own| keys.iter().all(|key| own.attributes.contains_key(key)))
        });
        if !keys.is_empty() && !timeout(SHOWN_MAX, shown).await.is_ok_and(|shown| shown.is_ok()) {
            warn!("the own roster does not show yet which databases this peer reaches");
        }
    }

    pub(crate) async fn run(&mut self, stop: CancellationToken) {
        // A restart has cancelled the tries of the previous run.
        self.reach.abandon_tries();
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // At most `reach::TRIES_MAX`; dropped, and so ended, with this task.
        let mut tries: JoinSet<(String, bool)> = JoinSet::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                // Its writer ends with this peer: then nothing new comes.
                _ = polls.tick() => if self.table.has_changed().unwrap_or(false) {
                    self.read_job_table();
                },
                Some(ended) = tries.join_next() => {
                    let (address, is_open) = joined(ended);
                    self.reach.tried(&address, is_open, self.me.clock().now());
                },
            }
            while let Some((address, database)) = self.reach.next(self.me.clock().now()) {
                tries.spawn(async move {
                    let is_open = opens(&address, database).await;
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
            let entry = known.unwrap_or_else(|| (record.clone(), asked_by(record)));
            self.asked.insert(record.name.clone(), entry);
        }
        if is_changed || !old.is_empty() {
            self.reach
                .want(self.asked.values().flat_map(|(_, databases)| databases.clone()));
        }
    }

    fn publish(&mut self) {
        let reached = self.reach.reached(self.me.clock().now());
        if reached != self.published {
            self.me.publish(&Fact::Reach(reached.clone()));
            self.published = reached;
        }
    }
}

/// Returns the databases that a job's constraints ask about; none if the job is held.
fn asked_by(record: &JobRecord) -> Vec<(String, ServerLogin)> {
    match effective(record) {
        Effective::Run(run) => run.job_spec().map(|spec| reach::databases(&spec)).unwrap_or_default(),
        Effective::Held(_) | Effective::Absent => Vec::new(),
    }
}

async fn opens(address: &str, login: ServerLogin) -> bool {
    match timeout(TRY_MAX, targets::try_login(login)).await {
        Ok(None) => true,
        Ok(Some(lost)) => {
            debug!(%address, error = %lost.fault.found, "a database that a job asks about is not reached");
            false
        }
        Err(_) => {
            debug!(%address, "a database that a job asks about does not answer");
            false
        }
    }
}
