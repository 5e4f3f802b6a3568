//! `history`: shows a job's events, versions and task errors. Events and versions come from the job's record, and errors come
//! from the peers that ran the tasks.
//!
//! `status` also uses this module to show concurrently written versions. The module only reports those versions, and does not
//! choose between them.

use std::fmt::Write;

use clap::Args;
use futures_util::future::join_all;
use peer_cluster::access::Role;
use peer_cluster::job_table::versions::{ConcurrentSpec, ExplainedEvent, concurrent, explain_events};
use peer_cluster::job_table::{JobRecord, TaskReport};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::JobName;
use peer_replication::job::ErrorReport;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job_change::no_such_job;
use crate::commands::text::{non_empty, or_unknown, table};
use crate::commands::{PeerCommand, ResponseText};

/// Show a job's events and what each version changed
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct History {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
}

impl PeerCommand for History {
    type Answer = JobHistoryView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/jobs/{job}/history").lenient()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<JobHistoryView, CommandError> {
        // Accept a purged job too, because its tombstone still records who purged it.
        let table = peer.jobs().view();
        let record = table.get(&self.job).cloned().ok_or_else(|| no_such_job(peer, &self.job))?;
        let view = peer.view();
        let asked = view.reporters(&view.summary(&record));
        let reports = join_all(asked.iter().map(|owner| peer.reports().ask(&record.name, owner))).await;
        let report = TaskReport::merged(reports.into_iter().flatten());
        Ok(JobHistoryView {
            errors: report.errors.into_iter().rev().collect(),
            ..JobHistoryView::new(&record)
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobHistoryView {
    pub name: String,
    pub incarnation: u64,
    /// The job's current version; `None` if the job is purged.
    pub version: Option<u64>,
    /// Newest first.
    pub events: Vec<EventView>,
    /// Recent errors of the job's tasks, including resolved ones, newest first.
    /// Limited to what the peers that ran the tasks still remember; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<ErrorReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventView {
    /// The version of the job's text at the time of the event, or the version that the event created.
    pub version: u64,
    pub at: Option<String>,
    pub by: Option<String>,
    /// `submit`, `edit`, `set`, `revert`, `stop`, `pause`, `failed`, `resume`, `restart`, `purge`.
    pub what: String,
    /// Free text.
    pub note: Option<Redactable>,
    /// One entry per changed field; `None` if the event did not change the job's text, or the previous text is no longer kept.
    pub changes: Option<Vec<String>>,
    /// Whether this event's version is the one in effect.
    pub in_force: bool,
    /// Whether this version's text is still stored, so that `revert` can restore it.
    pub kept: bool,
}

/// One of several versions of a job that were written concurrently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConcurrentView {
    /// The version number, which concurrent versions may share.
    pub version: u64,
    pub at: Option<String>,
    pub by: Option<String>,
    /// Whether this is the version that the job uses. The choice holds until an edit resolves the conflict between the versions.
    pub in_force: bool,
    /// How this version differs from the current version, or from the newest if none is current.
    pub changes: Vec<String>,
}

impl JobHistoryView {
    pub fn new(record: &JobRecord) -> Self {
        let event = |explained: ExplainedEvent<'_>| EventView {
            version: explained.event.version,
            at: non_empty(&explained.event.at),
            by: non_empty(&explained.event.author),
            what: explained.event.what.clone(),
            note: Some(explained.event.note.clone()).filter(|note| !note.is_empty()),
            changes: explained.changes,
            in_force: explained.is_in_force,
            kept: explained.is_kept,
        };
        Self {
            name: record.name.0.clone(),
            incarnation: record.incarnation.0,
            version: record.is_alive().then(|| record.version()),
            events: explain_events(record).into_iter().map(event).collect(),
            errors: Vec::new(),
        }
    }
}

impl ConcurrentView {
    /// Returns the job's concurrent versions; empty if there is no conflict.
    pub fn all_of(record: &JobRecord) -> Vec<Self> {
        let view = |one: ConcurrentSpec<'_>| Self {
            version: one.entry.version,
            at: non_empty(&one.entry.at),
            by: non_empty(&one.entry.author),
            in_force: one.is_in_force,
            changes: one.changes,
        };
        concurrent(record).into_iter().map(view).collect()
    }
}

impl ResponseText for JobHistoryView {
    /// The events, newest first, each with its changes on the same line.
    fn text(&self, width: u16) -> String {
        let header = ["VERSION", "AT", "BY", "WHAT", "CHANGED"];
        let mut text = table(&header, self.events.iter().map(row), width);
        let now = match self.version {
            Some(version) => format!("version {version}, incarnation {}", self.incarnation),
            None => "purged".to_owned(),
        };
        let kept = self.events.iter().filter(|event| event.kept).count();
        let _ = writeln!(
            text,
            "{}: {now}; * marks the current version, + a version you can revert to ({kept} kept)",
            self.name
        );
        for error in &self.errors {
            let times = match error.times() {
                1 => String::new(),
                times => format!(" ({times} times since {})", error.since()),
            };
            let _ = writeln!(text, "error at {}{times}: {} {}", error.at, error.code(), error.text());
        }
        text
    }
}

fn row(event: &EventView) -> Vec<String> {
    let mark = match (event.in_force, event.kept) {
        (true, _) => "*",
        (false, true) => "+",
        (false, false) => "",
    };
    let changed = event
        .changes
        .as_ref()
        .map(|changes| changes.join("; "))
        .filter(|text| !text.is_empty());
    vec![
        format!("{}{mark}", event.version),
        or_unknown(event.at.as_deref()),
        or_unknown(event.by.as_deref()),
        event.what.clone(),
        or_unknown(changed.as_deref().or(event.note.as_deref())),
    ]
}
