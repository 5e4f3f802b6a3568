//! The one problem that `status` explains at the top: why a job has stopped or is stalled, and how to fix that.
//!
//! `headline` names the problem, and `status_text` prints its detail and fix.

use peer_cluster::health::evaluation::JobSituation;
use peer_replication::diagnostic::ErrorCode;
use peer_replication::job::ErrorReport;

use crate::commands::inspect::status::StatusView;

pub(crate) struct Problem<'a> {
    /// The error that `detail` and `fix` come from, if there is one.
    pub error: Option<&'a ErrorReport>,
    pub code: Option<ErrorCode>,
    pub detail: String,
    /// Empty if no fix is known.
    pub fix: String,
}

impl<'a> Problem<'a> {
    pub(crate) fn find(view: &'a StatusView) -> Option<Self> {
        let name = &view.name;
        let retried = view.retries.first().map(|retry| &retry.error);
        let problem = match (view.health.situation, &view.failure) {
            (JobSituation::Paused | JobSituation::Stopped | JobSituation::Done, _) => return None,
            _ if view.sink.reason_code == Some(ErrorCode::TaskPeersUnreachable) => Self::of_reason(
                view,
                "run `peer members` in both sites; start the peers that are down, or let UDP or TCP pass between the sites. The \
                 job then continues automatically"
                    .to_owned(),
            ),
            (JobSituation::Unplaced, _) => Self::of_reason(
                view,
                "remove the reason for one of these peers, such as a missing secret, or start another peer; the job then starts \
                 automatically"
                    .to_owned(),
            ),
            (JobSituation::Held, _) => Self::of_reason(
                view,
                format!("`peer history {name}` shows the versions; submit the correct version with --update"),
            ),
            (JobSituation::Failed | JobSituation::Conflict | JobSituation::SchemaChange, Some(failure)) => {
                Self::of_error(view, &failure.error)
            }
            (JobSituation::Failed, None) => Self::of_reason(view, format!("fix the cause, then run `peer restart {name}`")),
            _ if view.health.caught_up => return None,
            _ if view.state.has_started() || view.sink.reason_code.is_some() => Self::of_stall(view)?,
            _ => Self::of_error(view, retried?),
        };
        Some(Self {
            detail: label_addresses(view, problem.detail),
            ..problem
        })
    }

    fn of_reason(view: &StatusView, fix: String) -> Self {
        Self {
            error: None,
            code: view.sink.reason_code,
            detail: view
                .reason
                .as_deref()
                .unwrap_or("this peer does not know the reason")
                .to_owned(),
            fix,
        }
    }

    /// An error that consists of several faults is represented by the first.
    fn of_error(view: &StatusView, error: &'a ErrorReport) -> Self {
        // The job's record does not store the faults.
        let known = view.errors.iter().find(|known| known.is_same(error)).unwrap_or(error);
        let (detail, fix) = match &known.faults[..] {
            [] | [_] => (error.text.to_string(), error.fix.to_string()),
            all @ [first, ..] => {
                let detail = format!("{} (the first of {} problems)", first.one_line(), all.len());
                let restart = format!("; when all problems are fixed, run `peer restart {}`", view.name);
                let restart = view.failure.as_ref().map(|_| restart).unwrap_or_default();
                (detail, format!("{}{restart}", first.fix))
            }
        };
        Self {
            error: Some(error),
            code: Some(error.code),
            detail,
            fix,
        }
    }

    fn of_stall(view: &'a StatusView) -> Option<Self> {
        let Some(reason) = &view.reason else {
            return Some(Self::of_error(view, view.errors.first()?));
        };
        let retried = view.retries.iter().find(|retry| retry.text() == *reason);
        let reported = view.errors.iter().find(|error| error.text == *reason);
        if let Some(error) = reported.or(retried.map(|retry| &retry.error)) {
            return Some(Self::of_error(view, error));
        }
        let similar = view.errors.iter().find(|error| Some(error.code) == view.sink.reason_code);
        Some(Self::of_reason(
            view,
            similar.map(|error| error.fix.to_string()).unwrap_or_default(),
        ))
    }
}

/// Replaces server addresses in an error text with "the source" or "the target". The status shows both addresses further down.
fn label_addresses(view: &StatusView, text: String) -> String {
    let sides = [(&view.source.endpoint, "the source"), (&view.sink.endpoint, "the target")];
    sides.into_iter().fold(text, |text, (endpoint, side)| match endpoint {
        Some(endpoint) => text
            .replace(&format!("the database at `{endpoint}`"), side)
            .replace(&format!("`{endpoint}`"), side),
        None => text,
    })
}
