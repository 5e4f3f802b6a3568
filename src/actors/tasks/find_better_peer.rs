//! Finds another peer that can reach both a job's target and a peer that may run the job's source task.
//!
//! If the sink's owner cannot reach any source peer, it asks the other peers (`find_better_peer`). Each of them tests both
//! connections and replies (`can_serve`). This module makes no decisions. `flow::sink::source_reachability` decides whether the
//! sink moves, and placement and the fence decide which peer takes over.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::actors::peer_context::PeerContext;
use crate::actors::targets;
use crate::core::job::spec::{JobSpec, Task};
use crate::core::member::name_of;
use crate::core::placement::ranking::{RankContext, rank, rank_with};
use crate::core::placement::reach::ServerLogin;
use crate::flow::sink::task::FindBetterPeer;
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// Maximum number of peers to ask, in order of rank.
const PEERS_TO_ASK_MAX: usize = 3;
/// Maximum number of source peers that each candidate tries to reach.
const SOURCES_MAX: usize = 3;
/// How long each candidate peer may take to connect. If it takes longer, its link is too slow to justify moving the sink there.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the owner waits for all answers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a function that asks other peers whether they could run the job with its current spec. The function yields the
/// highest-ranked peer that can.
pub(crate) fn find_better_peer(spec: watch::Receiver<Arc<JobSpec>>, me: &PeerContext) -> FindBetterPeer {
    let me = me.clone();
    Arc::new(move || {
        let me = me.clone();
        let spec = spec.borrow().clone();
        Box::pin(async move {
            // Do not move the sink as long as this peer can reach at least one source peer.
            if timeout(PROBE_TIMEOUT, reaches_source(&me, &spec)).await == Ok(true) {
                return None;
            }
            let roster = me.roster().borrow().clone();
            let question = &Request::CanServe {
                spec: Json::new((*spec).clone()),
            };
            let ranked = rank(&spec, Task::Sink, &roster).eligible;
            let others = ranked.into_iter().filter(|(id, _)| !me.is_self(id)).take(PEERS_TO_ASK_MAX);
            let questions = others.filter_map(|(id, _)| {
                let (me, address, name) = (&me, me.address_of(&id)?, name_of(&roster, &id));
                Some(async move {
                    let answer = timeout(RESPONSE_TIMEOUT, me.endpoint().request(address, question)).await;
                    matches!(answer, Ok(Ok(Response::Serves { is_able: true }))).then_some(name)
                })
            });
            join_all(questions).await.into_iter().flatten().next()
        })
    })
}

/// Returns whether this peer can reach both the job's target and a peer that is eligible for its source task.
pub(crate) async fn can_serve(me: &PeerContext, spec: &JobSpec) -> bool {
    let both = async { tokio::join!(reaches_target(spec), reaches_source(me, spec)) };
    timeout(PROBE_TIMEOUT, both).await == Ok((true, true))
}

async fn reaches_target(spec: &JobSpec) -> bool {
    targets::try_login(ServerLogin::from_sink(&spec.sink)).await.is_none()
}

async fn reaches_source(me: &PeerContext, spec: &JobSpec) -> bool {
    let roster = me.roster().borrow().clone();
    let now = RankContext {
        other: roster.iter().find(|member| member.is_self),
        ..RankContext::default()
    };
    let ranked = rank_with(spec, Task::Source, &roster, now).eligible;
    let tries = ranked.iter().take(SOURCES_MAX).map(|(id, _)| async move {
        // A source task on this same peer needs no network.
        me.is_self(id) || me.ping(id).await
    });
    let tries: FuturesUnordered<_> = tries.collect();
    // Return on the first success, because waiting for a dead peer would take the full timeout.
    tries.any(|is_reached| async move { is_reached }).await
}
