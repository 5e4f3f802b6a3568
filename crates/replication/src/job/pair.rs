//! Checks the two jobs of a two-way pair, which name each other as `reverse_job`. Their settings must agree, so that both sites
//! resolve each conflict in the same way (docs/guides/two-way.md).
//!
//! Checked whenever one of the jobs is checked or gets a new version.

use crate::apply::conflict::{OnConflict, RowCheck};
use crate::diagnostic::Diagnostic;
use crate::diagnostic::error_code::ErrorCode;
use crate::ids::JobName;
use crate::job::spec::JobSpec;

/// Validates a job's two-way settings without its reverse job. Returns `None` if they are valid.
pub fn validate(spec: &JobSpec) -> Option<Diagnostic> {
    let sink = spec.sink.as_mysql()?;
    let is_filtered = !spec.selection.skip.is_empty()
        || spec
            .selection
            .rules
            .iter()
            .any(|rule| rule.filter.is_some() || !rule.columns.is_empty());
    let is_transformed = spec.selection.rules.iter().any(|rule| !rule.transforms.is_empty());
    let (found, fix) = match &sink.reverse_job {
        _ if sink.has_loop_guard && is_transformed => (
            "two-way replication with `add`, `mask` or `on_delete`, whose effect cannot be reversed when a row returns to the source",
            "replicate these tables with a separate one-way job",
        ),
        None if sink.on_conflict == OnConflict::Newest || sink.newest_column.is_some() => (
            "`newest` without a `reverse_job`",
            "set reverse_job = \"NAME OF THE OTHER JOB\" under [sink] in both jobs",
        ),
        Some(name) if *name == spec.name => (
            "a job that is its own `reverse_job`",
            "set `reverse_job` to the job that runs in the opposite direction",
        ),
        Some(_) if !sink.has_loop_guard => ("`reverse_job` without a loop guard", "set loop = \"guard\" under [sink]"),
        Some(_) if spec.apply.check == RowCheck::Key => ("`reverse_job` with check = \"key\"", "remove `check`"),
        Some(_) if is_filtered => (
            "`reverse_job` with `where`, `columns` or skipped rows",
            "replicate these tables with a separate job",
        ),
        _ => return None,
    };
    Some(fault(spec, found.to_owned(), fix.to_owned()))
}

/// Returns why a job is incompatible with `reverse`, its `reverse_job`; `None` if they are compatible. A job that pauses on
/// conflicts resolves none, so it is compatible with every policy.
pub fn mismatch(spec: &JobSpec, reverse: &JobSpec) -> Option<Diagnostic> {
    let own = spec.sink.as_mysql()?;
    let name = &reverse.name;
    let other = match reverse.require_mysql("`reverse_job`") {
        Ok(other) => other,
        Err(fault) => return Some(fault),
    };
    let both_decide = own.on_conflict != OnConflict::Pause && other.on_conflict != OnConflict::Pause;
    let by_way_of_pause = format!("; to change both jobs, first run `peer set {name} sink.on_conflict=pause`");
    let (found, fix) = if own.meta_schema != other.meta_schema {
        (
            format!("job {name} uses the meta_schema `{}`", other.meta_schema),
            "use the same meta_schema in both jobs".to_owned(),
        )
    } else if own.on_conflict != OnConflict::Pause && other.reverse_job.as_ref() != Some(&spec.name) {
        (
            format!("job {name} does not name this job as its `reverse_job`"),
            "set `reverse_job` in both jobs first, and then set `on_conflict`".to_owned(),
        )
    } else if both_decide && own.on_conflict != other.on_conflict.mirrored() {
        let theirs = other.on_conflict.decision();
        let fitting = other.on_conflict.mirrored().decision();
        (
            format!("{} in this job, and {theirs} in job {name}", own.on_conflict.decision()),
            format!("use on_conflict = \"{fitting}\"{by_way_of_pause}"),
        )
    } else if both_decide && own.newest_column != other.newest_column {
        (
            format!("job {name} has a different `newest_column`"),
            format!("use the same `newest_column` in both jobs{by_way_of_pause}"),
        )
    } else {
        return None;
    };
    Some(fault(spec, found, fix))
}

/// Returns the fault for purging a job while its reverse job runs. `reverse` relies on this job's progress to detect conflicts,
/// so after the purge it would treat every change on its target as concurrent.
pub fn needed_by_reverse_error(job: &JobName, reverse: &JobName) -> Diagnostic {
    let fix = format!("run `peer stop {reverse}` first; then purge that job too, or remove its `reverse_job`");
    Diagnostic::new(
        ErrorCode::ConflictPolicyMismatch,
        format!("job {job}"),
        format!("job {reverse} is running and names this job as its `reverse_job`"),
        "no running job that uses this job as its `reverse_job`",
        fix,
    )
}

fn fault(spec: &JobSpec, found: String, fix: String) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::ConflictPolicyMismatch,
        format!("conflict policy of job {}", spec.name),
        found,
        "two jobs that resolve each conflict in the same way",
        fix,
    )
}
