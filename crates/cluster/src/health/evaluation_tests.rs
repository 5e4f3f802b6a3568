//! Table-driven tests of job health.

use peer_replication::diagnostic::ErrorCode;
use peer_replication::job::ErrorReport;
use peer_replication::stream::retention::BinlogReport;
use serde_json::{Value, json};

use crate::fixtures::{Fixture, HOUR_MS, NOW_MS};
use crate::health::summary::Desired;
use crate::job_table::task_report::{RetryReport, TaskReport};

/// Asserts that the JSON of each case's health has the expected fields.
fn check<const N: usize>(cases: [(Value, Value); N]) {
    for (facts, expected) in cases {
        let scene = Fixture::new(&facts);
        let health = json!(scene.judge(&scene.job()));
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(&health[field], value, "{field} of {facts}");
        }
    }
}

fn is(situation: &str, health: &str) -> Value {
    json!({"situation": situation, "health": health})
}

#[test]
fn lag_of_a_released_job_ignores_the_last_brief() {
    let paused = Fixture::new(&json!({"holds": ["pause"], "released": true}));
    assert_eq!(paused.job().lag_ms(NOW_MS), Some(NOW_MS));
    let resumed = Fixture::new(&json!({"released": true, "epoch": 1}));
    assert_eq!(resumed.job().lag_ms(NOW_MS), Some(0));
}

#[test]
fn only_automatic_holds_need_attention() {
    check([
        (json!({"holds": ["failed"]}), is("failed", "act")),
        (json!({"holds": ["conflict"]}), is("conflict", "act")),
        (json!({"holds": ["pause", "conflict"]}), is("conflict", "act")),
        (json!({"holds": ["pause", "ddl"]}), is("schema_change", "act")),
        (json!({"holds": ["arb"]}), is("held", "act")),
        (json!({"holds": ["pause"], "lag_ms": 90_000}), is("paused", "ok")),
        (json!({"holds": ["failed", "stop"]}), is("stopped", "ok")),
        (json!({"holds": ["done"]}), is("done", "ok")),
        (json!({"holds": ["pause"]}), json!({"since_ms": HOUR_MS, "stall": null})),
    ]);
    let desired = |holds: &[&str]| Fixture::new(&json!({"holds": holds})).job().desired();
    assert_eq!(desired(&["conflict"]), Desired::Run);
    assert_eq!(desired(&["conflict", "pause"]), Desired::Pause);
}

#[test]
fn persistent_failure_needs_attention() {
    check([
        (json!({"no_sink": true, "for_s": 25}), is("starting", "ok")),
        (json!({"no_sink": true, "for_s": 30}), is("stuck", "act")),
        (json!({"no_sink": true, "owner": "dead"}), is("unplaced", "act")),
        (json!({"phase": "starting", "error": "old"}), is("starting", "ok")),
        (json!({"phase": "starting", "for_s": 60}), is("starting", "ok")),
        (json!({"error": "gone"}), is("stuck", "watch")),
        (json!({"error": "gone", "for_s": 30}), is("stuck", "act")),
        (json!({"error": "gone", "for_s": 30}), json!({"since_ms": NOW_MS - 30_000})),
    ]);
}

#[test]
fn start_failure_needs_immediate_attention() {
    let scene = Fixture::new(&json!({"no_sink": true, "for_s": 5}));
    let mut report = scene.report();
    report.retries.push(RetryReport {
        peer: "a".into(),
        attempts: 0,
        attempts_max: 5,
        moves: 1,
        moves_max: None,
        next_at: None,
        next_in_ms: 0,
        error: ErrorReport::fatal(ErrorCode::SecretMissing, "no password", ""),
    });
    let health = json!(scene.judge(&scene.job().with_report(&report)));
    assert_eq!(health["situation"], "starting");
    assert_eq!(health["health"], "watch");
}

#[test]
fn stall_clears_before_next_sample() {
    let mut scene = Fixture::new(&json!({"error": "gone", "for_s": 60}));
    scene.brief = Fixture::new(&json!({})).brief;
    assert_eq!(json!(scene.judge(&scene.job()))["situation"], "streaming");
}

#[test]
fn stall_requires_errors_or_unapplied_work() {
    let stall = |cause: Option<&str>| json!({"stall": cause});
    check([
        (json!({}), stall(None)),
        (json!({"lag_ms": 60_000, "rows_per_s": 1}), stall(None)),
        (json!({"lag_ms": 60_000}), stall(Some("no_rows"))),
        (json!({"lag_ms": null}), stall(Some("no_rows"))),
        (json!({"phase": "copying"}), stall(Some("no_rows"))),
        (json!({"error": "gone", "rows_per_s": 1}), stall(Some("sink_error"))),
        (json!({"no_sink": true}), stall(Some("no_sink"))),
    ]);
}

#[test]
fn late_status_requires_measured_lag() {
    let late = || is("late", "watch");
    check([
        (json!({"lag_ms": 60_000}), late()),
        (json!({"lag_ms": 15_000, "for_s": 10}), is("streaming", "ok")),
        (json!({"lag_ms": 15_000, "for_s": 10, "growth_ms": 5_000}), late()),
        (
            json!({"lag_ms": 9_000, "for_s": 5, "growth_ms": 5_000}),
            is("streaming", "ok"),
        ),
        (json!({"lag_ms": 60_000, "for_s": 40}), json!({"since_ms": NOW_MS - 40_000})),
        (json!({"lag_ms": 90_000, "lag_max": 90_000}), is("streaming", "ok")),
        (json!({"lag_ms": 2_001, "lag_max": 2_000}), late()),
        (json!({"lag_ms": 90_000, "lag_max": null}), is("streaming", "ok")),
        (json!({"lag_ms": 90_000, "phase": "copying"}), is("copying", "ok")),
        (json!({"lag_ms": 90_000, "phase": "copying", "for_s": 30}), late()),
        (json!({"no_sink": true, "released": true}), late()),
        (json!({"no_sink": true}), is("starting", "ok")),
    ]);
}

#[test]
fn p9_caught_up_status_requires_evidence() {
    let caught_up = |is: bool| json!({"caught_up": is});
    check([
        (json!({}), caught_up(true)),
        (json!({"lag_ms": 0}), caught_up(false)),
        (json!({"error": "gone"}), caught_up(false)),
        (json!({"owner": "suspect"}), caught_up(false)),
        (json!({"scope": "other tables"}), caught_up(false)),
        (json!({"holds": ["pause"]}), caught_up(false)),
    ]);
    let scene = Fixture::new(&json!({}));
    assert!(!scene.judge(&scene.job().with_report(&TaskReport::default())).caught_up);
}

#[test]
fn differences_and_alerts_raise_attention_level() {
    let compared = |rows, tables| json!({"verify": {"differences": rows, "failed_tables": tables, "compared_at": "t"}});
    check([
        (compared(0, 0), json!({"situation": "streaming", "comparison": null})),
        (compared(1, 1), json!({"situation": "differs", "comparison": "differs"})),
        (compared(0, 1), json!({"health": "watch", "comparison": "incomplete"})),
        (
            json!({"verify": {"differences": 0}}),
            json!({"health": "ok", "comparison": "pending"}),
        ),
        (json!({"alert": "open"}), is("streaming", "watch")),
        (json!({"alert": "muted"}), is("streaming", "ok")),
    ]);
}

#[test]
fn binlog_warning_comes_no_later_than_the_alert() {
    for (facts, left_ms, is_warned) in [
        (json!({"lag_ms": 9_000}), 2 * HOUR_MS, true),
        (json!({"lag_ms": 9_000}), 5 * HOUR_MS, false),
        (json!({"lag_ms": HOUR_MS}), 5 * HOUR_MS, true),
        (json!({"lag_ms": 9_000, "binlog_min": 6 * HOUR_MS}), 5 * HOUR_MS, true),
    ] {
        let scene = Fixture::new(&facts);
        let mut report = scene.report();
        report.binlog = Some(BinlogReport {
            time_left_ms: Some(left_ms),
            ..BinlogReport::default()
        });
        let health = scene.judge(&scene.job().with_report(&report));
        assert_eq!(health.purge_in_ms, is_warned.then_some(left_ms), "{facts}");
    }
}
