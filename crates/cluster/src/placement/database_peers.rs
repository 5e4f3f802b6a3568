//! Which peers to ask for something that needs a login to one of a job's databases.
//!
//! Used by `peer plan`, `peer check`, `peer verify`, cutovers and the commands that read a target. A job's placement rules say
//! which peers are meant to reach a database. Whether a login succeeds is known only when a peer has tried it.
//! `peer check` also has live peers try it, and `check::cluster::inspector` chooses among those that succeeded.

use peer_replication::ids::NodeId;
use peer_replication::job::{JobSpec, Task};

use crate::membership::member::Member;
use crate::placement::ranking::{Outcome, rank};
use crate::placement::summary::JobRankings;

/// Maximum number of peers that are asked about one database. A higher limit covers more of a large cluster, but causes more
/// logins.
pub const PEERS_TO_ASK_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Candidates {
    /// The peers that could start the task now, in the order in which placement would choose them.
    Eligible,
    /// All live peers that the job does not exclude, even if they are full, draining or cut off from the other task.
    NotExcluded,
}

/// Returns the peers to ask about the database of a job's task, best first. Those in `preferred` come first if they are
/// candidates.
///
/// # Errors
/// There is no candidate. The text gives each peer's reason.
pub fn database_peers(
    spec: &JobSpec,
    task: Task,
    roster: &[Member],
    candidates: Candidates,
    preferred: &[NodeId],
) -> Result<Vec<NodeId>, String> {
    let ranking = match (candidates, task) {
        // The source's peer must also suit the peer that would run the sink.
        (Candidates::Eligible, Task::Source) => JobRankings::new(spec, roster, None, None).source,
        (Candidates::Eligible, Task::Sink) => rank(spec, task, roster),
        (Candidates::NotExcluded, _) => {
            // A ranking does not test the rules on a draining peer.
            let mut roster = roster.to_vec();
            for member in &mut roster {
                member.is_draining = false;
            }
            rank(spec, task, &roster)
        }
    };
    let mut peers: Vec<NodeId> = match candidates {
        Candidates::Eligible => ranking.eligible.iter().map(|(peer, _)| peer.clone()).collect(),
        Candidates::NotExcluded => {
            let verdicts = ranking.verdicts.iter();
            let suitable = verdicts.filter(|one| !matches!(one.verdict, Outcome::Dead | Outcome::Excluded));
            suitable.map(|one| one.peer.clone()).collect()
        }
    };
    if peers.is_empty() {
        return Err(ranking.unplaced_reason(task));
    }
    peers.sort_by_key(|peer| !preferred.contains(peer));
    peers.truncate(PEERS_TO_ASK_MAX);
    Ok(peers)
}

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::spec;

    use super::*;
    use crate::fixtures::member;
    use crate::membership::member::MemberState;

    fn peers(roster: &[Member], candidates: Candidates, preferred: &[NodeId]) -> Result<Vec<NodeId>, String> {
        database_peers(&spec("orders"), Task::Source, roster, candidates, preferred)
    }

    fn local_peers(count: usize) -> Vec<Member> {
        (0..count).map(|at| member(&format!("p{at}"), "shanghai")).collect()
    }

    #[test]
    fn eligible_peers_are_in_placement_order() {
        let roster = local_peers(5);
        let placed = JobRankings::new(&spec("orders"), &roster, None, None);
        for (task, ranking) in [(Task::Source, placed.source), (Task::Sink, placed.sink)] {
            let expected: Vec<NodeId> = ranking.eligible.into_iter().map(|(peer, _)| peer).collect();
            let actual = database_peers(&spec("orders"), task, &roster, Candidates::Eligible, &[]);
            assert_eq!(actual.unwrap_or_default(), expected);
        }
    }

    #[test]
    fn full_and_draining_peers_are_not_excluded() {
        let mut roster = local_peers(3);
        roster[0].tasks.sink = roster[0].capacity;
        roster[1].is_draining = true;
        let all: Vec<NodeId> = roster.iter().map(|member| member.id.clone()).collect();
        assert_eq!(peers(&roster, Candidates::Eligible, &[]).unwrap(), all[2..]);
        assert_eq!(peers(&roster, Candidates::NotExcluded, &[]).unwrap(), all);
    }

    #[test]
    fn dead_and_excluded_peers_are_not_asked_even_if_preferred() {
        let mut roster = vec![member("dead", "shanghai"), member("far", "paris")];
        roster[0].state = MemberState::Dead;
        roster[1].is_draining = true;
        let preferred = [roster[0].id.clone(), roster[1].id.clone()];
        for candidates in [Candidates::Eligible, Candidates::NotExcluded] {
            let reason = peers(&roster, candidates, &preferred).unwrap_err();
            assert!(reason.contains("cannot reach dead"), "{reason}");
        }
    }

    #[test]
    fn preferred_peer_is_first_in_a_cluster_of_any_size() {
        let roster = local_peers(PEERS_TO_ASK_MAX + 4);
        for candidates in [Candidates::Eligible, Candidates::NotExcluded] {
            for member in &roster {
                let asked = peers(&roster, candidates, std::slice::from_ref(&member.id)).unwrap();
                assert_eq!((&asked[0], asked.len()), (&member.id, PEERS_TO_ASK_MAX));
            }
        }
    }
}
