//! Collects the health of all peers for alerting, and reports this peer's own health.

use std::time::Duration;

use futures_util::future::join_all;
use peer_cluster::alert::{ClusterHealth, PeerHealth};
use peer_cluster::membership::member::Member;

use crate::actors::handle::PeerHandle;
use crate::transport::message::{Request, Response};

/// Timeout for a peer's health response. If it is too short, a busy peer is considered dead, so another peer also sends its alert
/// notifications. If it is too long, other peers are slow to take over the notifications of a dead peer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the peers that take part in alerting.
pub(crate) fn alerting_peers(roster: &[Member]) -> impl Iterator<Item = &Member> {
    roster.iter().filter(|member| member.is_live())
}

pub(crate) fn local_health(peer: &PeerHandle) -> PeerHealth {
    PeerHealth {
        wall_ms: peer.wall_ms(),
        binlog_left_ms: peer.reports().binlog_left_ms(),
        is_table_stale: peer.jobs().view().is_stale(),
        ..peer.health().borrow().clone()
    }
}

/// Returns whether this peer evaluates the alert rules. The evaluator is the live peer whose name sorts first. Peers whose last
/// job table write failed are skipped, unless that applies to all of them.
pub(crate) async fn is_evaluator(peer: &PeerHandle) -> bool {
    let view = peer.view();
    let mut members: Vec<_> = alerting_peers(&view.roster).collect();
    members.sort_by_key(|member| (&member.name, &member.id));
    for member in &members {
        if ask(peer, member).await.is_none_or(|(_, health, _)| !health.is_table_stale) {
            return member.is_self;
        }
    }
    members.first().is_some_and(|first| first.is_self)
}

/// Requests the health of all live peers concurrently.
pub(crate) async fn query_all(peer: &PeerHandle) -> ClusterHealth {
    let view = peer.view();
    let mut all = ClusterHealth::default();
    let questions: Vec<_> = alerting_peers(&view.roster).map(|member| ask(peer, member)).collect();
    let asked_ms = peer.wall_ms();
    for (name, health, answered_ms) in join_all(questions).await.into_iter().flatten() {
        all.add(name, health, (asked_ms, answered_ms));
    }
    all
}

/// Returns a peer's name, its health, and the time of the response. `None` if the peer did not respond.
async fn ask<'a>(peer: &PeerHandle, member: &'a Member) -> Option<(&'a str, PeerHealth, u64)> {
    let health = if member.is_self {
        local_health(peer)
    } else if let Response::Health(health) = peer.me().request(&member.id, &Request::Health, RESPONSE_TIMEOUT).await? {
        health.into_inner()
    } else {
        return None;
    };
    Some((&member.name, health, peer.wall_ms()))
}
