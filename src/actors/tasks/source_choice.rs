//! Chooses the peer for a job's source task, using placement's ranking of the current roster.
//!
//! The sink flow receives this logic as closures. The sink's owner decides without consulting other peers.

use std::sync::Arc;

use itertools::Itertools;
use peer_cluster::job_table::JobRecord;
use peer_cluster::membership::member::{Roster, find};
use peer_cluster::placement::ranking::{Outcome, RankContext, rank_with};
use peer_replication::ids::NodeId;
use peer_replication::job::{JobSpec, Task, source_endpoint};
use tokio::sync::watch;

use crate::actors::job_table::table::JobTable;
use crate::actors::job_table::view::TableView;
use crate::actors::sink::args::{ChooseSource, SourceMonitor, SourcePeer};

/// Returns a function that chooses the highest-ranked eligible peer for the job's current spec. Peers in its `avoid` argument
/// rank last.
pub(crate) fn source_chooser(
    spec: watch::Receiver<Arc<JobSpec>>,
    roster: watch::Receiver<Arc<Roster>>,
    jobs: JobTable,
) -> ChooseSource {
    Arc::new(move |avoid: &[NodeId]| {
        let spec = spec.borrow().clone();
        let roster = roster.borrow().clone();
        // `other` is the peer that runs the job's sink. That is this peer, because only the sink's owner chooses a source.
        let now = RankContext {
            avoid,
            other: roster.iter().find(|member| member.is_self),
            readers: &readers(&spec, &jobs.view()),
            ..RankContext::default()
        };
        let ranking = rank_with(&spec, Task::Source, &roster, now);
        let chosen = ranking.eligible.iter().find_map(|(id, _)| {
            let member = find(&roster, id)?;
            let addr = member.peer_addr.parse().ok()?;
            Some(SourcePeer {
                id: id.clone(),
                name: member.name.clone(),
                generation: member.generation,
                addr,
            })
        });
        chosen.ok_or_else(|| ranking.unplaced_reason(Task::Source))
    })
}

/// Returns the peers that read the job's source for other jobs with the same connection settings.
fn readers(spec: &JobSpec, table: &TableView) -> Vec<NodeId> {
    let reader = |record: &Arc<JobRecord>| {
        let claim = record.claim.as_ref().filter(|claim| !claim.is_released)?;
        let (_, newest) = record.newest_spec()?;
        let is_same = record.name != spec.name
            && record.holds.is_empty()
            && source_endpoint(&newest.spec).as_ref() == Some(&spec.source.endpoint);
        claim.source.clone().filter(|_| is_same)
    };
    table.records().filter_map(reader).unique().collect()
}

/// Returns a function that monitors the chosen source peer. Its future completes when the source task should move, because that
/// peer is draining or no longer meets the constraints. The task moves only if `choose` offers an alternative.
pub(crate) fn source_monitor(
    choose: ChooseSource,
    spec: watch::Receiver<Arc<JobSpec>>,
    roster: watch::Receiver<Arc<Roster>>,
) -> SourceMonitor {
    Arc::new(move |source: NodeId| {
        let choose = choose.clone();
        let mut spec = spec.clone();
        let mut roster = roster.clone();
        Box::pin(async move {
            loop {
                let had_better_go = should_move(&spec.borrow_and_update(), &roster.borrow_and_update(), &source);
                if had_better_go && choose(&[]).is_ok() {
                    return;
                }
                let changed = tokio::select! {
                    changed = roster.changed() => changed,
                    changed = spec.changed() => changed,
                };
                if changed.is_err() {
                    // Gossip or the sink task has shut down, so there is no longer any reason to move the source task.
                    return std::future::pending().await;
                }
            }
        })
    })
}

fn should_move(spec: &JobSpec, roster: &Roster, source: &NodeId) -> bool {
    let now = RankContext {
        running: Some(source),
        other: roster.iter().find(|member| member.is_self),
        ..RankContext::default()
    };
    let verdicts = rank_with(spec, Task::Source, roster, now).verdicts;
    let mut own = verdicts.iter().filter(|verdict| verdict.peer == *source);
    own.any(|verdict| matches!(verdict.verdict, Outcome::Draining | Outcome::Excluded))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use futures_util::FutureExt;
    use peer_cluster::fixtures::member;
    use peer_cluster::membership::member::Member;
    use peer_replication::fixtures::spec;
    use peer_replication::ids::Generation;

    use super::*;

    fn text(datacenters: &[&str]) -> Arc<JobSpec> {
        let datacenters = datacenters.iter().map(|name| (*name).to_owned()).collect();
        Arc::new(JobSpec {
            datacenters,
            ..spec("orders")
        })
    }

    fn roster(is_draining: bool) -> Arc<Roster> {
        Arc::new(vec![Member {
            is_draining,
            ..member("a", "shanghai")
        }])
    }

    fn choose(is_anybody: bool) -> ChooseSource {
        Arc::new(move |_| {
            let peer = SourcePeer {
                id: NodeId("b".into()),
                name: "b".into(),
                generation: Generation(1),
                addr: SocketAddr::from(([127, 0, 0, 1], 1)),
            };
            is_anybody.then_some(peer).ok_or_else(|| "nobody".into())
        })
    }

    #[tokio::test]
    async fn source_moves_off_draining_peer() {
        let (sender, seen) = watch::channel(roster(false));
        let (_text, known) = watch::channel(text(&[]));
        let mut leaves = source_monitor(choose(true), known, seen)(NodeId("id-a".into()));
        assert_eq!((&mut leaves).now_or_never(), None, "it works and may stay");
        sender.send_replace(roster(true));
        assert_eq!(leaves.now_or_never(), Some(()));
    }

    #[tokio::test]
    async fn source_stays_on_last_eligible_peer() {
        let (_sender, seen) = watch::channel(roster(true));
        let (_text, known) = watch::channel(text(&[]));
        assert_eq!(
            source_monitor(choose(false), known, seen)(NodeId("id-a".into())).now_or_never(),
            None
        );
    }

    #[tokio::test]
    async fn source_moves_only_if_edit_excludes_its_peer() {
        let (_sender, seen) = watch::channel(roster(false));
        let (edits, known) = watch::channel(text(&["shanghai"]));
        let mut leaves = source_monitor(choose(true), known, seen)(NodeId("id-a".into()));
        assert_eq!((&mut leaves).now_or_never(), None);
        edits.send_replace(text(&["shanghai", "beijing"]));
        assert_eq!((&mut leaves).now_or_never(), None, "it may still run there");
        edits.send_replace(text(&["beijing"]));
        assert_eq!(leaves.now_or_never(), Some(()));
    }
}
