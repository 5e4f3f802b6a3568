//! `elect`: leader election for the programs of users (docs/elect.md).
//!
//! A peer applies one step of a candidate and answers with the queue. The candidate's loop, and its COMMAND, run in the command line (`cli::elect`).

use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::duration;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::text::table;
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::role::Role;
use crate::core::election::queue::{CandidateStep, ElectionCandidate, ElectionQueue};
use crate::core::ids::JobName;
use crate::core::printable::one_line;

/// The longest value and id of a candidate.
const TEXT_BYTES_MAX: usize = 255;
/// Bounds of the time to live. A renewal may take seconds, and a dead leader blocks all others for this long.
const TTL_MS: std::ops::RangeInclusive<u64> = 3_000..=600_000;

/// Run a program only while it leads
///
/// The oldest live candidate leads. COMMAND gets PEER_FENCING_TOKEN, which grows with each leader. It is ended when the lead cannot be renewed,
/// and the exit code is 1 then; otherwise it is that of COMMAND. Without COMMAND, the candidates are listed.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer elect billing -- ./send-invoices")]
pub struct Elect {
    /// Name of the election, written like that of a job
    #[arg(value_parser = job_name)]
    #[serde(rename = "job")]
    pub name: JobName,
    /// Print a line for each change of the leader, until Ctrl-C
    #[arg(long, conflicts_with = "command")]
    #[serde(skip)]
    pub observe: bool,
    /// What observers see of this candidate [default: host name and process id]
    #[arg(long, value_name = "TEXT")]
    #[serde(skip)]
    pub value: Option<String>,
    /// How long a candidate may be silent before the next one takes its place
    #[arg(long, default_value = "15s", value_parser = duration, value_name = "TIME")]
    #[serde(skip)]
    pub ttl: Duration,
    /// Keep the election in this database instead of the peers; PEER_ELECT_PASSWORD has the password
    #[arg(long, value_name = "USER@HOST:PORT/SCHEMA")]
    #[serde(skip)]
    pub database: Option<String>,
    /// The certificate of that database
    #[arg(long, requires = "database", value_name = "sha256:…")]
    #[serde(skip)]
    pub certificate: Option<String>,
    /// The program and its arguments
    #[arg(last = true)]
    #[serde(skip)]
    pub command: Vec<String>,
    /// What the peer is to do.
    #[arg(skip)]
    pub step: CandidateStep,
}

/// Refuses a candidate that is out of bounds.
///
/// # Errors
/// Its time to live is too short or too long, or its value too long.
pub(crate) fn check_candidate(candidate: &ElectionCandidate) -> Result<(), CommandError> {
    if TTL_MS.contains(&candidate.ttl_ms) && candidate.id.len().max(candidate.value.len()) <= TEXT_BYTES_MAX {
        return Ok(());
    }
    let found = format!(
        "a time to live of {} ms, and a value of {} bytes",
        candidate.ttl_ms,
        candidate.value.len()
    );
    Err(CommandError::usage(
        "candidate",
        &found,
        &format!("3 s to 10 m, and at most {TEXT_BYTES_MAX} bytes"),
        "correct --ttl or --value",
    ))
}

impl PeerCommand for Elect {
    type Answer = ElectionQueue;

    const ROUTES: &'static [Route] = &[Route::post("/v1/elections/{job}").json_body("step")];

    /// The pattern of a token's jobs applies to elections too. Renewals would flood the audit. Observing is a vote like any other.
    fn access(&self) -> Access<'_> {
        Access::to_ask(Role::Operator, AccessScope::Job(&self.name))
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        if self.command.is_empty() && !self.observe && self.database.is_none() {
            return Ok(());
        }
        Err(CommandError::usage(
            "`elect`",
            "more than a name",
            "`elect NAME`, which lists the candidates",
            "use `peer elect` for the rest",
        ))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ElectionQueue, CommandError> {
        if let CandidateStep::Renew { candidate, .. } = &self.step {
            check_candidate(candidate)?;
        }
        peer.elections()
            .apply(&self.name.0, &self.step)
            .await
            .map_err(|fault| CommandError::new(CommandErrorKind::NotReady, fault))
    }
}

impl AnswerText for ElectionQueue {
    fn text(&self, width: u16) -> String {
        if self.candidates().is_empty() {
            return "no candidates\n".to_owned();
        }
        let row = |(at, candidate): (usize, &ElectionCandidate)| {
            vec![
                (at + 1).to_string(),
                candidate.token.to_string(),
                one_line(&candidate.value).to_string(),
            ]
        };
        table(
            &["PLACE", "TOKEN", "CANDIDATE"],
            self.candidates().iter().enumerate().map(row),
            width,
        )
    }
}
