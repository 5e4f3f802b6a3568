//! All peers and what they publish, at one moment, as this peer sees them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::core::ids::{JobId, JobName, NodeId};
use crate::core::job::spec::Task;
use crate::core::job::task_report::TaskBrief;
use crate::core::member::Roster;
use crate::gossip::Leaving;
use crate::gossip::membership::Membership;
use crate::gossip::view::PeerFacts;

/// The roster and the facts that go with it.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// Members, this peer first.
    pub roster: Arc<Roster>,
    /// What each of them publishes.
    pub facts: Arc<Vec<PeerFacts>>,
}

impl ClusterView {
    /// What gossip shows now.
    #[must_use]
    pub fn of(membership: &Membership) -> Self {
        Self {
            roster: membership.roster().borrow().clone(),
            facts: membership.facts().borrow().clone(),
        }
    }

    /// The peer is alive as far as gossip knows.
    #[must_use]
    pub fn is_live(&self, id: &NodeId) -> bool {
        self.facts.iter().any(|peer| peer.id == *id && peer.is_live())
    }

    /// Whether the peer has ended after an operator told it to leave or to drain.
    #[must_use]
    pub fn has_left_for_good(&self, id: &NodeId) -> bool {
        self.facts
            .iter()
            .any(|peer| peer.id == *id && peer.leaving == Some(Leaving::ForGood))
    }

    /// The number of known peers, this one included.
    #[must_use]
    pub fn live_count(&self) -> usize {
        self.facts.iter().filter(|peer| peer.is_live()).count()
    }

    /// What the sinks of all jobs publish, in one pass. Of two sinks of one job, that with the larger epoch counts.
    #[must_use]
    pub fn newest_briefs(&self) -> BTreeMap<JobId, TaskBrief> {
        let tasks = self.facts.iter().filter(|peer| peer.is_live()).flat_map(|peer| &peer.tasks);
        let mut newest = BTreeMap::<JobId, TaskBrief>::new();
        for task in tasks.filter(|task| task.kind == Task::Sink) {
            let Some(brief) = &task.brief else {
                continue;
            };
            let job = JobId {
                name: task.job.clone(),
                incarnation: brief.incarnation,
            };
            if newest.get(&job).is_none_or(|known| known.epoch < brief.epoch) {
                newest.insert(job, brief.clone());
            }
        }
        newest
    }

    /// Live peers that run a sink of this job, and what they publish of it.
    pub fn sinks<'a>(&'a self, job: &'a JobName) -> impl Iterator<Item = (&'a NodeId, TaskBrief)> {
        let live = self.facts.iter().filter(|peer| peer.is_live());
        live.flat_map(move |peer| {
            let tasks = peer
                .tasks
                .iter()
                .filter(move |task| task.job == *job && task.kind == Task::Sink);
            tasks.filter_map(move |task| Some((&peer.id, task.brief.clone()?)))
        })
    }
}
