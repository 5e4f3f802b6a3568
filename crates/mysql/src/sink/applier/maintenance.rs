//! The applier's periodic work: closing idle connections, sending heartbeats, and checking for new triggers, events, lost rows and
//! detached keys.
//!
//! `applier` runs it between items and while it waits.

use std::time::Duration;

use peer_flow::sink::{ApplyJob, Sink, SinkMeter};
use peer_flow::timer::next_aligned;
use peer_replication::scope::{DetachedKey, ResyncSchedule};
use tokio::time::{Instant, sleep_until};

use crate::sink::start_over::WriteHalt;
use crate::sink::target::Target;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A heartbeat is sent at the first poll after this long without a commit or a heartbeat, which is every 2 s for an idle job. Other
/// peers may take over the job after 3 s.
const QUIET_MAX: Duration = Duration::from_millis(1500);
/// Interval between checks for new triggers and events, and for lost rows (a guess). Each check is one query.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(crate) struct Maintenance {
    started_at: Instant,
    due_at: Instant,
    checked_at: Instant,
    heartbeat_at: Instant,
    schedule: ResyncSchedule,
    is_resync_due: bool,
}

impl Default for Maintenance {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            started_at: now,
            due_at: next_aligned(POLL_INTERVAL),
            checked_at: now,
            heartbeat_at: now,
            schedule: ResyncSchedule::default(),
            is_resync_due: false,
        }
    }
}

impl Maintenance {
    /// Waits until `run` is due. Cancel safe.
    pub(crate) async fn due(&self) {
        sleep_until(self.due_at).await;
    }

    pub(crate) fn is_due(&self) -> bool {
        Instant::now() >= self.due_at
    }

    /// Whether the tables that have a `DetachedKey` must be resynchronized now.
    pub(crate) fn is_resync_due(&self) -> bool {
        self.is_resync_due
    }

    /// Records a commit. Like a heartbeat, a commit shows other peers that the owner is alive.
    pub(crate) fn committed(&mut self) {
        self.heartbeat_at = Instant::now();
    }

    /// Runs the maintenance that is due. `is_between` means that nothing is in flight and no transaction is open.
    pub(crate) async fn run(
        &mut self,
        target: &mut Target,
        job: &ApplyJob,
        meter: &SinkMeter,
        is_between: bool,
    ) -> Result<(), WriteHalt> {
        let now = Instant::now();
        self.due_at = next_aligned(POLL_INTERVAL);
        meter.set_writer_limit(target.queue().pool().writer_limit());
        meter.set_waits_for_disk(target.queue().waits_for_disk());
        target.maintain(is_between).await?;
        if is_between && now - self.checked_at >= CHECK_INTERVAL {
            target.table_manager().check_triggers().await?;
            target.table_manager().check_events(job).await?;
            target.table_manager().check_lost_rows(job).await?;
            self.checked_at = now;
        }
        // In a two-way job without `reverse_job`, a resynchronization would overwrite the changes that are in transit.
        let may_resync = !target.committer().owner().has_loop_guard() || target.conflict_state().is_paired();
        let progress = target.progress();
        let has_detached_keys = may_resync && !DetachedKey::all(&progress.tables).is_empty();
        self.is_resync_due = self
            .schedule
            .is_due(now - self.started_at, has_detached_keys, progress.is_copied());
        if now - self.heartbeat_at >= QUIET_MAX && meter.is_source_healthy() {
            target.committer().owner().send_heartbeat();
            self.heartbeat_at = now;
        }
        Ok(())
    }
}
