//! `wait`: returns when the target has some transactions of the source. It is for the users' own scripts, such as a cut-over.
//!
//! A peer waits a few seconds at most, so that waiting callers do not fill its listeners. The command line asks again until its time is up.

use std::time::Duration;

use clap::Args;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::{Instant, sleep};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::{duration, job_name};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::inspect::status::{Status, StatusView};
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::role::Role;
use crate::core::error_code::ErrorCode;
use crate::core::fault::{Fault, Faults};
use crate::core::health::summary::JobPhase;
use crate::core::ids::JobName;
use crate::core::redactable::Redactable;
use crate::core::stream::gtid_set::GtidSet;

/// The longest wait within one request.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Time between two looks at the job: half of that between two reports of its sink.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Wait until the target has these transactions
///
/// It also waits for the end of a copy. The exit code is 1 when the time is up, or when the job is paused, stopped or failed.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer wait orders --gtid 3e11fa47-71ca-11e1-9e33-c80aa9429562:1-140 --timeout 30s")]
#[serde(deny_unknown_fields)]
pub struct WaitForGtids {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// GTIDs of the source, as `SELECT @@gtid_executed` prints them
    #[arg(long, value_name = "SET", value_parser = gtid_set)]
    #[serde(deserialize_with = "read_gtid_set")]
    pub gtid: GtidSet,
    /// Longest wait; in the shell and over HTTP it is 5 s at most
    #[arg(long, default_value = "10m", value_parser = duration, value_name = "TIME")]
    #[serde(default, rename = "timeout_ms", serialize_with = "write_ms", deserialize_with = "read_ms")]
    pub timeout: Duration,
}

/// An empty set is refused: it is what a script passes on after its query has failed. The `mysql` client prints line breaks as `\n`.
fn gtid_set(text: &str) -> Result<GtidSet, String> {
    let set = GtidSet::parse(&text.replace("\\n", "")).map_err(|error| error.to_string())?;
    if set.is_empty() {
        Err("the set is empty, expected one such as `UUID:1-140`".into())
    } else {
        Ok(set)
    }
}

fn read_gtid_set<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GtidSet, D::Error> {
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
        Access::to_view(Role::Viewer, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<WaitView, CommandError> {
        let deadline = Instant::now() + self.timeout.min(WAIT_MAX);
        loop {
            let view = WaitView::of(Status { job: self.job.clone() }.run(peer).await?, &self.gtid);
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
    pub fn of(status: StatusView, wanted: &GtidSet) -> Self {
        let applied = status.position.applied.and_then(|text| GtidSet::parse(&text).ok());
        let missing = wanted.subtract(&applied.unwrap_or_default());
        // The state comes by gossip, and may be older than the sink's own report of a table that has just come.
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

impl AnswerText for WaitView {
    fn text(&self, _: u16) -> String {
        match self.reached {
            true => format!("The target of {} has these transactions.\n", self.name),
            false => format!("Not reached: {}\n", self.headline),
        }
    }

    fn refusal(&self) -> Option<Faults> {
        let found = match self.missing.as_str() {
            _ if self.reached => return None,
            "" => format!("it is {}, so its tables may not be complete", self.state.as_str()),
            missing => format!("its target lacks {missing}"),
        };
        let fix = format!(
            "see `peer status {}`, and make sure that the GTIDs are those of its source",
            self.name
        );
        Some(
            Fault::new(
                ErrorCode::WaitTimedOut,
                format!("job {}", self.name),
                found,
                "a job that streams and has applied them",
                fix,
            )
            .into(),
        )
    }
}
