//! Reads one peer's recent log lines of a job, for `peer logs`.

use std::time::Duration;

use peer_cluster::job_log::LogExcerpt;
use peer_cluster::membership::member::Member;
use peer_replication::ids::JobId;

use crate::actors::peer_context::PeerContext;
use crate::telemetry::job_log;
use crate::transport::message::{Request, Response};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns `None` if the member does not respond.
pub(crate) async fn ask(me: &PeerContext, member: &Member, job: &JobId, after_us: u64, count: usize) -> Option<LogExcerpt> {
    if member.is_self {
        return Some(job_log::read(job, after_us, count));
    }
    if !member.is_live() {
        return None;
    }
    let request = Request::ReadLog {
        job: job.name.clone(),
        incarnation: job.incarnation,
        after_us,
        count: u32::try_from(count).ok()?,
    };
    match me.request(&member.id, &request, RESPONSE_TIMEOUT).await? {
        Response::LogRead(excerpt) => Some(excerpt.into_inner()),
        _ => None,
    }
}
