//! Messages of the `placement` actor. They are defined outside the `placement` module because `tasks` sends some of them, and
//! `placement` itself depends on `tasks`.

use std::time::Duration;

use peer_cluster::job_table::RetryReport;
use peer_cluster::placement::Explanation;
use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, JobId, JobName};
use peer_replication::job::ErrorReport;
use ractor::RpcReplyPort;

pub enum PlacementMsg {
    /// Periodic timer tick, which the actor sends to itself.
    Tick,
    /// From `watch_changes`: the roster or the job table changed, the first table sync finished, or this peer's gossip loop was
    /// delayed.
    Review,
    /// From `tasks`: the sink acquired the fence.
    Acquired { job: JobId, epoch: Epoch },
    /// From `tasks`: the sink ended. `disposition` is `None` after a clean stop.
    Ended {
        job: JobId,
        disposition: Option<Disposition>,
        /// The error as operators see it.
        report: Option<ErrorReport>,
    },
    /// From `owner_search`: the job has a live owner.
    OwnerAnswered {
        job: JobId,
        /// How much longer that owner counts as alive.
        lasts: Duration,
    },
    /// From `JobReports`: asks why the job is or is not running on this peer. Answered immediately.
    Report {
        job: JobName,
        reply: RpcReplyPort<PlacementReport>,
    },
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlacementReport {
    /// Name of the owner that announced a restart and is expected back.
    pub awaits: Option<String>,
    /// Why the job does not run here; `None` if there is no reason to report.
    pub reason: Option<Redactable>,
    /// The status of this peer's retries of the sink. `None` if the sink has not failed here, or if another peer owns it.
    pub retry: Option<RetryReport>,
    /// Recent changes in each peer's placement verdict, newest first.
    pub explanations: Vec<Explanation>,
}
