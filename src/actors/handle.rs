//! The handle through which commands, requests of other peers and `node` use a running peer.
//!
//! `peer` creates it. It only bundles parts that own their state; what peers ask each other is in `requests`.

use std::time::Duration;

use ractor::ActorRef;
use ractor::rpc::CallResult;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::actors::access::exchange::SharedAccess;
use crate::actors::cluster_view::ClusterView;
use crate::actors::drain::Drain;
use crate::actors::job_table::table::JobTable;
use crate::actors::peer::PeerArgs;
use crate::actors::peer_context::PeerContext;
use crate::actors::ports::Ports;
use crate::actors::requests::elections::Elections;
use crate::actors::requests::job_report::JobReports;
use crate::actors::requests::verification::Verifications;
use crate::actors::supervisor::Supervisor;
use crate::actors::tasks::message::TasksMsg;
use crate::actors::timelines::Timelines;
use crate::core::access::caller::Caller;
use crate::core::access::token::TOKEN_PREFIX;
use crate::core::alert::health::PeerHealth;
use crate::core::health::judgement::HealthContext;
use crate::core::ids::{JobInstanceId, NodeId};
use crate::core::supervision::{ComponentState, Readiness};
use crate::gossip::Leaving;
use crate::gossip::membership::GOSSIP_COMPONENT;

/// How long the tasks may take to report whether they run; it takes no time unless the machine is overloaded.
const IDLE_TIME_MAX: Duration = Duration::from_secs(2);
/// How often a leaving peer checks whether its tasks are gone.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub struct PeerHandle {
    me: PeerContext,
    /// Only `for_caller` replaces `caller` and `jobs`, and it replaces both, so that the history names who made a change.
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
    pub fn wall_text(&self) -> String {
        self.me.wall_text()
    }

    /// Returns on whose behalf commands run: the peer itself, unless `for_caller` says otherwise.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns the job table, which records the caller as the author of changes.
    pub fn jobs(&self) -> &JobTable {
        &self.jobs
    }

    pub fn reports(&self) -> &JobReports {
        &self.reports
    }

    /// Returns the last hour of each job.
    pub fn timelines(&self) -> &Timelines {
        &self.timelines
    }

    /// Returns what jobs are judged against at this moment. It reads the whole job table, so get it once for all jobs.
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

    /// Returns the state of the certificate and the alert receivers, which other peers ask for.
    pub fn health(&self) -> &watch::Sender<PeerHealth> {
        &self.health
    }

    pub fn access(&self) -> &SharedAccess {
        &self.access
    }

    pub(crate) fn component_states(&self) -> Readiness {
        let mut readiness = self.supervisor.readiness();
        // Gossip restarts its library by itself, without the supervisor.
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

    /// Returns a handle that acts for `caller`, whose name is recorded in the history of what it changes.
    #[must_use]
    pub fn for_caller(&self, caller: &Caller) -> Self {
        Self {
            jobs: self.jobs.written_by(self.author_name(caller)),
            caller: caller.clone(),
            ..self.clone()
        }
    }

    /// Returns the name under which a change that `caller` makes on this peer is recorded.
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

    /// Gives all tasks away; returns whether nothing runs here any more within the time.
    pub async fn hand_over(&self, limit: Duration) -> bool {
        // False if an operator asked for it already.
        let _ = self.drain.leave(Leaving::ForGood);
        let gone = async {
            while !self.is_idle().await {
                sleep(IDLE_POLL_INTERVAL).await;
            }
        };
        timeout(limit, gone).await.is_ok()
    }

    /// Returns whether no task runs here. That is also true when the tasks actor is gone.
    async fn is_idle(&self) -> bool {
        match self.tasks.call(TasksMsg::IsIdle, Some(IDLE_TIME_MAX)).await {
            Ok(CallResult::Success(is_idle)) => is_idle,
            Ok(CallResult::Timeout) => false,
            _ => true,
        }
    }
}
