//! Measures what the alert rules are about, from the job table, gossip, the tokens and the health of peers. It asks no database.

use crate::actors::binlog_watch;
use crate::actors::handle::PeerHandle;
use crate::commands::job_summary::{JobPhase, JobSummary};
use crate::commands::moment::wall_ms;
use crate::core::access::token::TokenRecord;
use crate::core::alert::evaluator::AlertReading::{Level, Present, TimeLeft, Unknown};
use crate::core::alert::evaluator::{AlertReading, AlertReadings};
use crate::core::alert::health::{ClusterHealth, PeerHealth};
use crate::core::alert::incident::{Incident, IncidentDismissal};
use crate::core::alert::rule::AlertRule;
use crate::core::alert::settings::AlertPolicy;
use crate::core::alert::subject::AlertSubject;
use crate::core::alert::verdict::VerifyVerdict;
use crate::core::cutover::state::Cutover;
use crate::core::error_code::ErrorCode;
use crate::core::ids::NodeId;
use crate::core::job::record::JobRecord;
use crate::core::job::register::Register;
use crate::core::job::task_report::TaskBrief;
use crate::core::member::{Member, name_of};

/// A job that writes nothing and is less far behind is idle, not stalled. It is above the 3 s in which a heartbeat is due.
const IDLE_LAG_MS_MAX: u64 = 5_000;
/// The rules that say why a job makes no progress.
const STANDSTILLS: [AlertRule; 6] = [
    AlertRule::Stalled,
    AlertRule::Failed,
    AlertRule::Conflict,
    AlertRule::Held,
    AlertRule::Paused,
    AlertRule::Unplaced,
];

/// Returns the readings of all jobs, peers and tokens.
pub(super) fn measure(peer: &PeerHandle, health: &ClusterHealth, policy: &AlertPolicy) -> AlertReadings {
    let (view, now_ms, mut readings) = (peer.view(), peer.wall_ms(), AlertReadings::new());
    let mut add = |subject: &AlertSubject, rule, reading: Option<AlertReading>| {
        readings.extend(reading.map(|reading| ((subject.clone(), rule), reading)));
    };
    for record in peer.jobs().view().records().filter(|record| record.is_alive()) {
        let (subject, seen) = (AlertSubject::Job(record.name.clone()), JobSummary::new(record, &view));
        for (rule, reading) in of_job(&seen, health, now_ms) {
            add(&subject, rule, reading);
        }
    }
    for member in view.roster.iter().filter(|member| !view.has_left_for_good(&member.id)) {
        let subject = AlertSubject::Peer(member.name.clone());
        let end_ms = health.peers().get(&member.name).and_then(|health| health.certificate_end_ms);
        add(&subject, AlertRule::PeerGone, (!member.is_live()).then_some(Present(None)));
        add(
            &subject,
            AlertRule::Expiry,
            Some(end_ms.map_or(Unknown, |ms| TimeLeft(ms.saturating_sub(now_ms)))),
        );
        add(
            &subject,
            AlertRule::ClockSkew,
            Some(health.clock_skew_ms(&member.name).map_or(Unknown, Level)),
        );
    }
    for subject in peer
        .jobs()
        .view()
        .records()
        .filter_map(|record| unlisted_peer(record, &view.roster))
    {
        add(&subject, AlertRule::PeerGone, Some(Unknown));
    }
    for (name, token) in peer.access().tokens.table().living() {
        let subject = AlertSubject::Token(name.to_owned());
        let threshold_ms = policy.threshold_ms(&subject, AlertRule::Expiry);
        add(
            &subject,
            AlertRule::Expiry,
            threshold_ms.and_then(|ms| of_token(token, ms, now_ms)),
        );
    }
    readings
}

/// Returns the subject of a `peer_gone` that gossip has dropped, as it does after a day; `None` if it is listed, or `peer forget` removed it.
fn unlisted_peer(record: &JobRecord, roster: &[Member]) -> Option<AlertSubject> {
    let incident = Incident::of(record).filter(|incident| incident.rule == AlertRule::PeerGone)?;
    let is_listed = roster
        .iter()
        .any(|member| incident.subject == AlertSubject::Peer(member.name.clone()));
    let is_forgotten = IncidentDismissal::of(record) == Some(IncidentDismissal::new(&incident));
    (!is_listed && !is_forgotten).then_some(incident.subject)
}

fn of_job(seen: &JobSummary<'_>, health: &ClusterHealth, now_ms: u64) -> Vec<(AlertRule, Option<AlertReading>)> {
    let phase = seen.phase();
    if phase == JobPhase::Done || Cutover::has_retired(seen.record) {
        return Vec::new();
    }
    let mut readings = vec![(AlertRule::Binlog, binlog(seen, health))];
    if phase == JobPhase::Stopped {
        return readings;
    }
    readings.extend([
        (AlertRule::Lag, Some(lag_ms(seen, phase, now_ms).map_or(Unknown, Level))),
        (AlertRule::Verify, verification(seen)),
        (AlertRule::Expiry, logins(seen, health, now_ms)),
    ]);
    let code = seen
        .record
        .holds
        .values()
        .rev()
        .find_map(|hold| Some(hold.cause.as_ref()?.error.code));
    if let Some(cause) = standstill(phase, seen.running(), code) {
        // A job that now stands still for another reason has not recovered.
        readings.extend(STANDSTILLS.map(|rule| (rule, Some(if rule == cause { Present(code) } else { Unknown }))));
    }
    readings
}

fn lag_ms(seen: &JobSummary<'_>, phase: JobPhase, now_ms: u64) -> Option<u64> {
    // The last progress in the claim of an owner that was killed may be days old.
    let is_released = seen.record.claim.as_ref().is_some_and(|claim| claim.is_released);
    match phase {
        JobPhase::Starting if is_released => seen.lag_ms(now_ms),
        JobPhase::Starting | JobPhase::Streaming => seen.running()?.lag_ms,
        _ => None,
    }
}

fn verification(seen: &JobSummary<'_>) -> Option<AlertReading> {
    match seen.running().and_then(|brief| brief.verify.as_ref()) {
        _ if VerifyVerdict::differs(seen.record) => Some(Present(None)),
        Some(verify) if verify.has_trouble() => Some(Present(None)),
        Some(verify) => verify.compared_at.is_none().then_some(Unknown),
        None => seen.spec().is_none_or(|spec| spec.verify.is_some()).then_some(Unknown),
    }
}

fn binlog(seen: &JobSummary<'_>, health: &ClusterHealth) -> Option<AlertReading> {
    let watcher = binlog_watch::watcher(seen.record, seen.view);
    let measured = watcher.and_then(|id| health_of(&id, seen, health)?.binlog_left_ms.get(&seen.record.name));
    measured.map_or(Some(Unknown), |left_ms| left_ms.map(TimeLeft))
}

/// The peer of each task knows only its own side.
fn logins(seen: &JobSummary<'_>, health: &ClusterHealth, now_ms: u64) -> Option<AlertReading> {
    let end_ms = |id: &NodeId| health_of(id, seen, health)?.login_end_ms.get(&seen.record.name).copied();
    let both = seen
        .claim
        .and_then(|claim| Some([end_ms(claim.source.as_ref()?)?, end_ms(&claim.owner)?]));
    let Some(both) = both else { return Some(Unknown) };
    both.into_iter().flatten().min().map(|ms| TimeLeft(ms.saturating_sub(now_ms)))
}

fn health_of<'a>(peer: &NodeId, seen: &JobSummary<'_>, health: &'a ClusterHealth) -> Option<&'a PeerHealth> {
    health.peers().get(&name_of(&seen.view.roster, peer))
}

/// Returns the one rule that says why a job makes no progress; `None` if it does, or need not. `code` is that of the error that holds it.
fn standstill(phase: JobPhase, brief: Option<&TaskBrief>, code: Option<ErrorCode>) -> Option<AlertRule> {
    match (phase, code) {
        (JobPhase::Stopped | JobPhase::Done, _) => None,
        (JobPhase::Failed, _) => Some(AlertRule::Failed),
        (JobPhase::Paused, Some(ErrorCode::RowConflict)) => Some(AlertRule::Conflict),
        (JobPhase::Paused, None) => Some(AlertRule::Paused),
        (JobPhase::Paused | JobPhase::Held, _) => Some(AlertRule::Held),
        (JobPhase::Unplaced, _) => Some(AlertRule::Unplaced),
        (JobPhase::Starting, _) => Some(AlertRule::Stalled),
        (JobPhase::Copying | JobPhase::Streaming, _) => {
            let brief = brief?;
            let has_work = phase == JobPhase::Copying || brief.lag_ms.is_none_or(|ms| ms > IDLE_LAG_MS_MAX);
            (brief.error.is_some() || (has_work && brief.rows_per_s == 0)).then_some(AlertRule::Stalled)
        }
    }
}

/// A token that was made for less than twice the threshold is meant to expire, and has no reading.
fn of_token(token: &TokenRecord, threshold_ms: u64, now_ms: u64) -> Option<AlertReading> {
    let end_ms = token.expires_at?.saturating_mul(1000);
    let lifetime_ms = end_ms.saturating_sub(wall_ms(&token.at)?);
    (lifetime_ms / 2 >= threshold_ms).then_some(TimeLeft(end_ms.saturating_sub(now_ms)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::actors::cluster_view::ClusterView;
    use crate::core::ids::{Incarnation, JobName};
    use crate::core::job::record::{Claim, Dot, SpecEntry};
    use crate::core::member::MemberState;
    use crate::gossip::view::PeerFacts;

    #[test]
    fn a_job_is_stalled_only_if_it_has_work_and_writes_nothing() {
        let rule = |phase, lag_ms, rows_per_s| {
            let brief = TaskBrief {
                lag_ms: Some(lag_ms),
                rows_per_s,
                ..TaskBrief::default()
            };
            standstill(phase, Some(&brief), None)
        };
        assert_eq!(rule(JobPhase::Streaming, 0, 0), None);
        assert_eq!(rule(JobPhase::Streaming, 60_000, 1), None);
        assert_eq!(rule(JobPhase::Streaming, 60_000, 0), Some(AlertRule::Stalled));
        assert_eq!(rule(JobPhase::Copying, 0, 0), Some(AlertRule::Stalled));
    }

    #[test]
    fn only_a_token_that_was_made_to_last_is_watched() {
        let json = r#"{"version":1,"is_removed":false,"digest":"","role":"viewer","author":"","at":"1970-01-01T00:01:00Z","expires_at":80}"#;
        let token = serde_json::from_str(json).unwrap();
        assert_eq!(of_token(&token, 10_000, 75_000), Some(TimeLeft(5_000)));
        assert_eq!(of_token(&token, 10_001, 75_000), None);
    }

    #[test]
    fn a_pause_is_judged_by_its_cause() {
        let rules =
            [None, Some(ErrorCode::RowConflict), Some(ErrorCode::DdlPaused)].map(|code| standstill(JobPhase::Paused, None, code));
        assert_eq!(rules, [AlertRule::Paused, AlertRule::Conflict, AlertRule::Held].map(Some));
    }

    fn lone_peer() -> ClusterView {
        let member = Member {
            name: "a".into(),
            ..Member::default()
        };
        let facts = PeerFacts {
            id: NodeId::default(),
            address: ([127, 0, 0, 1], 1).into(),
            state: MemberState::Alive,
            leaving: None,
            table_root: None,
            access_root: None,
            tasks: Vec::new(),
            is_self: true,
        };
        ClusterView {
            roster: vec![member].into(),
            facts: vec![facts].into(),
        }
    }

    /// Returns a reading of a streaming job. `facts` has the kind of its hold, and fields of its brief and of its peer's health.
    fn reading(rule: AlertRule, facts: &Value) -> Option<AlertReading> {
        let hold = serde_json::from_value(json!({"kind": facts["hold"], "reason": "", "at": "", "author": ""}));
        let record = JobRecord {
            name: JobName("j".into()),
            incarnation: Incarnation(1),
            spec: [(Dot::default(), SpecEntry::default())].into(),
            holds: hold.into_iter().map(|hold| (Dot::default(), hold)).collect(),
            claim: Some(Claim {
                source: Some(NodeId::default()),
                ..Claim::default()
            }),
            ..JobRecord::default()
        };
        let mut brief = json!({"incarnation": 1, "epoch": 1, "phase": "streaming", "lag_ms": 7, "rows_per_s": 1});
        brief.as_object_mut().unwrap().extend(facts.as_object().unwrap().clone());
        let (view, mut health) = (lone_peer(), ClusterHealth::default());
        health.add("a", serde_json::from_value(facts.clone()).unwrap(), (0, 0));
        let seen = JobSummary {
            brief: serde_json::from_value(brief).unwrap(),
            ..JobSummary::new(&record, &view)
        };
        of_job(&seen, &health, 100).into_iter().find(|found| found.0 == rule)?.1
    }

    #[test]
    fn a_job_is_well_only_where_that_was_measured() {
        use AlertRule::{Binlog, Expiry, Failed, Lag, Stalled, Verify};
        let compared = |rows, tables| json!({"verify": {"differences": rows, "failed_tables": tables, "compared_at": "t"}});
        for (rule, facts, expected) in [
            (Lag, json!({}), Some(Level(7))),
            (Lag, json!({"phase": "starting"}), Some(Level(7))),
            (Lag, json!({"phase": "copying"}), Some(Unknown)),
            (Stalled, json!({}), None),
            (Stalled, json!({"hold": "failed"}), Some(Unknown)),
            (Stalled, json!({"hold": "stop"}), None),
            (Failed, json!({"hold": "failed"}), Some(Present(None))),
            (Binlog, json!({}), Some(Unknown)),
            (Binlog, json!({"binlog_left_ms": {"j": null}}), None),
            (Binlog, json!({"binlog_left_ms": {"j": 9}, "hold": "stop"}), Some(TimeLeft(9))),
            (Binlog, json!({"binlog_left_ms": {"j": 9}, "hold": "done"}), None),
            (Verify, json!({}), Some(Unknown)),
            (Verify, json!({"verify": {"differences": 0}}), Some(Unknown)),
            (Verify, compared(0, 0), None),
            (Verify, compared(1, 0), Some(Present(None))),
            (Verify, compared(0, 1), Some(Present(None))),
            (Expiry, json!({}), Some(Unknown)),
            (Expiry, json!({"login_end_ms": {"j": 130}}), Some(TimeLeft(30))),
        ] {
            assert_eq!(reading(rule, &facts), expected, "{rule:?} of {facts}");
        }
    }

    #[test]
    fn a_peer_that_gossip_has_dropped_is_still_gone() {
        let incident = Incident::open(AlertSubject::Peer("a".into()), AlertRule::PeerGone, String::new(), None, 1);
        let record = incident.write(Incarnation(0)).apply(&incident.record_name(), None).unwrap();
        assert_eq!(unlisted_peer(&record, &[]), Some(incident.subject));
        assert_eq!(unlisted_peer(&record, &lone_peer().roster), None);
    }
}
