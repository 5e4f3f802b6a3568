//! Computes the inputs of the alert rules from the job table, gossip, the tokens and peer health. It does not query any database.

use peer_cluster::access::TokenRecord;
use peer_cluster::alert::AlertReading::{self, Level, Present, TimeLeft, Unknown};
use peer_cluster::alert::{
    AlertPolicy, AlertReadings, AlertRule, AlertSubject, ClusterHealth, Incident, IncidentDismissal, PeerHealth,
};
use peer_cluster::cutover::{Cutover, StandbyReport, old_source_fault};
use peer_cluster::health::evaluation::{ComparisonState, JobHealth, JobSituation};
use peer_cluster::health::{JobPhase, JobSummary};
use peer_cluster::job_table::{JobRecord, Register};
use peer_cluster::membership::member::{Member, name_of};
use peer_replication::diagnostic::ErrorCode;
use peer_replication::ids::NodeId;
use peer_replication::text::wall_time::parse_rfc3339;

use crate::actors::binlog_watch;
use crate::actors::cluster_view::ClusterView;
use crate::actors::handle::PeerHandle;

/// The alert rules that each represent one reason why a job makes no progress.
const STALL_RULES: [AlertRule; 6] = [
    AlertRule::Stalled,
    AlertRule::Failed,
    AlertRule::Conflict,
    AlertRule::Held,
    AlertRule::Paused,
    AlertRule::Unplaced,
];

/// Returns the readings of all jobs, peers and tokens.
pub(super) fn measure(peer: &PeerHandle, health: &ClusterHealth, policy: &AlertPolicy) -> AlertReadings {
    let view = peer.view();
    let now_ms = peer.wall_ms();
    let mut readings = AlertReadings::new();
    let mut add = |subject: &AlertSubject, rule, reading: Option<AlertReading>| {
        readings.extend(reading.map(|reading| ((subject.clone(), rule), reading)));
    };
    let context = peer.health_context();
    for record in peer.jobs().view().records().filter(|record| record.is_alive()) {
        let subject = AlertSubject::Job(record.name.clone());
        let job = view.summary(record);
        for (rule, reading) in job_readings(&job, &peer.timelines().job_health(&job, &context), &view, health, now_ms) {
            add(&subject, rule, reading);
        }
    }
    for member in view.roster.iter().filter(|member| !view.has_left_permanently(&member.id)) {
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
    for (name, token) in peer.access().tokens.table().active() {
        let subject = AlertSubject::Token(name.to_owned());
        let threshold_ms = policy.threshold_ms(&subject, AlertRule::Expiry);
        add(
            &subject,
            AlertRule::Expiry,
            threshold_ms.and_then(|ms| token_reading(token, ms, now_ms)),
        );
    }
    readings
}

/// Returns the subject of a `peer_gone` incident if that peer is no longer in the roster. Dead peers are dropped from the roster
/// after a day, but their incidents must stay open. Returns `None` if the peer is still listed, or was removed with `peer
/// node forget`.
fn unlisted_peer(record: &JobRecord, roster: &[Member]) -> Option<AlertSubject> {
    let incident = Incident::of(record).filter(|incident| incident.rule == AlertRule::PeerGone)?;
    let is_listed = roster
        .iter()
        .any(|member| incident.subject == AlertSubject::Peer(member.name.clone()));
    let is_forgotten = IncidentDismissal::of(record) == Some(IncidentDismissal::new(&incident));
    (!is_listed && !is_forgotten).then_some(incident.subject)
}

/// The readings of one job, by rule. `None` means that the rule's condition is not present.
type JobReadings = Vec<(AlertRule, Option<AlertReading>)>;

fn job_readings(
    job: &JobSummary<'_>,
    judged: &JobHealth,
    view: &ClusterView,
    health: &ClusterHealth,
    now_ms: u64,
) -> JobReadings {
    if let Some((code, _)) = old_source_fault(job.record) {
        return vec![(AlertRule::OldSource, Some(Present(Some(code))))];
    }
    if judged.situation == JobSituation::Done || Cutover::is_retired(job.record) {
        return Vec::new();
    }
    let mut readings = health_readings(job, judged);
    readings.push((AlertRule::Binlog, binlog(job, view, health)));
    if judged.situation != JobSituation::Stopped {
        readings.push((AlertRule::Expiry, logins(job, health, now_ms)));
        readings.push((AlertRule::Standby, standby(job)));
        let site_warning = job.running().and_then(|brief| brief.site_warning);
        readings.push((AlertRule::TargetFailover, site_warning.map(|code| Present(Some(code)))));
        let stopped = job.running().filter(|brief| brief.is_source_stopped);
        readings.push((
            AlertRule::SourceReplica,
            stopped.map(|_| Present(Some(ErrorCode::SourceReplicaStopped))),
        ));
    }
    readings
}

/// Maps a job's health to readings for the alert rules.
pub(crate) fn health_readings(job: &JobSummary<'_>, judged: &JobHealth) -> JobReadings {
    let standstill = match judged.situation {
        JobSituation::Stopped | JobSituation::Done => return Vec::new(),
        JobSituation::Failed => Some(AlertRule::Failed),
        JobSituation::Conflict => Some(AlertRule::Conflict),
        JobSituation::SchemaChange | JobSituation::Held => Some(AlertRule::Held),
        JobSituation::Paused => Some(AlertRule::Paused),
        JobSituation::Unplaced => Some(AlertRule::Unplaced),
        _ => judged.stall.map(|_| AlertRule::Stalled),
    };
    let comparison = judged.comparison.map(|state| match state {
        ComparisonState::Differs | ComparisonState::Incomplete => Present(None),
        ComparisonState::Pending => Unknown,
    });
    let mut readings = vec![
        (AlertRule::Lag, Some(judged.judged_lag_ms.map_or(Unknown, Level))),
        (AlertRule::Verify, comparison),
    ];
    if let Some(cause) = standstill {
        let code = job.fatal_error().map(|error| error.code());
        // Set the other rules in `STALL_RULES` to `Unknown`, so that their incidents stay open. A job that is now stalled for a
        // different reason has not recovered.
        readings.extend(STALL_RULES.map(|rule| (rule, Some(if rule == cause { Present(code) } else { Unknown }))));
    }
    readings
}

/// A first copy is no reason for an alert, but a resynchronization is, because the target was ready before.
fn standby(job: &JobSummary<'_>) -> Option<AlertReading> {
    let spec = job.spec.as_ref().filter(|spec| spec.keeps_objects())?;
    let is_unready = match StandbyReport::of_job(job.record, spec) {
        Some(report) => report.obstacle.is_some() || job.phase == JobPhase::Copying,
        None => job.phase == JobPhase::Streaming,
    };
    is_unready.then_some(Present(Some(ErrorCode::StandbyIncomplete)))
}

fn binlog(seen: &JobSummary<'_>, view: &ClusterView, health: &ClusterHealth) -> Option<AlertReading> {
    let watcher = binlog_watch::watcher(seen.record, view);
    let measured = watcher.and_then(|id| health_of(&id, seen, health)?.binlog_left_ms.get(&seen.record.name));
    measured.map_or(Some(Unknown), |left_ms| left_ms.map(TimeLeft))
}

/// Returns the expiry reading for a job's logins. It combines the reports of the source and sink peers, because each knows only
/// its own login.
fn logins(seen: &JobSummary<'_>, health: &ClusterHealth, now_ms: u64) -> Option<AlertReading> {
    let end_ms = |id: &NodeId| health_of(id, seen, health)?.login_end_ms.get(&seen.record.name).copied();
    let both = seen
        .claim
        .and_then(|claim| Some([end_ms(claim.source.as_ref()?)?, end_ms(&claim.owner)?]));
    let Some(both) = both else { return Some(Unknown) };
    both.into_iter().flatten().min().map(|ms| TimeLeft(ms.saturating_sub(now_ms)))
}

fn health_of<'a>(peer: &NodeId, seen: &JobSummary<'_>, health: &'a ClusterHealth) -> Option<&'a PeerHealth> {
    health.peers().get(&name_of(seen.roster, peer))
}

/// Returns a token's expiry reading. A token whose total lifetime is less than twice the alert threshold is assumed to be
/// short-lived on purpose, and has no reading.
fn token_reading(token: &TokenRecord, threshold_ms: u64, now_ms: u64) -> Option<AlertReading> {
    let end_ms = token.expires_at?.saturating_mul(1000);
    let lifetime_ms = end_ms.saturating_sub(parse_rfc3339(token.at.as_str())?);
    (lifetime_ms / 2 >= threshold_ms).then_some(TimeLeft(end_ms.saturating_sub(now_ms)))
}

#[cfg(test)]
mod tests {
    use peer_cluster::fixtures::Fixture;
    use peer_cluster::membership::member::MemberState;
    use peer_replication::ids::Incarnation;
    use serde_json::{Value, json};

    use super::*;
    use crate::gossip::view::PeerFacts;

    #[test]
    fn short_lived_tokens_raise_no_expiry_alert() {
        let json = r#"{"is_removed":false,"name":"ci","role":"viewer","author":"","at":"1970-01-01T00:01:00Z","expires_at":80}"#;
        let token = serde_json::from_str(json).unwrap();
        assert_eq!(token_reading(&token, 10_000, 75_000), Some(TimeLeft(5_000)));
        assert_eq!(token_reading(&token, 10_001, 75_000), None);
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
            is_unreachable: false,
            tasks: Vec::new(),
            is_self: true,
        };
        ClusterView {
            observed_lags: Default::default(),
            roster: vec![member].into(),
            facts: vec![facts].into(),
        }
    }

    /// Computes the reading for `rule`. `facts` holds the fields of a [`Fixture`] and of its peer's health.
    fn reading(rule: AlertRule, facts: &Value) -> Option<AlertReading> {
        let scene = Fixture::new(facts);
        let mut health = ClusterHealth::default();
        health.add("a", serde_json::from_value(facts.clone()).unwrap(), (0, 0));
        let readings = job_readings(&scene.job(), &scene.judge(&scene.job()), &lone_peer(), &health, 100);
        readings.into_iter().find(|found| found.0 == rule)?.1
    }

    #[test]
    fn unmeasured_job_is_not_reported_healthy() {
        use AlertRule::{Binlog, Expiry, Failed, Lag, Stalled, Verify};
        let compared = |rows, tables| json!({"verify": {"differences": rows, "failed_tables": tables, "compared_at": "t"}});
        for (rule, facts, expected) in [
            (Lag, json!({"lag_ms": 7}), Some(Level(7))),
            (Lag, json!({"lag_ms": 7, "phase": "starting"}), Some(Level(7))),
            (Lag, json!({"phase": "copying"}), Some(Unknown)),
            (Stalled, json!({}), None),
            (Stalled, json!({"holds": ["failed"]}), Some(Unknown)),
            (Stalled, json!({"holds": ["stop"]}), None),
            (Failed, json!({"holds": ["failed"]}), Some(Present(None))),
            (Binlog, json!({}), Some(Unknown)),
            (Binlog, json!({"binlog_left_ms": {"orders": null}}), None),
            (
                Binlog,
                json!({"binlog_left_ms": {"orders": 9}, "holds": ["stop"]}),
                Some(TimeLeft(9)),
            ),
            (Binlog, json!({"binlog_left_ms": {"orders": 9}, "holds": ["done"]}), None),
            (Verify, json!({}), None),
            (Verify, json!({"verify": {"differences": 0}}), Some(Unknown)),
            (Verify, compared(0, 0), None),
            (Verify, compared(1, 0), Some(Present(None))),
            (Verify, compared(0, 1), Some(Present(None))),
            (Expiry, json!({}), Some(Unknown)),
            (Expiry, json!({"login_end_ms": {"orders": 130}}), Some(TimeLeft(30))),
        ] {
            assert_eq!(reading(rule, &facts), expected, "{rule:?} of {facts}");
        }
    }

    #[test]
    fn peer_dropped_by_gossip_is_still_reported_gone() {
        let incident = Incident::open(AlertSubject::Peer("a".into()), AlertRule::PeerGone, String::new(), None, 1);
        let record = incident.write(Incarnation(0)).apply(&incident.record_name(), None).unwrap();
        assert_eq!(unlisted_peer(&record, &[]), Some(incident.subject));
        assert_eq!(unlisted_peer(&record, &lone_peer().roster), None);
    }
}
