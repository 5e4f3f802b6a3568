//! The handle to a running peer. It is used by commands, by the handlers of other peers' requests, and by `node`.
//!
//! The `peer` module creates the handle. The handle has no state of its own and only bundles other components. Requests between
//! peers are implemented in `requests`.

use std::sync::Arc;
use std::time::Duration;

use peer_cluster::access::{Caller, TOKEN_PREFIX};
use peer_cluster::alert::PeerHealth;
use peer_cluster::health::evaluation::HealthContext;
use peer_cluster::job_table::JobRecord;
use peer_cluster::supervision::{ComponentState, Readiness};
use peer_replication::ids::{JobInstanceId, JobName, NodeId};
use ractor::ActorRef;
use ractor::rpc::CallResult;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::actors::access::exchange::SharedAccess;
use crate::actors::cluster_view::ClusterView;
use crate::actors::drain::Drain;
use crate::actors::job_table::table::JobTable;
use crate::actors::peer_context::PeerContext;
use crate::actors::ports::Ports;
use crate::actors::requests::elections::Elections;
use crate::actors::requests::job_report::JobReports;
use crate::actors::supervisor::Supervisor;
use crate::actors::tasks::message::TasksMsg;
use crate::actors::timelines::Timelines;
use crate::actors::verify::verifications::Verifications;
use crate::gossip::Departure;
use crate::gossip::runner::GOSSIP_COMPONENT;
use crate::store::database::Store;

/// Timeout for asking the `tasks` actor whether it is idle. The answer is immediate unless the machine is overloaded.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a leaving peer checks whether its tasks have stopped.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub struct PeerHandle {
    me: PeerContext,
    /// The caller on whose behalf commands run. Only `for_caller` replaces it, always together with `jobs`, so that job history
    /// records the right author.
    caller: Caller,
    jobs: JobTable,
    reports: JobReports,
    timelines: Timelines,
    verifications: Verifications,
    drain: Drain,
    elections: Elections,
    health: watch::Sender<PeerHealth>,
    access: SharedAccess,
    ports: Ports,
    tasks: ActorRef<TasksMsg>,
    supervisor: Supervisor,
}

impl PeerHandle {
    /// Returns a handle that acts for the peer itself.
    pub(super) fn new(args: PeerArgs, drain: Drain, tasks: ActorRef<TasksMsg>, reports: JobReports) -> Self {
        Self {
            elections: Elections::new(args.me.clone(), args.ports.clone(), args.store),
            me: args.me,
            caller: Caller::this_peer(),
            jobs: args.jobs,
            reports,
            timelines: Timelines::default(),
            verifications: Verifications::default(),
            drain,
            health: Default::default(),
            access: args.access,
            ports: args.ports,
            tasks,
            supervisor: args.supervisor,
        }
    }

    pub fn me(&self) -> &PeerContext {
        &self.me
    }

    pub fn node(&self) -> &NodeId {
        self.me.node()
    }

    pub fn name(&self) -> &str {
        self.me.name()
    }

    /// Returns the wall time in milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        self.me.wall_ms()
    }

    /// Returns the wall time as RFC 3339 UTC with milliseconds.
    pub fn now_rfc3339(&self) -> String {
        self.me.now_rfc3339()
    }

    /// Returns the caller on whose behalf commands run: the peer itself, unless the handle was created by `for_caller`.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns the job table, which records the caller as the author of changes.
    pub fn jobs(&self) -> &JobTable {
        &self.jobs
    }

    /// Returns the job table's current record with this name, which may be a tombstone.
    pub(crate) fn record(&self, name: &JobName) -> Option<Arc<JobRecord>> {
        self.jobs.view().get(name).cloned()
    }

    pub fn reports(&self) -> &JobReports {
        &self.reports
    }

    /// Returns the last hour's history of each job.
    pub fn timelines(&self) -> &Timelines {
        &self.timelines
    }

    /// Returns the current context for evaluating job health. This reads the whole job table, so call it once and reuse the
    /// result for all jobs.
    pub fn health_context(&self) -> HealthContext {
        let table = self.jobs.view();
        HealthContext::new(table.alert_policy(), table.incidents(), self.me.clock().now(), self.wall_ms())
    }

    pub fn verifications(&self) -> &Verifications {
        &self.verifications
    }

    pub fn drain(&self) -> &Drain {
        &self.drain
    }

    pub fn elections(&self) -> &Elections {
        &self.elections
    }

    /// Returns this peer's health, which other peers can request. It covers the expiry of its certificate and database logins,
    /// and the state of its alert receivers.
    pub fn health(&self) -> &watch::Sender<PeerHealth> {
        &self.health
    }

    pub fn access(&self) -> &SharedAccess {
        &self.access
    }

    pub(crate) fn component_states(&self) -> Readiness {
        let mut readiness = self.supervisor.readiness();
        // The gossip module restarts its library by itself. The supervisor does not see those restarts, so add them here.
        if self.me.membership().is_restarting() {
            readiness.set(GOSSIP_COMPONENT, ComponentState::Restarting);
        }
        readiness
    }

    pub(super) fn tasks(&self) -> &ActorRef<TasksMsg> {
        &self.tasks
    }

    pub fn view(&self) -> ClusterView {
        self.me.view()
    }

    /// Returns a handle that acts for `caller`. Changes made through it are recorded in the job history under the caller's name.
    #[must_use]
    pub fn for_caller(&self, caller: &Caller) -> Self {
        Self {
            jobs: self.jobs.written_by(self.author_name(caller)),
            caller: caller.clone(),
            ..self.clone()
        }
    }

    /// Returns the author name to record for changes that `caller` makes on this peer.
    pub fn author_name(&self, caller: &Caller) -> String {
        format!("{}@{}", caller.name(), self.name())
    }

    /// Returns a new token: a recognisable prefix and 256 random bits.
    pub fn new_token(&self) -> String {
        format!("{TOKEN_PREFIX}{}", self.ports.random_hex(64))
    }

    /// Returns 128 random bits as hexadecimal digits.
    pub fn new_id(&self) -> String {
        self.ports.random_hex(32)
    }

    pub fn new_instance(&self) -> JobInstanceId {
        JobInstanceId(self.new_id())
    }

    /// Hands all tasks over to other peers. Returns whether this peer became idle within `limit`.
    pub async fn hand_over(&self, limit: Duration) -> bool {
        // Ignore the result. It is false only if this peer was already asked to leave.
        let _ = self.drain.leave(Departure::Permanent);
        let gone = async {
            while !self.is_idle().await {
                sleep(IDLE_POLL_INTERVAL).await;
            }
        };
        timeout(limit, gone).await.is_ok()
    }

    /// Returns whether no task runs here. That is also true when the tasks actor is gone.
    async fn is_idle(&self) -> bool {
        match self.tasks.call(TasksMsg::IsIdle, Some(IDLE_TIMEOUT)).await {
            Ok(CallResult::Success(is_idle)) => is_idle,
            Ok(CallResult::Timeout) => false,
            _ => true,
        }
    }
}

pub(crate) struct PeerArgs {
    pub me: PeerContext,
    pub ports: Ports,
    pub store: Arc<Store>,
    pub jobs: JobTable,
    pub access: SharedAccess,
    pub supervisor: Supervisor,
}
