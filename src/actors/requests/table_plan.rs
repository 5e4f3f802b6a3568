//! Lists the source tables that a job selects, for `peer plan`. The list is read by the peer that would run the source task.
//!
//! The request is read-only and has a timeout.

use std::time::Duration;

use peer_cluster::membership::member::name_of;
use peer_cluster::placement::{Candidates, database_peers};
use peer_mysql::stages::prerequisites;
use peer_replication::check::TablesPlan;
use peer_replication::check::overlap::JobTableInfo;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::NodeId;
use peer_replication::job::{JobSpec, Task};
use peer_replication::wire::Json;
use tokio::time::timeout;

use crate::actors::peer_context::PeerContext;
use crate::transport::message::{Request, Response};

/// Timeout for listing the tables through the source's peer. Below the 10 s command timeout.
const PLAN_TIMEOUT: Duration = Duration::from_secs(6);

/// Returns the tables that a job currently selects, as read by the highest-ranked peer for its source task.
pub(crate) async fn planned_tables(me: &PeerContext, spec: &JobSpec) -> TablesPlan {
    let roster = me.roster().borrow().clone();
    let peers = match database_peers(spec, Task::Source, &roster, Candidates::Eligible, &[]) {
        Ok(peers) => peers,
        Err(reason) => return unknown(spec, &reason),
    };
    let peer = &peers[0];
    let name = name_of(&roster, peer);
    match timeout(PLAN_TIMEOUT, ask(me, peer, spec)).await {
        Ok(Some(plan)) => plan,
        Ok(None) => unknown(spec, &format!("peer {name} did not answer")),
        Err(_) => unknown(
            spec,
            &format!("no answer through peer {name} within {} s", PLAN_TIMEOUT.as_secs()),
        ),
    }
}

/// Returns the tables that a job selects on its source. If the source cannot be queried, returns the tables that the job's spec
/// names explicitly.
pub(crate) async fn job_tables(me: &PeerContext, spec: &JobSpec) -> Vec<JobTableInfo> {
    let own = planned_tables(me, spec).await.own;
    if own.is_empty() { JobTableInfo::named(spec) } else { own }
}

async fn ask(me: &PeerContext, peer: &NodeId, spec: &JobSpec) -> Option<TablesPlan> {
    if me.is_self(peer) {
        return Some(prerequisites::plan_tables(me.connector(), spec).await);
    }
    let question = Request::PlanTables(Json::new(spec.clone()));
    match me.endpoint().request(me.address_of(peer)?, &question).await.ok()? {
        Response::TablesPlanned(plan) => Some(plan.into_inner()),
        _ => None,
    }
}

fn unknown(spec: &JobSpec, found: &str) -> TablesPlan {
    let source = &spec.source.endpoint;
    TablesPlan::unknown(vec![Diagnostic::new(
        ErrorCode::PlanTablesUnknown,
        format!("tables of source {}:{}", source.host, source.port),
        found,
        "the list of tables",
        "run the plan again when a peer can reach the source",
    )])
}
