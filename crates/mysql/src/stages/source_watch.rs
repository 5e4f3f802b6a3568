//! Turns the polls of a shared source into one job's heartbeats. The sink relies on these to report that the job is up to date. They
//! are therefore sent only while the server has lost no transactions, its binary log is complete, and its address still leads to
//! the same server (docs/algorithms/evidence.md).

use std::convert::Infallible;
use std::sync::Arc;

use peer_flow::error::FlowError;
use peer_flow::source::{SourceHeartbeat, SourceWatches};
use peer_replication::diagnostic::{Action, Diagnostic};
use peer_replication::job::database::address;
use peer_replication::job::{JobSpec, Task};
use peer_replication::scope::SecretLimits;
use peer_replication::stream::PositionForm;
use peer_replication::topology::is_urgent;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::connector::credentials;
use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::heartbeat;
use crate::stages::shared_source::{SharedSource, check_role};

/// Publishes the first heartbeat from `session`. The returned future publishes one for each later poll, until the server does not
/// answer or the stream can no longer be trusted.
pub(super) async fn start(
    session: &mut Session,
    source: Arc<SharedSource>,
    spec: JobSpec,
    limits: Option<SecretLimits>,
    form: PositionForm,
    watches: &SourceWatches,
) -> Result<impl Future<Output = Result<Infallible, FlowError>> + use<>, Error> {
    if spec.has_loop_guard() {
        source.cover_loop_guard();
    }
    let (out, warning) = (watches.heartbeats.clone(), watches.warning.clone());
    let first_warning = check_role(session).await?;
    publish(&out, &warning, heartbeat::read(session, form).await?, first_warning);
    let started_at = Instant::now();
    let mut polled_at = started_at;
    Ok(async move {
        loop {
            let poll = source.poll_after(polled_at).await?;
            polled_at = poll.began_at;
            if poll.revoked_at > Some(started_at) {
                return Err(FlowError::interrupted("the source's account has lost a privilege"));
            }
            if let Some(coverage) = &poll.coverage {
                let connector = source.dumps().database().connector();
                credentials::permit(connector, &spec, Task::Source)?;
                if credentials::secret_limits(connector, &spec)? != limits {
                    return Err(FlowError::interrupted("the limits of the source's secret have changed"));
                }
                coverage.require(&spec)?;
            }
            if !out.borrow().executed.is_subset_of(&poll.heartbeat.executed) {
                return Err(moved_backwards(&spec).into());
            }
            publish(&out, &warning, poll.heartbeat.clone(), poll.warning.clone());
        }
    })
}

/// An urgent warning goes to the sink with the heartbeat, because a job's health and alerts come from its sink.
fn publish(
    heartbeats: &watch::Sender<SourceHeartbeat>,
    warnings: &watch::Sender<Option<Diagnostic>>,
    mut heartbeat: SourceHeartbeat,
    mut warning: Option<Diagnostic>,
) {
    heartbeat.doubt = heartbeat.doubt.or_else(|| warning.take_if(|warning| is_urgent(warning.code)));
    warnings.send_replace(warning);
    heartbeats.send_replace(heartbeat);
}

fn moved_backwards(spec: &JobSpec) -> Error {
    Error::failover(
        format!(
            "the position of {} has moved backwards, so its binary log was reset or the server was replaced",
            address(&spec.source.endpoint)
        ),
        Action::nothing("Replication reconnects, and stops if the server's history has changed."),
    )
}
