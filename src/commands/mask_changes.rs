//! Finds out whether a job would weaken the masks of any job, which only an admin may do
//! (docs/operations/security.md#roles-and-permissions).

use std::collections::BTreeSet;

use itertools::Itertools;
use peer_cluster::access::{AuditEntry, Caller, Role};
use peer_flow::patterns::compile_patterns;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::JobSpec;
use peer_replication::scope::TableLimits;

use crate::actors::handle::PeerHandle;
use crate::commands::CommandRunner;

/// What submitting a job would do to masks.
#[derive(Debug)]
pub(crate) struct MaskChanges {
    job: JobName,
    weakened: BTreeSet<String>,
    /// Whether the job gets new rules while any job has masks. Any new rule may select a masked table or column under a new name, and
    /// any address may lead to the same server.
    may_bypass_masks: bool,
}

impl MaskChanges {
    pub(crate) async fn of(peer: &PeerHandle, spec: &JobSpec) -> Self {
        let table = peer.jobs().view();
        let mut jobs: Vec<JobSpec> = table.records().filter_map(|record| record.job_spec()).collect();
        jobs.retain(|job| job.name == spec.name || job.scope().has_masks());
        for job in jobs.iter().filter(|job| job.scope().has_masks()) {
            // A pattern that does not compile counts as matching every table.
            drop(compile_patterns(&job.selection).await);
        }
        Self::between(&jobs, spec)
    }

    /// `jobs` are the current version of `spec`, and the other jobs that have masks.
    fn between(jobs: &[JobSpec], spec: &JobSpec) -> Self {
        let limits = |job: &JobSpec| TableLimits::of(&job.scope());
        let next = limits(spec);
        let current = jobs.iter().find(|job| job.name == spec.name);
        let is_changed = current.is_none_or(|current| limits(current) != next || !has_same_source(current, spec));
        let is_affected = |job: &&JobSpec| is_changed && (job.name == spec.name || has_same_source(job, spec));
        let affected = jobs.iter().chain([spec]).filter(is_affected);
        Self {
            job: spec.name.clone(),
            weakened: affected.flat_map(|job| limits(job).masks_weakened_by(&next)).collect(),
            may_bypass_masks: is_changed && jobs.iter().any(|job| job.scope().has_masks()),
        }
    }

    pub(crate) fn weakened(&self) -> Vec<String> {
        self.weakened.iter().cloned().collect()
    }

    /// Returns why the caller may not submit the job; `None` if the masks are no obstacle.
    pub(crate) fn refusal(&self, caller: &Caller) -> Option<Diagnostic> {
        if caller.has_role(Role::Admin) || self.weakened.is_empty() && !self.may_bypass_masks {
            return None;
        }
        let change = if self.weakened.is_empty() {
            "other tables, columns or rows in a cluster that has a job with masks".to_owned()
        } else {
            self.weakened.iter().join("; ")
        };
        Some(Diagnostic::new(
            ErrorCode::RoleForbids,
            format!("masks of job {}", self.job),
            format!("{change}; requested by {}", caller.describe()),
            "the role admin",
            "have an admin submit the job",
        ))
    }

    /// Writes an audit entry for each weakened mask. Call it once the job is stored.
    pub(crate) async fn audit(self, peer: &PeerHandle) {
        for change in &self.weakened {
            let entry = AuditEntry::new(peer.caller(), "weaken-mask", change, "");
            peer.write_audit(entry.for_job(Some(self.job.clone())), false).await;
        }
    }
}

/// Returns why the caller may not run `command` on the job. After a purge, another job could send the masked columns. A
/// resynchronization, or a comparison while the job does not run, may miss the statements that show where their values have moved.
pub(crate) fn masked_job_refusal(spec: &JobSpec, command: &str, caller: &Caller) -> Option<Diagnostic> {
    (spec.scope().has_masks() && !caller.has_role(Role::Admin)).then(|| {
        Diagnostic::new(
            ErrorCode::RoleForbids,
            format!("masks of job {}", spec.name),
            format!("`peer {command}`, requested by {}", caller.describe()),
            "the role admin",
            "have an admin run the command",
        )
    })
}

fn has_same_source(one: &JobSpec, other: &JobSpec) -> bool {
    let others = other.source.servers();
    let mut pairs = one.source.servers().into_iter().cartesian_product(&others);
    pairs.any(|(one, other)| one.host.eq_ignore_ascii_case(&other.host) && one.port == other.port)
}
