//! Follows a job until it streams: the loop of `submit --wait` and `resync --wait`.
//!
//! `run` passes in the answer of `submit`. The loop polls the peer every 200 ms and shows `progress`; `verdict` alone decides
//! when to stop. The job keeps running regardless of how the wait ends.

use std::ops::ControlFlow;
use std::time::Duration;

use peer_cluster::health::JobPhase;
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::ids::JobName;
use tokio::time::Instant;

use crate::cli::client::Client;
use crate::cli::poll::{poll, until_interrupted};
use crate::cli::progress::ProgressDisplay;
use crate::cli::runtime::command_runtime;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::inspect::status::{Status, StatusView};
use crate::commands::job::submit::{SubmitResult, SubmitView};
use crate::commands::placement::placement_text;
use crate::commands::text::{WIDTH_DEFAULT, count, duration_ms};
use crate::telemetry::terminal;

const POLL: Duration = Duration::from_millis(200);
/// A peer that does not answer for this long is considered gone. The limit allows time for the peer to restart.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    Pending,
    /// The job is streaming, or has finished.
    Arrived,
    /// The job cannot make progress without an operator.
    Stuck(Diagnostics),
}

/// Follows the submitted job, prints `summary` if it arrives, and returns the exit code.
/// With `is_json`, the last status is printed on stdout regardless of the outcome, and any error goes to stderr.
///
/// # Errors
/// The job is stuck or the wait timed out (exit 1), the user pressed Ctrl-C (130), the peer is unreachable (3), or `summary` fails.
pub(crate) fn follow(
    client: &Client,
    submitted: &SubmitView,
    limit: Duration,
    is_json: bool,
    summary: impl FnOnce(&StatusView) -> Result<String, CommandError>,
) -> Result<u8, CommandError> {
    let runtime = command_runtime()?;
    let mut watch = Watch {
        client,
        submitted,
        progress: ProgressDisplay::new(),
        last: None,
        has_shown_placement: false,
    };
    let outcome = runtime
        .block_on(until_interrupted(watch.run(limit)))
        .unwrap_or_else(|| Err(watch.interrupted()));
    watch.progress.finish();
    let Some(last) = watch.last else { return outcome.map(|()| 0) };
    let outcome = outcome.and_then(|()| summary(&last.view));
    if is_json {
        terminal::print_line(last.json.trim_end());
        return Ok(outcome.map_or_else(
            |error| {
                terminal::eprint_line(&error.to_string());
                error.kind.exit_code()
            },
            |_| 0,
        ));
    }
    terminal::print_line(&outcome?);
    Ok(0)
}

struct StatusResponse {
    json: String,
    view: StatusView,
}

struct Watch<'a> {
    client: &'a Client,
    submitted: &'a SubmitView,
    progress: ProgressDisplay,
    last: Option<StatusResponse>,
    has_shown_placement: bool,
}

impl Watch<'_> {
    async fn run(&mut self, limit: Duration) -> Result<(), CommandError> {
        let deadline = Instant::now() + limit;
        let status = Status {
            job: JobName(self.submitted.name.clone()),
        };
        poll(POLL, SILENCE_MAX, async || {
            let (json, view) = match self.client.fetch(&status).await {
                Err(error) if error.kind.is_transient() && Instant::now() >= deadline => return Err(self.timed_out(limit)),
                answer => answer?,
            };
            let verdict = verdict(&view, self.submitted);
            self.show(&view);
            self.last = Some(StatusResponse { json, view });
            match verdict {
                Verdict::Pending if Instant::now() >= deadline => Err(self.timed_out(limit)),
                Verdict::Pending => Ok(ControlFlow::Continue(())),
                Verdict::Arrived => Ok(ControlFlow::Break(())),
                Verdict::Stuck(faults) => Err(CommandError::failed(faults)),
            }
        })
        .await
    }

    fn show(&mut self, view: &StatusView) {
        self.progress.show(view);
        if view.state == JobPhase::Unplaced && !view.placement.is_empty() && !self.has_shown_placement {
            self.has_shown_placement = true;
            self.progress
                .println(&format!("{} is waiting for an eligible peer:", view.name));
            self.progress
                .println(placement_text(&view.placement, &view.placement_summary, WIDTH_DEFAULT).trim_end());
        }
    }

    fn interrupted(&self) -> CommandError {
        let fix = format!(
            "`peer status {0}` shows the job, and `peer stop {0}` stops it",
            self.submitted.name
        );
        let what = format!("wait for job `{}`", self.submitted.name);
        CommandError::new(
            CommandErrorKind::Interrupted,
            Diagnostic::new(
                ErrorCode::JobNotStreaming,
                what,
                "interrupted by Ctrl-C; the job continues",
                "streaming",
                fix,
            ),
        )
    }

    fn timed_out(&self, limit: Duration) -> CommandError {
        let state = self.last.as_ref().map_or("unknown", |last| last.view.state.as_str());
        let newest = self.last.as_ref().and_then(|last| last.view.errors.first());
        let error = newest.map(|error| format!(", last error {} {}", error.code(), error.text()));
        let found = format!(
            "{state} after {}{}; the job continues",
            duration_ms(limit.as_millis() as u64),
            error.unwrap_or_default()
        );
        let fix = format!("`peer status {}` shows why; wait longer with --timeout", self.submitted.name);
        let what = format!("wait for job `{}`", self.submitted.name);
        CommandError::failed(Diagnostic::new(ErrorCode::JobNotStreaming, what, found, "streaming", fix))
    }
}

/// Decides whether the wait is over. A status of an older incarnation or version predates the submit, and is ignored.
fn verdict(view: &StatusView, submitted: &SubmitView) -> Verdict {
    if (view.incarnation, view.version) < (submitted.incarnation, submitted.version) {
        return Verdict::Pending;
    }
    match view.state {
        JobPhase::Unplaced | JobPhase::Starting | JobPhase::Copying | JobPhase::Stalled => Verdict::Pending,
        JobPhase::Streaming | JobPhase::Done => Verdict::Arrived,
        // The job's error predates the submit, which may have removed its cause.
        JobPhase::Failed if submitted.needs_restart && !submitted.needs_consent && submitted.result == SubmitResult::Updated => {
            Verdict::Stuck(Diagnostics::from(Diagnostic::new(
                ErrorCode::JobNotStreaming,
                format!("job `{}`", view.name),
                format!("failed before version {} was submitted", submitted.version),
                "streaming",
                format!("run `peer restart {}`", view.name),
            )))
        }
        JobPhase::Paused | JobPhase::Stopped | JobPhase::Held | JobPhase::Failed => Verdict::Stuck(stall_faults(view)),
    }
}

/// Returns why the job is stuck: its newest error, or else the reason for its state.
pub(super) fn stall_faults(view: &StatusView) -> Diagnostics {
    let what = format!("job `{}`", view.name);
    let state = view.state.as_str();
    let error = view.errors.first().or(view.failure.as_ref().map(|failure| &failure.error));
    if let Some(error) = error.filter(|_| matches!(view.state, JobPhase::Failed | JobPhase::Paused)) {
        return error.diagnostics.clone();
    }
    let reason = view.reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let fix = view.problem.as_ref().map(|problem| problem.fix.clone()).unwrap_or_default();
    Diagnostic::new(ErrorCode::JobNotStreaming, what, format!("{state}{reason}"), "streaming", fix).into()
}

pub(super) fn success_message(view: &StatusView) -> String {
    let rows = view.copy.rows.filter(|_| view.copy.tables.unwrap_or(0) > 0);
    let copied = rows.map(|rows| format!(", {} rows copied", count(rows))).unwrap_or_default();
    let lag = view.lag_ms.map(|ms| format!(", lag {}", duration_ms(ms))).unwrap_or_default();
    format!("{} is {}{copied}{lag}", view.name, view.state.as_str())
}

#[cfg(test)]
mod tests {
    use peer_cluster::health::Desired;

    use super::*;
    use crate::commands::inspect::status::headline::tests::error;

    fn submitted() -> SubmitView {
        SubmitView {
            newly_sent: Vec::new(),
            name: "orders".into(),
            incarnation: 1,
            version: 2,
            result: SubmitResult::Updated,
            seen_by: 1,
            peers: 1,
            adopted_epoch: None,
            needs_restart: false,
            needs_consent: false,
            reverse: None,
            warnings: Vec::new(),
        }
    }

    fn status(state: JobPhase) -> StatusView {
        StatusView {
            state,
            ..StatusView::unmeasured("orders", 1, 2, Desired::Run)
        }
    }

    #[test]
    fn wait_ends_once_job_is_streaming() {
        for state in [JobPhase::Unplaced, JobPhase::Starting, JobPhase::Copying] {
            assert_eq!(verdict(&status(state), &submitted()), Verdict::Pending);
        }
        for state in [JobPhase::Streaming, JobPhase::Done] {
            assert_eq!(verdict(&status(state), &submitted()), Verdict::Arrived);
        }
    }

    #[test]
    fn status_of_previous_version_is_ignored() {
        for state in [JobPhase::Streaming, JobPhase::Failed] {
            let former = StatusView {
                version: 1,
                ..status(state)
            };
            assert_eq!(verdict(&former, &submitted()), Verdict::Pending);
        }
    }

    #[test]
    fn failed_job_is_reported_with_its_newest_error() {
        let mut view = status(JobPhase::Failed);
        let codes = [ErrorCode::DatabaseConnectionLost, ErrorCode::DatabaseUnreachable];
        view.errors = codes.map(|code| error(code, "no binlog", "turn it on")).to_vec();
        let Verdict::Stuck(faults) = verdict(&view, &submitted()) else {
            panic!("not stuck")
        };
        let fault = &faults.0[0];
        assert_eq!(
            (fault.code, fault.fix.sentence().as_str()),
            (ErrorCode::DatabaseConnectionLost, "turn it on")
        );
        assert!(fault.found.contains("no binlog"));
    }

    #[test]
    fn held_job_reports_hold_reason() {
        let mut view = status(JobPhase::Stopped);
        view.reason = Some("stopped by bj-1".into());
        view.health.situation = peer_cluster::health::evaluation::JobSituation::Stopped;
        view.explain(None, "");
        let Verdict::Stuck(faults) = verdict(&view, &submitted()) else {
            panic!("not stuck")
        };
        let fault = &faults.0[0];
        assert!(fault.found.contains("stopped by bj-1") && fault.fix.sentence().contains("peer resume orders"));
    }
}
