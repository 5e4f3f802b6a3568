//! `wait`: returns when the target has applied the given source transactions. Intended for users' own scripts, such as a
//! cut-over.
//!
//! A peer waits for a few seconds at most, so that waiting callers do not exhaust its listeners. The command line repeats the
//! request until its timeout.

use std::time::Duration;

use clap::Args;
use peer_cluster::access::Role;
use peer_cluster::health::JobPhase;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::Task;
use peer_replication::stream::TransactionSet;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::{Instant, sleep};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::{duration, job_name};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::inspect::status::{Status, StatusView};
use crate::commands::job_change::{live_job, require_links};
use crate::commands::{PeerCommand, ResponseText};

/// The longest wait within one request.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Polling interval: half the interval between the sink's reports.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Wait until the target has these transactions
///
/// Also waits for a running copy to finish. The exit code is 1 on a timeout, or if the job is paused, stopped or failed.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer wait orders --gtid 3e11fa47-71ca-11e1-9e33-c80aa9429562:1-140 --timeout 30s")]
#[serde(deny_unknown_fields)]
pub struct WaitForGtids {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// A position of the source: @@gtid_executed, @@gtid_binlog_pos of MariaDB, or FILE:OFFSET without GTIDs
    #[arg(long, value_name = "SET", value_parser = gtid_set)]
    #[serde(deserialize_with = "read_gtid_set")]
    pub gtid: TransactionSet,
    /// Maximum time to wait; at most 5 s in the shell and over HTTP
    #[arg(long, default_value = "10m", value_parser = duration, value_name = "TIME")]
    #[serde(default, rename = "timeout_ms", serialize_with = "write_ms", deserialize_with = "read_ms")]
    pub timeout: Duration,
}

/// Parses a GTID set. An empty set is refused, because it usually means that the calling script's query for the position has
/// failed. A literal `\n` is removed, because the `mysql` client prints line breaks that way.
fn gtid_set(text: &str) -> Result<TransactionSet, String> {
    let set = TransactionSet::parse(&text.replace("\\n", "")).map_err(|error| error.to_string())?;
    if set.is_empty() {
        Err("the set is empty, expected a GTID set such as `UUID:1-140`".into())
    } else {
        Ok(set)
    }
}

fn read_gtid_set<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TransactionSet, D::Error> {
    gtid_set(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

fn write_ms<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

fn read_ms<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    u64::deserialize(deserializer).map(Duration::from_millis)
}

impl PeerCommand for WaitForGtids {
    type Answer = WaitView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/wait").json()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<WaitView, CommandError> {
        let deadline = Instant::now() + self.timeout.min(WAIT_MAX);
        loop {
            require_links(peer, &*live_job(peer, &self.job)?, &[Task::Sink])?;
            let view = WaitView::new(Status { job: self.job.clone() }.run(peer).await?, &self.gtid);
            if !view.is_pending() || Instant::now() >= deadline {
                return Ok(view);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitView {
    pub name: String,
    /// The target has the transactions, and all tables are copied.
    pub reached: bool,
    /// The GTIDs that the target is not known to have; empty if there are none.
    pub missing: String,
    pub state: JobPhase,
    pub headline: Redactable,
}

impl WaitView {
    /// Compares the status of a job with the GTIDs that are waited for.
    pub fn new(status: StatusView, wanted: &TransactionSet) -> Self {
        let applied = status.position.applied.and_then(|text| TransactionSet::parse(&text).ok());
        let missing = wanted.subtract(&applied.unwrap_or_default());
        // Also check the copy progress that the sink reports. The job's state arrives by gossip, and may not yet reflect a table
        // that was just added.
        let is_copied = status.copy.tables.is_some() && status.copy.tables_done == status.copy.tables;
        Self {
            name: status.name,
            reached: missing.is_empty() && is_copied && status.state.follows_source(),
            missing: missing.to_string(),
            state: status.state,
            headline: status.headline,
        }
    }

    /// Whether waiting longer may help.
    pub fn is_pending(&self) -> bool {
        !self.reached
            && matches!(
                self.state,
                JobPhase::Unplaced | JobPhase::Starting | JobPhase::Copying | JobPhase::Streaming | JobPhase::Stalled
            )
    }
}

impl ResponseText for WaitView {
    fn text(&self, _: u16) -> String {
        if self.reached {
            format!("The target of {} has these transactions.\n", self.name)
        } else {
            format!("Not reached: {}\n", self.headline)
        }
    }

    fn refusal(&self) -> Option<Diagnostics> {
        let found = match self.missing.as_str() {
            _ if self.reached => return None,
            "" => format!("the job is {}, so its tables may be incomplete", self.state.as_str()),
            missing => format!("its target lacks {missing}"),
        };
        let fix = format!(
            "see `peer status {}`, and make sure that the GTIDs are those of its source",
            self.name
        );
        Some(
            Diagnostic::new(
                ErrorCode::WaitTimedOut,
                format!("job {}", self.name),
                found,
                "a streaming job that has applied these transactions",
                fix,
            )
            .into(),
        )
    }
}
