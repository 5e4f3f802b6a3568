//! What two jobs that name each other as `reverse_job` must have in common, so that both sites resolve each conflict alike (docs/two-way.md).
//!
//! Asked whenever one of them is checked or gets a new version.

use crate::core::apply::conflict::{OnConflict, RowCheck};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::JobName;
use crate::core::job::spec::JobSpec;

/// Returns what is wrong with a job by itself; `None` if nothing is.
pub(crate) fn own_fault(spec: &JobSpec) -> Option<Fault> {
    let sink = spec.sink.as_mysql()?;
    let is_filtered = !spec.selection.skip.is_empty()
        || spec
            .selection
            .rules
            .iter()
            .any(|rule| rule.filter.is_some() || !rule.columns.is_empty());
    let (found, fix) = match &sink.reverse_job {
        None if sink.on_conflict == OnConflict::Newest || sink.newest_column.is_some() => (
            "`newest` without a `reverse_job`",
            "write reverse_job = \"NAME OF THE OTHER JOB\" under [sink] in both jobs",
        ),
        Some(name) if *name == spec.name => ("a job that is its own `reverse_job`", "name the job in the other direction"),
        Some(_) if !sink.has_loop_guard => ("`reverse_job` without a loop guard", "write loop = \"guard\" under [sink]"),
        Some(_) if spec.apply.check == RowCheck::Key => ("`reverse_job` with check = \"key\"", "leave out `check`"),
        Some(_) if is_filtered => (
            "`reverse_job` with `where`, `columns` or skipped rows",
            "carry such tables with another job",
        ),
        _ => return None,
    };
    Some(fault(spec, found.to_owned(), fix.to_owned()))
}

/// Returns why a job does not fit `reverse`, which is its `reverse_job`; `None` if it does. A job that pauses decides nothing, so it fits every policy.
pub(crate) fn mismatch(spec: &JobSpec, reverse: &JobSpec) -> Option<Fault> {
    let (own, name) = (spec.sink.as_mysql()?, &reverse.name);
    let other = match reverse.require_mysql("`reverse_job`") {
        Ok(other) => other,
        Err(fault) => return Some(fault),
    };
    let both_decide = own.on_conflict != OnConflict::Pause && other.on_conflict != OnConflict::Pause;
    let by_way_of_pause = format!("; to change both, begin with `peer set {name} sink.on_conflict=pause`");
    let (found, fix) = if own.meta_schema != other.meta_schema {
        (
            format!("job {name} has the meta_schema `{}`", other.meta_schema),
            "give both the same".to_owned(),
        )
    } else if own.on_conflict != OnConflict::Pause && other.reverse_job.as_ref() != Some(&spec.name) {
        (
            format!("job {name} does not name this one as its `reverse_job`"),
            "give both jobs their `reverse_job` first, and set `on_conflict` then".to_owned(),
        )
    } else if both_decide && own.on_conflict != other.on_conflict.mirrored() {
        let (theirs, fitting) = (other.on_conflict.decision(), other.on_conflict.mirrored().decision());
        (
            format!("{} here, and {theirs} in job {name}", own.on_conflict.decision()),
            format!("use on_conflict = \"{fitting}\"{by_way_of_pause}"),
        )
    } else if both_decide && own.newest_column != other.newest_column {
        (
            format!("job {name} has another `newest_column`"),
            format!("give both the same{by_way_of_pause}"),
        )
    } else {
        return None;
    };
    Some(fault(spec, found, fix))
}

/// Returns why a job is not purged while `reverse` runs, which would take every change of its target for a concurrent one from then on.
pub(crate) fn still_needed(job: &JobName, reverse: &JobName) -> Fault {
    let fix = format!("`peer stop {reverse}` first; then purge that too, or update it without `reverse_job`");
    Fault::new(
        ErrorCode::ConflictPolicyMismatch,
        format!("job {job}"),
        format!("job {reverse} runs, and names it as its `reverse_job`"),
        "both jobs of a pair, or none",
        fix,
    )
}

fn fault(spec: &JobSpec, found: String, fix: String) -> Fault {
    Fault::new(
        ErrorCode::ConflictPolicyMismatch,
        format!("conflict policy of job {}", spec.name),
        found,
        "two jobs that resolve each conflict alike",
        fix,
    )
}
