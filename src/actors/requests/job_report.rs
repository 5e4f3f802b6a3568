//! A peer's report on a job. `peer status` requests it from the job's owner; this module serves both local and remote requests.

use std::collections::BTreeMap;
use std::time::Duration;

use peer_cluster::job_table::TaskReport;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{JobName, NodeId};
use peer_replication::stream::retention::BinlogReport;
use ractor::ActorRef;
use ractor::rpc::CallResult;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::actors::peer_context::PeerContext;
use crate::actors::placement_message::{PlacementMsg, PlacementReport};
use crate::actors::tasks::message::TasksMsg;
use crate::transport::message::{Request, Response};

/// Timeout for the report from a job's owner. After a timeout, the job's status is shown as unknown.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct JobReports {
    me: PeerContext,
    tasks: ActorRef<TasksMsg>,
    placement: ActorRef<PlacementMsg>,
    binlogs: watch::Sender<BTreeMap<JobName, watch::Receiver<BinlogReport>>>,
}

impl JobReports {
    pub fn new(me: PeerContext, tasks: ActorRef<TasksMsg>, placement: ActorRef<PlacementMsg>) -> Self {
        Self {
            me,
            tasks,
            placement,
            binlogs: watch::Sender::default(),
        }
    }

    /// Returns a sender through which `binlog_watch` publishes a job's binlog status. The status is included in the job's reports
    /// until the sender is dropped.
    pub fn binlog_report(&self, job: &JobName) -> watch::Sender<BinlogReport> {
        let report = watch::Sender::default();
        self.binlogs.send_modify(|all| {
            all.retain(|_, known| known.has_changed().is_ok());
            all.insert(job.clone(), report.subscribe());
        });
        report
    }

    /// Returns how much longer each job's source will keep the binlog that the job needs. Only jobs that this peer monitors are
    /// included. The value is `None` if the binlog is not at risk.
    pub fn binlog_left_ms(&self) -> BTreeMap<JobName, Option<u64>> {
        let all = self.binlogs.borrow();
        let watched = all.iter().filter(|(_, known)| known.has_changed().is_ok());
        watched
            .filter(|(_, known)| known.borrow().is_measured)
            .map(|(job, known)| (job.clone(), known.borrow().time_left_ms))
            .collect()
    }

    /// Requests a peer's report on a job. Returns `None` if the peer does not respond or has never run the job.
    pub async fn ask(&self, job: &JobName, peer: &NodeId) -> Option<TaskReport> {
        if self.me.is_self(peer) {
            return self.local_report(job).await;
        }
        let view = self.me.view();
        let address = view
            .facts
            .iter()
            .find(|known| known.id == *peer && known.is_neighbor())?
            .destination();
        let question = Request::Status { job: job.clone() };
        match timeout(REPORT_TIMEOUT, self.me.endpoint().request(address, &question)).await {
            Ok(Ok(Response::Status(report))) => Some(report.into_inner()),
            _ => None,
        }
    }

    /// Answers another peer's request for a report.
    pub async fn answer(&self, job: &JobName) -> Result<TaskReport, Diagnostic> {
        self.local_report(job).await.ok_or_else(|| {
            Diagnostic::new(
                ErrorCode::JobNotRunningHere,
                format!("job {job}"),
                "the job's sink is not running on this peer",
                "the peer that owns the job",
                "send the request to the job's owner",
            )
        })
    }

    /// Returns why this peer is or is not trying to own the job, and the recent changes in the placement verdicts.
    pub async fn placement(&self, job: &JobName) -> PlacementReport {
        let asked = self
            .placement
            .call(|reply| PlacementMsg::Report { job: job.clone(), reply }, Some(REPORT_TIMEOUT));
        match asked.await {
            Ok(CallResult::Success(report)) => report,
            _ => PlacementReport::default(),
        }
    }

    /// Returns the report on the job's current or most recent tasks on this peer, including their retry status.
    async fn local_report(&self, job: &JobName) -> Option<TaskReport> {
        let asked = self
            .tasks
            .call(|reply| TasksMsg::Report { job: job.clone(), reply }, Some(REPORT_TIMEOUT));
        let binlog = self
            .binlogs
            .borrow()
            .get(job)
            .filter(|known| known.has_changed().is_ok())
            .map(|known| known.borrow().clone());
        let binlog = binlog.filter(|binlog| !binlog.is_empty());
        let mut report = match asked.await {
            Ok(CallResult::Success(report)) if report.is_some() || binlog.is_some() => TaskReport {
                binlog,
                ..report.unwrap_or_default()
            },
            _ => return None,
        };
        report.retries.extend(self.placement(job).await.retry);
        Some(report)
    }
}
