//! Comparisons of a job's source and target. They run on the sink's peer, and can be requested through any peer.
//!
//! The report is saved on the target every few seconds, so that a comparison can resume after the job or the command is
//! restarted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use peer_cluster::cutover::Cutover;
use peer_cluster::job_table::{HoldKind, JobRecord};
use peer_cluster::membership::member::require_link;
use peer_cluster::placement::{Candidates, database_peers};
use peer_flow::error::FlowError;
use peer_flow::sink::Applied;
use peer_flow::timer::ticker;
use peer_mysql::connector::credentials;
use peer_mysql::cutover::rejoin::omit_new_columns;
use peer_mysql::error::Error;
use peer_mysql::preflight::add_omitted_tables;
use peer_mysql::sink::refresh_contracts;
use peer_mysql::source::binlog::positions;
use peer_mysql::source::{session, tables};
use peer_mysql::topology::{self, ServerSet};
use peer_mysql::verify::comparison::{self, AwaitCopy, GetApplied, IsRecopied, QuerySource, VerifyArgs};
use peer_mysql::verify::export;
use peer_replication::contract::{SurplusRows, skipped_writes, surplus_rows};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::ids::{JobId, JobName, NodeId};
use peer_replication::job::database::{DatabaseSpec, address};
use peer_replication::job::{JobSpec, SinkStatus, Task};
use peer_replication::stream::CopyRow;
use peer_replication::topology::Purpose;
use peer_replication::verify::DigestedTable;
use peer_replication::verify::{
    ExtraRows, NAMED, ROWS_MAX, Repair, RowsRequest, RowsResponse, TableResult, VerifyReport, VerifyRequest, query_timeout,
};
use peer_replication::wire::Json;
use peer_schema::sql::name::TableName;
use peer_schema::table::{SourceTable, TableSchema};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::actors::handle::PeerHandle;
use crate::actors::verify::target::ComparedTarget;
use crate::actors::verify::verifications::POLL_INTERVAL;
use crate::actors::verify::{findings, repair, topics};
use crate::transport::message::{Request, Response};

/// Timeout for the response from the sink's peer. Below the 10 s command timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// Interval at which the report is saved on the target. It bounds the work that is repeated after an interruption.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// How long to wait for a job to have a running sink. It is longer than another peer needs to take over the job.
pub(crate) const SINK_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) const NOT_HERE: FlowError =
    FlowError::Ended("both sides were being compared, because the job no longer runs on this peer");

/// Starts a comparison, or returns the report of the running or most recent comparison. The request is forwarded to the peer
/// that runs the job's sink.
///
/// # Errors
/// No peer runs the job's sink, or that peer rejects the request.
pub(crate) async fn ask(
    peer: &PeerHandle,
    record: &JobRecord,
    order: Option<VerifyRequest>,
) -> Result<Option<VerifyReport>, Diagnostic> {
    let claim = record.claim.as_ref().filter(|claim| !claim.is_released);
    if claim.is_none() && order.is_none() && finished_owner(peer, record).is_none_or(|_| record.holds.is_empty()) {
        // The job has no owner, but any peer can read the last report, because it is stored on the target.
        return handle_locally(peer, record, order).await;
    }
    let owner = if is_at_rest(record, order.as_ref()) {
        finished_owner(peer, record)
    } else {
        claim.map(|claim| claim.owner.clone())
    };
    let owner = &owner.ok_or_else(|| not_running(&record.name))?;
    if peer.me().is_self(owner) {
        return handle_locally(peer, record, order).await;
    }
    let question = Request::Verify {
        job: record.name.clone(),
        order: Json::new(order),
    };
    require_link(&peer.view().roster, owner)?;
    let address = peer.me().address_of(owner).ok_or_else(|| not_running(&record.name))?;
    match timeout(RESPONSE_TIMEOUT, peer.me().endpoint().request(address, &question)).await {
        Ok(Ok(Response::Verified(report))) => Ok(report.into_inner()),
        Ok(Ok(Response::Refused(fault))) => Err(fault.into_inner()),
        _ => Err(not_running(&record.name)),
    }
}

/// Runs a comparison to its end, continuing even if the sink moves to another peer.
///
/// # Errors
/// The job has had no sink for `SINK_TIMEOUT`.
pub(crate) async fn complete(peer: &PeerHandle, job: &JobName, request: VerifyRequest) -> Result<VerifyReport, Diagnostic> {
    let mut order = Some(request.clone());
    let mut seen_at = Instant::now();
    loop {
        let record = peer.record(job).unwrap_or_default();
        match ask(peer, &record, order.take()).await {
            Ok(Some(report)) if report.order != request => order = Some(request.clone()),
            Ok(Some(report)) if report.is_done || report.reason.is_some() && !report.has_lost_sink => return Ok(report),
            Ok(Some(report)) if report.reason.is_none() => {
                peer.verifications().await_progress(&record.job_id()).await;
                seen_at = Instant::now();
                continue;
            }
            Err(fault) if seen_at.elapsed() > SINK_TIMEOUT => return Err(fault),
            _ => order = Some(request.clone()),
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(crate) async fn answer(peer: &PeerHandle, job: &JobName, order: Option<VerifyRequest>) -> Result<Response, Diagnostic> {
    let record = peer.record(job).ok_or_else(|| not_running(job))?;
    let report = Json::new(handle_locally(peer, &record, order).await?);
    Ok(Response::Verified(report))
}

/// Handles another peer's request for source rows or their digests.
///
/// # Errors
/// This machine's secret does not permit the request.
pub(crate) async fn digest_rows(
    peer: &PeerHandle,
    spec: &JobSpec,
    server: &(String, u16),
    table: &DigestedTable,
    rows: &RowsRequest,
) -> Result<Response, Diagnostic> {
    Ok(match answer_query(peer, spec, server, table, rows).await {
        Ok(answer) => Response::RowsDigested(Json::new(answer)),
        Err(error) if error.code() == ErrorCode::SecretUseForbidden => return Err(error.diagnostic()),
        Err(error) => Response::Examined(Json::new(Some(error.report(peer.now_rfc3339())))),
    })
}

async fn answer_query(
    peer: &PeerHandle,
    spec: &JobSpec,
    server: &(String, u16),
    table: &DigestedTable,
    rows: &RowsRequest,
) -> Result<RowsResponse, FlowError> {
    let mut answer = read_source(peer, spec, server, table, rows).await?;
    topics::digest_answer(spec, &table.table, rows, &mut answer)?;
    Ok(answer)
}

async fn read_source(
    peer: &PeerHandle,
    spec: &JobSpec,
    server: &(String, u16),
    table: &DigestedTable,
    rows: &RowsRequest,
) -> Result<RowsResponse, Error> {
    let connector = peer.me().connector();
    credentials::permit(connector, spec, Task::Source)?;
    let server = if !spec.source.standbys.is_empty() && is_held(peer, spec) {
        ServerSet::source(connector, &spec.source).choose().await?
    } else {
        connector.database(&spec.database(Task::Source).at(server))
    };
    if !matches!(rows, RowsRequest::TableNames | RowsRequest::Definitions) {
        credentials::permit_schemas(&server, [table.table.name.schema.as_str()])?;
        let policy = credentials::source_policy(peer.me().connector(), spec)?;
        let digesters = peer.verifications().digesters();
        digesters.require_clearance(&server, &policy, &table.table, rows).await?;
        return digesters.answer(&server, table, rows).await;
    }
    let mut session = session::connect(&server).await?;
    topology::require(&mut session, &Purpose::Read).await?;
    let mut answer = RowsResponse::default();
    if *rows == RowsRequest::Definitions {
        answer.definitions = tables::resolved(&mut session, spec).await?;
    } else {
        let chosen = tables::chosen(&mut session, spec).await?.map_err(tables::first)?;
        answer.tables = chosen.into_iter().map(|table| table.name).collect();
        add_omitted_tables(&mut session, spec, &mut answer).await?;
    }
    answer.executed = positions::executed_in_every_form(&mut session).await?;
    session.close().await;
    Ok(answer)
}

/// Returns the tables as a resynchronization would find them on a target that has lost the job's progress.
async fn unrecorded_tables(peer: &PeerHandle, spec: &JobSpec) -> Result<Vec<SourceTable>, Diagnostic> {
    let no_table = Arc::new(SourceTable::from(TableSchema::new(TableName::new("", ""), Vec::new(), 0)));
    let answer = query_source(peer, spec)(no_table.into(), RowsRequest::Definitions).await;
    let fault = |error: FlowError| error.diagnostic();
    let mut tables = answer.map_err(fault)?.definitions;
    if let Some(sink) = spec.sink.as_mysql() {
        for table in &mut tables {
            table.set_contract(sink.role(), sink.history_of_existing_rows());
        }
    }
    Ok(tables)
}

async fn handle_locally(
    peer: &PeerHandle,
    record: &JobRecord,
    order: Option<VerifyRequest>,
) -> Result<Option<VerifyReport>, Diagnostic> {
    let job = record.job_id();
    let spec = spec_of(record)?;
    credentials::permit(peer.me().connector(), &spec, Task::Sink).map_err(|error| error.diagnostic())?;
    match order {
        Some(order) if order.fetch => {
            let report = latest_report(peer, &job, &spec).await?;
            let exported = peer.verifications().take_exported(&job, order.export).unwrap_or_default();
            Ok(report.map(|report| VerifyReport { exported, ..report }))
        }
        Some(order) => start(peer, job, &spec, order).await.map(Some),
        None => latest_report(peer, &job, &spec).await,
    }
}

async fn latest_report(peer: &PeerHandle, job: &JobId, spec: &JobSpec) -> Result<Option<VerifyReport>, Diagnostic> {
    if let Some(report) = peer.verifications().latest(job) {
        return Ok(Some(report));
    }
    let stored = ComparedTarget::new(peer, spec).read_report(job).await;
    Ok(stored.map_err(|error| error.diagnostic())?.map(interrupted))
}

async fn start(peer: &PeerHandle, job: JobId, spec: &JobSpec, order: VerifyRequest) -> Result<VerifyReport, Diagnostic> {
    let _starting = peer.verifications().lock_start().await;
    let running = peer.verifications().running_comparison(&job);
    if let Some((report, stop)) = running {
        if order.stop {
            stop.cancel();
        } else if report.order != order {
            return Err(already_running(&job.name));
        }
        return Ok(report);
    }
    if order.stop {
        return Err(not_running(&job.name));
    }
    if order.one_of > 1 {
        // A topic must be read whole in any case.
        spec.require_mysql("`--sample`")?;
    }
    let target = ComparedTarget::new(peer, spec);
    let (mut tables, mut copy) = target.tables(&job).await.map_err(|error| error.diagnostic())?;
    let overlaps_copy = order.copy_run.is_some() && !copy.iter().all(CopyRow::is_complete);
    for row in copy.iter_mut().filter(|_| overlaps_copy) {
        (row.is_done, row.lacks_indexes) = (true, false);
    }
    let is_finished = peer.record(&job.name).is_some_and(|record| is_at_rest(&record, Some(&order)));
    if !is_comparable(peer, &job.name, &order).await {
        return Err(not_running(&job.name));
    }
    if spec.scope().has_masks() && peer.record(&job.name).is_some_and(|record| may_miss_moved_masks(&record)) {
        return Err(Diagnostic::new(
            ErrorCode::VerifyUnavailable,
            format!("job {}", job.name),
            "a job with masks that has yet to follow where the source has moved the masked values",
            "a job that is running, or that has stopped for a reason other than its masks",
            "repeat the command when the job is running",
        ));
    }
    if tables.is_empty() && is_finished {
        tables = unrecorded_tables(peer, spec).await?;
        if peer.record(&job.name).is_some_and(|record| Cutover::awaits_rejoin(&record)) {
            let narrowing = omit_new_columns(peer.me().connector(), spec, &mut tables);
            narrowing.await.map_err(|error| error.diagnostic())?;
        }
    }
    if tables.is_empty() {
        let found = "the target has no record of the job's tables".into();
        let fix = format!(
            "check the names in `peer show {}`, or wait until the job has started",
            job.name
        )
        .into();
        return Err(Diagnostic {
            found,
            fix,
            ..not_running(&job.name)
        });
    }
    if is_finished && order.repair == Repair::Apply {
        let fix = Action::job_command("resync", &[]).for_job(&job.name);
        return Err(Diagnostic::new(
            ErrorCode::VerifyUnavailable,
            format!("repair of job {}", job.name),
            "the job has finished its copy or has stopped, and no longer owns the target",
            "a running job",
            fix,
        ));
    }
    credentials::permit(peer.me().connector(), spec, Task::Sink).map_err(|error| error.diagnostic())?;
    let before = target.read_report(&job).await.map_err(|error| error.diagnostic())?;
    let (tables, report) = begin(peer, &job, spec, tables, &copy, order, before).await?;
    let (sender, receiver) = watch::channel(report.clone());
    let stop = CancellationToken::new();
    let (export_writer, export_reader) = report.order.export.map(|_| export::channel()).unzip();
    peer.verifications()
        .insert(job.clone(), receiver, stop.clone(), export_reader);
    let query_source = query_source(peer, spec);
    let args = VerifyArgs {
        small_tables: small_tables(&tables, &copy, &report),
        tables,
        target: peer.me().connector().database(spec.database(Task::Sink)),
        digesters: peer.verifications().digesters(),
        query_source,
        applied: if is_finished {
            let (_, at_rest) = watch::channel(Applied {
                is_final: true,
                ..Applied::default()
            });
            Arc::new(move || Some(at_rest.clone()))
        } else {
            applied(peer, &job)
        },
        is_copied_again: recopy_detector(&target, &job, copy),
        await_copy: overlaps_copy.then(|| await_copy(peer, &job)),
        report: sender.clone(),
        export: export_writer,
    };
    info!(job = %job, tables = report.tables.len(), "comparison started");
    // The differences of a job that does not run include the changes that it has yet to apply.
    let is_preview = is_finished && report.order.repair == Repair::Dry;
    let peer = peer.clone();
    tokio::spawn(async move {
        let ended = sender.subscribe();
        if run(peer.clone(), &job, args, target, sender, stop, is_preview).await {
            // The report is saved on the target and later requests read it from there, so drop the copy in memory.
            peer.verifications().remove(&ended);
        }
    });
    Ok(report)
}

/// Returns a function that queries the source through a peer, which may be this one. The function uses the first peer that is
/// eligible for the source task and can log in.
pub(super) fn query_source(peer: &PeerHandle, spec: &JobSpec) -> QuerySource {
    let peer = peer.clone();
    let spec = Arc::new(spec.clone());
    Arc::new(move |table, rows| {
        let peer = peer.clone();
        let spec = Arc::clone(&spec);
        Box::pin(async move {
            let server = streamed_server(&peer, &spec).await.ok_or(FlowError::Ended(
                "both sides were being compared, because the job is switching to another source server",
            ))?;
            let mut outcome = Err(FlowError::Ended(
                "both sides were being compared, because no peer may run the source task",
            ));
            let last = peer
                .record(&spec.name)
                .and_then(|record| record.claim.as_ref()?.source.clone());
            let sources = database_peers(
                &spec,
                Task::Source,
                &peer.view().roster,
                Candidates::Eligible,
                last.as_slice(),
            );
            for source in sources.unwrap_or_default() {
                outcome = query_peer(&peer, &source, &spec, (server.host.clone(), server.port), &table, &rows).await;
                if !outcome
                    .as_ref()
                    .is_err_and(|error| error.disposition().may_succeed_elsewhere())
                {
                    break;
                }
            }
            outcome
        })
    })
}

async fn query_peer(
    peer: &PeerHandle,
    source: &NodeId,
    spec: &JobSpec,
    server: (String, u16),
    table: &DigestedTable,
    rows: &RowsRequest,
) -> Result<RowsResponse, FlowError> {
    let me = peer.me();
    if me.is_self(source) {
        return answer_query(peer, spec, &server, table, rows).await;
    }
    let question = Request::DigestRows {
        job: spec.name.clone(),
        server,
        table: Json::new(table.clone()),
        rows: Json::new(rows.clone()),
    };
    let gone = || FlowError::Ended("both sides were being compared, because the peer that runs the source task is gone");
    let address = me.address_of(source).ok_or_else(gone)?;
    let limit = query_timeout(&table.table);
    let answered = timeout(limit, me.endpoint().request(address, &question)).await;
    match answered.map_err(|_| FlowError::Silent { limit })?? {
        Response::RowsDigested(answer) => Ok(answer.into_inner()),
        Response::Examined(report) => Err(report
            .into_inner()
            .map_or_else(gone, |report| FlowError::Reported(Box::new(report)))),
        Response::Refused(fault) => Err(fault.into_inner().into()),
        _ => Err(gone()),
    }
}

/// Returns whether the job was a one-time copy, without streaming, and has completed.
fn is_finished(record: &JobRecord) -> bool {
    record.holds.values().any(|hold| hold.kind == HoldKind::Done)
}

/// Returns the peer that verifies a finished copy: the job's last owner, or else the highest-ranked peer for its sink.
fn finished_owner(peer: &PeerHandle, record: &JobRecord) -> Option<NodeId> {
    let view = peer.view();
    let best = || {
        let peers = database_peers(&record.job_spec()?, Task::Sink, &view.roster, Candidates::Eligible, &[]);
        peers.ok()?.into_iter().next()
    };
    let last = record.claim.as_ref().map(|claim| claim.owner.clone());
    last.filter(|owner| view.is_live(owner)).or_else(best)
}

/// Whether the comparison reads both sides as they are, without waiting for the job. A job that does not run is compared only to
/// preview a repair, because the changes that it has yet to apply show as differences. `order` is `None` if only the report is read.
fn is_at_rest(record: &JobRecord, order: Option<&VerifyRequest>) -> bool {
    is_finished(record) || !record.holds.is_empty() && order.is_none_or(|order| order.repair == Repair::Dry)
}

/// Whether a job that does not run can still read its backlog, or has stopped at a statement that affects a mask. After any other stop,
/// a preview reads no more than the resynchronization that it precedes.
fn may_miss_moved_masks(record: &JobRecord) -> bool {
    let mut causes = record
        .holds
        .values()
        .filter_map(|hold| Some(hold.cause.as_ref()?.error.code()));
    !record.holds.is_empty() && causes.all(|code| code == ErrorCode::MaskAtRisk)
}

async fn is_comparable(peer: &PeerHandle, job: &JobName, order: &VerifyRequest) -> bool {
    peer.record(job).is_some_and(|record| is_at_rest(&record, Some(order))) || sink_status(peer, job).await.is_some()
}

/// Compares the tables, and then lists the missing tables: those that the job selects on the source but has not created on the
/// target.
pub(super) async fn compare_all(args: VerifyArgs, target: &ComparedTarget, job: &JobId) -> Result<(), FlowError> {
    let query_source = args.query_source.clone();
    let applied = args.applied.clone();
    let report = args.report.clone();
    let compared = args.tables.clone();
    // Only the stream notices a statement that has moved masked values to a name without a mask.
    if let Some(first) = compared.first().filter(|_| args.await_copy.is_none())
        && target.scope(job).await?.is_some_and(|scope| scope.has_masks())
    {
        let now = query_source(Arc::clone(first).into(), RowsRequest::TableNames).await?;
        comparison::await_applied(&applied, &now.executed).await?;
    }
    target.compare(job, args).await?;
    let Some(first) = compared.first().cloned().filter(|_| report.borrow().order.tables.is_empty()) else {
        return Ok(());
    };
    let unknown = async |selected: Vec<TableName>| {
        let stored = target.tables(job).await?.0;
        let known = stored.iter().chain(compared.iter().map(AsRef::as_ref));
        let known: BTreeSet<_> = known.map(|table| &table.name).collect();
        Ok::<_, FlowError>(selected.into_iter().filter(|name| !known.contains(name)).collect::<Vec<_>>())
    };
    let selected = query_source(first.into(), RowsRequest::TableNames).await?;
    let mut missing = unknown(selected.tables).await?;
    if !missing.is_empty() {
        comparison::await_applied(&applied, &selected.executed).await?;
        missing = unknown(missing).await?;
    }
    let skipped = unknown(selected.working_tables).await?;
    report.send_modify(|report| {
        report.skipped_tables = skipped.iter().take(NAMED).map(ToString::to_string).collect();
        report
            .tables
            .extend(selected.unlisted.into_iter().map(|(name, reason)| TableResult {
                source: name.clone(),
                target: name,
                failure: Some(reason.into()),
                is_done: true,
                ..TableResult::default()
            }));
        report.tables.extend(missing.iter().map(|name| TableResult {
            source: name.to_string(),
            target: name.to_string(),
            definition_differences: vec!["the job selects the table, but has not created it on the target".to_owned()],
            is_done: true,
            ..TableResult::default()
        }));
    });
    Ok(())
}

/// A job with a hold streams from no server, so the peer that reads the source chooses one.
fn is_held(peer: &PeerHandle, spec: &JobSpec) -> bool {
    peer.record(&spec.name).is_some_and(|record| !record.holds.is_empty())
}

/// Returns the server in `hosts` that the job currently streams from, or `None` if there is none. The comparison must read from
/// that server, because the others may be further behind than the target.
async fn streamed_server(peer: &PeerHandle, spec: &JobSpec) -> Option<DatabaseSpec> {
    if spec.source.standbys.is_empty() || is_held(peer, spec) {
        return Some(spec.source.endpoint.clone());
    }
    let sink = sink_status(peer, &spec.name).await.filter(|sink| sink.reason.is_none())?;
    let read = peer.reports().ask(&spec.name, &sink.source?).await?.source?.server?;
    spec.source.servers().into_iter().find(|server| address(server) == read)
}

/// Returns the job's tables in comparison order, and the initial report for a new or resumed comparison.
pub(super) async fn begin(
    peer: &PeerHandle,
    job: &JobId,
    spec: &JobSpec,
    tables: Vec<SourceTable>,
    copy: &[CopyRow],
    order: VerifyRequest,
    before: Option<VerifyReport>,
) -> Result<(Vec<Arc<SourceTable>>, VerifyReport), Diagnostic> {
    if let Some(unknown) = order
        .tables
        .iter()
        .find(|name| !tables.iter().any(|table| table.name == **name))
    {
        return Err(Diagnostic::new(
            ErrorCode::UnknownTable,
            format!("table {unknown}"),
            "the job does not replicate this table",
            "the name of a table on the source, as `peer plan` shows it",
            "correct --table, or omit it to compare all tables",
        ));
    }
    let mut tables = tables;
    if spec.sink.as_mysql().is_some() {
        Box::pin(refresh_contracts(peer.me().connector(), spec, job, &mut tables))
            .await
            .map_err(|error| error.diagnostic())?;
    }
    let is_chosen = |table: &SourceTable| order.tables.is_empty() || order.tables.contains(&table.name);
    let tables: Vec<Arc<SourceTable>> = tables.into_iter().filter(is_chosen).map(Arc::new).collect();
    let target = ComparedTarget::new(peer, spec);
    let scope = spec.scope();
    // A table whose resync has begun but not ended is left out of the comparison.
    let begun = target.scope(job).await.map_err(|error| error.diagnostic())?;
    let resync_version = begun.map_or(0, |scope| scope.resync_version());
    let resumed = before.filter(|before| !before.is_done && before.order == order && order.export.is_none());
    let results = tables.iter().map(|table| {
        let name = table.name.to_string();
        let known = resumed
            .iter()
            .filter(|before| !scope.has_resync_after(&name, before.resync_version))
            .flat_map(|before| &before.tables)
            .find(|known| known.source == name && !(known.is_done && known.failure.is_some()));
        let is_copied = copy.iter().all(|row| row.table != table.name || row.is_complete());
        let extra_rows = match (surplus_rows(table), table.contract().boundary()) {
            (SurplusRows::Kept, _) => ExtraRows::None,
            (_, Some(_)) if table.transforms().origin_filter().is_none() => ExtraRows::InFilter,
            _ => ExtraRows::All,
        };
        TableResult {
            target: table.on_target().name.to_string(),
            left_out: exclusion_reason(table, is_copied, extra_rows, &order).map(str::to_owned),
            extra_rows,
            source: name,
            failure: None,
            ..known.cloned().unwrap_or_default()
        }
    });
    let report = VerifyReport {
        peer: peer.name().to_owned(),
        tables: results.collect(),
        resync_version,
        started_at: resumed
            .as_ref()
            .map_or_else(|| peer.now_rfc3339(), |before| before.started_at.clone()),
        order,
        ..VerifyReport::default()
    };
    Ok((tables, report))
}

/// Returns the indexes of the tables that were small when their copy began. Only `peer copy` runs while that is still true.
fn small_tables(tables: &[Arc<SourceTable>], copy: &[CopyRow], report: &VerifyReport) -> Vec<usize> {
    let small = copy
        .iter()
        .filter(|row| row.rows_estimate.is_some_and(|rows| rows <= ROWS_MAX as u64));
    let small: BTreeSet<&TableName> = small.map(|row| &row.table).collect();
    let is_due = |result: &TableResult| report.order.copy_run.is_some() && !result.is_done && result.left_out.is_none();
    (0..tables.len())
        .filter(|at| is_due(&report.tables[*at]) && small.contains(&tables[*at].name))
        .collect()
}

/// Returns why a table is excluded from the comparison, or `None` if its rows must match.
fn exclusion_reason(
    table: &SourceTable,
    is_copied: bool,
    extra_rows: ExtraRows,
    request: &VerifyRequest,
) -> Option<&'static str> {
    if !is_copied {
        Some("the table is still being copied")
    } else if request.definitions_only {
        None
    } else if skipped_writes(table).is_some() {
        Some("the job skips inserts or updates (filter.skip)")
    } else if extra_rows == ExtraRows::None && table.key.is_none() {
        Some("the table has no key, and has rows that the job does not own")
    } else {
        None
    }
}

/// Runs the comparison, and records its findings unless it is a preview. Returns whether its final report was saved on the target.
async fn run(
    peer: PeerHandle,
    job: &JobId,
    args: VerifyArgs,
    target: ComparedTarget,
    report: watch::Sender<VerifyReport>,
    stop: CancellationToken,
    is_preview: bool,
) -> bool {
    // `started_at` is `None` for a resumed comparison, because its first rows were read at an unknown time before the
    // interruption. Its result therefore cannot replace a full pass of continuous verification.
    let started_at = (report.borrow().rows() == 0).then(Instant::now);
    let inherited_at = peer.me().verify_feeds().get(job).and_then(|feed| feed.inherited_at());
    let order = report.borrow().order.clone();
    let is_repair = order.repair == Repair::Apply;
    let mut comparing = std::pin::pin!(async {
        compare_all(args.clone(), &target, job).await?;
        if is_repair {
            repair::run(&peer, job, &target, args).await?;
        }
        Ok(())
    });
    // The comparison must go on while a report is saved, or its own timeouts would expire.
    let saving = async {
        let mut ticks = ticker(SAVE_INTERVAL);
        loop {
            ticks.tick().await;
            if !is_comparable(&peer, &job.name, &order).await {
                break NOT_HERE;
            }
            report.send_modify(|report| report.seen_at = Some(peer.now_rfc3339()));
            let so_far = report.borrow().clone();
            if !is_preview {
                findings::record_verdicts(&peer, job, &so_far);
            }
            target.store_report(job, &so_far).await;
        }
    };
    let ended = tokio::select! {
        ended = &mut comparing => ended,
        () = stop.cancelled() => Err(FlowError::Ended("both sides were being compared, because an operator stopped the comparison")),
        moved = saving => Err(moved),
    };
    let has_lost_sink = ended.is_err() && !is_comparable(&peer, &job.name, &order).await;
    let last = VerifyReport {
        seen_at: Some(peer.now_rfc3339()),
        has_lost_sink,
        is_done: ended.is_ok(),
        reason: ended.as_ref().err().map(FlowError::message),
        ..report.borrow().clone()
    };
    if !is_preview {
        findings::record(&peer, job, &last).await;
    }
    if let (Some(feed), Some(started_at)) = (peer.me().verify_feeds().get(job), started_at)
        && last.has_found_no_difference()
    {
        feed.offer_full_report(last.clone(), started_at);
        if let Some(at) = inherited_at.filter(|_| last.has_found_all_equal())
            && let Err(error) = target.confirm_inherited(&peer, job, at).await
        {
            warn!(job = %job, %error, "cannot record that the target is equal after its failover");
        }
    }
    let rows = last.rows();
    let differences = last.differences();
    // Save the report before publishing it. As soon as a caller sees that this comparison has ended, it may start another one,
    // which reads this report from the target.
    let is_kept = target.store_report(job, &last).await;
    report.send_replace(last);
    match ended {
        Ok(()) => info!(job = %job, rows, differences, "comparison finished"),
        Err(error) => warn!(job = %job, rows, differences, %error, "comparison ended early; `peer verify` resumes it"),
    }
    is_kept
}

/// Marks an unfinished report as interrupted, because the peer that ran the comparison has stopped.
fn interrupted(mut report: VerifyReport) -> VerifyReport {
    if !report.is_done && report.reason.is_none() {
        report.reason = Some(format!("peer {}, which ran the comparison, has stopped", report.peer).into());
        report.has_lost_sink = true;
    }
    report
}

/// Returns the arguments for comparing tables of a job that streams on this peer.
pub(super) fn streaming_args(
    peer: &PeerHandle,
    job: &JobId,
    spec: &JobSpec,
    target: &ComparedTarget,
    tables: Vec<Arc<SourceTable>>,
    copy: Vec<CopyRow>,
    report: watch::Sender<VerifyReport>,
) -> VerifyArgs {
    VerifyArgs {
        tables,
        target: peer.me().connector().database(spec.database(Task::Sink)),
        digesters: peer.verifications().digesters(),
        query_source: query_source(peer, spec),
        applied: applied(peer, job),
        is_copied_again: recopy_detector(target, job, copy),
        await_copy: None,
        small_tables: Vec::new(),
        export: None,
        report,
    }
}

pub(crate) fn applied(peer: &PeerHandle, job: &JobId) -> GetApplied {
    let feeds = peer.me().verify_feeds().clone();
    let job = job.clone();
    Arc::new(move || feeds.get(&job).map(|feed| feed.applied()))
}

fn await_copy(peer: &PeerHandle, job: &JobId) -> AwaitCopy {
    let feeds = peer.me().verify_feeds().clone();
    let job = job.clone();
    Arc::new(move |table| {
        let feeds = feeds.clone();
        let job = job.clone();
        Box::pin(async move { feeds.await_copy(&job, |uncopied| !uncopied.contains(&table)).await })
    })
}

/// Returns a function that checks whether a table has been copied again since the comparison began. `before` is the copy state at
/// that time.
pub(super) fn recopy_detector(target: &ComparedTarget, job: &JobId, before: Vec<CopyRow>) -> IsRecopied {
    let target = target.clone();
    let job = job.clone();
    let before = Arc::new(before);
    Arc::new(move |table: TableName| {
        let target = target.clone();
        let job = job.clone();
        let before = before.clone();
        Box::pin(async move {
            let now = target.copy_of(&job, &table).await?;
            let before = before.iter().find(|row| row.table == table);
            let is_of_same =
                |now: &CopyRow| before.is_some_and(|before| before.is_done == now.is_done && before.since == now.since);
            Ok(now.is_some_and(|now| !is_of_same(&now)))
        })
    })
}

/// Returns the status of the job's sink on this peer, or `None` if it does not run here.
async fn sink_status(peer: &PeerHandle, job: &JobName) -> Option<SinkStatus> {
    peer.reports().ask(job, peer.node()).await?.sink
}

pub(super) fn spec_of(record: &JobRecord) -> Result<JobSpec, Diagnostic> {
    let text = record.newest_spec().map(|(_, entry)| entry.spec.clone()).unwrap_or_default();
    serde_json::from_value(text).map_err(|error| {
        Diagnostic::new(
            ErrorCode::VerifyUnavailable,
            format!("job {}", record.name),
            format!("a job definition that this version cannot read: {error}"),
            "a job that this peer can run",
            "upgrade this peer",
        )
    })
}

fn not_running(job: &JobName) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::VerifyUnavailable,
        format!("comparison of job {job}"),
        "the job is not streaming: it is paused, stopped or starting, or it has failed",
        "a running job, so that both sides can be compared at the same position",
        format!("follow the fix in `peer status {job}`, and try again when the job is streaming"),
    )
}

fn already_running(job: &JobName) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::VerifyAlreadyRunning,
        format!("comparison of job {job}"),
        "another comparison of this job is running with different options",
        "one comparison per job at a time",
        format!("run `peer verify {job} --show` to see that comparison's progress, or `--stop` to stop it"),
    )
}
