//! What a peer knows of a job: asked of its owner by `peer status`, answered here for this peer and for others.

use std::collections::BTreeMap;
use std::time::Duration;

use ractor::ActorRef;
use ractor::rpc::CallResult;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::actors::peer_context::PeerContext;
use crate::actors::placement_message::{PlacementMsg, PlacementReport};
use crate::actors::tasks::message::TasksMsg;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{JobName, NodeId};
use crate::core::job::task_report::TaskReport;
use crate::core::stream::retention::BinlogReport;
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// How long the owner of a job may take to answer. After that the answer shows the status as unknown.
const REPORT_TIME_MAX: Duration = Duration::from_secs(2);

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

    /// Returns the place for what is known of a job's binlog. It is reported until it is dropped.
    pub fn binlog_report(&self, job: &JobName) -> watch::Sender<BinlogReport> {
        let report = watch::Sender::default();
        self.binlogs.send_modify(|all| {
            all.retain(|_, known| known.has_changed().is_ok());
            all.insert(job.clone(), report.subscribe());
        });
        report
    }

    /// Returns for how long sources keep the binlog of the jobs that are measured here; `None` if nothing threatens it.
    pub fn binlog_left_ms(&self) -> BTreeMap<JobName, Option<u64>> {
        let all = self.binlogs.borrow();
        let watched = all.iter().filter(|(_, known)| known.has_changed().is_ok());
        watched
            .filter(|(_, known)| known.borrow().is_measured)
            .map(|(job, known)| (job.clone(), known.borrow().time_left_ms))
            .collect()
    }

    /// Returns what a peer knows of a job; `None` if it does not answer or never ran it.
    pub async fn ask(&self, job: &JobName, peer: &NodeId) -> Option<TaskReport> {
        if self.me.is_self(peer) {
            return self.own(job).await;
        }
        let view = self.me.view();
        let address = view.facts.iter().find(|known| known.id == *peer && known.is_live())?.address;
        let question = Request::Status { job: job.clone() };
        match timeout(REPORT_TIME_MAX, self.me.endpoint().ask(address, &question)).await {
            Ok(Ok(Response::Status { report })) => Some(report.into_inner()),
            _ => None,
        }
    }

    pub async fn answer(&self, job: &JobName) -> Response {
        match self.own(job).await {
            Some(report) => Response::Status {
                report: Json::new(report),
            },
            None => Response::Refused {
                fault: Json::new(Fault::new(
                    ErrorCode::JobNotRunningHere,
                    format!("job {job}"),
                    "no sink of it runs here",
                    "the owner's peer",
                    "ask the job's owner",
                )),
            },
        }
    }

    /// Returns why this peer does or does not try to own the job, and how the verdicts changed lately.
    pub async fn placement(&self, job: &JobName) -> PlacementReport {
        let asked = self.placement.call(
            |reply| PlacementMsg::Report { job: job.clone(), reply },
            Some(REPORT_TIME_MAX),
        );
        match asked.await {
            Ok(CallResult::Success(report)) => report,
            _ => PlacementReport::default(),
        }
    }

    /// The tasks of a job that run here or ran here last, and when they are tried again.
    async fn own(&self, job: &JobName) -> Option<TaskReport> {
        let asked = self
            .tasks
            .call(|reply| TasksMsg::Report { job: job.clone(), reply }, Some(REPORT_TIME_MAX));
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
