//! Every prerequisite of a job on its two databases, each with its fix (`peer check`).
//!
//! Each side is looked at by a peer that reaches it; what only both together show is compared on the target's side, with the facts
//! of the source. Changes nothing. What cannot be looked at because of an earlier finding is left out. `examine_…` are the checks
//! that a task makes again when it begins.

mod access;
mod other_jobs;
mod pair;
mod settings;
mod source_replicas;
mod source_server;
mod source_sizes;
mod source_tables;
mod source_values;
mod standbys;
mod target_server;
mod target_sessions;
mod target_tables;
mod try_out;

use std::collections::BTreeSet;

use crate::core::check::circular::{self, rings_with};
use crate::core::check::finding::{Finding, Severity};
use crate::core::check::report::{CheckQuestion, CheckReport, ClockReading, SourceFacts, TableFacts};
use crate::core::job::spec::JobSpec;
use crate::core::scope::selection::target_schemas;
use crate::core::table::definition;
use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::grants::Grants;
use crate::mysql::group_primaries;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::cascade_check;
use crate::mysql::sink::meta::TARGET_NAME;
use crate::mysql::source::binlog::prepared_search::is_xa_used;
use crate::mysql::source::replica_set::ReplicaSet;
use crate::mysql::source::session;
use source_tables::ReadableTables;

pub use access::{check_secret, is_loopback, not_reached, reach};
pub use other_jobs::{upstream, writers};
pub use pair::check_pair;

/// This peer's wall clock, microseconds since 1970.
pub type WallClock<'a> = &'a (dyn Fn() -> i64 + Send + Sync);

/// Bytes of the facts that go to the target's peer, as JSON: with the job's text they must fit a control frame of 1 MiB.
const FACTS_BYTES_MAX: usize = 600 * 1024;
/// Readings of a clock; the one with the shortest round trip counts.
const CLOCK_READINGS: usize = 3;

/// Looks at the source side.
///
/// # Errors
/// Never for what a finding can say; only when the connection breaks on the way.
pub async fn check_source(question: &CheckQuestion, now_us: WallClock<'_>) -> Result<CheckReport, Error> {
    let spec = &question.spec;
    let mut report = CheckReport::default();
    let endpoint = &match ReplicaSet::of(&spec.source).choose().await {
        Ok(endpoint) => endpoint,
        Err(error) => {
            report.findings.push(Finding::of_fault(error.fault()));
            return Ok(report);
        }
    };
    report.findings.push(access::check_secret(endpoint, "source"));
    let Some(mut session) = access::enter(endpoint, "source", &mut report.findings).await else {
        return Ok(report);
    };
    session::prepare(&mut session).await?;
    report.clock = Some(read_clock(&mut session, now_us).await?);
    let tls = access::check_tls(&mut session, endpoint, "source").await?;
    report.findings.push(tls);
    report.findings.extend(access::check_identity(&session, "source"));
    let (grants, tables) = source_essentials(&mut session, spec, &mut report.findings).await?;
    let upstream = other_jobs::upstream(&mut session, &tables.chosen, None).await?;
    let chain = source_server::check_chain(&mut session, spec, &grants, &upstream).await?;
    report.findings.push(chain);
    source_details(&mut session, spec, &tables, &grants, &mut report.findings).await?;
    report
        .findings
        .extend(source_values::check(&mut session, spec, &tables.generated).await?);
    report
        .findings
        .push(source_sizes::check_keyless(&mut session, spec, &tables).await?);
    report
        .findings
        .push(source_sizes::check_history(&mut session, spec, &grants).await?);
    if let Some(own) = &question.replica {
        let replicas = source_replicas::check(&mut session, own, question.is_known).await;
        report.findings.extend(access::settle(source_replicas::REPLICAS, replicas)?);
    }
    report.findings.extend(standbys::check(&mut session, spec, endpoint).await);
    let server = pair::facts(&mut session).await?;
    session.close().await;
    report.source = Some(bounded(SourceFacts {
        left_out: tables.chosen.len() - tables.usable.len(),
        server,
        tables: tables.usable,
        upstream,
        deep_cascade: tables.deep_cascade,
    }));
    Ok(report)
}

/// What a source task is begun without only to fail, on a session that is there.
///
/// # Errors
/// As `check_source`.
pub async fn examine_source(session: &mut Session, spec: &JobSpec) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    source_essentials(session, spec, &mut findings).await?;
    Ok(findings)
}

async fn source_essentials(
    session: &mut Session,
    spec: &JobSpec,
    findings: &mut Vec<Finding>,
) -> Result<(Grants, ReadableTables), Error> {
    findings.push(access::check_version("source", session.version()));
    findings.extend(settings::check(session, &spec.sink).await?);
    let grants = Grants::read(session).await?;
    let is_xa_used = is_xa_used(session).await?;
    findings.push(access::check_replication(&grants, &spec.source.endpoint, is_xa_used));
    findings.push(access::check_position(session, &grants).await);
    let tables = source_tables::check(session, spec, &grants, findings).await?;
    findings.push(source_tables::check_locks(&tables, &grants));
    findings.extend(source_tables::check_labels(&tables));
    Ok((grants, tables))
}

async fn source_details(
    session: &mut Session,
    spec: &JobSpec,
    found: &ReadableTables,
    grants: &Grants,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let tables = &found.chosen;
    findings.push(settings::check_checksum(session).await?);
    findings.push(source_server::check_server_id(session).await?);
    let retention = source_server::check_retention(session, spec, tables).await;
    findings.extend(access::settle(source_server::RETENTION, retention)?);
    let start = source_server::check_start(session, spec).await;
    findings.extend(access::settle(source_server::START, start)?);
    let prepared = source_server::check_prepared(session).await;
    findings.extend(access::settle(source_server::PREPARED, prepared)?);
    if spec.sink.as_mysql().is_some() {
        findings.extend(source_tables::check_programs(session, tables, grants).await?);
        findings.extend(source_tables::check_parents(session, tables).await?);
        findings.push(source_tables::check_places(found));
    }
    findings.push(source_tables::check_tool_tables(session, spec).await?);
    findings.extend(source_tables::check_sight(spec, grants));
    Ok(())
}

/// Looks at the target side, with what the question tells of the other side, of the job and of other jobs.
///
/// # Errors
/// As `check_source`.
pub async fn check_target(question: &CheckQuestion, now_us: WallClock<'_>) -> Result<CheckReport, Error> {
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
    let grants = target_essentials(&mut session, spec, &tables, &mut report.findings).await?;
    target_details(&mut session, &grants, &tables, &mut report.findings).await?;
    report
        .findings
        .push(target_sessions::check(&mut session, spec, &grants).await?);
    if let Some(source) = source {
        report.findings.extend(pair::check(&mut session, spec, source).await?);
        let begun = if question.is_known {
            tables_begun(&mut session, spec).await
        } else {
            BTreeSet::new()
        };
        let on_tables = target_tables::check(&mut session, spec, source, &grants, &begun, &question.writers).await?;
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
        report.findings.extend(deep_cascade(&mut session, source).await?);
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
/// As `check_source`.
pub async fn examine_target(session: &mut Session, spec: &JobSpec) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    let tables: Vec<&TableName> = if spec.selection.is_empty() {
        spec.tables.iter().collect()
    } else {
        Vec::new()
    };
    target_essentials(session, spec, &tables, &mut findings).await?;
    Ok(findings)
}

async fn target_essentials(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[&TableName],
    findings: &mut Vec<Finding>,
) -> Result<Grants, Error> {
    findings.push(pair::check_endpoints(spec));
    findings.push(access::check_version("target", session.version()));
    let grants = Grants::read(session).await?;
    findings.push(target_server::check_writable(session, spec, &grants).await?);
    if spec.sink.mysql().reverse_job.is_some() {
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
        quote::qualified(spec.sink.meta_schema(), "shape"),
        quote::text(&spec.name.0)
    );
    // Without peer's own tables there is none.
    session.rows(sql).await.unwrap_or_default().into_iter().collect()
}

/// How far the database's clock is ahead of this peer's.
async fn read_clock(session: &mut Session, now_us: WallClock<'_>) -> Result<ClockReading, Error> {
    let mut best: Option<ClockReading> = None;
    for _ in 0..CLOCK_READINGS {
        let asked = now_us();
        // SYSDATE is the clock; NOW is what the session may have been told.
        let theirs = session
            .first::<i64>("SELECT CAST(UNIX_TIMESTAMP(SYSDATE(6)) * 1000000 AS SIGNED)")
            .await?
            .unwrap_or(asked);
        let reading = ClockReading::of(asked, theirs, now_us());
        if best.is_none_or(|best| reading.within_us < best.within_us) {
            best = Some(reading);
        }
    }
    Ok(best.unwrap_or_default())
}

/// Takes definitions away, then tables, until the facts can travel. Definitions without anything a server could refuse go first.
fn bounded(mut facts: SourceFacts) -> SourceFacts {
    let length = |table: &TableFacts| serde_json::to_string(table).map_or(0, |json| json.len());
    let mut bytes: usize = facts.tables.iter().map(length).sum();
    for is_risky in [false, true] {
        for table in facts.tables.iter_mut().rev() {
            let is_like_that = table
                .definition
                .as_deref()
                .is_some_and(|text| definition::is_risky(text) == is_risky);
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

/// Returns the refusal of a table whose cascades this target does not carry to the end; `None` if there is none.
async fn deep_cascade(session: &mut Session, source: &SourceFacts) -> Result<Option<Finding>, Error> {
    let Some(table) = &source.deep_cascade else { return Ok(None) };
    match cascade_check::require_engine_cascades(session, table).await {
        Err(Error::Unsuitable {
            object,
            found,
            expected,
            fix,
        }) => Ok(Some(Finding::bad(Severity::Fail, "PEER2049", object, found, expected, fix))),
        other => other.map(|()| None),
    }
}

fn left_out(source: &SourceFacts) -> Option<Finding> {
    (source.left_out > 0).then(|| {
        Finding::bad(
            Severity::Warn,
            "PEER1828",
            "tables of the target",
            format!("{} of the job's tables were not looked at", source.left_out),
            "a look at each",
            "mend what is told of them on the source; of a very large job, check a part with a file of its own",
        )
    })
}
