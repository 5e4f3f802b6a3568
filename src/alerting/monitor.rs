//! Evaluates the alert rules and writes incidents to the log and the job table.
//!
//! Only one peer evaluates the rules (`health::is_evaluator`). No election is needed, because if two peers evaluate at the same
//! time, they write identical records.

use std::time::Duration;

use futures_util::future::join_all;
use peer_cluster::alert::{AlertEvaluator, ClusterHealth, Incident};
use peer_cluster::job_table::Register;
use peer_replication::ids::{Incarnation, NodeId};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableError;
use crate::actors::requests::health;
use crate::alerting::readings;

/// The bounds of the pause between two evaluations.
const DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
/// The pause after an evaluation is this many times as long as the evaluation took. This limits evaluation to 1% of a core when
/// there are many jobs.
const DELAY_FACTOR: u32 = 100;
/// Interval at which peers are asked for their health. Asking more often would gain little, because peers check binlogs and
/// certificates only once a minute.
const HEALTH_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of incidents written concurrently, which leaves most of the job table's queue free for operators.
const WRITES_MAX: usize = 32;

/// Evaluates the alert rules whenever this peer is the evaluator, until the future is dropped.
pub(crate) async fn run(peer: PeerHandle) {
    // This fails only when the peer is shutting down.
    let _ = peer.me().await_first_sync().await;
    let mut evaluator = AlertEvaluator::default();
    loop {
        sleep(DELAY.0).await;
        let asked = candidates(&peer);
        let ask_at = Instant::now() + HEALTH_INTERVAL;
        let health = if health::is_evaluator(&peer).await {
            Some(health::query_all(&peer).await)
        } else {
            evaluator = AlertEvaluator::default();
            None
        };
        while Instant::now() < ask_at && candidates(&peer) == asked {
            let pause = match &health {
                Some(health) => evaluate(&peer, &mut evaluator, health).await,
                None => DELAY.0,
            };
            sleep(pause).await;
        }
    }
}

fn candidates(peer: &PeerHandle) -> Vec<NodeId> {
    health::alerting_peers(&peer.view().roster)
        .map(|member| member.id.clone())
        .collect()
}

/// Evaluates the rules once, and returns the delay until the next evaluation.
async fn evaluate(peer: &PeerHandle, evaluator: &mut AlertEvaluator, health: &ClusterHealth) -> Duration {
    let start = Instant::now();
    let changes = block_in_place(|| {
        let table = peer.jobs().view();
        let clock = peer.me().clock();
        let known = table.incidents().collect::<Vec<_>>();
        let policy = table.alert_policy();
        let readings = readings::measure(peer, health, &policy);
        evaluator.evaluate(&readings, &known, &policy, clock.now(), clock.wall_ms())
    });
    let pause = (start.elapsed() * DELAY_FACTOR).clamp(DELAY.0, DELAY.1);
    for batch in changes.chunks(WRITES_MAX) {
        let written = join_all(batch.iter().map(|incident| record(peer, incident))).await;
        if let Some(error) = written.into_iter().find_map(Result::err) {
            warn!(%error, "cannot store an incident; will retry");
        }
    }
    pause
}

/// Logs an incident, and then publishes it to all peers.
///
/// # Errors
/// The job table rejected the write.
pub(crate) async fn record(peer: &PeerHandle, incident: &Incident) -> Result<(), JobTableError> {
    let rule = incident.rule.as_str();
    let alert = incident.message();
    if incident.is_open() {
        warn!(rule, %alert, "incident opened")
    } else {
        info!(rule, %alert, "incident resolved")
    }
    match peer
        .jobs()
        .publish(&incident.record_name(), incident.write(Incarnation(0)))
        .await
    {
        // A disk error is not a failure here, because the job table keeps the incident in memory.
        Ok(_) | Err(JobTableError::Store(_)) => Ok(()),
        Err(error) => Err(error),
    }
}
