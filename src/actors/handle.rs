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
use crate::actors::peer_context::PeerContext;
use crate::actors::ports::Ports;
use crate::actors::requests::elections::Elections;
use crate::actors::requests::job_report::JobReports;
use crate::actors::requests::verification::Verifications;
use crate::actors::tasks::message::TasksMsg;
use crate::actors::timelines::Timelines;
use crate::core::access::caller::Caller;
use crate::core::access::token::TOKEN_PREFIX;
use crate::core::alert::health::PeerHealth;
use crate::core::ids::JobInstanceId;
use crate::gossip::Leaving;

/// How long the tasks may take to report whether they run; it takes no time unless the machine is overloaded.
const IDLE_TIME_MAX: Duration = Duration::from_secs(2);
/// How often a leaving peer looks whether its tasks are gone.
const IDLE_LOOK: Duration = Duration::from_millis(20);

/// A running peer.
#[derive(Clone)]
pub struct PeerHandle {
    /// Who it is and what it reaches.
    pub me: PeerContext,
    /// The job table.
    pub jobs: JobTable,
    /// What peers know of running jobs.
    pub reports: JobReports,
    /// The last hour of each job.
    pub timelines: Timelines,
    /// Comparisons of jobs whose sinks run here.
    pub verifications: Verifications,
    /// Whether it gives its tasks away.
    pub drain: Drain,
    /// Elections for the programs of users.
    pub elections: Elections,
    /// The state of its certificate and its alert receivers, which other peers ask for.
    pub health: watch::Sender<PeerHealth>,
    /// Tokens and audit.
    pub access: SharedAccess,
    /// On whose behalf commands run: the peer itself, unless `for_caller` says otherwise.
    pub caller: Caller,
    pub(super) ports: Ports,
    pub(super) tasks: ActorRef<TasksMsg>,
}

impl PeerHandle {
    /// Returns all peers and what they publish, as seen from here.
    #[must_use]
    pub fn view(&self) -> ClusterView {
        ClusterView::of(&self.me.membership)
    }

    /// Returns a handle that acts for `caller`, whose name is recorded in the history of what it changes.
    #[must_use]
    pub fn for_caller(&self, caller: &Caller) -> Self {
        Self {
            jobs: self.jobs.written_by(format!("{}@{}", caller.name(), self.me.name)),
            caller: caller.clone(),
            ..self.clone()
        }
    }

    /// Returns a new token: a recognisable prefix and 256 random bits.
    #[must_use]
    pub fn new_token(&self) -> String {
        format!("{TOKEN_PREFIX}{}", self.ports.random_hex(64))
    }

    /// Returns 128 random bits as hexadecimal digits.
    #[must_use]
    pub fn new_id(&self) -> String {
        self.ports.random_hex(32)
    }

    /// Returns an id for a job that is submitted anew.
    #[must_use]
    pub fn new_instance(&self) -> JobInstanceId {
        JobInstanceId(self.new_id())
    }

    /// Gives all tasks away; returns whether nothing runs here any more within the time.
    pub async fn hand_over(&self, limit: Duration) -> bool {
        // False if an operator asked for it already.
        let _ = self.drain.leave(Leaving::ForGood);
        let gone = async {
            while !self.is_idle().await {
                sleep(IDLE_LOOK).await;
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
