//! Reads a job's row in the fence table.

use std::time::Duration;

use peer_replication::ids::{ClusterId, Epoch, Generation, JobId, JobInstanceId, NodeId, SourceEpoch};
use peer_replication::ownership::FenceRow;
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::Meta;

/// False in a build with `--cfg peer_no_fence`, in which an older owner is neither killed nor rejected. `scripts/suites/faults no-fence`
/// uses such a build to prove that its checks detect the faults that the fence prevents.
pub(super) const IS_FENCED: bool = !cfg!(peer_no_fence);

/// Returns why a commit was rejected: either a newer owner exists, or the stored progress has an unexpected commit number.
pub(crate) async fn rejection_cause(control: &mut Session, meta: &Meta, job: &JobId, held: Epoch) -> Result<Error, Error> {
    let found = read(control, meta, job).await?.map(|row| row.epoch);
    if found == Some(held) {
        return Ok(Error::WrongPredecessor { held });
    }
    Ok(Error::FenceLost { held, found })
}

pub(crate) async fn read(session: &mut Session, meta: &Meta, job: &JobId) -> Result<Option<FenceRow>, Error> {
    type Columns = (String, String, u64, String, String, u64, u64, String, String, Option<i64>);
    let sql = format!(
        "SELECT f.cluster_id, f.job_instance_id, f.epoch, f.owner_id, f.owner_name, f.owner_generation, f.source_epoch, f.source_peer_id, \
         DATE_FORMAT(f.acquired_at, '%Y-%m-%d %H:%i:%s'), TIMESTAMPDIFF(MICROSECOND, GREATEST(f.acquired_at, \
         COALESCE((SELECT b.sent_at FROM {} b WHERE b.job = f.job AND b.incarnation = f.incarnation), f.acquired_at), \
         COALESCE((SELECT p.updated_at FROM {} p WHERE p.job = f.job AND p.incarnation = f.incarnation), f.acquired_at)), \
         NOW(6)) FROM {} f WHERE f.job = {} AND f.incarnation = {}",
        meta.table("heartbeat"),
        meta.table("progress"),
        meta.table("fence"),
        quote::text(&job.name.0),
        job.incarnation
    );
    let row: Option<Columns> = session.first(sql).await?;
    let named = |text: String| (!text.is_empty()).then_some(NodeId(text));
    Ok(row.map(
        |(cluster_id, instance, epoch, owner, owner_name, generation, src_epoch, source, since, quiet)| FenceRow {
            cluster_id: ClusterId(cluster_id),
            instance: JobInstanceId(instance),
            epoch: Epoch(epoch),
            owner: named(owner),
            owner_name,
            generation: Generation(generation),
            src_epoch: SourceEpoch(src_epoch),
            source: named(source),
            since,
            quiet: quiet.and_then(|us| u64::try_from(us).ok()).map(Duration::from_micros),
        },
    ))
}
