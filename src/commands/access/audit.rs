//! `audit`: lists the changes and the refused commands on all peers of the cluster, with their callers.

use std::fmt::Write;

use clap::Args;
use peer_cluster::access::{AuditEntry, Role};
use peer_replication::ids::JobName;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::{PeerCommand, ResponseText};

const LIMIT_DEFAULT: usize = 50;
/// Maximum entries per answer, about 500 KB. A guess.
const LIMIT_MAX: usize = 1000;

/// Show who changed what, from where and why
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer cluster audit --job orders --limit 10")]
#[serde(deny_unknown_fields)]
pub struct Audit {
    /// Show only the entries for this job
    #[arg(long, value_parser = job_name, value_name = "JOB")]
    pub job: Option<JobName>,
    /// The number of most recent entries to show, up to 1000
    #[arg(long, default_value_t = LIMIT_DEFAULT, value_name = "N")]
    #[serde(default = "limit_default")]
    pub limit: usize,
}

fn limit_default() -> usize {
    LIMIT_DEFAULT
}

impl PeerCommand for Audit {
    type Answer = AuditView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/audit").query()];

    fn access(&self) -> Access<'_> {
        let scope = self.job.as_ref().map_or(AccessScope::Jobs, AccessScope::Job);
        Access::read(Role::Viewer, scope)
    }

    async fn run(self, peer: &PeerHandle) -> Result<AuditView, CommandError> {
        // Synchronize first, because entries that other peers wrote in the last second may not have arrived yet.
        let reached = peer.access().exchange_with_all().await;
        let caller = peer.caller().clone();
        let job = self.job;
        let is_wanted = move |entry: &AuditEntry| entry.is_visible_to(&caller) && (job.is_none() || entry.job == job);
        let entries = peer
            .access()
            .audit
            .newest((self.limit.min(LIMIT_MAX), usize::MAX), is_wanted)
            .await;
        Ok(AuditView {
            entries: entries.map_err(|error| CommandError::new(CommandErrorKind::NotReady, error.diagnostic()))?,
            silent: reached.silent,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditView {
    /// Oldest first.
    pub entries: Vec<AuditEntry>,
    /// Peers that did not answer; recent commands sent to them may be missing.
    pub silent: Vec<String>,
}

impl ResponseText for AuditView {
    fn text(&self, _: u16) -> String {
        let mut text = String::new();
        for entry in &self.entries {
            write_entry(&mut text, entry);
        }
        if self.entries.is_empty() {
            text.push_str("nothing was changed or refused\n");
        }
        if !self.silent.is_empty() {
            let silent = self.silent.join(", ");
            let _ = writeln!(text, "{silent} did not answer: recent commands sent there may be missing");
        }
        text
    }
}

fn write_entry(text: &mut String, entry: &AuditEntry) {
    let who = if entry.who.is_empty() { "somebody" } else { &entry.who };
    // The text shows whole seconds; the JSON has the full precision.
    let at = entry.at.split('.').next().unwrap_or_default().replace('T', " ");
    let _ = write!(text, "{at}  {who} on {} from {}: {}", entry.peer, entry.from, entry.command);
    let job = entry.job.as_ref().map_or("", |job| job.0.as_str());
    for word in [job, &entry.arguments].into_iter().filter(|word| !word.is_empty()) {
        let _ = write!(text, " {word}");
    }
    text.push('\n');
    if !entry.reason.is_empty() {
        let _ = writeln!(text, "  reason:  {}", entry.reason);
    }
    if !entry.refused.is_empty() {
        let _ = writeln!(text, "  refused: {}", entry.refused);
    }
    if entry.left_out > 0 {
        let _ = writeln!(text, "  {} earlier refusals were counted but not recorded", entry.left_out);
    }
}
