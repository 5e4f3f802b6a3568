//! Finds other jobs that write to the same tables as a given job. The lookup uses this peer's job table. For `peer plan`, a peer
//! near the target also queries the target itself.
//!
//! Used by `peer plan` and `check`. The lookup is read-only and has a timeout. `peer_replication::check::overlap` evaluates the result.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use peer_cluster::check::{guard_context, other_job};
use peer_cluster::job_table::{JobRecord, unknown_group};
use peer_cluster::placement::{Candidates, database_peers};
use peer_replication::check::circular::{self, OtherJob, Ring};
use peer_replication::check::overlap::{self, JobTableInfo, OverlappingTable};
use peer_replication::check::{CheckPart, CheckRequest};
use peer_replication::diagnostic::{Diagnostic, Severity};
use peer_replication::ids::JobName;
use peer_replication::job::document::has_reverse_job;
use peer_replication::job::{JobSpec, Task, pair};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::table::JobTable;
use crate::actors::job_table::view::TableView;
use crate::actors::peer_context::PeerContext;
use crate::actors::request_work;
use crate::actors::requests::check_request::{self, require_connected};

/// Timeout for inspecting the target through a peer. This timeout and the one for inspecting the source add up to less than the
/// 10 s command timeout.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether two jobs write to the same server. Each job may specify the server by address or by database group.
pub(crate) fn share_target(jobs: &JobTable, one: &JobSpec, other: &JobSpec) -> bool {
    let primaries = jobs.primaries();
    overlap::has_same_target(&primaries.resolve_job(one.clone()), &primaries.resolve_job(other.clone()))
}

/// Returns the findings for `peer plan` about other jobs that write to the same tables as this job.
pub(crate) async fn overlap_findings(peer: &PeerHandle, spec: &JobSpec, own: &[JobTableInfo]) -> Vec<Diagnostic> {
    let of_cluster = writers_of_cluster(peer.jobs(), spec, own).await;
    let visible = peer.caller().jobs();
    let mut findings = match writers_of_target(peer.me(), spec, own).await {
        Ok(of_target) => overlap::findings(own, &[of_target, of_cluster].concat(), visible),
        Err(reason) => {
            let mut findings = overlap::findings(own, &of_cluster, visible);
            findings.push(overlap::target_unavailable(&reason));
            findings
        }
    };
    findings.retain(|finding| finding.severity > Severity::Ok);
    let Topology {
        mut rings,
        duplicate_path,
        ..
    } = topology(peer.jobs(), spec, own).await;
    rings.iter_mut().for_each(|ring| ring.hide_jobs(visible));
    // For a job with a loop guard, report the replication ring even if it has no problems.
    let circular =
        Some(circular::finding(spec, &rings)).filter(|finding| finding.severity > Severity::Ok || spec.has_loop_guard());
    findings.extend(circular.into_iter().chain(duplicate_path));
    findings.extend(reference_fault(peer.jobs(), spec));
    findings
}

/// Returns the target tables of this job that other jobs in the job table also write to. Runs on a blocking thread, because it
/// compiles the table patterns of all those jobs.
pub(crate) async fn writers_of_cluster(jobs: &JobTable, spec: &JobSpec, own: &[JobTableInfo]) -> Vec<OverlappingTable> {
    let table = jobs.view();
    let primaries = jobs.primaries().clone();
    let spec = primaries.resolve_job(spec.clone());
    let own = own.to_vec();
    let writers = request_work::run(move |cancel| {
        let records = table.records().take_while(|_| !cancel.is_cancelled());
        let others = records.filter(|record| record.is_alive() && record.name != spec.name);
        let specs = others
            .filter_map(|record| record.job_spec())
            .map(|other| primaries.resolve_job(other));
        let of_target = specs.filter(|other| overlap::has_same_target(&spec, other));
        of_target
            .flat_map(|other| overlap::overlaps_with_job(&spec, &other, &own))
            .collect()
    });
    writers.await
}

pub(super) struct Topology {
    /// The replication rings that the job would complete.
    pub rings: Vec<Ring>,
    pub guarded: Vec<String>,
    pub duplicate_path: Option<Diagnostic>,
}

/// Finds the replication rings and duplicate paths that the job would form with other jobs. Runs on a blocking thread, because it
/// compiles the table patterns of all jobs.
pub(super) async fn topology(jobs: &JobTable, spec: &JobSpec, own: &[JobTableInfo]) -> Topology {
    let table = jobs.view();
    let primaries = jobs.primaries().clone();
    let spec = primaries.resolve_job(spec.clone());
    let own = own.to_vec();
    let found = request_work::run(move |cancel| {
        let records = table.records().take_while(|_| !cancel.is_cancelled());
        let others = records.filter_map(|record| other_job(record));
        let others: Vec<_> = others
            .map(|other| OtherJob {
                spec: primaries.resolve_job(other.spec),
                ..other
            })
            .collect();
        Topology {
            rings: circular::rings(&spec, &own, &others),
            guarded: guard_context(&spec, table.records().map(AsRef::as_ref), |job| primaries.resolve_job(job)).jobs,
            duplicate_path: circular::duplicate_path(&spec, &own, &others),
        }
    });
    found.await
}

/// Returns the other jobs that the target records as writers of this job's tables.
pub(crate) async fn writers_of_target(
    me: &PeerContext,
    spec: &JobSpec,
    own: &[JobTableInfo],
) -> Result<Vec<OverlappingTable>, String> {
    let question = &CheckRequest {
        own: own.to_vec(),
        ..CheckRequest::new(CheckPart::Writers, spec)
    };
    let peers = database_peers(spec, Task::Sink, &me.roster().borrow(), Candidates::NotExcluded, &[])?;
    let attempts = peers.iter().map(|peer| {
        Box::pin(async move { require_connected(check_request::ask(me, peer, question, INSPECTION_TIMEOUT).await?) })
    });
    let (answered, _) = select_ok(attempts).await?;
    Ok(answered.report.writers)
}

/// Returns a fault if the job is inconsistent with the rest of the job table. The job is checked against its `reverse_job`,
/// against any job whose `reverse_job` is this job, and against the database groups.
pub(crate) fn reference_fault(jobs: &JobTable, spec: &JobSpec) -> Option<Diagnostic> {
    let table = jobs.view();
    let mut groups = spec.groups();
    pair::validate(spec)
        .or_else(|| pair::mismatch(spec, &table.get(spec.sink.as_mysql()?.reverse_job.as_ref()?)?.job_spec()?))
        .or_else(|| paired_with(&table, &spec.name).find_map(|other| pair::mismatch(&other.job_spec()?, spec)))
        .or_else(|| groups.find(|name| table.group(name).is_none()).map(unknown_group))
}

/// Returns the jobs that name this one as their `reverse_job`.
pub(crate) fn paired_with<'a>(table: &'a TableView, job: &'a JobName) -> impl Iterator<Item = &'a Arc<JobRecord>> {
    table.records().filter(|record| {
        record
            .newest_spec()
            .is_some_and(|(_, entry)| has_reverse_job(&entry.spec, job))
    })
}
