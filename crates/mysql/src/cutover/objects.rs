//! The commands that read a job's objects on its source, and install them on its target.

use std::time::Duration;

use peer_replication::ids::JobId;
use peer_replication::job::JobSpec;
use peer_replication::objects::{InstallReport, InstallStage, ObjectSelector, PackedObjects};
use peer_replication::ownership::FenceRow;

use crate::error::Error;
use crate::objects::install::{self, InstallPlan};
use crate::objects::read;
use crate::session::Session;
use crate::sink::ownership::{Meta, fence_row};

/// How long a run waits for another one for the same job.
const LOCK_WAIT: Duration = Duration::from_secs(8);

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
    if plan.stage != InstallStage::Check {
        // A takeover closes the fence before it takes this lock, so no earlier stage can run after it.
        if !session
            .get_lock(&format!("peer-objects-{:.50}", job.name.0), LOCK_WAIT)
            .await?
        {
            return Err(Error::lost(session.address(), "another peer is creating the job's objects"));
        }
        let fence = fence_row::read(session, &meta, job).await?;
        if plan.stage != InstallStage::Takeover && fence.is_none_or(|fence| fence.owner_name == FenceRow::RETIRED) {
            return Err(session.unexpected(
                "a job that was switched, promoted or purged",
                "a job that writes to the target",
            ));
        }
    }
    install::install(session, &objects, plan).await
}
