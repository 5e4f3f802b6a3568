//! Peers and job states for unit tests, in this crate and in the program.

use std::time::Duration;

use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::fixtures::spec;
use peer_replication::ids::{Incarnation, JobName, NodeId};
use peer_replication::job::SinkStatus;
use peer_replication::job::document::to_document;
use serde_json::{Value, json};

use crate::alert::incident::Incident;
use crate::alert::rule::AlertRule;
use crate::alert::settings::AlertPolicy;
use crate::alert::settings::AlertSettingChange::{self, Mute, Threshold};
use crate::alert::subject::AlertSubject;
use crate::health::evaluation::{HealthContext, JobHealth, evaluate, sample};
use crate::health::summary::JobSummary;
use crate::health::timeline::{STEP, Timeline};
use crate::job_table::failure::{Cause, RunId};
use crate::job_table::record::{Claim, Dot, Hold, JobRecord, LastProgress, SpecEntry};
use crate::job_table::task_report::{TaskBrief, TaskReport};
use crate::membership::member::{Member, MemberState};

pub(crate) const HOUR_MS: u64 = 3_600_000;

/// The wall clock of every scene. The job last recorded its progress at 0, and was held at `HOUR_MS`.
pub const NOW_MS: u64 = 2 * HOUR_MS;

/// The job `orders` on the only peer, `a`.
pub struct Fixture {
    record: JobRecord,
    roster: Vec<Member>,
    pub brief: Option<TaskBrief>,
    timeline: Timeline,
    pub context: HealthContext,
}

impl Fixture {
    /// Creates a job that is streaming and up to date, then applies the overrides in `facts`. Each key is a field of the job's
    /// brief, or one of the following:
    ///
    /// `holds` (hold kinds, `conflict` or `ddl`), `owner` (the owner's state), `released`, `no_sink`, `for_s` (seconds spent in
    /// this state), `growth_ms` (lag increase per step), `lag_max` and `binlog_min` (thresholds), `alert` (`open` or `muted`).
    pub fn new(facts: &Value) -> Self {
        let mut brief = json!(TaskBrief {
            incarnation: Incarnation(1),
            lag_ms: Some(0),
            ..TaskBrief::default()
        });
        (brief["phase"], brief["is_caught_up"]) = ("streaming".into(), facts.get("lag_ms").is_none().into());
        brief
            .as_object_mut()
            .expect("a valid fixture")
            .extend(facts.as_object().expect("a valid fixture").clone());
        let steps = facts["for_s"].as_u64().unwrap_or(0) / STEP.as_secs();
        let mut scene = Self {
            record: record(facts),
            roster: vec![Member {
                name: "a".into(),
                capacity: 8,
                state: serde_json::from_value(facts["owner"].clone()).unwrap_or(MemberState::Alive),
                ..Member::default()
            }],
            brief: (facts["no_sink"] != true).then(|| serde_json::from_value(brief).expect("a valid fixture")),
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

    pub fn job(&self) -> JobSummary<'_> {
        JobSummary::new(&self.record, &self.roster, self.brief.clone())
    }

    pub fn judge(&self, job: &JobSummary<'_>) -> JobHealth {
        evaluate(job, &self.timeline, &self.context)
    }

    /// Returns the owner's report, with no more information than its published brief.
    pub fn report(&self) -> TaskReport {
        let sink = self.brief.as_ref().map(|brief| SinkStatus {
            phase: brief.phase,
            reason: (brief.error.as_ref()).map(|text| Diagnostic::stating(ErrorCode::StatementRefused, "target", text, "")),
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
        spec: to_document(&spec),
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
        holds: (1..)
            .map(dot)
            .zip(holds.map(|kind| hold(kind.as_str().expect("a valid fixture"))))
            .collect(),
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
        Cause::new(
            RunId::default(),
            1,
            0,
            &serde_json::from_value(error).expect("a valid fixture"),
        )
    });
    let hold = json!({"kind": kind, "reason": "any words", "at": "1970-01-01T01:00:00Z", "author": "a", "cause": cause});
    serde_json::from_value(hold).expect("a valid fixture")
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

pub fn member(name: &str, datacenter: &str) -> Member {
    let id = NodeId(format!("id-{name}"));
    Member {
        id,
        name: name.into(),
        datacenter: datacenter.into(),
        capacity: 8,
        ..Member::default()
    }
}

pub(crate) fn orders() -> AlertSubject {
    "orders".to_owned().into()
}

/// Returns the policy after these changes, all made at time 0.
pub(crate) fn policy(changes: &[(&str, AlertSettingChange)]) -> AlertPolicy {
    let mut policy = AlertPolicy::default();
    for (subject, change) in changes {
        policy
            .0
            .entry((*subject).to_owned().into())
            .or_default()
            .change(change.clone(), 0);
    }
    policy
}
