//! The first sentence of `status`: what the job is doing, since when, and why.
//!
//! The sentence combines the result of `peer_cluster::health` with details from the status. It is written for an operator who was woken
//! by an alert, so it uses the names from the job file and avoids our internal terms.

use peer_cluster::health::JobPhase;
use peer_cluster::health::evaluation::{ComparisonState, JobSituation};
use peer_cluster::job_table::HoldKind;
use peer_replication::job::{Activity, LockWait, TableCopyState};
use peer_replication::stream::BEHIND_MS;
use peer_replication::text::wall_time::{parse_rfc3339, rfc3339};

use crate::commands::inspect::explain::title;
use crate::commands::inspect::status::StatusView;
use crate::commands::inspect::status::problem::Problem;
use crate::commands::text::count;
use crate::commands::time_format::{clock_time, since, span};

/// Returns the summary and the detail and fix of the job's problem as one paragraph.
pub(crate) fn headline(view: &StatusView, now: &str) -> String {
    let mut text = summary(view, now);
    if let Some(Problem { detail, fix, .. }) = Problem::find(view) {
        for (label, part) in [("Detail", detail), ("Fix", fix)] {
            if !part.is_empty() {
                text.push_str(&format!(" {label}: {}.", part.trim_end_matches('.')));
            }
        }
    }
    text
}

/// Returns a sentence about the job's state, followed by any warnings. It names a [`Problem`], but leaves out its detail and fix.
/// `now` is the wall clock of the peer that answers.
pub(crate) fn summary(view: &StatusView, now: &str) -> String {
    let name = &view.name;
    let (state, advice) = situation(view, now);
    let (cause, advice) = match Problem::find(view) {
        Some(problem) => (problem.code.and_then(title).map(str::to_owned), advice),
        None if view.state.has_started() && !view.health.caught_up => blocker(view).unzip(),
        None => (None, advice),
    };
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    let sentences = [
        Some(format!("{name} {state}{cause}.")),
        advice,
        match view.health.comparison {
            Some(ComparisonState::Differs) => Some(format!("Source and target differ: see `peer verify {name}`.")),
            Some(ComparisonState::Incomplete) => Some(format!("Some tables could not be compared: see `peer verify {name}`.")),
            Some(ComparisonState::Pending) | None => None,
        },
        view.switch
            .filter(|phase| phase.is_running())
            .map(|_| format!("A switch is in progress: see `peer switch {name} --show`.")),
        view.source_breach
            .as_ref()
            .map(|breach| format!("{breach} See `peer explain PEER2072`.")),
        view.health.purge_in_ms.map(purge_warning),
    ];
    sentences.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// Returns a description of what the job is doing, and what to do next if an operator has held it.
fn situation(view: &StatusView, now: &str) -> (String, Option<String>) {
    let name = &view.name;
    match (view.health.situation, &view.switched_to) {
        (JobSituation::Unplaced, _) => ("is waiting for an eligible peer".to_owned(), None),
        (JobSituation::Conflict | JobSituation::SchemaChange, _) => (held_since(view, now), None),
        (JobSituation::Stopped, Some(primary)) => (
            format!("was switched to {primary}"),
            Some(format!(
                "Do not resume it; `peer switch {name} --show` names the failback job."
            )),
        ),
        (JobSituation::Stopped, None) => (
            held_by_operator(view, &HoldKind::Stop, now),
            Some(format!(
                "It stays stopped until you run `peer resume {name}`, which continues from where it stopped."
            )),
        ),
        (JobSituation::Paused, _) => (
            held_by_operator(view, &HoldKind::Pause, now),
            Some(format!("Run `peer resume {name}` to continue from where it stopped.")),
        ),
        (JobSituation::Held, _) => ("is on hold".to_owned(), None),
        (JobSituation::Failed, _) => (failed(view, now), None),
        (JobSituation::Done, _) => ("is done: all of its tables are copied".to_owned(), None),
        _ if view.state.follows_source() => (streaming(view), None),
        _ if view.state == JobPhase::Copying => (copying(view), None),
        _ => (starting(view, now), None),
    }
}

fn purge_warning(time_left_ms: u64) -> String {
    match time_left_ms {
        0 => "The source has purged binary logs that the job needs, so it can continue only after `peer resync`.".to_owned(),
        ms => format!(
            "In {}, the source may purge binary logs that the job needs. Let the job catch up, keep the binary logs longer, or \
             give the job a larger relay log (`relay`).",
            span(ms)
        ),
    }
}

fn starting(view: &StatusView, now: &str) -> String {
    if !view.retries.is_empty() {
        return match stopped_at_ms(view, now) {
            Some(at_ms) => format!("has not been running since {}", since(&rfc3339(at_ms), now)),
            None => "is not running".to_owned(),
        };
    }
    let work = view.sink.work.now.as_ref().map(|work| &*work.what);
    match work.or(view.source.now.as_deref()).or(view.reason.as_deref()) {
        Some(what) if view.sink.reason_code.is_none() => format!("is starting: {what}"),
        _ => "is starting".to_owned(),
    }
}

/// Returns when the job stopped running. The time of an error says nothing about that, because the same error may also have
/// caused an earlier outage.
fn stopped_at_ms(view: &StatusView, now: &str) -> Option<u64> {
    let is_stall = matches!(view.health.situation, JobSituation::Starting | JobSituation::Stuck);
    let stalled_at_ms = view.health.since_ms.filter(|_| is_stall)?;
    // The timeline misses a run that falls between two samples, but the lag does not.
    let current_at_ms = parse_rfc3339(now)?.saturating_sub(view.lag_ms.unwrap_or(u64::MAX));
    Some(stalled_at_ms.max(current_at_ms))
}

fn copying(view: &StatusView) -> String {
    let copy = &view.copy;
    let done = copy.tables_done.unwrap_or(0);
    let tables = copy.tables.unwrap_or(0);
    let of = copy
        .rows_estimate
        .map(|n| format!(" of about {}", count(n)))
        .unwrap_or_default();
    let left = copy
        .eta_ms
        .filter(|ms| *ms > 0)
        .map(|ms| format!(", about {} left", span(ms)));
    let is_resyncing = copy
        .tables_detail
        .iter()
        .any(|table| table.state == TableCopyState::Resyncing);
    let activity = if is_resyncing { "resynchronizing" } else { "copying" };
    if copy.tables.is_none() {
        "is copying".to_owned()
    } else {
        format!(
            "is {activity}: {done} of {tables} tables, {}{of} rows{}",
            count(copy.rows.unwrap_or(0)),
            left.unwrap_or_default()
        )
    }
}

fn streaming(view: &StatusView) -> String {
    if view.health.caught_up {
        return "is streaming and up to date".to_owned();
    }
    let verb = if view.state == JobPhase::Stalled || view.health.situation == JobSituation::Stuck {
        "is stalled"
    } else {
        "is streaming"
    };
    match view.lag_ms {
        None => format!("{verb}, with an unknown lag"),
        Some(0..BEHIND_MS) => format!("{verb}, less than {} behind", span(BEHIND_MS)),
        Some(lag_ms) => format!("{verb}, {} behind", span(lag_ms)),
    }
}

/// Returns what blocks a running job, and the recommended action.
fn blocker(view: &StatusView) -> Option<(String, String)> {
    let wait = view.sink.work.waits_for.as_ref();
    match (wait.and_then(|wait| Some((wait, wait.holder.as_ref()?))), &view.sink.work.now) {
        (Some((LockWait { fix, .. }, holder)), _) => Some((
            format!(
                "the target is waiting for a lock{} held by session {} of {}, which has been {} for {}",
                if holder.is_certain { "" } else { ", probably" },
                holder.session,
                holder.account,
                holder.state,
                span(holder.for_ms)
            ),
            format!("Let that session end its transaction, or run `{fix}` on the target."),
        )),
        (None, work) => work.as_ref().map(|work| busy(work, wait)),
    }
}

/// Returns what the target is busy with, and whether an operator must act.
fn busy(work: &Activity, wait: Option<&LockWait>) -> (String, String) {
    let what = &work.what;
    let time = span(work.for_ms);
    if work.is_statement {
        let why = format!("{what} has been running on the target for {time}");
        return (
            why,
            "No action needed: later changes are applied when it finishes.".to_owned(),
        );
    }
    let why = format!("the target has been {what} for {time}");
    let lock = wait.map(|wait| {
        format!(
            "It may be waiting for a lock; to find out, run `{}` on the target. ",
            wait.fix
        )
    });
    (
        why,
        lock.unwrap_or_default() + "If this continues, check the target's load and disk.",
    )
}

fn held_since(view: &StatusView, now: &str) -> String {
    let since = view.health.since_ms.map(|ms| format!(" since {}", since(&rfc3339(ms), now)));
    format!("has been {}{}", view.state.as_str(), since.unwrap_or_default())
}

fn held_by_operator(view: &StatusView, kind: &HoldKind, now: &str) -> String {
    let hold = view
        .holds
        .iter()
        .filter(|hold| hold.kind == kind.as_str())
        .min_by_key(|hold| &hold.at);
    let by = hold.and_then(|hold| hold.by.as_deref()).map(|by| match by.rsplit_once('@') {
        Some((who, peer)) => format!(" by {who} on {peer}"),
        None => format!(" by an operator on {by}"),
    });
    let why = hold.and_then(|hold| hold.reason.as_deref()).map(|why| format!(" ({why})"));
    format!(
        "{}{}{}",
        held_since(view, now),
        by.unwrap_or_default(),
        why.unwrap_or_default()
    )
}

fn failed(view: &StatusView, now: &str) -> String {
    match &view.failure {
        Some(failure) => format!("failed at {}", clock_time(&failure.error.at, now)),
        None => "has failed".to_owned(),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use peer_cluster::health::Desired;
    use peer_cluster::job_table::RetryReport;
    use peer_replication::diagnostic::ErrorCode;
    use peer_replication::job::{ErrorRepetition, ErrorReport, LockHolder};

    use super::*;
    use crate::commands::inspect::status::{FailureView, HoldView};

    const NOW: &str = "2026-12-23T14:07:30.000Z";

    fn view(state: JobPhase) -> StatusView {
        StatusView {
            state,
            ..StatusView::unmeasured("orders", 1, 1, Desired::Run)
        }
    }

    pub(crate) fn error(code: ErrorCode, text: &str, fix: &str) -> ErrorReport {
        ErrorReport {
            at: "2026-12-23T14:02:00.000Z".into(),
            ..ErrorReport::fatal(code, text, fix)
        }
    }

    pub(crate) fn retry(error: ErrorReport, next_in_ms: u64) -> RetryReport {
        RetryReport {
            peer: "bj-1".into(),
            error,
            attempts: 1,
            attempts_max: 5,
            moves: 0,
            moves_max: None,
            next_at: None,
            next_in_ms,
        }
    }

    fn paused(error: Option<ErrorReport>, kind: &str) -> StatusView {
        let (state, situation) = match (kind, &error) {
            ("stop", _) => (JobPhase::Stopped, JobSituation::Stopped),
            (_, None) => (JobPhase::Paused, JobSituation::Paused),
            (_, Some(_)) => (JobPhase::Paused, JobSituation::Conflict),
        };
        let mut view = view(state);
        (view.health.situation, view.health.since_ms) = (situation, parse_rfc3339("2026-12-23T14:02:00.000Z"));
        let hold = HoldView {
            kind: kind.into(),
            by: Some("bj-1".into()),
            at: Some("2026-12-23T14:02:00.000Z".into()),
            reason: None,
            is_manual: error.is_none(),
        };
        let failure = error.map(|error| FailureView {
            incarnation: 1,
            version: 1,
            peer: "bj-1".into(),
            error,
            commands: Vec::new(),
            moves: 0,
        });
        StatusView {
            holds: vec![hold],
            failure,
            ..view
        }
    }

    #[test]
    fn conflict_names_the_row_and_the_command() {
        let text =
            "row id = 17 of shop.orders is missing on the target, so the source's update cannot be applied, in transaction u:7";
        let conflict = error(ErrorCode::RowConflict, text, "run `peer conflicts orders`");
        assert_eq!(
            headline(&paused(Some(conflict), "pause"), NOW),
            format!(
                "orders has been paused since 14:02 UTC (5 min): conflicting row on the target. Detail: {text}. \
                 Fix: run `peer conflicts orders`."
            )
        );
    }

    #[test]
    fn pause_and_stop_show_author_and_next_step() {
        assert_eq!(
            headline(&paused(None, "pause"), NOW),
            "orders has been paused since 14:02 UTC (5 min) by an operator on bj-1. \
             Run `peer resume orders` to continue from where it stopped."
        );
        assert!(headline(&paused(None, "stop"), NOW).contains("stays stopped until you run `peer resume orders`"));
    }

    #[test]
    fn start_failure_counts_from_the_last_run_and_shows_the_fix() {
        let mut error = error(ErrorCode::LoginRefused, "access denied", "check the password");
        error.text = "`10.0.0.2:3306` answered access denied".into();
        error.repeated = Some(ErrorRepetition {
            times: 7,
            since: "2026-12-23T13:00:00Z".into(),
        });
        let mut view = StatusView {
            retries: vec![retry(error, 2_500)],
            ..view(JobPhase::Starting)
        };
        view.sink.endpoint = Some("10.0.0.2:3306".into());
        view.health.since_ms = parse_rfc3339("2026-12-23T14:02:00.000Z");
        assert_eq!(
            headline(&view, NOW),
            "orders has not been running since 14:02 UTC (5 min): the database rejected the login. \
             Detail: the target answered access denied. Fix: check the password."
        );
        view.lag_ms = Some(25_000);
        assert!(headline(&view, NOW).contains("since 14:07 UTC (25 s)"));
    }

    #[test]
    fn lagging_job_shows_activity_or_blocker() {
        let mut late = view(JobPhase::Streaming);
        assert_eq!(headline(&late, NOW), "orders is streaming, with an unknown lag.");
        late.lag_ms = Some(39_000);
        late.sink.work.now = Some(Activity {
            is_statement: true,
            what: "ALTER TABLE shop.orders".into(),
            for_ms: 38_000,
        });
        assert_eq!(
            headline(&late, NOW),
            "orders is streaming, 39 s behind: ALTER TABLE shop.orders has been running on the target for 38 s. \
             No action needed: later changes are applied when it finishes."
        );
        late.sink.work.waits_for = Some(LockWait {
            holder: Some(LockHolder {
                session: 123,
                account: "app@10.0.0.7".into(),
                state: "idle in a transaction".into(),
                for_ms: 300_000,
                is_certain: true,
            }),
            fix: "KILL 123".into(),
        });
        assert_eq!(
            headline(&late, NOW),
            "orders is streaming, 39 s behind: the target is waiting for a lock held by session 123 of app@10.0.0.7, which has \
             been idle in a transaction for 5 min. Let that session end its transaction, or run `KILL 123` on the target."
        );
        late.health.situation = JobSituation::Stuck;
        late.reason = Some("the table is full".into());
        late.sink.reason_code = Some(ErrorCode::StatementRefused);
        late.errors = vec![error(
            ErrorCode::StatementRefused,
            "the table is full",
            "make room on the disk",
        )];
        assert_eq!(
            headline(&late, NOW),
            "orders is stalled, 39 s behind: the server returned an error. Detail: the table is full. Fix: make room on the disk."
        );
        late.health.caught_up = true;
        assert_eq!(headline(&late, NOW), "orders is streaming and up to date.");
    }
}
