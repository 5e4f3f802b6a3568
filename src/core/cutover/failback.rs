//! The failback job keeps the old source up to date after a cut-over, so that applications can return to it.

use std::collections::BTreeMap;
use std::mem::swap;

use crate::core::ids::JobName;
use crate::core::job::spec::{ExistingTable, JobSpec, StartPoint};

const SUFFIX: &str = "-back";

/// The failback job of `orders` is `orders-back`, and the other way round.
pub(crate) fn failback_name(job: &JobName) -> JobName {
    JobName(
        job.0
            .strip_suffix(SUFFIX)
            .map_or_else(|| format!("{:.59}{SUFFIX}", job.0), str::to_owned),
    )
}

/// Returns the job with its two ends exchanged, each with its account and its placement.
pub(crate) fn failback(spec: &JobSpec, start: StartPoint) -> JobSpec {
    let mut back = JobSpec {
        name: failback_name(&spec.name),
        resyncs: BTreeMap::new(),
        ..spec.clone()
    };
    swap(&mut back.source.endpoint, back.sink.endpoint_mut());
    swap(&mut back.source.constraints, &mut back.sink.constraints);
    swap(&mut back.source.preferences, &mut back.sink.preferences);
    (back.source.start, back.source.standbys) = (start, Vec::new());
    if let Some(sink) = back.sink.as_mysql_mut() {
        sink.existing_table = ExistingTable::Empty;
    }
    back
}

/// Whether the target has the source's tables with their names, all their columns, and exactly their rows.
pub(crate) fn is_reversible(spec: &JobSpec) -> bool {
    let mut rules = spec.selection.rules.iter();
    spec.selection.skip.is_empty()
        && rules.all(|rule| rule.filter.is_none() && rule.columns.is_empty() && rule.to.is_empty() && !rule.merge)
}
