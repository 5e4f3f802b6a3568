//! The tables of a job, as the peer of its sink task has observed them.

use std::time::Duration;

use peer_cluster::health::table_list::{TableList, TableQuery, TableRow, table_state};
use peer_cluster::job_table::JobRecord;
use peer_cluster::membership::member::name_of;
use peer_flow::sink::ObservedTable;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::verify::{DatedVerdict, Verdict};
use peer_replication::wire::Json;
use peer_schema::sql::name::TableName;

use crate::actors::handle::PeerHandle;
use crate::actors::verify::findings;
use crate::transport::message::{Request, Response};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the peer that runs the job's sink, or ran it last.
///
/// # Errors
/// That peer does not respond, or has not run the job since it started.
pub(crate) async fn ask(peer: &PeerHandle, record: &JobRecord, query: TableQuery) -> Result<TableList, Diagnostic> {
    let job = &record.name;
    let unknown = |found: String| {
        let fix = format!("see `peer status {job}`, or list the job's tables with `peer plan {job}`");
        Diagnostic::new(ErrorCode::JobNotRunningHere, format!("tables of job {job}"), found, "", fix)
    };
    let Some(claim) = &record.claim else {
        return Err(unknown("the job has not started yet".to_owned()));
    };
    let owner = name_of(&peer.view().roster, &claim.owner);
    let list = if peer.me().is_self(&claim.owner) {
        local_tables(peer, job, &query)
    } else {
        let request = Request::ListTables {
            job: job.clone(),
            query: Json::new(query),
        };
        match peer.me().request(&claim.owner, &request, RESPONSE_TIMEOUT).await {
            Some(Response::TablesListed(list)) => list.into_inner(),
            _ => {
                return Err(unknown(format!(
                    "peer {owner}, which last ran the sink task, does not answer"
                )));
            }
        }
    };
    list.ok_or_else(|| unknown(format!("the job has not replicated any table since peer {owner} started")))
}

/// Returns `None` if this peer knows no table of the job.
pub(crate) fn local_tables(peer: &PeerHandle, job: &JobName, query: &TableQuery) -> Option<TableList> {
    let record = peer.record(job)?;
    let stats = peer.me().table_stats().get(&record.job_id())?;
    let phase = peer.view().summary(&record).phase;
    let continuous = peer.me().verify_feeds().get(&record.job_id()).and_then(|feed| feed.report());
    let changed = continuous.unwrap_or_default().changed;
    let findings = findings::current(peer, &record.job_id());
    let row = |(name, table): (TableName, ObservedTable)| {
        let source = name.to_string();
        let differs_now = changed.differing_tables.contains(&name).then(|| DatedVerdict {
            verdict: Verdict::Different,
            at: changed.compared_at.clone().unwrap_or_default(),
        });
        let known_difference = differs_now.or_else(|| findings.verdict_of(&source));
        TableRow {
            target: table.target.to_string(),
            state: table_state(phase, table.copy).to_owned(),
            contract: table.kind,
            changes: table.changes,
            last_verdict: known_difference.or_else(|| table.verdict.get().cloned()),
            is_incomplete: table.copy.is_some(),
            source,
        }
    };
    let rows: Vec<TableRow> = stats.tables().into_iter().map(row).collect();
    (!rows.is_empty() || phase.follows_source()).then(|| TableList::select(rows, query, stats.since_ms()))
}
