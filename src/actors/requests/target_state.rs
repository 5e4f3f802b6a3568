//! What a job's target holds of it, read by this peer or by another one that reaches the target.
//!
//! Bounded in time; changes nothing anywhere.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use crate::actors::peer_context::PeerContext;
use crate::actors::targets::TargetOwnership;
use crate::core::apply::conflict::TargetInspection;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{Incarnation, JobId, JobName};
use crate::core::job::record::JobRecord;
use crate::core::job::spec::JobSpec;
use crate::core::placement::summary::Placed;
use crate::core::redactable::Redactable;
use crate::flow::sink::OwnershipStore;
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// How long the target may take; below what a command waits (10 s), so that others can be asked when it is not reached from here.
const INSPECTION_TIME_MAX: Duration = Duration::from_secs(3);
/// How long the other peers may take, all at once.
const OTHERS_TIME_MAX: Duration = Duration::from_secs(4);
/// Peers that are asked when this one does not reach the target.
const ASKED_MAX: usize = 5;

/// Returns what the target of a job holds of it.
///
/// # Errors
/// No peer that was asked reaches it; the fault is this peer's.
pub(crate) async fn inspect_target(me: &PeerContext, record: &JobRecord, spec: &JobSpec) -> Result<TargetInspection, Fault> {
    let own = match inspect_locally(spec, record.name.clone(), record.incarnation).await {
        Ok(inspection) => return Ok(inspection),
        Err(fault) => fault,
    };
    let roster = me.roster().borrow().clone();
    let eligible = Placed::of(spec, &roster, None, None).sink.eligible;
    let others = eligible.into_iter().filter(|(id, _)| !me.is_self(id)).take(ASKED_MAX);
    let question = &Request::InspectTarget {
        job: record.name.clone(),
    };
    let answers = others.map(|(id, _)| async move {
        match timeout(OTHERS_TIME_MAX, me.endpoint().ask(me.address_of(&id)?, question)).await {
            Ok(Ok(Response::TargetSeen { inspection })) => Some(inspection.into_inner()),
            // That peer does not reach the target either.
            _ => None,
        }
    });
    join_all(answers).await.into_iter().flatten().next().ok_or(own)
}

pub(crate) async fn answer(record: &JobRecord, spec: &JobSpec) -> Response {
    match inspect_locally(spec, record.name.clone(), record.incarnation).await {
        Ok(inspection) => Response::TargetSeen {
            inspection: Json::new(inspection),
        },
        Err(fault) => Response::Refused { fault: Json::new(fault) },
    }
}

async fn inspect_locally(spec: &JobSpec, name: JobName, incarnation: Incarnation) -> Result<TargetInspection, Fault> {
    let job = JobId { name, incarnation };
    match timeout(INSPECTION_TIME_MAX, TargetOwnership(&spec.sink).inspect_progress(&job)).await {
        Ok(Ok(seen)) => Ok(seen),
        Ok(Err(error)) => Err(fault(&job.name.0, error.found)),
        Err(_) => Err(fault(&job.name.0, format!("no answer within {INSPECTION_TIME_MAX:?}"))),
    }
}

fn fault(job: &str, found: impl Into<Redactable>) -> Fault {
    Fault::new(
        ErrorCode::TargetUnreadable,
        format!("target of job {job}"),
        found,
        "a target that some peer of the job reaches",
        "ask again when the target is there, or ask a peer that reaches it with --address",
    )
}
