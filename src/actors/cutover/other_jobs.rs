//! The jobs that a switch or a promotion of another job may affect.

use peer_cluster::cutover::Cutover;
use peer_cluster::job_table::HoldKind;
use peer_replication::cutover::failback::is_reversible;
use peer_replication::ids::JobName;
use peer_replication::job::database::DatabaseSpec;
use peer_replication::job::database::have_common_server;
use peer_replication::job::{JobSpec, StartPoint, Task};

use crate::actors::handle::PeerHandle;

pub(super) struct AffectedJob {
    /// A placeholder if the caller may not see the job.
    pub name: String,
    pub spec: JobSpec,
    pub is_switching: bool,
    is_stopped: bool,
}

/// Returns the jobs other than `job` that run or may run again.
pub(super) fn other_jobs(peer: &PeerHandle, job: &JobName) -> Vec<AffectedJob> {
    let table = peer.jobs().view();
    let records = table
        .records()
        .filter(|record| record.name != *job && !Cutover::is_retired(record));
    let others = records.filter_map(|record| {
        let name = if peer.caller().covers(&record.name) {
            record.name.0.as_str()
        } else {
            "of another user"
        };
        Some(AffectedJob {
            name: name.to_owned(),
            spec: peer.jobs().primaries().resolve_job(record.job_spec()?),
            is_switching: Cutover::current(record).is_some_and(|cutover| cutover.phase.is_running()),
            is_stopped: record.holds.values().any(|hold| hold.kind == HoldKind::Stop),
        })
    });
    others
        .filter(|other| other.spec.source.start != StartPoint::SnapshotOnly)
        .collect()
}

/// Returns the names of the other jobs that keep a standby of the same source on the same target, and are not stopped.
pub(crate) fn parallel_jobs(peer: &PeerHandle, spec: &JobSpec) -> Vec<String> {
    let is_parallel = |other: &JobSpec| {
        let is_shared = |task| have_common_server(&spec.servers(task), &other.servers(task));
        is_reversible(other) && !other.has_loop_guard() && is_shared(Task::Sink) && is_shared(Task::Source)
    };
    let others = other_jobs(peer, &spec.name).into_iter();
    let parallel = others.filter(|other| !other.is_stopped && is_parallel(&other.spec));
    parallel.map(|other| other.name).collect()
}

/// Whether a job names this server for a task.
pub(super) fn uses(spec: &JobSpec, task: Task, (host, port): &(String, u16)) -> bool {
    let is_at = |server: &DatabaseSpec| server.host.eq_ignore_ascii_case(host) && server.port == *port;
    spec.servers(task).iter().any(is_at)
}
