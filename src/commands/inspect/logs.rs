//! `logs`: a job's recent log lines, from all peers that have any.
//!
//! No peer knows where a job has run before, so all peers are asked.

use std::collections::BTreeMap;
use std::fmt::Write;

use clap::Args;
use futures_util::future::join_all;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_cluster::job_log::{LINES_MAX, LogLine};
use peer_cluster::membership::member::{Member, MemberState};
use peer_replication::ids::JobName;
use peer_replication::text::wall_time::rfc3339;
use peer_schema::printable::one_line;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::log_excerpt::ask;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job_change::live_job;
use crate::commands::{PeerCommand, ResponseText};

/// Maximum number of peers that are asked. Those that run the job's tasks come first.
const PEERS_MAX: usize = 32;
const LINES_DEFAULT: u64 = 100;

const HELP: &str = "\
Example: peer logs orders --follow

Each peer keeps the last 400 lines of a job in memory, until it restarts.
Values from rows are redacted, and debug messages are omitted.";

/// Show a job's log, from the peers that ran its tasks
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
#[serde(deny_unknown_fields)]
pub struct Logs {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// Number of lines, at most 400 [default: 100]
    #[arg(long, short = 'n', value_name = "N")]
    #[serde(default)]
    pub lines: Option<u64>,
    /// Keep printing new lines, until Ctrl-C
    #[arg(long, short)]
    #[serde(skip)]
    pub follow: bool,
    /// The `cursor` of an earlier answer, whose lines are not to be repeated.
    #[arg(skip)]
    #[serde(default)]
    pub after: Option<String>,
}

impl PeerCommand for Logs {
    type Answer = LogsView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/jobs/{job}/logs").query()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Job(&self.job))
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        if self.follow {
            return Err(CommandError::usage(
                "`logs`",
                "`--follow` in the shell",
                "the command line",
                "omit `--follow`",
            ));
        }
        Ok(())
    }

    async fn run(self, peer: &PeerHandle) -> Result<LogsView, CommandError> {
        let record = live_job(peer, &self.job)?;
        let count = self.count()?;
        let mut cursor = Cursor::parse(self.after.as_deref().unwrap_or_default())?;
        let roster = peer.view().roster;
        let runs_task = |member: &Member| {
            let claim = record.claim.as_ref();
            claim.is_some_and(|claim| claim.owner == member.id || claim.source.as_ref() == Some(&member.id))
        };
        let mut members: Vec<&Member> = roster.iter().collect();
        members.retain(|member| member.state != MemberState::Left || runs_task(member));
        members.sort_by_key(|member| (!runs_task(member), !member.is_live()));
        let job = record.job_id();
        let asked = members.iter().take(PEERS_MAX);
        let excerpts = join_all(asked.map(|member| ask(peer.me(), member, &job, cursor.of(member), count))).await;

        let mut view = LogsView::default();
        let mut excerpts = excerpts.into_iter();
        for member in members {
            let Some(excerpt) = excerpts.next().flatten() else {
                view.unreachable.push(member.name.clone());
                continue;
            };
            view.has_gap |= excerpt.has_gap;
            // Another peer is not trusted to have bounded and escaped its lines.
            for line in excerpt.lines.iter().take(count) {
                cursor.advance(member, line.at_us);
                view.lines.push(PeerLogLine {
                    peer: member.name.clone(),
                    line: LogLine::new(line.at_us, line.level, &line.text),
                });
            }
        }
        view.lines.sort_by_key(|entry| entry.line.at_us);
        let surplus = view.lines.len().saturating_sub(count);
        view.lines.drain(..surplus);
        view.has_gap |= surplus > 0;
        view.cursor = cursor.text();
        Ok(view)
    }
}

impl Logs {
    fn count(&self) -> Result<usize, CommandError> {
        let lines = self.lines.unwrap_or(LINES_DEFAULT);
        let count = usize::try_from(lines).ok().filter(|count| (1..=LINES_MAX).contains(count));
        count.ok_or_else(|| {
            let expected = format!("1 to {LINES_MAX}");
            CommandError::usage(
                "--lines",
                &lines.to_string(),
                &expected,
                "older lines are only in each peer's own log",
            )
        })
    }
}

/// The time of the last line received from each peer, by its id. The peers' clocks may differ, so one time would not do.
struct Cursor(BTreeMap<String, u64>);

impl Cursor {
    fn parse(text: &str) -> Result<Self, CommandError> {
        let entry = |entry: &str| {
            let (peer, at_us) = entry.rsplit_once(':')?;
            Some((peer.to_owned(), at_us.parse().ok()?))
        };
        let entries = text.split_terminator(',').map(entry).collect::<Option<_>>();
        entries
            .map(Self)
            .ok_or_else(|| CommandError::usage("`after`", "an invalid cursor", "the `cursor` of an earlier answer", "omit it"))
    }

    fn of(&self, member: &Member) -> u64 {
        self.0.get(&member.id.0).copied().unwrap_or_default()
    }

    fn advance(&mut self, member: &Member, at_us: u64) {
        self.0.insert(member.id.0.clone(), at_us);
    }

    fn text(&self) -> String {
        self.0.iter().map(|(peer, at_us)| format!("{peer}:{at_us}")).join(",")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogsView {
    /// Oldest first, by the clock of each line's peer.
    pub lines: Vec<PeerLogLine>,
    /// Whether earlier lines were omitted: since `after` if it was given, and otherwise at all.
    pub has_gap: bool,
    /// The peers whose lines, if they have any, are missing.
    pub unreachable: Vec<String>,
    /// The value of `after` for the next request.
    pub cursor: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerLogLine {
    pub peer: String,
    #[serde(flatten)]
    pub line: LogLine,
}

impl LogsView {
    pub(crate) fn lines_text(&self) -> String {
        let mut text = String::new();
        for PeerLogLine { peer, line } in &self.lines {
            let at = rfc3339(line.at_us / 1000);
            let _ = writeln!(text, "{at} {:<5} {} {}", line.level.to_string(), one_line(peer), line.text);
        }
        text
    }

    /// Returns a sentence about the peers that did not answer; `None` if all did.
    pub(crate) fn unreachable_note(&self) -> Option<String> {
        let peers = self.unreachable.iter().map(|name| one_line(name)).join(", ");
        (!peers.is_empty()).then(|| format!("No answer from {peers}: any lines logged there are missing."))
    }
}

impl ResponseText for LogsView {
    fn text(&self, _: u16) -> String {
        self.lines_text() + &self.unreachable_note().map(|note| note + "\n").unwrap_or_default()
    }
}
