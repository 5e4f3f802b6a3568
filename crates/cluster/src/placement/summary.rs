//! Summarizes a ranking: the number of peers with each outcome, which peer would be chosen, and why the current peer keeps the
//! task.
//!
//! Pure. Derived from a ranking of `placement::ranking`, for display by `peer plan` and `peer status`. It does not affect
//! placement.

use peer_replication::ids::NodeId;
use peer_replication::job::{JobSpec, Task};
use serde::{Deserialize, Serialize};

use crate::membership::member::{Member, find, name_of};
use crate::placement::ranking::{Outcome, RankContext, Ranking, rank_with};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictTotals {
    /// Number of eligible peers, including those that are temporarily avoided.
    pub eligible: u64,
    /// Number of peers that the job's datacenters, a constraint, a missing secret or a cut link exclude.
    pub excluded: u64,
    pub dead: u64,
    pub draining: u64,
    pub full: u64,
}

impl VerdictTotals {
    pub fn new(ranking: &Ranking) -> Self {
        let mut totals = Self::default();
        for verdict in &ranking.verdicts {
            let count = match verdict.verdict {
                Outcome::Eligible | Outcome::Avoided => &mut totals.eligible,
                Outcome::Excluded | Outcome::Unreachable => &mut totals.excluded,
                Outcome::Dead => &mut totals.dead,
                Outcome::Draining => &mut totals.draining,
                Outcome::Full => &mut totals.full,
            };
            *count += 1;
        }
        totals
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRankings {
    /// The ranking for the sink, which is placed first.
    pub sink: Ranking,
    /// The ranking for the source, given the sink's peer.
    pub source: Ranking,
}

impl JobRankings {
    /// Ranks both tasks; `owner` and `source` are the peers that run them now.
    pub fn new(spec: &JobSpec, roster: &[Member], owner: Option<&NodeId>, source: Option<&NodeId>) -> Self {
        let now = RankContext {
            running: owner,
            ..RankContext::default()
        };
        let sink = rank_with(spec, Task::Sink, roster, now);
        let stays = owner.filter(|owner| sink.rank_of(owner).is_some());
        let beside = stays.or_else(|| sink.eligible.first().map(|(id, _)| id));
        let now = RankContext {
            running: source,
            other: beside.and_then(|id| find(roster, id)),
            ..RankContext::default()
        };
        let source = rank_with(spec, Task::Source, roster, now);
        Self { sink, source }
    }
}

/// Explains which peer runs the task, or would run it, and why.
pub fn explain_choice(ranking: &Ranking, task: Task, roster: &[Member], running: Option<&NodeId>) -> String {
    let best = ranking.eligible.first().map(|(id, _)| name_of(roster, id));
    let Some(best) = best else {
        return ranking.unplaced_reason(task);
    };
    let Some(running) = running else {
        return match ranking.eligible.len() {
            1 => "the only eligible peer".to_owned(),
            many => format!("highest ranked of {many} eligible peers"),
        };
    };
    let name = name_of(roster, running);
    match ranking.rank_of(running) {
        Some(0) => "running here (highest ranked)".to_owned(),
        Some(_) => format!("stays on {name}: a running task is not moved to a higher-ranked peer"),
        None => {
            let verdict = ranking.verdicts.iter().find(|verdict| verdict.peer == *running);
            let rule = verdict.map_or("peer is unknown", |verdict| verdict.rule.as_str());
            format!("running on {name}, which is no longer eligible ({rule}): moving to {best}")
        }
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::spec;

    use super::*;
    use crate::fixtures::member;
    use crate::membership::member::MemberState;
    use crate::placement::ranking::rank;

    #[test]
    fn every_peer_is_counted_once() {
        let mut roster: Vec<Member> = (0..6).map(|n| member(&format!("p{n}"), "shanghai")).collect();
        roster[1].state = MemberState::Dead;
        roster[2].is_draining = true;
        roster[3].datacenter = "beijing".into();
        roster[4].tasks.sink = 8;
        let totals = VerdictTotals::new(&rank(&spec("orders"), Task::Source, &roster));
        let expected = VerdictTotals {
            eligible: 2,
            excluded: 1,
            dead: 1,
            draining: 1,
            full: 1,
        };
        assert_eq!(totals, expected);
    }

    #[test]
    fn explains_why_task_stays_or_moves() {
        let mut roster = vec![member("a", "shanghai"), member("b", "shanghai"), member("c", "shanghai")];
        let ranking = rank(&spec("orders"), Task::Source, &roster);
        let of = |at: usize| &ranking.eligible[at].0;
        let words = |running| explain_choice(&ranking, Task::Source, &roster, running);
        assert_eq!(words(None), "highest ranked of 3 eligible peers");
        assert_eq!(words(Some(of(0))), "running here (highest ranked)");
        assert!(words(Some(of(1))).ends_with(": a running task is not moved to a higher-ranked peer"));
        let best = of(0).clone();
        roster
            .iter_mut()
            .find(|member| member.id == best)
            .expect("ranked")
            .is_draining = true;
        let ranking = rank(&spec("orders"), Task::Source, &roster);
        let explained = explain_choice(&ranking, Task::Source, &roster, Some(&best));
        assert!(
            explained.contains("no longer eligible (accepts no new tasks): moving to"),
            "{explained}"
        );
        assert!(explain_choice(&Ranking::default(), Task::Sink, &[], None).contains("no peer is eligible to run the sink task"));
    }

    #[test]
    fn source_ranking_assumes_best_sink_peer() {
        let roster = vec![member("sh-1", "shanghai"), member("bj-1", "beijing")];
        let placed = JobRankings::new(&spec("orders"), &roster, None, None);
        assert_eq!(placed.source.eligible.len(), 1);
        assert_eq!(placed.source.rank_of(&roster[0].id), Some(0));
    }
}
