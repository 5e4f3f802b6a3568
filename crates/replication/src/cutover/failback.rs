//! The failback job keeps the old source up to date after a cut-over, so that applications can return to it.

use std::collections::BTreeMap;
use std::mem::swap;

use crate::ids::JobName;
use crate::job::spec::{ExistingTable, JobSpec, StartPoint};
use crate::scope::rule::TableRule;

const SUFFIX: &str = "-back";

/// Returns the name of the failback job: `orders-back` for `orders`, and vice versa.
pub fn failback_name(job: &JobName) -> JobName {
    JobName(
        job.0
            .strip_suffix(SUFFIX)
            .map_or_else(|| format!("{:.59}{SUFFIX}", job.0), str::to_owned),
    )
}

/// Returns the job with source and target swapped. Each site keeps its servers, account and placement rules.
pub fn failback(spec: &JobSpec, start: StartPoint) -> JobSpec {
    let mut back = JobSpec {
        name: failback_name(&spec.name),
        resyncs: BTreeMap::new(),
        imported: None,
        ..spec.clone()
    };
    swap(&mut back.source.endpoint, back.sink.endpoint_mut());
    swap(&mut back.source.constraints, &mut back.sink.constraints);
    swap(&mut back.source.preferences, &mut back.sink.preferences);
    back.source.start = start;
    if let Some(sink) = back.sink.as_mysql_mut() {
        swap(&mut back.source.standbys, &mut sink.standbys);
        sink.existing_table = ExistingTable::Empty;
    }
    back
}

/// Whether the job replicates its tables unchanged: with the same names, all columns, and exactly the same rows.
pub fn is_reversible(spec: &JobSpec) -> bool {
    spec.selection.skip.is_empty() && spec.selection.rules.iter().all(TableRule::is_plain)
}

/// Whether the job's target holds whole schemas unchanged and keeps following the source, so that the source's views and stored
/// programs work there.
pub fn can_keep_objects(spec: &JobSpec) -> bool {
    is_reversible(spec)
        && spec.tables.is_empty()
        && spec.selection.rules.iter().all(|rule| rule.which.table.is_none())
        && !spec.has_loop_guard()
        && spec.source.start != StartPoint::SnapshotOnly
}
