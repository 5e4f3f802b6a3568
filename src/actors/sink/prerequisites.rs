//! Rejects a job whose databases do not meet its requirements. All detectable faults are reported together, before anything is
//! written.
//!
//! `actors::sink::task` calls this before it acquires the target. The sink checks the target, and the peer that would run the
//! source task checks the source.

use std::time::Duration;

use peer_flow::error::{FlowError, refuse};
use peer_flow::sink::{OwnershipStore, Sink};
use peer_replication::diagnostic::{Disposition, ErrorCode, Severity};
use peer_replication::job::{ErrorReport, JobSpec};
use peer_replication::wire::Json;
use tokio::time::timeout;
use tracing::debug;

use crate::actors::sink::args::{SinkArgs, SourcePeer};
use crate::transport::message::{Request, Response};

/// Timeout for the source peer's checks. Estimated for a few hundred tables, queried sequentially.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks the target and, if the job has no fence there yet, also the source. Both checks run before the fence is acquired, so
/// that a refused job leaves nothing on the target, not even the meta schema.
///
/// # Errors
/// `Refused` with all faults found on the target, or the error that the source's peer reported.
pub(crate) async fn check_new_job<S: Sink>(args: &SinkArgs, target: &S::Spec) -> Result<(), FlowError> {
    refuse_circular(args).await?;
    refuse(&S::precheck(target, &args.spec).await?, Severity::Fail)?;
    let fence = S::ownership(target).inspect(&args.request.job).await;
    if fence.map_err(Into::into)?.is_some() || !args.prechecks_source {
        return Ok(());
    }
    let Ok(peer) = (args.choose_source)(&[]) else {
        return Ok(());
    };
    let reported = timeout(EXAMINE_TIMEOUT, ask(args, &peer)).await;
    match reported {
        Ok(Ok(Some(report))) if report.class == Disposition::Fatal || report.code().is_fixable_on_server() => {
            Err(FlowError::reported(&peer.name, report))
        }
        // Any other problem surfaces when the sink subscribes to the source, and is retried there.
        other => {
            debug!(job = %args.request.job, peer = %peer.name, ?other, "source checked");
            Ok(())
        }
    }
}

/// Refuses a job whose rows another job would replicate back. This runs on a blocking thread, because compiling the other jobs'
/// table patterns can be slow.
async fn refuse_circular(args: &SinkArgs) -> Result<(), FlowError> {
    let rivals = args.rivals.clone();
    let spec = args.spec.clone();
    let judged = tokio::task::spawn_blocking(move || rivals.refusal(&spec)).await;
    match judged.expect("comparing names does not panic, and nobody cancels it") {
        Some(finding) => Err(FlowError::Refused(finding.into())),
        None => Ok(()),
    }
}

async fn ask(args: &SinkArgs, peer: &SourcePeer) -> Result<Option<ErrorReport>, FlowError> {
    let spec = Json::new(args.spec.clone());
    let question = Request::ExamineSource(spec);
    Ok(match args.endpoint.request(peer.destination(), &question).await? {
        Response::Examined(report) => report.into_inner(),
        // The other peer runs a version that does not support this request.
        _ => None,
    })
}

/// Converts a privilege error from the target into a list of all missing privileges. Because a statement has actually failed, the
/// list also includes privileges whose absence is normally only a warning.
pub(crate) async fn with_missing_privileges<S: Sink>(error: FlowError, target: &S::Spec, spec: &JobSpec) -> FlowError {
    let (error, has_run) = match error {
        FlowError::FirstStart(error) => (*error, false),
        other => (other, true),
    };
    if !matches!(&error, FlowError::Database(failure) if failure.diagnostic.code == ErrorCode::MissingPrivilege) {
        return error.classify(has_run);
    }
    let examined = S::precheck(target, spec).await;
    match examined.and_then(|findings| refuse(&findings, Severity::Warn)) {
        Err(FlowError::Refused(faults)) => FlowError::Refused(faults),
        _ => error,
    }
    .classify(has_run)
}
