//! Decides how a standby cluster records a job of the cluster that it mirrors.
//!
//! Called by `actors::job_table::writer` for each job in a snapshot received from `peer cluster mirror`.

use peer_replication::ids::{ClusterId, JobInstanceId};
use peer_replication::job::skip;
use peer_replication::scope::LOST_PROGRESS;
use serde_json::Value;

use crate::cutover::state::Cutover;
use crate::job_table::merge::{RESYNCS, effective_spec, specs_agree};
use crate::job_table::operations::{Actor, WriteResult, add_hold, purge, replace};
use crate::job_table::record::{Hold, HoldKind, JobRecord, MirroredFrom};

/// Returns the record that mirrors a job of another cluster; `None` if nothing changes.
///
/// The mirrored job is stopped. It keeps the original's incarnation, because the target stores the position under that
/// incarnation. It gets a new `instance`, so it can run only after adopting that position. A job that this cluster has resumed,
/// submitted or purged is left unchanged.
pub fn mirror(
    original: &JobRecord,
    cluster_id: ClusterId,
    current: Option<&JobRecord>,
    instance: JobInstanceId,
    actor: &mut Actor,
) -> Option<JobRecord> {
    let is_foreign = |record: &JobRecord| record.mirrored_from().is_some_and(|from| from.cluster_id == cluster_id);
    if current.is_some_and(|own| own.incarnation > original.incarnation || own.is_alive() && !is_foreign(own)) {
        return None;
    }
    if !original.is_alive() || Cutover::is_retired(original) {
        return purge(current?, actor).ok();
    }
    let mut spec = effective_spec(original).filter(|_| specs_agree(original))?.1.spec.clone();
    // Permission to recover from lost progress was given for one loss in the other cluster.
    if let Some(requests) = spec.get_mut(RESYNCS).and_then(Value::as_object_mut) {
        requests.remove(LOST_PROGRESS);
    }
    let mut record = match current.filter(|own| own.incarnation == original.incarnation) {
        Some(own) => own.clone(),
        None => JobRecord {
            name: original.name.clone(),
            incarnation: original.incarnation,
            instance,
            ..JobRecord::default()
        },
    };
    if let WriteResult::Changed(edited) = replace(record.clone(), spec, actor, "mirror", "") {
        record = edited;
    }
    record.skips = skip::merge(&record.skips, &original.skips);
    let has_begun = original.claim.as_ref().is_some_and(|claim| claim.began.is_some())
        || original.mirrored_from().is_some_and(|from| from.has_begun);
    let from = MirroredFrom {
        cluster_id,
        has_begun,
        is_switching: Cutover::all(original).any(|cutover| cutover.phase.is_running()),
    };
    if record.mirrored_from() != Some(&from) {
        let hold = Hold {
            mirror: Some(from),
            ..actor.hold(HoldKind::Stop, "mirrored from another cluster".into())
        };
        record = add_hold(&record, hold, actor).ok()?;
    }
    (Some(&record) != current).then_some(record)
}
