//! The first sentence of `status`: what the job is doing, since when, why, and what to do.
//!
//! The sentence combines the result of `core::health` with details from the status. It is written for an operator who was woken
//! by an alert, so it uses the names from the job file and avoids our internal terms.

use crate::commands::inspect::status::{FailureView, StatusView};
use crate::commands::text::{count, duration_ms};
use crate::commands::time_format::{clock_time, since, span};
use crate::core::health::evaluation::{ComparisonState, JobSituation};
use crate::core::health::summary::JobPhase;
use crate::core::job::record::HoldKind;
use crate::core::job::status::{Activity, LockWait};
use crate::core::stream::lag::BEHIND_MS;
use crate::core::wall_time::rfc3339;

/// Returns a sentence about the job's state, followed by the recommended action if there is one.
/// `now` is the wall clock of the peer that answers.
pub(crate) fn headline(view: &StatusView, now: &str) -> String {
    let name = &view.name;
    let (state, advice) = situation(view, now);
    let sentences = [
        Some(format!("{name} {}.", label_addresses(view, state))),
        Some(advice).filter(|advice| !advice.is_empty()),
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

/// Returns a description of what the job is doing, and the recommended action.
fn situation(view: &StatusView, now: &str) -> (String, String) {
    let name = &view.name;
    match (view.health.situation, &view.switched_to) {
        (JobSituation::Unplaced, _) => (
            format!("is waiting for an eligible peer: {}", reason(view)),
            format!("`peer status {name}` shows why each peer cannot run it."),
        ),
        (JobSituation::Conflict, _) => (auto_paused(view, now), format!("Run `peer conflicts {name}`.")),
        (JobSituation::SchemaChange, _) => (
            auto_paused(view, now),
            format!("Run `peer resume {name}` to apply the schema change to the target."),
        ),
        (JobSituation::Stopped, Some(primary)) => (
            format!("was switched to {primary}"),
            format!("Do not resume it; `peer switch {name} --show` names the failback job."),
        ),
        (JobSituation::Stopped, None) => (
            held_by_operator(view, &HoldKind::Stop, now),
            format!("It stays stopped until you run `peer resume {name}`, which continues from where it stopped."),
        ),
        (JobSituation::Paused, _) => (
            held_by_operator(view, &HoldKind::Pause, now),
            format!("Run `peer resume {name}` to continue from where it stopped."),
        ),
        (JobSituation::Held, _) => (
            format!("is not running: {}", reason(view)),
            format!("`peer history {name}` shows the versions; submit the correct version with --update."),
        ),
        (JobSituation::Failed, _) => failed(view, now),
        (JobSituation::Done, _) => ("is done: all of its tables are copied".to_owned(), String::new()),
        _ if view.state.follows_source() => streaming(view),
        _ if view.state == JobPhase::Copying => copying(view),
        _ => starting(view, now),
    }
}

fn purge_warning(time_left_ms: u64) -> String {
    match time_left_ms {
        0 => "The source has purged binary logs that the job needs, so the tables must be copied again.".to_owned(),
        ms => format!(
            "In {}, the source may purge binary logs that the job needs. Let the job catch up, keep the binary logs longer, or \
             give the job a larger relay log (`relay`).",
            span(ms)
        ),
    }
}

/// Replaces server addresses in an error text with "the source" or "the target". The status shows both addresses below the
/// headline.
fn label_addresses(view: &StatusView, text: String) -> String {
    let sides = [(&view.source.endpoint, "the source"), (&view.sink.endpoint, "the target")];
    sides.into_iter().fold(text, |text, (endpoint, side)| match endpoint {
        Some(endpoint) => text
            .replace(&format!("the database at `{endpoint}`"), side)
            .replace(&format!("`{endpoint}`"), side),
        None => text,
    })
}

fn reason(view: &StatusView) -> &str {
    view.reason.as_deref().unwrap_or("this peer does not know the reason")
}

fn starting(view: &StatusView, now: &str) -> (String, String) {
    if let Some(retry) = view.retries.first() {
        let error = &retry.error;
        let next = match retry.next_in_ms {
            0 => "retrying now".to_owned(),
            ms => format!("retrying in {}", duration_ms(ms)),
        };
        // Prefer the matching entry in `view.errors`, which records when the error first occurred.
        let known = view.errors.iter().find(|known| known.text == error.text).unwrap_or(error);
        let since = since(known.since(), now);
        return (
            format!("has not been running since {since}: {}; {next}", error.text),
            sentence(&error.fix),
        );
    }
    let work = view.sink.now.as_ref().map(|work| &*work.what);
    match (work.or(view.source.now.as_deref()), &view.reason) {
        (Some(now), _) => (format!("is starting: {now}"), String::new()),
        (None, Some(reason)) => (format!("is starting: {reason}"), String::new()),
        (None, None) => ("is starting".to_owned(), String::new()),
    }
}

fn copying(view: &StatusView) -> (String, String) {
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
    let state = if copy.tables.is_none() {
        "is copying".to_owned()
    } else {
        format!(
            "is copying: {done} of {tables} tables, {}{of} rows{}",
            count(copy.rows.unwrap_or(0)),
            left.unwrap_or_default()
        )
    };
    match recurring_error(view).or_else(|| blocker(view)) {
        Some((why, advice)) => (format!("{state}; {why}"), advice),
        None => (state, String::new()),
    }
}

fn streaming(view: &StatusView) -> (String, String) {
    if view.health.caught_up {
        return ("is streaming and up to date".to_owned(), String::new());
    }
    let verb = if view.state == JobPhase::Stalled || view.health.situation == JobSituation::Stuck {
        "is stalled"
    } else {
        "is streaming"
    };
    let state = match view.lag_ms {
        None => format!("{verb}, with an unknown lag"),
        Some(0..BEHIND_MS) => format!("{verb}, less than {} behind", span(BEHIND_MS)),
        Some(lag_ms) => format!("{verb}, {} behind", span(lag_ms)),
    };
    match recurring_error(view).or_else(|| blocker(view)) {
        Some((why, advice)) => (format!("{state}: {why}"), advice),
        None => (state, String::new()),
    }
}

/// Returns the recurring error of a job that should be running, and the suggested fix.
fn recurring_error(view: &StatusView) -> Option<(String, String)> {
    let retried = view.retries.first().map(|retry| &retry.error);
    let (why, known) = match (&view.reason, view.sink.reason_code) {
        (Some(reason), Some(code)) => (reason, view.errors.iter().find(|error| error.code == code)),
        (Some(reason), None) => (reason, retried),
        (None, _) => (&view.errors.first()?.text, view.errors.first()),
    };
    Some((why.to_string(), known.map(|error| sentence(&error.fix)).unwrap_or_default()))
}

/// Returns what blocks a running job, and the recommended action.
fn blocker(view: &StatusView) -> Option<(String, String)> {
    let wait = view.sink.waits_for.as_ref();
    match (wait.and_then(|wait| Some((wait, wait.holder.as_ref()?))), &view.sink.now) {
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

fn auto_paused(view: &StatusView, now: &str) -> String {
    let why = view
        .failure
        .as_ref()
        .map_or(reason(view), |failure| failure.error.brief().as_str());
    format!("{}: {why}", held_since(view, now))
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

fn failed(view: &StatusView, now: &str) -> (String, String) {
    match &view.failure {
        Some(FailureView { error, .. }) => (
            format!("failed at {}: {}", clock_time(&error.at, now), error.text),
            sentence(&error.fix),
        ),
        None => (
            format!("has failed: {}", reason(view)),
            format!("Fix the cause, then run `peer restart {}`.", view.name),
        ),
    }
}

/// Formats a fix as a sentence, with a capital letter and a full stop. An empty fix stays empty.
fn sentence(fix: &str) -> String {
    let fix = fix.trim().trim_end_matches('.');
    let mut letters = fix.chars();
    match letters.next() {
        None => String::new(),
        // Do not capitalize a script name, so that the command can still be pasted.
        Some(_) if fix.split(' ').next().is_some_and(|word| word.ends_with(".sh")) => format!("{fix}."),
        Some(first) => format!("{}{}.", first.to_uppercase(), letters.as_str()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::commands::inspect::status::HoldView;
    use crate::core::error_code::ErrorCode;
    use crate::core::health::summary::Desired;
    use crate::core::job::status::{ErrorRepetition, ErrorReport, LockHolder};
    use crate::core::job::task_report::RetryReport;
    use crate::core::wall_time::parse_rfc3339;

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
        let conflict = ErrorReport {
            summary: Some("row id = 17 of shop.orders is missing on the target".into()),
            ..error(ErrorCode::RowConflict, text, "")
        };
        assert_eq!(
            headline(&paused(Some(conflict), "pause"), NOW),
            "orders has been paused since 14:02 UTC (5 min): row id = 17 of shop.orders is missing on the target. \
             Run `peer conflicts orders`."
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
    fn start_failure_shows_time_and_fix() {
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
        assert_eq!(
            headline(&view, NOW),
            "orders has not been running since 13:00 UTC (67 min): the target answered access denied; retrying in 2.5 s. \
             Check the password."
        );
    }

    #[test]
    fn lagging_job_shows_activity_or_blocker() {
        let mut late = view(JobPhase::Streaming);
        assert_eq!(headline(&late, NOW), "orders is streaming, with an unknown lag.");
        late.lag_ms = Some(39_000);
        late.sink.now = Some(Activity {
            is_statement: true,
            what: "ALTER TABLE shop.orders".into(),
            for_ms: 38_000,
        });
        assert_eq!(
            headline(&late, NOW),
            "orders is streaming, 39 s behind: ALTER TABLE shop.orders has been running on the target for 38 s. \
             No action needed: later changes are applied when it finishes."
        );
        late.sink.waits_for = Some(LockWait {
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
        late.reason = Some("the target failed: the table is full".into());
        late.sink.reason_code = Some(ErrorCode::StatementRefused);
        late.errors = vec![error(
            ErrorCode::StatementRefused,
            "the table is full",
            "make room on the disk",
        )];
        assert_eq!(
            headline(&late, NOW),
            "orders is stalled, 39 s behind: the target failed: the table is full. Make room on the disk."
        );
        late.health.caught_up = true;
        assert_eq!(headline(&late, NOW), "orders is streaming and up to date.");
    }
}
