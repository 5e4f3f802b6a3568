//! `audit`: who changed what, or was refused, on any peer of the cluster.

use std::fmt::Write;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::audit::AuditEntry;
use crate::core::access::role::Role;
use crate::core::ids::JobName;

const LIMIT_DEFAULT: usize = 50;
/// Most entries of one answer, some 500 KB. A guess.
const LIMIT_MAX: usize = 1000;

/// Who changed what, from where and why
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer audit --job orders --limit 10")]
#[serde(deny_unknown_fields)]
pub struct Audit {
    /// Only what was done with this job
    #[arg(long, value_parser = job_name, value_name = "JOB")]
    pub job: Option<JobName>,
    /// At most so many entries, the newest; up to 1000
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
        Access::to_view(Role::Viewer, scope)
    }

    async fn run(self, peer: &PeerHandle) -> Result<AuditView, CommandError> {
        // What others wrote in the last second may not be here yet.
        let reached = peer.access().exchange_with_all().await;
        let (caller, job) = (peer.caller().clone(), self.job);
        let is_wanted = move |entry: &AuditEntry| entry.is_for(&caller) && (job.is_none() || entry.job == job);
        let entries = peer
            .access()
            .audit
            .newest((self.limit.min(LIMIT_MAX), usize::MAX), is_wanted)
            .await;
        Ok(AuditView {
            entries: entries.map_err(|error| CommandError::new(CommandErrorKind::NotReady, error.fault()))?,
            silent: reached.silent,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditView {
    /// The newest last.
    pub entries: Vec<AuditEntry>,
    /// Peers that did not answer: what was asked of them lately may be missing.
    pub silent: Vec<String>,
}

impl AnswerText for AuditView {
    fn text(&self, _: u16) -> String {
        let mut text = String::new();
        for entry in &self.entries {
            put_entry(&mut text, entry);
        }
        if self.entries.is_empty() {
            text.push_str("nothing was changed or refused\n");
        }
        if !self.silent.is_empty() {
            let silent = self.silent.join(", ");
            let _ = writeln!(text, "{silent} did not answer: what was asked of them lately may be missing");
        }
        text
    }
}

fn put_entry(text: &mut String, entry: &AuditEntry) {
    let who = if entry.who.is_empty() { "somebody" } else { &entry.who };
    // Seconds are enough to read; the JSON has all.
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
        let _ = writeln!(text, "  {} more refusals before this one were only counted", entry.left_out);
    }
}
