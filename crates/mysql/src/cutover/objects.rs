//! The commands that read a job's objects on its source, and install them on its target.

use peer_replication::ids::JobId;
use peer_replication::job::JobSpec;
use peer_replication::objects::{InstallReport, ObjectSelector, PackedObjects};
use peer_replication::ownership::FenceRow;

use crate::error::Error;
use crate::meta::object_lock::ObjectLock;
use crate::objects::install::{self, InstallPlan};
use crate::objects::read;
use crate::session::Session;
use crate::sink::ownership::{Meta, fence_row};

pub(super) async fn read(session: &mut Session, spec: &JobSpec, has_accounts: bool) -> Result<PackedObjects, Error> {
    let objects = read::of_job(session, spec, has_accounts).await?;
    PackedObjects::new(&objects).ok_or_else(|| {
        Error::unsuitable(
            "the views, stored programs and accounts of the source",
            "more than 576 KiB of definitions after compression",
            "definitions that fit in one message between peers",
            "divide the schemas among several jobs, or leave programs out with [[exclude]]",
        )
    })
}

pub(super) async fn install(
    session: &mut Session,
    spec: &JobSpec,
    job: &JobId,
    packed: &PackedObjects,
    plan: InstallPlan<'_>,
) -> Result<InstallReport, Error> {
    let meta = Meta::new(plan.meta_schema);
    let mut objects = packed
        .unpack()
        .ok_or_else(|| session.unexpected("malformed objects", "those of a source"))?;
    let protected = meta.protected(session).await?;
    objects.schemas.retain(|schema, _| !protected.contains(schema));
    objects.confine(&ObjectSelector::new(spec));
    if plan.stage.precedes_takeover() && plan.is_permitted {
        ObjectLock::Schemas.acquire(session, meta.schema(), &job.name).await?;
    }
    ObjectLock::Installer.acquire(session, meta.schema(), &job.name).await?;
    if plan.stage.precedes_takeover() {
        // A takeover closes the fence before it takes its lock, so no earlier stage can run after it.
        let fence = fence_row::read(session, &meta, job).await?;
        if fence.is_none_or(|fence| fence.owner_name == FenceRow::RETIRED) {
            return Err(session.unexpected(
                "a job that was switched, promoted or purged",
                "a job that writes to the target",
            ));
        }
    }
    install::install(session, &objects, plan).await
}
