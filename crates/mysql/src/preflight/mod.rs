//! Checks a job's prerequisites for `peer check`, and suggests a fix for each problem. This module has the checks of the source
//! and the checks that compare both databases. The checks of a MySQL target are in `sink::preflight`.
//!
//! Each side is checked by a peer that can reach it. Checks that need both sides run on the target's side, with the facts
//! collected from the source. Nothing is changed. A check is skipped if an earlier finding makes it impossible. `precheck_source`
//! is the part that runs before a new job takes its fence, and `precheck_source_server` the part that its source task repeats.

pub(super) mod access;
mod catalog;
pub(crate) mod connections;
pub(super) mod log_coverage;
pub(crate) mod omitted_tables;
pub(super) mod other_jobs;
pub(super) mod pair;
pub(crate) mod role;
mod scan_time;
mod selection;
pub(super) mod settings;
mod source_replicas;
mod source_risks;
mod source_server;
mod source_sizes;
pub(super) mod source_tables;
pub(crate) mod source_values;
pub(crate) mod standbys;
mod two_way;

use futures_util::future::BoxFuture;
use peer_flow::login::checks::check_secret;
use peer_replication::check::{CheckReport, CheckRequest, ClockReading, OnMissingTables, SourceFacts, TableFacts};
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Severity};
use peer_replication::job::{JobSpec, StartPoint, Task};
use peer_replication::topology::Purpose;
use peer_schema::definition::{DataType, TableDefinition};
use peer_schema::sql::name::TableName;

use crate::connector::Connector;
use crate::error::Error;
use crate::preflight::log_coverage::LogCoverage;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::prepared_search::is_xa_used;
use crate::source::session;
use crate::topology::ServerSet;
use source_tables::ReadableTables;

pub use access::{connect_failure, probe};
pub use catalog::source_catalog;
pub use omitted_tables::add_omitted_tables;
pub(crate) use other_jobs::upstream;
pub use other_jobs::writers;
pub(crate) use pair::check_pair;
pub(crate) use settings::check_gtid_features;

/// This peer's wall clock, microseconds since 1970.
pub type WallClock<'a> = &'a (dyn Fn() -> i64 + Send + Sync);

/// Maximum JSON size of the facts sent to the target's peer. Together with the job's text, they must fit in a 1 MiB control
/// frame.
const FACTS_BYTES_MAX: usize = 600 * 1024;
/// Number of times that the database clock is read. The reading with the shortest round trip is used.
const CLOCK_READINGS: usize = 3;

/// Runs the checks of the source.
///
/// # Errors
/// Fails only if the connection breaks. Every other problem is reported as a finding.
pub fn check_source<'a>(
    connector: &'a Connector,
    question: &'a CheckRequest,
    now_us: WallClock<'a>,
) -> BoxFuture<'a, Result<CheckReport, Error>> {
    Box::pin(async move {
        let spec = &question.spec;
        let mut report = CheckReport::default();
        let findings = &mut report.findings;
        let endpoint = &match ServerSet::source(connector, &spec.source).choose().await {
            Ok(endpoint) => endpoint,
            Err(error) => {
                findings.push(error.diagnostic());
                return Ok(report);
            }
        };
        findings.push(check_secret(spec, endpoint, "source"));
        let Some(mut session) = access::connect_checked(endpoint, "source", findings).await else {
            return Ok(report);
        };
        session::prepare(&mut session).await?;
        if role::check(&mut session, &Purpose::Read, "source", findings).await?.is_none() {
            return Ok(report);
        }
        report.clock = Some(read_clock(&mut session, now_us).await?);
        let tls = access::check_tls(&mut session, endpoint, "source").await?;
        findings.push(tls);
        findings.extend(access::check_identity(&session, "source"));
        let (grants, tables) = check_source_basics(&mut session, spec, question.on_missing_tables, findings).await?;
        let upstream = other_jobs::upstream(&mut session, &tables.chosen, None).await?;
        if !endpoint.ignores_binlog {
            findings.push(source_server::check_chain(&mut session, spec, &grants, &upstream).await?);
            binlog_details(&mut session, spec, &tables.chosen, findings).await?;
        }
        findings.push(connections::check(&mut session, &grants, "source", &endpoint.user, question.other_jobs).await?);
        source_details(&mut session, spec, &tables, &grants, findings).await?;
        let is_streamed = spec.source.start != StartPoint::SnapshotOnly;
        findings.extend(source_values::check(&mut session, &tables.generated, is_streamed).await?);
        findings.push(source_sizes::check_history(&mut session, spec, &grants).await?);
        if let Some(own) = question.replica.as_ref().filter(|_| !endpoint.ignores_binlog) {
            let start = source_server::check_start(&mut session, spec, endpoint, own).await;
            let start = access::tolerate_denied(source_server::START, start)?;
            let is_reachable = start.iter().all(|finding| finding.severity == Severity::Ok);
            findings.extend(start);
            // A job that is running has followed the schema changes since its start.
            if is_reachable && spec.source.start.is_explicit() && !question.is_known {
                let changed = source_server::check_start_definitions(spec, endpoint, own, &tables.chosen).await;
                findings.extend(changed);
            }
            let replicas = source_replicas::check(&mut session, own, question.is_known).await;
            findings.extend(access::tolerate_denied(source_replicas::REPLICAS, replicas)?);
        }
        findings.extend(standbys::check(&mut session, spec, Task::Source).await);
        let server = pair::facts(&mut session).await?;
        session.close().await;
        report.source = Some(bounded(SourceFacts {
            left_out: tables.chosen.len() - tables.usable.len(),
            server,
            tables: tables.usable,
            upstream,
        }));
        Ok(report)
    })
}

/// Runs the checks that a source task must pass in order to work at all, on an existing session.
///
/// # Errors
/// Same as `check_source`.
pub(crate) async fn precheck_source(session: &mut Session, spec: &JobSpec) -> Result<Vec<Diagnostic>, Error> {
    let mut findings = Vec::new();
    check_source_basics(session, spec, OnMissingTables::Warn, &mut findings).await?;
    Ok(findings)
}

/// Like `precheck_source`, but does not read the definitions of the tables.
pub(crate) async fn precheck_source_server(session: &mut Session, spec: &JobSpec) -> Result<Vec<Diagnostic>, Error> {
    let mut findings = Vec::new();
    let grants = check_source_server(session, spec, &mut findings).await?;
    selection::check(session, spec, &grants, OnMissingTables::Warn, &mut findings).await?;
    Ok(findings)
}

async fn check_source_basics(
    session: &mut Session,
    spec: &JobSpec,
    on_missing: OnMissingTables,
    findings: &mut Vec<Diagnostic>,
) -> Result<(Grants, ReadableTables), Error> {
    let grants = check_source_server(session, spec, findings).await?;
    let chosen = selection::check(session, spec, &grants, on_missing, findings).await?;
    let tables = source_tables::check(session, spec, &grants, &chosen, findings).await?;
    findings.push(source_tables::check_locks(spec, &tables, &grants));
    Ok((grants, tables))
}

async fn check_source_server(session: &mut Session, spec: &JobSpec, findings: &mut Vec<Diagnostic>) -> Result<Grants, Error> {
    findings.push(access::check_version("source", session).await?);
    let grants = Grants::read(session).await?;
    if !session.ignores_binlog() {
        findings.extend(settings::check(session, spec).await?);
        let is_xa_used = is_xa_used(session).await?;
        findings.push(access::check_replication(&grants, &spec.source.endpoint, is_xa_used));
        let position = access::check_position(session, &grants).await;
        let has_binlog = position.severity == Severity::Ok;
        let is_cause = |finding: &Diagnostic| {
            finding.severity == Severity::Fail && matches!(finding.code, ErrorCode::BinlogDisabled | ErrorCode::SourcePrivileges)
        };
        if !findings.iter().any(is_cause) {
            findings.push(position);
        }
        if has_binlog {
            findings.extend(LogCoverage::read(session, spec.has_loop_guard()).await?.findings(spec));
        }
    }
    Ok(grants)
}

async fn binlog_details(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[TableName],
    findings: &mut Vec<Diagnostic>,
) -> Result<(), Error> {
    findings.push(settings::check_checksum(session, spec).await?);
    findings.push(source_server::check_server_id(session).await?);
    let retention = source_server::check_retention(session, spec, tables).await;
    findings.extend(access::tolerate_denied(source_server::RETENTION, retention)?);
    let prepared = source_server::check_prepared(session).await;
    findings.extend(access::tolerate_denied(source_server::PREPARED, prepared)?);
    Ok(())
}

async fn source_details(
    session: &mut Session,
    spec: &JobSpec,
    found: &ReadableTables,
    grants: &Grants,
    findings: &mut Vec<Diagnostic>,
) -> Result<(), Error> {
    let tables = &found.chosen;
    if spec.sink.executes_ddl() {
        findings.extend(source_tables::check_programs(session, spec, tables, grants).await?);
        findings.push(source_tables::check_parents(found));
        findings.push(source_tables::check_directories(found));
    }
    findings.extend(source_risks::check(session, spec, &found.usable).await?);
    Ok(())
}

/// Measures how far the database's clock is ahead of this peer's.
pub(super) async fn read_clock(session: &mut Session, now_us: WallClock<'_>) -> Result<ClockReading, Error> {
    let mut best: Option<ClockReading> = None;
    for _ in 0..CLOCK_READINGS {
        let asked = now_us();
        // SYSDATE reads the clock, whereas a session can override NOW.
        let theirs = session
            .first::<i64>("SELECT CAST(UNIX_TIMESTAMP(SYSDATE(6)) * 1000000 AS SIGNED)")
            .await?
            .unwrap_or(asked);
        let reading = ClockReading::new(asked, theirs, now_us());
        if best.is_none_or(|best| reading.within_us < best.within_us) {
            best = Some(reading);
        }
    }
    Ok(best.unwrap_or_default())
}

/// Whether the table has only columns and indexes, which every server accepts.
fn is_simple(table: &TableDefinition) -> bool {
    let has_constraints = !table.foreign_keys.is_empty() || table.expressions().next().is_some();
    !has_constraints
        && table.options.get("ROW_FORMAT").is_none()
        && table
            .columns
            .iter()
            .all(|column| !matches!(column.data_type, DataType::Vector(_)))
}

/// Drops definitions, then tables, until the facts fit the size limit. Definitions that every server is sure to accept are
/// dropped first, because they least need checking on the target.
fn bounded(mut facts: SourceFacts) -> SourceFacts {
    let length = |table: &TableFacts| serde_json::to_string(table).map_or(0, |json| json.len());
    let mut bytes: usize = facts.tables.iter().map(length).sum();
    for is_risky in [false, true] {
        for table in facts.tables.iter_mut().rev() {
            let is_like_that = table
                .definition
                .as_ref()
                .is_some_and(|definition| is_simple(definition) != is_risky);
            if bytes > FACTS_BYTES_MAX && is_like_that {
                bytes -= length(table);
                table.definition = None;
                bytes += length(table);
            }
        }
    }
    while bytes > FACTS_BYTES_MAX
        && let Some(table) = facts.tables.pop()
    {
        bytes -= length(&table);
        facts.left_out += 1;
    }
    facts
}
