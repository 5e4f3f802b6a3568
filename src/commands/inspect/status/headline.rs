//! The first sentence of `status`: what the job is doing, since when, and why.
//!
//! The sentence combines the result of `peer_cluster::health` with details from the status. It is written for an operator who was woken
//! by an alert, so it uses the names from the job file and avoids our internal terms.

use peer_cluster::health::JobPhase;
use peer_cluster::health::evaluation::JobSituation;
use peer_cluster::job_table::HoldKind;
use peer_replication::job::TableCopyState;
use peer_replication::stream::BEHIND_MS;
use peer_replication::text::wall_time::{parse_rfc3339, rfc3339};

use crate::commands::inspect::status::{CopyView, StatusView};
use crate::commands::text::count;
use crate::commands::time_format::{clock_time, since, span};

/// Returns the job's state, followed by the cause of its problem. `now` is the wall clock of the peer that answers.
pub(super) fn headline(view: &StatusView, now: &str) -> String {
    let name = &view.name;
    match view
        .problem
        .as_ref()
        .map(|problem| &problem.cause)
        .filter(|cause| !cause.is_empty())
    {
        Some(cause) => format!("{name} {}: {cause}.", state(view, now)),
        None => format!("{name} {}{}.", state(view, now), progress(view)),
    }
}

fn state(view: &StatusView, now: &str) -> String {
    match (view.state, &view.switched_to) {
        (JobPhase::Stopped, Some(primary)) if view.promotion.is_some() => format!("ended with the promotion of {primary}"),
        (JobPhase::Stopped, Some(primary)) => format!("was switched to {primary}"),
        (JobPhase::Paused | JobPhase::Stopped, _) if view.failure.is_some() || view.health.purge_in_ms.is_some() => {
            held_since(view, now)
        }
        (JobPhase::Paused, _) => held_since(view, now) + &holder(view, &HoldKind::Pause),
        (JobPhase::Stopped, _) => held_since(view, now) + &holder(view, &HoldKind::Stop),
        (JobPhase::Unplaced, _) => "is not running".to_owned(),
        (JobPhase::Held, _) => "is on hold".to_owned(),
        (JobPhase::Failed, _) => failed(view, now),
        (JobPhase::Done, _) => "is done".to_owned(),
        (JobPhase::Streaming | JobPhase::Stalled, _) => streaming(view),
        (JobPhase::Copying, _) => copying(view),
        (JobPhase::Starting, _) => starting(view, now),
    }
}

/// Returns what follows the state if the job has no problem.
fn progress(view: &StatusView) -> String {
    match view.state {
        JobPhase::Streaming if view.health.caught_up => " and up to date".to_owned(),
        JobPhase::Copying => copy_progress(&view.copy),
        JobPhase::Done => ": all of its tables are copied".to_owned(),

        _ => String::new(),
    }
}

fn starting(view: &StatusView, now: &str) -> String {
    match stopped_at_ms(view, now) {
        _ if view.retries.is_empty() => "is starting".to_owned(),
        Some(at_ms) => format!("has not run since {}", since(&rfc3339(at_ms), now)),
        None => "is not running".to_owned(),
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
    let is_resyncing = view
        .copy
        .tables_detail
        .iter()
        .any(|table| table.state == TableCopyState::Resyncing);
    match (view.health.situation, is_resyncing) {
        (JobSituation::Stuck, _) => "is stalled in its copy",
        (_, true) => "is resynchronizing",
        (_, false) => "is copying",
    }
    .to_owned()
}

fn copy_progress(copy: &CopyView) -> String {
    let Some(tables) = copy.tables else { return String::new() };
    let estimate = copy.rows_estimate.map(|rows| format!(" of about {}", count(rows)));
    let left = copy
        .eta_ms
        .filter(|ms| *ms > 0)
        .map(|ms| format!(", about {} left", span(ms)));
    format!(
        ": {} of {tables} tables, {}{} rows{}",
        copy.tables_done.unwrap_or(0),
        count(copy.rows.unwrap_or(0)),
        estimate.unwrap_or_default(),
        left.unwrap_or_default()
    )
}

fn streaming(view: &StatusView) -> String {
    if view.health.caught_up {
        return "is streaming".to_owned();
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

fn held_since(view: &StatusView, now: &str) -> String {
    let since = view.health.since_ms.map(|ms| format!(" since {}", since(&rfc3339(ms), now)));
    format!("has been {}{}", view.state.as_str(), since.unwrap_or_default())
}

fn holder(view: &StatusView, kind: &HoldKind) -> String {
    let hold = view
        .holds
        .iter()
        .filter(|hold| hold.kind == kind.as_str())
        .min_by_key(|hold| &hold.at);
    let by = hold.and_then(|hold| hold.by.as_deref()).map(|by| match by.rsplit_once('@') {
        Some((who, peer)) => format!(" by {who} on {peer}"),
        None => format!(" by an operator on {by}"),
    });
    by.unwrap_or_default()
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
    use peer_replication::job::{ErrorReport, LockHolder, LockWait};

    use peer_cluster::fixtures::{Fixture, NOW_MS};
    use peer_cluster::health::evaluation::Attention;
    use peer_replication::stream::retention::BinlogReport;
    use peer_replication::verify::{ContinuousReport, PassResult};
    use proptest::prelude::*;
    use proptest::sample::{select, subsequence};
    use serde_json::json;

    use super::*;
    use crate::actors::placement_message::PlacementReport;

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

    #[test]
    fn start_failure_counts_from_the_last_run() {
        let mut view = view(JobPhase::Starting);
        view.retries = vec![retry(
            error(ErrorCode::LoginRefused, "access denied", "check the password"),
            2_500,
        )];
        view.health.since_ms = parse_rfc3339("2026-12-23T14:02:00.000Z");
        view.explain(None, NOW);
        assert_eq!(
            view.headline,
            "orders has not run since 14:02 UTC (5 min): the database rejected the login."
        );
        view.lag_ms = Some(25_000);
        assert!(headline(&view, NOW).contains("since 14:07 UTC (25 s)"));
    }

    #[test]
    fn every_code_fits_into_the_longest_state() {
        let mut view = view(JobPhase::Starting);
        view.health.since_ms = parse_rfc3339("2026-12-22T18:02:00.000Z");
        let headlines = ErrorCode::ALL.iter().map(|code| {
            view.retries = vec![retry(error(*code, "", ""), 0)];
            view.explain(None, NOW);
            view.headline.to_string()
        });
        let too_long: Vec<String> = headlines.filter(|headline| headline.split(' ').count() > 25).collect();
        assert!(too_long.is_empty(), "{too_long:#?}");
    }

    prop_compose! {
            fn any_status()(
                holds in prop_oneof![Just(vec![]), subsequence(vec!["pause", "stop", "failed", "conflict", "ddl", "done"], 1..3)],
                phase in select(vec!["starting", "copying", "streaming"]),
                lag_ms in select(vec![0, 7_000, 90_000_000]),
                for_s in select(vec![0, 600]),
                time_left_ms in select(vec![None, None, Some(0), Some(300), Some(900_000)]),
                code in prop::option::weighted(0.3, select(ErrorCode::ALL)),
                [no_sink, is_failing, is_locked, differs, has_alert] in prop::array::uniform5(prop::bool::weighted(0.25)),
            ) -> StatusView {
                let mut facts = json!({
                    "holds": holds, "phase": phase, "lag_ms": lag_ms, "is_caught_up": lag_ms == 0, "for_s": for_s,
                    "no_sink": no_sink, "error": is_failing.then_some("the table is full"),
                    "verify": {"differences": u8::from(differs)},
                });
                if has_alert {
                    facts["alert"] = "open".into();
                }
                let scene = Fixture::new(&facts);
                let mut report = scene.report();
                report.binlog = Some(BinlogReport { time_left_ms, ..BinlogReport::default() });
                report.retries.extend(code.map(|code| retry(error(code, "it failed", "repair it"), 0)));
                if let Some(sink) = &mut report.sink {
                    sink.work.waits_for = is_locked.then(lock_wait);
                    let pass = PassResult { differences: differs.into(), ..PassResult::default() };
                    sink.details.verification = Some(ContinuousReport { last_pass: Some(pass), ..ContinuousReport::default() });
                }
                let job = scene.job().with_report(&report);
                StatusView::new(&job, scene.judge(&job), report, PlacementReport::default(), NOW_MS)
            }
    }

    fn lock_wait() -> LockWait {
        LockWait {
            holder: Some(LockHolder {
                session: 123,
                account: "app@10.0.0.7".into(),
                state: "idle in a transaction".into(),
                for_ms: 300_000,
                is_certain: false,
            }),
            fix: "KILL 123".into(),
        }
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(2000))]

            #[test]
            fn headline_never_contradicts_the_state(view in any_status()) {
                let headline = view.headline.as_str();
                let says = |words: &str| headline.contains(words);
                let fix = view.problem.as_ref().map(|problem| problem.fix.to_string()).unwrap_or_default();
                let is_well = view.health.attention == Attention::Ok;
                prop_assert!(headline.split(' ').count() <= 25 && !says(". "), "{headline}");
                prop_assert_eq!(says("up to date"), view.health.caught_up && is_well, "{}", headline);
                prop_assert!(is_well || view.problem.as_ref().is_some_and(|problem| !problem.cause.is_empty()), "{headline}");
                prop_assert_eq!(says("orders has been paused"), view.state == JobPhase::Paused, "{}", headline);
                if says("orders is streaming") || says("orders is copying") {
                    prop_assert!(view.holds.is_empty() && view.health.situation != JobSituation::Stuck, "{headline}");
                    prop_assert!(!fix.contains("peer res"), "{headline} {fix}");
                }
                if matches!(view.state, JobPhase::Paused | JobPhase::Stopped | JobPhase::Failed) {
                    prop_assert!(fix.contains("peer res"), "{headline} {fix}");
                }
            }
    }
}
