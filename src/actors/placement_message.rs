//! Messages of the `placement` actor. They stand outside its folder because `tasks`, which placement commands, sends some of them.

use std::time::Duration;

use ractor::RpcReplyPort;

use crate::core::disposition::Disposition;
use crate::core::ids::{Epoch, JobId, JobName};
use crate::core::job::status::ErrorReport;
use crate::core::job::task_report::RetryReport;
use crate::core::placement::explanation::Explanation;
use crate::core::redactable::Redactable;

pub enum PlacementMsg {
    /// From itself: time passes.
    Tick,
    /// From its watcher: the roster, the table or the lateness of gossip changed.
    Review,
    /// From `tasks`: the fence was won.
    Acquired { job: JobId, epoch: Epoch },
    /// From `tasks`: the sink ended; `None` if in good order.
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
    /// From `handle`: why the job does or does not run here. Answered at once.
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
    /// How this peer tries the sink again after failures; `None` if nothing failed here or another peer has it.
    pub retry: Option<RetryReport>,
    /// The last changes of the verdicts, newest first.
    pub explanations: Vec<Explanation>,
}
