//! Which other jobs go into the tables that a job would write: according to this peer's job table, and for `peer plan` as a peer near the target
//! reads there.
//!
//! Asked by `peer plan` and `check`. Bounded in time; changes nothing anywhere. Judged by
//! `core::check::overlap`.

use std::sync::Arc;
use std::time::Duration;

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::snapshot::TableView;
use crate::actors::job_table::table::JobTable;
use crate::actors::peer_context::PeerContext;
use crate::actors::requests::check::{self, unbroken};
use crate::core::check::circular::{self, OtherJob, Ring};
use crate::core::check::finding::{Finding, Severity};
use crate::core::check::guard_context::GuardContext;
use crate::core::check::overlap::{self, OverlappingTable, Own};
use crate::core::check::report::{CheckQuestion, Part};
use crate::core::fault::Fault;
use crate::core::ids::JobName;
use crate::core::job::database_group::unknown_group;
use crate::core::job::pair;
use crate::core::job::record::JobRecord;
use crate::core::job::spec::JobSpec;
use crate::core::placement::summary::Placed;
use crate::mysql::group_primaries::with_primaries;

/// How long the target's peer and its database may take; with the look at the source below what a command waits (10 s).
const INSPECTION_TIME_MAX: Duration = Duration::from_secs(3);

/// Whether two jobs write to the same server, whether they name it by address or by group.
pub(crate) fn have_one_target(one: &JobSpec, other: &JobSpec) -> bool {
    overlap::is_one_target(&with_primaries(one.clone()), &with_primaries(other.clone()))
}

/// Returns the findings about other jobs in a job's tables, for `peer plan`.
pub(crate) async fn job_clashes(peer: &PeerHandle, spec: &JobSpec, own: &[Own]) -> Vec<Finding> {
    let of_cluster = writers_of_cluster(peer.jobs(), spec, own).await;
    let mut findings = match writers_of_target(peer.me(), spec, own).await {
        Ok(of_target) => overlap::findings(own, &[of_target, of_cluster].concat()),
        Err(reason) => {
            let mut findings = overlap::findings(own, &of_cluster);
            findings.push(overlap::not_asked(&reason));
            findings
        }
    };
    findings.retain(|finding| finding.severity > Severity::Ok);
    let Topology {
        rings, duplicate_path, ..
    } = topology(peer.jobs(), spec, own).await;
    // A ring is shown also when nothing is wrong with it.
    let circular =
        Some(circular::finding(spec, &rings)).filter(|finding| finding.severity > Severity::Ok || spec.has_loop_guard());
    findings.extend(circular.into_iter().chain(duplicate_path));
    findings.extend(reference_fault(peer.jobs(), spec).map(Finding::of_fault));
    findings
}

/// The jobs of the job table that go to the same target. Worked out on a thread of its own: patterns of all of them are compiled.
pub(crate) async fn writers_of_cluster(jobs: &JobTable, spec: &JobSpec, own: &[Own]) -> Vec<OverlappingTable> {
    let (table, spec, own) = (jobs.view(), with_primaries(spec.clone()), own.to_vec());
    let writers = tokio::task::spawn_blocking(move || {
        let others = table.records().filter(|record| record.is_alive() && record.name != spec.name);
        let specs = others.filter_map(|record| record.job_spec()).map(with_primaries);
        let of_target = specs.filter(|other| overlap::is_one_target(&spec, other));
        of_target.flat_map(|other| overlap::of_job(&other, &own)).collect()
    });
    writers.await.expect("comparing names does not panic, and nobody cancels it")
}

pub(super) struct Topology {
    /// The rings that it would close.
    pub rings: Vec<Ring>,
    pub guarded: Vec<String>,
    pub duplicate_path: Option<Finding>,
}

/// Computes the topology on a blocking thread, since the patterns of all jobs are compiled.
pub(super) async fn topology(jobs: &JobTable, spec: &JobSpec, own: &[Own]) -> Topology {
    let (table, spec, own) = (jobs.view(), with_primaries(spec.clone()), own.to_vec());
    let found = tokio::task::spawn_blocking(move || {
        let others = table.records().filter_map(|record| OtherJob::of(record));
        let others = Vec::from_iter(others.map(|other| OtherJob {
            spec: with_primaries(other.spec),
            ..other
        }));
        Topology {
            rings: circular::rings(&spec, &own, &others),
            guarded: GuardContext::of(&spec, table.records().map(AsRef::as_ref), with_primaries).jobs,
            duplicate_path: circular::duplicate_path(&spec, &own, &others),
        }
    });
    found.await.expect("comparing names does not panic, and nobody cancels it")
}

async fn writers_of_target(me: &PeerContext, spec: &JobSpec, own: &[Own]) -> Result<Vec<OverlappingTable>, String> {
    let roster = me.roster().borrow().clone();
    let placed = Placed::of(spec, &roster, None, None);
    let (peer, _) = placed.sink.eligible.first().ok_or("no peer may run the sink")?;
    let question = CheckQuestion {
        own: own.to_vec(),
        ..CheckQuestion::of(Part::Writers, spec)
    };
    let answered = check::ask(me, peer, &question, INSPECTION_TIME_MAX).await;
    Ok(answered.and_then(unbroken)?.report.writers)
}

/// Returns why a job does not fit the rest of the job table: its `reverse_job`, a job that names it so, or its database groups.
pub(crate) fn reference_fault(jobs: &JobTable, spec: &JobSpec) -> Option<Fault> {
    let table = jobs.view();
    let mut groups = spec.groups();
    pair::own_fault(spec)
        .or_else(|| pair::mismatch(spec, &table.get(spec.sink.as_mysql()?.reverse_job.as_ref()?)?.job_spec()?))
        .or_else(|| paired_with(&table, &spec.name).find_map(|other| pair::mismatch(&other.job_spec()?, spec)))
        .or_else(|| groups.find(|name| table.group(name).is_none()).map(unknown_group))
}

/// Returns the jobs that name this one as their `reverse_job`.
pub(crate) fn paired_with<'a>(table: &'a TableView, job: &'a JobName) -> impl Iterator<Item = &'a Arc<JobRecord>> {
    table.records().filter(|record| {
        record
            .newest_spec()
            .is_some_and(|(_, entry)| entry.spec["sink"]["reverse_job"] == job.0)
    })
}
