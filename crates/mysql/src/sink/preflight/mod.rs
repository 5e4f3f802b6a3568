//! The prerequisites of a job on a MySQL target, each with its fix (`peer check`).
//!
//! The checks of the source and the checks common to both sides are in `preflight`. A sink repeats the checks in
//! `precheck_target` when it starts.

mod dry_run;
mod group_rules;
mod target_server;
mod target_sessions;
mod target_tables;

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use peer_flow::login::checks;
use peer_replication::check::circular::{self, rings_with};
use peer_replication::check::finding::Check;
use peer_replication::check::{CheckReport, CheckRequest, SourceFacts};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::{JobSpec, MysqlSink, Task};
use peer_replication::scope::selection::target_schemas;
use peer_replication::topology::ServerProbe;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::connector::Connector;
use crate::connector::credentials;
use crate::error::Error;
use crate::meta::meta_schema::TARGET_NAME;
use crate::preflight::{WallClock, access, connections, pair, read_clock, role, settings, standbys};
use crate::server::grants::Grants;
use crate::session::Session;
use crate::sink::tables::events;
use crate::source::binlog::positions;
use crate::topology::{self, ServerSet};

/// Checks the target, using what the request says about the source, the job and other jobs.
///
/// # Errors
/// Only if the connection is lost. Every other problem is reported as a finding.
pub fn check_target<'a>(
    connector: &'a Connector,
    sink: &'a MysqlSink,
    question: &'a CheckRequest,
    now_us: WallClock<'a>,
) -> BoxFuture<'a, Result<CheckReport, Error>> {
    Box::pin(async move {
        let spec = &question.spec;
        let source = question.source.as_ref();
        let mut report = CheckReport::default();
        let findings = &mut report.findings;
        let endpoint = &match ServerSet::of_task(connector, spec, Task::Sink).choose().await {
            Err(Error::Failover(refusal) | Error::Refused(refusal)) => {
                findings.push(*refusal);
                return Ok(report);
            }
            chosen => chosen?,
        };
        findings.push(checks::check_secret(spec, endpoint, "target"));
        let Some(mut session) = access::connect_checked(endpoint, "target", findings).await else {
            findings.push(pair::check_endpoints(spec));
            return Ok(report);
        };
        let purpose = connector.last_fences().purpose(&spec.name, &sink.meta_schema);
        let Some(probe) = role::check(&mut session, &purpose, "target", findings).await? else {
            return Ok(report);
        };
        report.clock = Some(read_clock(&mut session, now_us).await?);
        let tls = access::check_tls(&mut session, endpoint, "target").await?;
        findings.push(tls);
        findings.extend(access::check_identity(&session, "target"));
        let tables: Vec<&TableName> = source
            .iter()
            .flat_map(|source| &source.tables)
            .map(|table| &table.target)
            .collect();
        credentials::permit_schemas(endpoint, tables.iter().map(|table| table.schema.as_str()))?;
        let grants = check_target_basics(&mut session, &probe, spec, sink, &tables, findings).await?;
        target_details(&mut session, spec, &grants, &tables, findings).await?;
        findings.push(target_server::check_channels(&probe));
        if probe.is_in_group() {
            findings.extend(group_rules::check(&mut session, source).await?);
        }
        findings.extend(standbys::check(&mut session, spec, Task::Sink).await);
        findings.push(target_sessions::check(&mut session, spec, &grants).await?);
        findings.push(connections::check(&mut session, &grants, "target", &endpoint.user, question.other_jobs).await?);
        if let Some(source) = source {
            findings.extend(pair::check(&mut session, spec, sink, source).await?);
            let begun = if question.is_known {
                started_tables(&mut session, spec).await
            } else {
                BTreeSet::new()
            };
            let on_tables = target_tables::check(&mut session, spec, sink, source, &grants, &begun, question).await?;
            findings.extend(on_tables);
            let rings = rings_with(
                spec,
                &source.job_tables(spec),
                &source.upstream,
                session.server_uuid(),
                &question.guarded,
            );
            let mut rings = [rings, question.rings.clone()].concat();
            rings.iter_mut().for_each(|ring| ring.hide_jobs(&question.visible));
            findings.push(circular::finding(spec, &rings));
            findings.extend(left_out(source));
            findings.extend(dry_run::check(&mut session, spec, source, &grants).await?);
        }
        session.close().await;
        Ok(report)
    })
}

/// Checks, on an existing session, the prerequisites without which a sink would fail after it starts.
///
/// # Errors
/// Same as `check_target`.
pub(crate) async fn precheck_target(session: &mut Session, spec: &JobSpec, sink: &MysqlSink) -> Result<Vec<Diagnostic>, Error> {
    let purpose = session.connector().last_fences().purpose(&spec.name, &sink.meta_schema);
    let probe = topology::require(session, &purpose).await?;
    let mut findings = Vec::new();
    let tables: Vec<&TableName> = if spec.selection.is_empty() {
        spec.tables.iter().collect()
    } else {
        Vec::new()
    };
    check_target_basics(session, &probe, spec, sink, &tables, &mut findings).await?;
    Ok(findings)
}

async fn check_target_basics(
    session: &mut Session,
    probe: &ServerProbe,
    spec: &JobSpec,
    sink: &MysqlSink,
    tables: &[&TableName],
    findings: &mut Vec<Diagnostic>,
) -> Result<Grants, Error> {
    findings.push(pair::check_endpoints(spec));
    findings.push(access::check_version("target", session).await?);
    if spec.has_loop_guard() {
        let form = positions::preferred_form(session).await?;
        findings.push(settings::check_two_way_target(session.flavor(), form));
    }
    let grants = Grants::read(session).await?;
    findings.push(target_server::check_writable(session, probe, &grants));
    findings.extend(settings::check_timestamp_defaults(session).await?);
    if sink.reverse_job.is_some() {
        findings.push(access::check_replication(&grants, spec.sink.endpoint(), false));
    }
    let mut schemas = target_schemas(&spec.tables, &spec.selection);
    schemas.extend(tables.iter().map(|table| table.schema.clone()));
    schemas.insert(spec.sink.meta_schema().to_owned());
    for schema in &schemas {
        let inside: Vec<&TableName> = tables.iter().copied().filter(|table| table.schema == *schema).collect();
        findings.push(access::check_schema_grants(&grants, schema, &inside, spec));
    }
    Ok(grants)
}

async fn target_details(
    session: &mut Session,
    spec: &JobSpec,
    grants: &Grants,
    tables: &[&TableName],
    findings: &mut Vec<Diagnostic>,
) -> Result<(), Error> {
    findings.extend(target_server::check_durability(session).await?);
    findings.extend(target_server::check_own_binlog(session).await?);
    let tables: Vec<TableName> = tables.iter().copied().cloned().collect();
    findings.push(events::check(session, spec, &tables, grants).await?);
    Ok(())
}

/// Returns the tables for which the job already has progress, as lower-case `SOURCE TARGET`. Rows in these tables belong to
/// the job.
async fn started_tables(session: &mut Session, spec: &JobSpec) -> BTreeSet<String> {
    let sql = format!(
        "SELECT LOWER(CONCAT(schema_name, '.', table_name, ' ', {TARGET_NAME})) FROM {} WHERE job = {}",
        quote::qualified(spec.sink.meta_schema(), "table_definition"),
        quote::text(&spec.name.0)
    );
    // The query fails if the meta schema does not exist, in which case there is no progress.
    session.rows(sql).await.unwrap_or_default().into_iter().collect()
}

fn left_out(source: &SourceFacts) -> Option<Diagnostic> {
    (source.left_out > 0).then(|| {
        Check::new(ErrorCode::TablesNotChecked, "tables on the target").warn(
            format!("{} of the job's tables were not checked", source.left_out),
            "a check of every table",
            "fix the problems reported for these tables on the source; for a very large job, check a subset of the tables with a \
             separate job file",
        )
    })
}
