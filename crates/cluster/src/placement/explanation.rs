//! Describes the recent changes to a job's placement table, which lists each peer with the first rule that it fails.
//!
//! Pure. `actors::placement::placement_actor` keeps one history per job and passes the time, and `status` shows it. Only changes
//! are listed, because the current table is shown alongside. The history is lost when the process ends.

use std::collections::{BTreeMap, VecDeque};

use peer_replication::ids::NodeId;
use peer_replication::job::Task;
use serde::{Deserialize, Serialize};

use crate::placement::ranking::{Outcome, PeerVerdict, Ranking};
use crate::placement::summary::{JobRankings, VerdictTotals};

/// Explanations kept per job.
pub(crate) const EXPLANATIONS_MAX: usize = 5;
/// Maximum number of peers named in one explanation; the rest are only counted. A guess at what stays readable.
const NAMED_MAX: usize = 6;

/// One change to the placement table, which lists each peer with the first rule that it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// RFC 3339 UTC, by the clock of the peer that answers.
    pub at: String,
    pub text: String,
}

/// A peer's name, outcome and failing rule. Lines are compared with those of the previous table to detect changes.
type Line = (String, Outcome, String);

/// One job's last observed placement table and its recent changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanations {
    known: Option<BTreeMap<(Task, NodeId), Line>>,
    kept: VecDeque<Explanation>,
}

impl Explanations {
    /// Records the current placement tables. `at` is called for a timestamp only if they have changed.
    pub fn observe(&mut self, placed: &JobRankings, at: impl FnOnce() -> String) {
        let now = lines(placed);
        let text = match &self.known {
            None => first(placed),
            Some(known) if *known == now => return,
            Some(known) => changes(known, &now),
        };
        self.known = Some(now);
        self.kept.truncate(EXPLANATIONS_MAX - 1);
        self.kept.push_front(Explanation { at: at(), text });
    }

    pub fn latest(&self) -> Vec<Explanation> {
        self.kept.iter().cloned().collect()
    }
}

fn lines(placed: &JobRankings) -> BTreeMap<(Task, NodeId), Line> {
    let of = |task: Task, ranking: &Ranking| {
        let line = |verdict: &PeerVerdict| {
            // Ignore the rule text of a full peer: it includes the task count, which changes constantly.
            let rule = if verdict.verdict == Outcome::Full { "" } else { &verdict.rule };
            (
                (task, verdict.peer.clone()),
                (verdict.name.clone(), verdict.verdict, rule.to_owned()),
            )
        };
        ranking.verdicts.iter().map(line).collect::<Vec<_>>()
    };
    of(Task::Source, &placed.source)
        .into_iter()
        .chain(of(Task::Sink, &placed.sink))
        .collect()
}

fn first(placed: &JobRankings) -> String {
    let part = |task: Task, ranking: &Ranking| {
        let known = ranking.verdicts.len();
        format!(
            "{}: {} of {known} peers eligible",
            task.as_str(),
            VerdictTotals::new(ranking).eligible
        )
    };
    format!("{}, {}", part(Task::Source, &placed.source), part(Task::Sink, &placed.sink))
}

fn changes(old: &BTreeMap<(Task, NodeId), Line>, new: &BTreeMap<(Task, NodeId), Line>) -> String {
    let came = new.iter().filter_map(|(key, (name, outcome, rule))| {
        let before = old.get(key);
        if before.is_some_and(|before| (before.1, &before.2) == (*outcome, rule)) {
            return None;
        }
        let why = if rule.is_empty() {
            String::new()
        } else {
            format!(" ({rule})")
        };
        let was = before.map_or("new", |(_, outcome, _)| outcome.as_str());
        Some(format!("{} {name}: {was} -> {}{why}", key.0.as_str(), outcome.as_str()))
    });
    let gone = old
        .iter()
        .filter(|(key, _)| !new.contains_key(key))
        .map(|(key, (name, ..))| format!("{} {name}: forgotten", key.0.as_str()));
    let mut entries: Vec<String> = came.chain(gone).collect();
    if entries.is_empty() {
        return "a peer was renamed".to_owned();
    }
    let more = entries.len().saturating_sub(NAMED_MAX);
    entries.truncate(NAMED_MAX);
    if more > 0 {
        entries.push(format!("and {more} more"));
    }
    entries.join("; ")
}

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::spec;

    use super::*;
    use crate::fixtures::member;
    use crate::membership::member::{Member, MemberState};

    fn observe(explanations: &mut Explanations, roster: &[Member], at: &str) {
        explanations.observe(&JobRankings::new(&spec("orders"), roster, None, None), || at.to_owned());
    }

    #[test]
    fn explains_only_placement_changes() {
        let mut roster = vec![member("sh-1", "shanghai"), member("bj-1", "beijing")];
        let mut explanations = Explanations::default();
        observe(&mut explanations, &roster, "t1");
        observe(&mut explanations, &roster, "t2");
        roster[0].state = MemberState::Dead;
        observe(&mut explanations, &roster, "t3");
        roster.pop();
        observe(&mut explanations, &roster, "t4");
        let entries: Vec<(String, String)> = explanations
            .latest()
            .into_iter()
            .map(|entry| (entry.at, entry.text))
            .collect();
        assert_eq!(entries.len(), 3, "{entries:?}");
        assert_eq!(entries[0].0, "t4");
        assert!(entries[0].1.contains("source bj-1: forgotten"), "{entries:?}");
        assert!(
            entries[1].1.contains("source sh-1: eligible -> dead (no heartbeat)"),
            "{entries:?}"
        );
        assert_eq!(entries[2].0, "t1");
        assert!(entries[2].1.starts_with("source: 1 of 2 peers eligible"), "{entries:?}");
    }

    #[test]
    fn history_and_peer_lists_are_bounded() {
        let mut roster: Vec<Member> = (0..9).map(|n| member(&format!("p{n}"), "shanghai")).collect();
        let mut explanations = Explanations::default();
        for n in 0..9 {
            observe(&mut explanations, &roster, &n.to_string());
            for member in &mut roster {
                member.is_draining = !member.is_draining;
            }
        }
        let entries = explanations.latest();
        assert_eq!((entries.len(), entries[0].at.as_str()), (EXPLANATIONS_MAX, "8"));
        assert!(
            entries[0].text.ends_with("more") && entries[0].text.matches("->").count() == NAMED_MAX,
            "{}",
            entries[0].text
        );
    }
}
