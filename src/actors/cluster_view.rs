//! A snapshot of all peers and the facts that they publish, as seen by this peer.

use std::sync::Arc;

use peer_cluster::health::{JobSummary, ObservedLags};
use peer_cluster::job_table::{JobRecord, TaskBrief};
use peer_cluster::membership::member::{Member, Roster};
use peer_replication::ids::{JobName, NodeId};
use peer_replication::job::Task;

use crate::gossip::Departure;
use crate::gossip::membership::Membership;
use crate::gossip::view::PeerFacts;

/// Maximum number of peers that are asked why a job has no owner. A higher limit collects the errors of more peers, but causes
/// more requests in a large cluster. The value is an estimate.
const PEERS_TO_ASK_MAX: usize = 32;

#[derive(Clone, Debug)]
pub struct ClusterView {
    /// Members, this peer first.
    pub roster: Arc<Roster>,
    pub facts: Arc<Vec<PeerFacts>>,
    pub observed_lags: Arc<ObservedLags>,
}

impl ClusterView {
    pub fn new(membership: &Membership) -> Self {
        Self {
            roster: membership.roster().borrow().clone(),
            facts: membership.facts().borrow().clone(),
            observed_lags: Arc::default(),
        }
    }

    pub fn is_live(&self, id: &NodeId) -> bool {
        self.facts.iter().any(|peer| peer.id == *id && peer.is_live())
    }

    /// Returns whether the peer has shut down after an operator asked it to leave or to drain.
    pub fn has_left_permanently(&self, id: &NodeId) -> bool {
        self.facts
            .iter()
            .any(|peer| peer.id == *id && peer.leaving == Some(Departure::Permanent))
    }

    /// Returns the members that run or may return, including those that were stopped by a signal or for a restart.
    pub fn remaining_members(&self) -> impl Iterator<Item = &Member> {
        self.roster.iter().filter(|member| !self.has_left_permanently(&member.id))
    }

    /// Returns the number of live peers, including this one.
    pub fn live_count(&self) -> usize {
        self.facts.iter().filter(|peer| peer.is_live()).count()
    }

    /// Summarizes a job from the job table and gossip, without contacting its owner.
    pub fn summary<'a>(&'a self, record: &'a JobRecord) -> JobSummary<'a> {
        JobSummary::new(record, &self.roster, self.sinks(&record.name).map(|(_, brief)| brief)).with_observed(&self.observed_lags)
    }

    /// Returns the peers to ask about a job. This is normally the job's owner. If there is no owner, all live peers are asked,
    /// because any of them may have tried to run the job.
    pub fn reporters(&self, job: &JobSummary<'_>) -> Vec<NodeId> {
        match job.claim {
            Some(claim) => vec![claim.owner.clone()],
            None => {
                let live = self.facts.iter().filter(|peer| peer.is_live());
                live.map(|peer| peer.id.clone()).take(PEERS_TO_ASK_MAX).collect()
            }
        }
    }

    /// Returns the live peers that run a sink of this job, each with the status summary (brief) that it publishes.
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
