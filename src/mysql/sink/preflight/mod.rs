//! The prerequisites of a job on a MySQL target, each with its fix (`peer check`).
//!
//! The source's side and what both sides share are in `mysql::preflight`. `examine_target` is what a sink checks again when it begins.

mod target_server;
mod target_sessions;
mod target_tables;
mod try_out;

use std::collections::BTreeSet;

use crate::core::check::circular::{self, rings_with};
use crate::core::check::finding::{Finding, Severity};
use crate::core::check::report::{CheckQuestion, CheckReport, SourceFacts};
use crate::core::error_code::ErrorCode;
use crate::core::job::spec::{DatabaseSpec, JobSpec, MysqlSink};
use crate::core::scope::selection::target_schemas;
use crate::core::table::schema::TableName;
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::grants::Grants;
use crate::mysql::group_primaries;
use crate::mysql::meta_schema::TARGET_NAME;
use crate::mysql::preflight::{WallClock, access, pair, read_clock};
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::rows::apply_session::ApplySession;
use crate::mysql::sink::tables::cascade_check;

/// Looks at the target side, with what the question tells of the other side, of the job and of other jobs.
///
/// # Errors
/// Never for what a finding can say; only when the connection breaks on the way.
pub async fn check_target(sink: &MysqlSink, question: &CheckQuestion, now_us: WallClock<'_>) -> Result<CheckReport, Error> {
    let (spec, source) = (&question.spec, question.source.as_ref());
    let mut report = CheckReport::default();
    let endpoint = &group_primaries::resolve(spec.sink.endpoint())?;
    report.findings.push(access::check_secret(endpoint, "target"));
    let Some(mut session) = access::enter(endpoint, "target", &mut report.findings).await else {
        report.findings.push(pair::check_endpoints(spec));
        return Ok(report);
    };
    report.clock = Some(read_clock(&mut session, now_us).await?);
    let tls = access::check_tls(&mut session, endpoint, "target").await?;
    report.findings.push(tls);
    report.findings.extend(access::check_identity(&session, "target"));
    let tables: Vec<&TableName> = source
        .iter()
        .flat_map(|source| &source.tables)
        .map(|table| &table.target)
        .collect();
    let named = tables
        .iter()
        .copied()
        .chain(source.and_then(|source| source.deep_cascade.as_ref()));
    credentials::permit_schemas(endpoint, named.map(|table| table.schema.as_str()))?;
    let grants = target_essentials(&mut session, spec, sink, &tables, &mut report.findings).await?;
    target_details(&mut session, &grants, &tables, &mut report.findings).await?;
    report
        .findings
        .push(target_sessions::check(&mut session, spec, &grants).await?);
    if let Some(source) = source {
        report.findings.extend(pair::check(&mut session, spec, sink, source).await?);
        let begun = if question.is_known {
            tables_begun(&mut session, spec).await
        } else {
            BTreeSet::new()
        };
        let on_tables = target_tables::check(&mut session, spec, sink, source, &grants, &begun, &question.writers).await?;
        report.findings.extend(on_tables);
        let rings = rings_with(
            spec,
            &source.own(spec),
            &source.upstream,
            session.server_uuid(),
            &question.guarded,
        );
        report
            .findings
            .push(circular::finding(spec, &[rings, question.rings.clone()].concat()));
        report.findings.extend(deep_cascade(&mut session, endpoint, source).await?);
        report.findings.extend(left_out(source));
        report
            .findings
            .extend(try_out::check(&mut session, spec, source, &grants).await?);
    }
    session.close().await;
    Ok(report)
}

/// What a sink is begun without only to fail, on a session that is there.
///
/// # Errors
/// As `check_target`.
pub async fn examine_target(session: &mut Session, spec: &JobSpec, sink: &MysqlSink) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    let tables: Vec<&TableName> = if spec.selection.is_empty() {
        spec.tables.iter().collect()
    } else {
        Vec::new()
    };
    target_essentials(session, spec, sink, &tables, &mut findings).await?;
    Ok(findings)
}

async fn target_essentials(
    session: &mut Session,
    spec: &JobSpec,
    sink: &MysqlSink,
    tables: &[&TableName],
    findings: &mut Vec<Finding>,
) -> Result<Grants, Error> {
    findings.push(pair::check_endpoints(spec));
    findings.push(access::check_version("target", session.version()));
    let grants = Grants::read(session).await?;
    findings.push(target_server::check_writable(session, &grants).await?);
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
    findings.push(access::check_shadow_grants(&grants, spec));
    Ok(grants)
}

async fn target_details(
    session: &mut Session,
    grants: &Grants,
    tables: &[&TableName],
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    findings.extend(target_server::check_durability(session).await?);
    findings.extend(target_server::check_own_binlog(session).await?);
    findings.push(target_server::check_replica(session, grants).await?);
    let mut schemas: Vec<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    schemas.sort_unstable();
    schemas.dedup();
    findings.extend(target_server::check_events(session, &schemas, grants).await?);
    Ok(())
}

/// The tables that the job has progress for, `SOURCE TARGET` in lower case: the rows there are its own.
async fn tables_begun(session: &mut Session, spec: &JobSpec) -> BTreeSet<String> {
    let sql = format!(
        "SELECT LOWER(CONCAT(schema_name, '.', table_name, ' ', {TARGET_NAME})) FROM {} WHERE job = {}",
        quote::qualified(spec.sink.meta_schema(), "table_definition"),
        quote::text(&spec.name.0)
    );
    // Without peer's own tables there is none.
    session.rows(sql).await.unwrap_or_default().into_iter().collect()
}

/// Returns the refusal of a table whose cascades this target does not carry to the end; `None` if there is none.
async fn deep_cascade(session: &mut Session, endpoint: &DatabaseSpec, source: &SourceFacts) -> Result<Option<Finding>, Error> {
    let Some(table) = &source.deep_cascade else { return Ok(None) };
    let mut apply = ApplySession::connect(endpoint).await?;
    let takes_row_events = apply.takes_row_events().await;
    apply.close().await;
    if takes_row_events? {
        return Ok(None);
    }
    match cascade_check::require_engine_cascades(session, table).await {
        Err(Error::Unsuitable {
            object,
            found,
            expected,
            fix,
        }) => Ok(Some(Finding::bad(
            Severity::Fail,
            ErrorCode::IncompleteCascade,
            object,
            found,
            expected,
            fix,
        ))),
        other => other.map(|()| None),
    }
}

fn left_out(source: &SourceFacts) -> Option<Finding> {
    (source.left_out > 0).then(|| {
        Finding::bad(
            Severity::Warn,
            ErrorCode::TablesNotChecked,
            "tables of the target",
            format!("{} of the job's tables were not looked at", source.left_out),
            "a look at each",
            "mend what is told of them on the source; of a very large job, check a part with a file of its own",
        )
    })
}
