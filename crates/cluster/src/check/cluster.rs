//! The checks that concern peers: which peers reach the databases, which are eligible to run the tasks, and whose clock is off.
//!
//! Pure; fed by `actors::requests::check` with the roster and the peers' reports.

use peer_replication::check::ClockReading;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Side};
use peer_replication::ids::NodeId;
use peer_replication::job::Task;
use peer_replication::redactable;

use crate::placement::ranking::Ranking;

/// Maximum clock skew, in microseconds. Any skew distorts lag measurements and log timestamps by the same amount.
const SKEW_MAX_US: u64 = 1_000_000;

/// Returns the side (source or target) whose login a cluster check depends on, if any. If that login fails, the cluster check
/// fails too, and need not be reported separately.
pub fn needs_login(id: ErrorCode) -> Option<Side> {
    match id {
        ErrorCode::SourceReachability | ErrorCode::SourcePlacement => Some(Side::Source),
        ErrorCode::TargetReachability | ErrorCode::SinkPlacement => Some(Side::Target),
        _ => None,
    }
}

/// One peer's report on whether it can reach a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeResult {
    pub peer: NodeId,
    pub name: String,
    /// Why the peer cannot reach the database; `None` if it can.
    pub fault: Option<Redactable>,
    /// Whether the server responded but refused the peer.
    pub is_refused: bool,
}

/// Chooses the peer that inspects a database. The first choice is the highest-ranked eligible peer that can reach it, then any
/// peer that can reach it. The last resort is a peer that the server refused, which can at least report the reason.
pub fn inspector(ranking: &Ranking, answers: &[ProbeResult]) -> Option<NodeId> {
    let reaches = |peer: &NodeId| answers.iter().any(|one| one.peer == *peer && one.fault.is_none());
    let ranked = ranking.eligible.iter().map(|(peer, _)| peer).find(|peer| reaches(peer));
    let first = |is_fit: fn(&ProbeResult) -> bool| answers.iter().find(|one| is_fit(one)).map(|one| &one.peer);
    ranked
        .or_else(|| first(|one| one.fault.is_none()))
        .or_else(|| first(|one| one.is_refused))
        .cloned()
}

/// Checks that some peer can log in to a task's database. If the suitable peers do not respond, the errors of the other peers are
/// not reported, because those peers are not meant to log in.
pub fn check_reachable(task: Task, address: &str, ranking: &Ranking, answers: &[ProbeResult]) -> Diagnostic {
    let (id, side) = match task {
        Task::Source => (ErrorCode::SourceReachability, "source"),
        Task::Sink => (ErrorCode::TargetReachability, "target"),
    };
    let object = format!("peers that reach the {side} {address}");
    let check = Check::new(id, &object);
    let names: Vec<&str> = answers
        .iter()
        .filter(|one| one.fault.is_none())
        .map(|one| one.name.as_str())
        .collect();
    let not_reaching: Vec<Redactable> = answers
        .iter()
        .filter_map(|one| {
            one.fault
                .as_ref()
                .map(|fault| redactable!("{}: {}", Redactable::from(&one.name), fault))
        })
        .collect();
    if names.is_empty() && !ranking.unresponsive.is_empty() {
        let fix = format!("restore the link to the {side}'s site, or start a peer there");
        return check.fail(ranking.unplaced_reason(task), "at least one peer, preferably two", fix);
    }
    if names.is_empty() {
        let found = if not_reaching.is_empty() {
            "no peer answered".into()
        } else {
            redactable!("none; {}", Redactable::join(&not_reaching, "; "))
        };
        let fix = format!(
            "fix the errors that the peers report, start a peer in the {side}'s network, or allow connections from one \
                 of these peers to {address}"
        );
        return check.fail(found, "at least one peer, preferably two", fix);
    }
    check.ok(names.join(", "))
}

/// Returns a failure if the peers for the sink task are alive, but have no direct link to a peer for the source task.
pub fn check_link(sinks: &Ranking) -> Option<Diagnostic> {
    (sinks.is_cut_off() && sinks.unresponsive.is_empty()).then(|| {
        Check::new(ErrorCode::SinkPlacement, "placement of the sink task").fail(
            sinks.unplaced_reason(Task::Sink),
            "a direct link between the peers of the two tasks",
            "allow incoming UDP or TCP on the peers' port in one of the two sites",
        )
    })
}

/// Checks that some peer is both eligible to run a task and able to reach its database.
pub fn check_placement(task: Task, ranking: &Ranking, answers: &[ProbeResult]) -> Diagnostic {
    let id = match task {
        Task::Source => ErrorCode::SourcePlacement,
        Task::Sink => ErrorCode::SinkPlacement,
    };
    let object = format!("placement of the {} task", task.as_str());
    let check = Check::new(id, &object);
    let reaches = |peer: &NodeId| answers.iter().any(|one| one.peer == *peer && one.fault.is_none());
    let able: Vec<String> = ranking
        .verdicts
        .iter()
        .filter(|verdict| ranking.rank_of(&verdict.peer).is_some() && reaches(&verdict.peer))
        .map(|verdict| verdict.name.clone())
        .collect();
    let expected = "a peer that has free capacity, satisfies the constraints and can reach the database";
    if able.is_empty() {
        let found = if ranking.eligible.is_empty() {
            ranking.unplaced_reason(task)
        } else {
            "none of the eligible peers can reach the database".to_owned()
        };
        let fix = "see `peer plan FILE`; raise `capacity` under [peer] in cluster.toml, end a drain, relax a constraint, or \
             start another peer";
        return check.fail(found, expected, fix);
    }
    if able.len() == 1 {
        let mut found = vec![Redactable::from(format!("{} only", able[0]))];
        for one in answers.iter().filter(|one| ranking.rank_of(&one.peer).is_some()) {
            if let Some(fault) = &one.fault {
                let name = &one.name;
                found.push(redactable!("{name} cannot take over: {}", fault));
            }
        }
        let fix = match found.len() {
            1 => "start a second peer that satisfies the constraints and can log in to the database",
            _ => "fix the error on a second peer in the database's site, or start another peer there",
        };
        return check
            .warn(
                Redactable::join(&found, "; "),
                "two eligible peers that can log in to the database",
                fix,
            )
            .into_advice();
    }
    check.ok(able.join(", "))
}

/// Checks the clock skew of the two databases and the inspecting peers. Each reading is relative to the requesting peer's clock.
pub fn check_clock_skew(readings: &[(String, ClockReading)]) -> Option<Diagnostic> {
    let check = Check::new(ErrorCode::ClockSkew, "clocks of databases and peers");
    let first = readings.iter().min_by_key(|(_, reading)| reading.ahead_us)?;
    let last = readings.iter().max_by_key(|(_, reading)| reading.ahead_us)?;
    let apart = last.1.ahead_us.abs_diff(first.1.ahead_us);
    let doubt = first.1.within_us.saturating_add(last.1.within_us);
    if apart.saturating_sub(doubt) <= SKEW_MAX_US {
        return Some(check.ok(format!("{} apart", seconds(apart))));
    }
    let found = format!("{} is {} ahead of {}", last.0, seconds(apart), first.0);
    let fix = "synchronize the clocks of all machines with NTP (check with chronyc tracking or timedatectl)";
    Some(check.warn(
        found,
        "at most 1 s, because any clock difference distorts the reported lag by the same amount",
        fix,
    ))
}

fn seconds(microseconds: u64) -> String {
    format!("{:.3} s", microseconds as f64 / 1e6)
}

/// Returns the finding for a database whose inspecting peer did not respond.
pub fn no_response(side: &str, peer: &str, reason: &str) -> Diagnostic {
    Check::new(ErrorCode::SideNotChecked, &format!("check of the {side} through {peer}")).fail(
        reason,
        "an answer",
        "run the check again; `peer members` shows which peers are available",
    )
}

#[cfg(test)]
mod tests {
    use peer_replication::diagnostic::Severity;
    use peer_replication::fixtures::spec;

    use super::*;
    use crate::fixtures::member;
    use crate::placement::ranking::rank;

    fn answers(names: &[(&str, bool)]) -> Vec<ProbeResult> {
        let one = |(name, is_open): &(&str, bool)| ProbeResult {
            peer: NodeId(format!("id-{name}")),
            name: (*name).into(),
            fault: (!is_open).then(|| "refused".into()),
            is_refused: false,
        };
        names.iter().map(one).collect()
    }

    #[test]
    fn unreachable_database_fails_check() {
        let severity = |names| check_reachable(Task::Source, "db:3306", &Ranking::default(), &answers(names)).severity;
        assert_eq!(severity(&[("a", true), ("b", true)]), Severity::Ok);
        assert_eq!(
            severity(&[("a", true), ("b", false)]),
            Severity::Ok,
            "`placed` warns of a single peer"
        );
        assert_eq!(severity(&[("a", false), ("b", false)]), Severity::Fail);
        assert_eq!(severity(&[]), Severity::Fail);
        let found = check_reachable(
            Task::Sink,
            "db:3306",
            &Ranking::default(),
            &answers(&[("a", false), ("b", false)]),
        )
        .found;
        assert!(found.contains("a: refused") && found.contains("b: refused"), "{found}");
    }

    #[test]
    fn task_needs_eligible_peer_with_connectivity() {
        let roster = vec![member("a", "shanghai"), member("b", "shanghai"), member("c", "paris")];
        let ranking = rank(&spec("orders"), Task::Source, &roster);
        let severity = |names| check_placement(Task::Source, &ranking, &answers(names)).severity;
        assert_eq!(severity(&[("a", true), ("b", true)]), Severity::Ok);
        assert_eq!(severity(&[("a", true), ("c", true)]), Severity::Warn, "c may not");
        assert_eq!(severity(&[("c", true)]), Severity::Fail);
    }

    #[test]
    fn login_failure_names_peer_and_error() {
        let roster = vec![member("a", "shanghai"), member("b", "shanghai"), member("c", "paris")];
        let ranking = rank(&spec("orders"), Task::Source, &roster);
        let finding = check_placement(Task::Source, &ranking, &answers(&[("a", true), ("b", false), ("c", false)]));
        assert_eq!(finding.found.as_str(), "a only; b cannot take over: refused");
    }

    #[test]
    fn clock_skew_allows_for_round_trip_time() {
        let reading = |ahead_us, within_us| ClockReading { ahead_us, within_us };
        let severity = |us, doubt| {
            let both = [("sh-1".to_owned(), reading(0, 0)), ("source".to_owned(), reading(us, doubt))];
            check_clock_skew(&both).expect("two clocks").severity
        };
        assert_eq!(severity(900_000, 0), Severity::Ok);
        assert_eq!(severity(1_500_000, 600_000), Severity::Ok);
        assert_eq!(severity(-1_500_000, 100_000), Severity::Warn);
    }
}
