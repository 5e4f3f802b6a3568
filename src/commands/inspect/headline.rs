//! The sentence with which `status` begins: what the job does, since when, why, and what to do.
//!
//! Made by the peer that answers, from everything else that the answer has. Written for somebody who was woken by an alert and knows the names in
//! the job's text, not ours.

use crate::commands::inspect::status::{FailureView, HoldView, StatusView};
use crate::commands::job_summary::JobPhase;
use crate::commands::moment::{clock_time, since, span};
use crate::commands::text::{count, duration_ms};
use crate::core::cutover::state::CutoverPhase;
use crate::core::error_code::ErrorCode;
use crate::core::job::record::HoldKind;
use crate::core::job::status::{Activity, LockWait};
use crate::core::verify::continuous::ContinuousReport;

/// Lag below which a job that follows its source is as good as up to date.
const LAG_WORTH_A_REASON_MS: u64 = 5_000;

/// Returns the sentence, and a second one with what to do if there is something. `now` is the wall clock of the peer that answers.
#[must_use]
pub(crate) fn headline(view: &StatusView, now: &str) -> String {
    let (state, advice) = match view.state {
        JobPhase::Unplaced => (
            format!("is waiting for a peer that may run it: {}", reason(view)),
            format!("`peer status {}` lists what keeps each peer from it.", view.name),
        ),
        JobPhase::Starting => starting(view, now),
        JobPhase::Copying => copying(view),
        JobPhase::Streaming => streaming(view),
        JobPhase::Stopped if view.switch >= Some(CutoverPhase::Committed) && reason(view).starts_with("switched") => (
            format!("was {}", reason(view)),
            format!("Do not resume it; `peer switch {} --show` names the way back.", view.name),
        ),
        JobPhase::Paused | JobPhase::Stopped => held(view, now),
        JobPhase::Held => (
            format!("does not run: {}", reason(view)),
            format!(
                "`peer history {}` shows the versions; submit the one that is meant with --update.",
                view.name
            ),
        ),
        JobPhase::Failed => failed(view, now),
        JobPhase::Done => ("is done: all of its tables are copied".to_owned(), String::new()),
    };
    let name = &view.name;
    let state = with_sides(view, state);
    let differs = view.verification.as_ref().map_or(0, ContinuousReport::differences) > 0;
    let sentences = [
        Some(format!("{name} {state}.")),
        Some(advice).filter(|advice| !advice.is_empty()),
        differs.then(|| format!("Source and target differ: see `peer verify {name}`.")),
        view.switch
            .filter(|phase| phase.is_running())
            .map(|_| format!("It is being switched: see `peer switch {name} --show`.")),
        view.binlog
            .as_ref()
            .and_then(|binlog| binlog.warning_ms(view.lag_ms.unwrap_or(u64::MAX)))
            .map(purge_warning),
    ];
    Vec::from_iter(sentences.into_iter().flatten()).join(" ")
}

fn purge_warning(time_left_ms: u64) -> String {
    match time_left_ms {
        0 => "The source has purged binlog that it needs, so it takes a new copy.".to_owned(),
        ms => format!(
            "The source may purge binlog that it needs in {}: let it catch up, keep the binlog longer, or set or raise its `relay`.",
            span(ms)
        ),
    }
}

/// Errors name a server by its address. Here it is the source or the target, whose addresses stand below.
fn with_sides(view: &StatusView, text: String) -> String {
    let sides = [(&view.source.endpoint, "the source"), (&view.sink.endpoint, "the target")];
    sides.into_iter().fold(text, |text, (endpoint, side)| match endpoint {
        Some(endpoint) => text
            .replace(&format!("the database at `{endpoint}`"), side)
            .replace(&format!("`{endpoint}`"), side),
        None => text,
    })
}

fn reason(view: &StatusView) -> &str {
    view.reason.as_deref().unwrap_or("the reason is not known here")
}

fn starting(view: &StatusView, now: &str) -> (String, String) {
    if let Some(retry) = view.retries.first() {
        let error = &retry.error;
        let next = match retry.next_in_ms {
            0 => "the next try is under way".to_owned(),
            ms => format!("the next try is in {}", duration_ms(ms)),
        };
        // The list of errors knows when it began.
        let known = view.errors.iter().find(|known| known.text == error.text).unwrap_or(error);
        let since = since(known.since(), now);
        return (
            format!("has not been running since {since}: {}; {next}", error.text),
            sentence(&error.fix),
        );
    }
    let work = view.sink.now.as_ref().map(|work| &work.what);
    match (work.or(view.source.now.as_ref()), &view.reason) {
        (Some(now), _) => (format!("is starting: {now}"), String::new()),
        (None, Some(reason)) => (format!("is starting: {reason}"), String::new()),
        (None, None) => ("is starting".to_owned(), String::new()),
    }
}

fn copying(view: &StatusView) -> (String, String) {
    let copy = &view.copy;
    let (done, tables) = (copy.tables_done.unwrap_or(0), copy.tables.unwrap_or(0));
    let of = copy
        .rows_estimate
        .map(|n| format!(" of about {}", count(n)))
        .unwrap_or_default();
    let left = copy
        .eta_ms
        .filter(|ms| *ms > 0)
        .map(|ms| format!(", about {} left", span(ms)));
    let state = format!(
        "is copying: {done} of {tables} tables, {}{of} rows{}",
        count(copy.rows.unwrap_or(0)),
        left.unwrap_or_default()
    );
    match trouble(view).or_else(|| obstacle(view)) {
        Some((why, advice)) => (format!("{state}; {why}"), advice),
        None => (state, String::new()),
    }
}

fn streaming(view: &StatusView) -> (String, String) {
    if view.caught_up {
        return ("is streaming and up to date".to_owned(), String::new());
    }
    let late = match view.lag_ms.unwrap_or(0) {
        0..LAG_WORTH_A_REASON_MS => "less than 5 s behind".to_owned(),
        lag_ms => format!("{} behind", span(lag_ms)),
    };
    match (trouble(view), obstacle(view)) {
        (Some((why, advice)), _) => (format!("is stuck, {late}: {why}"), advice),
        (None, Some((why, advice))) => (format!("is streaming, {late}: {why}"), advice),
        (None, None) => (format!("is streaming, {late}"), String::new()),
    }
}

/// What fails again and again while the job is meant to run, and what mends it.
fn trouble(view: &StatusView) -> Option<(String, String)> {
    let newest = view.errors.first();
    let why = view.reason.clone().or_else(|| newest.map(|error| error.text.clone()))?;
    let known = view.errors.iter().find(|error| why.contains(&error.text));
    Some((why, known.map(|error| sentence(&error.fix)).unwrap_or_default()))
}

/// What a running job waits for, and what can be done about it.
fn obstacle(view: &StatusView) -> Option<(String, String)> {
    let wait = view.sink.waits_for.as_ref();
    match (wait.and_then(|wait| Some((wait, wait.holder.as_ref()?))), &view.sink.now) {
        (Some((LockWait { fix, .. }, holder)), _) => Some((
            format!(
                "the target waits for a lock{} of session {} of {}, which has been {} for {}",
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

/// What the target is busy with, and whether anybody must look at that.
fn busy(work: &Activity, wait: Option<&LockWait>) -> (String, String) {
    let (what, time) = (&work.what, span(work.for_ms));
    if what.starts_with(|c: char| c.is_ascii_uppercase()) {
        let why = format!("{what} has been running on the target for {time}");
        return (why, "No action needed: what waits behind it follows.".to_owned());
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
        lock.unwrap_or_default() + "If that goes on, look at the target's load and disk.",
    )
}

fn held(view: &StatusView, now: &str) -> (String, String) {
    let (word, kind) = match view.state {
        JobPhase::Stopped => ("stopped", HoldKind::Stop),
        _ => ("paused", HoldKind::Pause),
    };
    let name = &view.name;
    let of_kind = |hold: &&HoldView| hold.kind == kind.as_str();
    let hold = view.holds.iter().rev().find(of_kind);
    let since = hold
        .and_then(|hold| hold.at.as_deref())
        .map(|at| format!(" since {}", since(at, now)));
    let state = format!("has been {word}{}", since.unwrap_or_default());
    let is_manual = view.holds.iter().any(|hold| hold.is_manual);
    if let Some(failure) = view.failure.as_ref().filter(|_| !is_manual) {
        let why = first_clause(&failure.error.text);
        return match failure.error.code {
            ErrorCode::RowConflict => (format!("{state}: {why}"), format!("Run `peer conflicts {name}`.")),
            ErrorCode::DdlPaused => (
                format!("{state}: {why}"),
                format!("`peer resume {name}` lets the target do the same."),
            ),
            _ => (format!("{state}: {why}"), sentence(&failure.error.fix)),
        };
    }
    let by = hold.and_then(|hold| hold.by.as_deref()).map(|by| match by.rsplit_once('@') {
        Some((who, peer)) => format!(" by {who} on {peer}"),
        None => format!(" by an operator on {by}"),
    });
    let why = hold.and_then(|hold| hold.reason.as_deref()).map(|why| format!(" ({why})"));
    (
        format!("{state}{}{}", by.unwrap_or_default(), why.unwrap_or_default()),
        match view.state {
            JobPhase::Stopped => format!("It stays out of use until `peer resume {name}`, which goes on where it stopped."),
            _ => format!("`peer resume {name}` goes on where it stopped."),
        },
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
            format!("Mend it, then `peer restart {}`.", view.name),
        ),
    }
}

/// The part of an error's text that stands for itself.
#[must_use]
pub(crate) fn first_clause(text: &str) -> &str {
    text.split_once("; ").map_or(text, |(first, _)| first)
}

/// A fix as a sentence; empty if there is none, or if nothing has to be done.
fn sentence(fix: &str) -> String {
    let fix = fix.trim().trim_end_matches('.');
    let mut letters = fix.chars();
    match letters.next() {
        None => String::new(),
        // A command must stay fit for pasting.
        Some(_) if fix.split(' ').next().is_some_and(|word| word.ends_with(".sh")) => format!("{fix}."),
        Some(first) => format!("{}{}.", first.to_uppercase(), letters.as_str()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::inspect::status::RetryView;
    use crate::commands::job_summary::Desired;
    use crate::core::disposition::Disposition;
    use crate::core::job::status::{ErrorReport, LockHolder, Repeated};

    const NOW: &str = "2026-12-23T14:07:30.000Z";

    fn view(state: JobPhase) -> StatusView {
        StatusView {
            state,
            ..StatusView::unmeasured("orders", 1, 1, Desired::Run)
        }
    }

    fn error(code: ErrorCode, text: &str, fix: &str) -> ErrorReport {
        ErrorReport {
            at: "2026-12-23T14:02:00.000Z".into(),
            class: Disposition::Fatal,
            code,
            text: text.into(),
            fix: fix.into(),
            faults: Vec::new(),
            repeated: None,
        }
    }

    fn paused(error: Option<ErrorReport>, kind: &str) -> StatusView {
        let state = if kind == "stop" { JobPhase::Stopped } else { JobPhase::Paused };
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
            ..view(state)
        }
    }

    #[test]
    fn a_conflict_names_the_row_and_the_command() {
        let text =
            "row id = 17 of shop.orders is missing on the target; the source's update needs it otherwise, in transaction u:7";
        assert_eq!(
            headline(&paused(Some(error(ErrorCode::RowConflict, text, "")), "pause"), NOW),
            "orders has been paused since 14:02 UTC (5 min): row id = 17 of shop.orders is missing on the target. \
             Run `peer conflicts orders`."
        );
    }

    #[test]
    fn a_pause_and_a_stop_say_who_asked_and_what_ends_them() {
        assert_eq!(
            headline(&paused(None, "pause"), NOW),
            "orders has been paused since 14:02 UTC (5 min) by an operator on bj-1. `peer resume orders` goes on where it stopped."
        );
        assert!(headline(&paused(None, "stop"), NOW).contains("out of use until `peer resume orders`"));
    }

    #[test]
    fn a_job_that_cannot_start_says_since_when_and_what_mends_it() {
        let mut error = error(ErrorCode::LoginRefused, "access denied", "check the password");
        error.text = "`10.0.0.2:3306` answered access denied".into();
        error.repeated = Some(Repeated {
            times: 7,
            since: "2026-12-23T13:00:00Z".into(),
        });
        let retry = RetryView {
            peer: "bj-1".into(),
            error,
            attempts: 1,
            attempts_max: 5,
            moves: 0,
            moves_max: None,
            next_at: None,
            next_in_ms: 2_500,
        };
        let mut view = StatusView {
            retries: vec![retry],
            ..view(JobPhase::Starting)
        };
        view.sink.endpoint = Some("10.0.0.2:3306".into());
        assert_eq!(
            headline(&view, NOW),
            "orders has not been running since 13:00 UTC (67 min): the target answered access denied; the next try is in 2.5 s. Check the password."
        );
    }

    #[test]
    fn a_late_job_says_what_the_target_is_busy_with_or_who_is_in_its_way() {
        let mut late = view(JobPhase::Streaming);
        late.lag_ms = Some(39_000);
        late.sink.now = Some(Activity {
            what: "ALTER TABLE shop.orders".into(),
            for_ms: 38_000,
        });
        assert_eq!(
            headline(&late, NOW),
            "orders is streaming, 39 s behind: ALTER TABLE shop.orders has been running on the target for 38 s. \
             No action needed: what waits behind it follows."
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
            "orders is streaming, 39 s behind: the target waits for a lock of session 123 of app@10.0.0.7, which has been idle \
             in a transaction for 5 min. Let that session end its transaction, or run `KILL 123` on the target."
        );
        late.reason = Some("the target failed: the table is full".into());
        late.errors = vec![error(
            ErrorCode::StatementRefused,
            "the table is full",
            "make room on the disk",
        )];
        assert_eq!(
            headline(&late, NOW),
            "orders is stuck, 39 s behind: the target failed: the table is full. Make room on the disk."
        );
        late.caught_up = true;
        assert_eq!(headline(&late, NOW), "orders is streaming and up to date.");
    }
}
