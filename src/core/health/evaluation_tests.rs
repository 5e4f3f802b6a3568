//! Table-driven tests of job health. The tests of the rendering code also use `Fixture`.

use std::time::Duration;

use serde_json::{Value, json};

use crate::core::alert::incident::Incident;
use crate::core::alert::rule::AlertRule;
use crate::core::alert::settings::AlertSettingChange::{Mute, Threshold};
use crate::core::alert::settings::tests::{orders, policy};
use crate::core::error_code::ErrorCode;
use crate::core::health::evaluation::{HealthContext, JobHealth, evaluate, sample};
use crate::core::health::summary::{Desired, JobSummary};
use crate::core::ids::{Incarnation, JobName, NodeId};
use crate::core::job::failure::{Cause, RunId};
use crate::core::job::record::{Claim, Dot, Hold, JobRecord, LastProgress, SpecEntry};
use crate::core::job::status::{ErrorReport, SinkStatus};
use crate::core::job::task_report::{RetryReport, TaskBrief, TaskReport};
use crate::core::job::timeline::{STEP, Timeline};
use crate::core::member::{Member, MemberState};
use crate::core::placement::ranking::tests::spec;
use crate::core::stream::retention::BinlogReport;

const HOUR_MS: u64 = 3_600_000;
/// The wall clock of every scene. The job last recorded its progress at 0, and was held at `HOUR_MS`.
pub(crate) const NOW_MS: u64 = 2 * HOUR_MS;

/// The job `orders` on the only peer, `a`.
pub(crate) struct Fixture {
    record: JobRecord,
    roster: Vec<Member>,
    brief: Option<TaskBrief>,
    timeline: Timeline,
    pub(crate) context: HealthContext,
}

impl Fixture {
    /// Creates a job that is streaming and up to date, then applies the overrides in `facts`. Each key is a field of the job's
    /// brief, or one of the following:
    ///
    /// `holds` (hold kinds, `conflict` or `ddl`), `owner` (the owner's state), `released`, `no_sink`, `for_s` (seconds spent in
    /// this state), `growth_ms` (lag increase per step), `lag_max` and `binlog_min` (thresholds), `alert` (`open` or `muted`).
    pub(crate) fn new(facts: &Value) -> Self {
        let mut brief = json!(TaskBrief {
            incarnation: Incarnation(1),
            lag_ms: Some(0),
            ..TaskBrief::default()
        });
        (brief["phase"], brief["is_caught_up"]) = ("streaming".into(), facts.get("lag_ms").is_none().into());
        brief.as_object_mut().unwrap().extend(facts.as_object().unwrap().clone());
        let steps = facts["for_s"].as_u64().unwrap_or(0) / STEP.as_secs();
        let mut scene = Self {
            record: record(facts),
            roster: vec![Member {
                name: "a".into(),
                capacity: 8,
                state: serde_json::from_value(facts["owner"].clone()).unwrap_or(MemberState::Alive),
                ..Member::default()
            }],
            brief: (facts["no_sink"] != true).then(|| serde_json::from_value(brief).unwrap()),
            timeline: Timeline::default(),
            context: context(facts, STEP * steps as u32),
        };
        for step in 0..=steps {
            let mut sample = sample(&scene.job(), NOW_MS);
            let growth_ms = facts["growth_ms"].as_u64().unwrap_or(0) * (steps - step);
            sample.lag_ms = sample.lag_ms.map(|ms| ms - growth_ms);
            scene.timeline.record(STEP * step as u32, sample);
        }
        scene
    }

    pub(crate) fn job(&self) -> JobSummary<'_> {
        JobSummary::new(&self.record, &self.roster, self.brief.clone())
    }

    pub(crate) fn judge(&self, job: &JobSummary<'_>) -> JobHealth {
        evaluate(job, &self.timeline, &self.context)
    }

    /// Returns the owner's report, with no more information than its published brief.
    pub(crate) fn report(&self) -> TaskReport {
        let sink = self.brief.as_ref().map(|brief| SinkStatus {
            phase: brief.phase,
            reason: brief.error.clone(),
            lag_ms: brief.lag_ms,
            caught_up: brief.is_caught_up,
            rows_per_s: brief.rows_per_s as f64,
            ..SinkStatus::default()
        });
        TaskReport {
            sink,
            ..TaskReport::default()
        }
    }
}

fn record(facts: &Value) -> JobRecord {
    let mut spec = spec("orders");
    (spec.source.constraints, spec.sink.constraints) = (Vec::new(), Vec::new());
    let entry = SpecEntry {
        spec: json!(spec),
        ..SpecEntry::default()
    };
    let dot = |counter| Dot {
        counter,
        ..Dot::default()
    };
    let holds = facts["holds"].as_array().into_iter().flatten();
    JobRecord {
        name: JobName("orders".into()),
        incarnation: Incarnation(1),
        spec: [(Dot::default(), entry)].into(),
        holds: (1..).map(dot).zip(holds.map(|kind| hold(kind.as_str().unwrap()))).collect(),
        claim: Some(Claim {
            source: Some(NodeId::default()),
            is_released: facts["released"] == true,
            last: Some(Box::new(LastProgress::default())),
            ..Claim::default()
        }),
        ..JobRecord::default()
    }
}

fn hold(kind: &str) -> Hold {
    let (kind, code) = match kind {
        "conflict" => ("pause", Some(ErrorCode::RowConflict)),
        "ddl" => ("pause", Some(ErrorCode::DdlPaused)),
        kind => (kind, None),
    };
    let cause = code.map(|code| {
        let error = json!({"at": "", "class": "fatal", "code": code, "text": "it does not apply", "fix": ""});
        Cause::new(RunId::default(), 1, 0, &serde_json::from_value(error).unwrap())
    });
    let hold = json!({"kind": kind, "reason": "any words", "at": "1970-01-01T01:00:00Z", "author": "a", "cause": cause});
    serde_json::from_value(hold).unwrap()
}

fn context(facts: &Value, now: Duration) -> HealthContext {
    let threshold = |key, rule| Some(("orders", Threshold(rule, facts.get(key)?.as_u64())));
    let mute = (facts["alert"] == "muted").then_some(("orders", Mute(None, 2 * NOW_MS)));
    let changes = [
        threshold("lag_max", AlertRule::Lag),
        threshold("binlog_min", AlertRule::Binlog),
        mute,
    ];
    let incident = facts
        .get("alert")
        .map(|_| Incident::open(orders(), AlertRule::Expiry, String::new(), None, 1));
    HealthContext::new(
        policy(&changes.into_iter().flatten().collect::<Vec<_>>()),
        incident,
        now,
        NOW_MS,
    )
}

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
