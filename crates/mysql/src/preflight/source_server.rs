//! Other checks of the source server: its server ID, its binlog retention, the job's start position, and obstacles to a copy.

use std::time::Duration;

use peer_replication::check::ReplicaIds;
use peer_replication::check::circular::Upstream;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Severity};
use peer_replication::job::{JobSpec, StartPoint};
use peer_replication::stream::TransactionSet;
use peer_replication::text::wall_time::rfc3339;
use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::uuid_of;
use tokio::time::timeout;

use crate::connector::Database;
use crate::error::Error;
use crate::error::suggested_sql::end_prepared;
use crate::flavor::hosting::Hosting;
use crate::preflight::access::{grant, inconclusive, refused};
use crate::preflight::other_jobs::meta_schemas;
use crate::preflight::settings::global_number;
use crate::preflight::source_sizes::table_bytes;
use crate::preflight::source_tables::list;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::dump_connection::ReaderOptions;
use crate::source::binlog::extent::{self, Retention};
use crate::source::binlog::prepared_search::XA_RECOVER_REFUSED;
use crate::source::binlog::start_position::{self, TimeSearch};
use crate::source::binlog::xid::Xid;
use crate::source::binlog::{listing, positions, start_definitions};
use crate::source::session;

/// Time allowed for reading the binary log after the start position. A whole check must finish within seconds.
const LOG_SCAN_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const RETENTION: Check<'static> = Check::new(ErrorCode::BinlogRetention, "retention of the binary log");
pub(super) const START: Check<'static> = Check::new(ErrorCode::StartPosition, "start of the job");
pub(super) const PREPARED: Check<'static> = Check::new(ErrorCode::PreparedXa, "prepared XA transactions of the source");

/// Assumed rate of an unthrottled copy, in bytes per second. A conservative estimate, based on two small servers on a 100 Mbit/s
/// link.
const COPY_BYTES_PER_S: u64 = 10_000_000;
/// Minimum binlog retention in seconds, enough for an outage of one night.
const RETENTION_MIN_S: u64 = 12 * 3600;

pub(super) async fn check_server_id(session: &mut Session) -> Result<Diagnostic, Error> {
    let check = Check::new(ErrorCode::SourceServerId, "server_id of the source");
    Ok(match global_number(session, "server_id").await?.unwrap_or(0) {
        0 => check.fail(
            "0",
            "a unique, nonzero value, because a server with server_id = 0 refuses connections that read its binary log",
            session.flavor().advice("server_id", 1001),
        ),
        own => check.ok(own.to_string()),
    })
}

/// Checks that the source keeps its binlog for longer than the copy takes.
pub(super) async fn check_retention(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[TableName],
) -> Result<Vec<Diagnostic>, Error> {
    let bytes = match spec.source.start {
        StartPoint::Snapshot | StartPoint::SnapshotOnly => table_bytes(session, tables).await?,
        StartPoint::Now | StartPoint::Gtid(_) | StartPoint::File(_) | StartPoint::Time(_) => 0,
    };
    let wanted = recommended_retention(bytes, spec.link.rate_bytes);
    let flavor = session.flavor();
    let hosting = session.flavor().hosting();
    let (severity, found) = match extent::retention(session).await? {
        Retention::Unlimited => (Severity::Ok, "binary logs are kept until they are purged manually".to_owned()),
        Retention::Seconds(kept) => (
            if kept >= wanted { Severity::Ok } else { Severity::Warn },
            format!("{kept} s"),
        ),
        Retention::None => (
            Severity::Fail,
            format!("none: {hosting} removes each file as soon as no reader is connected to it"),
        ),
        Retention::Unknown => (
            Severity::Warn,
            format!("not visible to this account, because {hosting} manages it"),
        ),
    };
    if severity == Severity::Ok {
        return Ok(vec![RETENTION.ok(found)]);
    }
    let fix = if flavor.has_variable("binlog_expire_logs_seconds") || hosting != Hosting::SelfManaged {
        flavor.advice("binlog_expire_logs_seconds", wanted)
    } else {
        flavor.advice("expire_logs_days", wanted.div_ceil(86_400))
    };
    let copy = copy_seconds(bytes, spec.link.rate_bytes);
    Ok(vec![RETENTION.finding(
        severity,
        found,
        format!(
            "{wanted} s or more, because copying {} MB takes about {copy} s, and the binary logs must also outlast any outage",
            bytes / 1_000_000
        ),
        fix,
    )])
}

/// Returns the recommended retention: twice the estimated duration of the copy, and at least `RETENTION_MIN_S`.
fn recommended_retention(bytes: u64, rate_bytes: u64) -> u64 {
    copy_seconds(bytes, rate_bytes).saturating_mul(2).max(RETENTION_MIN_S)
}

fn copy_seconds(bytes: u64, rate_bytes: u64) -> u64 {
    let rate = if rate_bytes == 0 {
        COPY_BYTES_PER_S
    } else {
        rate_bytes.min(COPY_BYTES_PER_S)
    };
    bytes / rate
}

/// Checks that the source still has its binlog from the job's start position on.
pub(super) async fn check_start(
    session: &mut Session,
    spec: &JobSpec,
    database: &Database,
    own: &ReplicaIds,
) -> Result<Vec<Diagnostic>, Error> {
    match &spec.source.start {
        StartPoint::Snapshot | StartPoint::SnapshotOnly => Ok(vec![START.ok("a copy")]),
        StartPoint::Now => Ok(vec![START.ok("the current position")]),
        StartPoint::Gtid(set) => Ok(vec![check_set(session, set).await?]),
        StartPoint::Time(seconds) => {
            let reader = &reader_for_check(own);
            Ok(vec![match (TimeSearch {
                session,
                database,
                reader,
                seconds: *seconds,
            })
            .file()
            .await
            {
                Ok(file) => START.ok(format!("{}, in {file}", rfc3339(seconds * 1000))),
                Err(error @ Error::Unsuitable(_)) => refused(START, &error, error.fix()),
                Err(error) => return Err(error),
            }])
        }
        StartPoint::File(position) => {
            let files = listing::files(session).await?;
            let file = files.iter().find(|(name, _)| *name == position.file);
            if file.is_some_and(|(_, size)| position.offset <= *size) {
                return Ok(vec![START.ok(format!("{}:{}", position.file, position.offset))]);
            }
            let found = match file {
                Some((name, size)) => format!("{name} ends at {size}, before {}", position.offset),
                None => format!("no file {}: it was purged or never existed", position.file),
            };
            let name = |file: Option<&(String, u64)>| file.map_or_else(String::new, |(name, _)| name.clone());
            Ok(vec![START.fail(
                found,
                format!("a position in {} to {}", name(files.first()), name(files.last())),
                Action::edit_job("set start = \"snapshot\""),
            )])
        }
    }
}

/// Checks for schema changes after a start position in the past.
pub(super) async fn check_start_definitions(
    spec: &JobSpec,
    database: &Database,
    own: &ReplicaIds,
    tables: &[TableName],
) -> Option<Diagnostic> {
    let reader = reader_for_check(own);
    // Use another session, because the timeout may interrupt a query.
    let checking = async {
        let mut session = session::connect(database).await.ok()?;
        let start = start_position::resolve(&mut session, &spec.source.start, database, &reader)
            .await
            .ok()?;
        let checked = start_definitions::check(&mut session, spec, database, &reader, &start, tables).await;
        session.close().await;
        Some(checked)
    };
    match timeout(LOG_SCAN_TIMEOUT, checking).await {
        Ok(Some(Ok(_))) => None,
        Ok(Some(Err(error @ Error::Unsuitable(_)))) => Some(refused(START, &error, error.fix())),
        _ => Some(START.warn(
            "not checked for later schema changes, because the binary log could not be read to its end in time",
            "no schema change to the job's tables after the start position",
            Action::nothing("The job checks this before it writes anything."),
        )),
    }
}

/// Returns a different replica identity than the job's, because the job's own reader may be running.
fn reader_for_check(own: &ReplicaIds) -> ReaderOptions {
    ReaderOptions {
        server_id: own.server_id ^ 1,
        replica_uuid: uuid_of(own.uuid.as_bytes()),
        from: TransactionSet::default(),
        heartbeat: Duration::from_secs(1),
    }
}

async fn check_set(session: &mut Session, set: &TransactionSet) -> Result<Diagnostic, Error> {
    let set = match start_position::checked_set(session, set).await {
        Err(error @ Error::Unsuitable(_)) => return Ok(refused(START, &error, error.fix())),
        set => set?,
    };
    let purged = positions::purged(session, session.flavor().form_of(&set))
        .await?
        .subtract(&set);
    if !purged.is_empty() {
        return Ok(START.fail(
            format!("the binary log for {purged} has been purged"),
            "a binary log with every transaction that is not on the target",
            Action::edit_job("set start = \"snapshot\", because the rows must be copied"),
        ));
    }
    Ok(START.ok("the binary log has every transaction after that position"))
}

/// Checks for prepared XA transactions, which keep old binlog files in use.
pub(super) async fn check_prepared(session: &mut Session) -> Result<Vec<Diagnostic>, Error> {
    let rows = match session.rows::<(i64, i64, i64, Vec<u8>)>("XA RECOVER").await {
        Err(error) if error.server_code() == Some(XA_RECOVER_REFUSED) => {
            let found = "not visible to this account; the privilege check reports whether applications use XA on this server";
            return Ok(vec![PREPARED.ok(found)]);
        }
        rows => rows?,
    };
    if rows.is_empty() {
        return Ok(vec![PREPARED.ok("none")]);
    }
    let xid = |(format, global_bytes, _, data): &(i64, i64, i64, Vec<u8>)| {
        Some(Xid::from_recover(*format, *global_bytes, data)?.to_string())
    };
    let found: Vec<String> = rows.iter().filter_map(xid).collect();
    Ok(vec![PREPARED.warn(
        list(&found),
        "no transactions that stay prepared. Until such a transaction ends, the job needs the binary log starting at its XA \
         PREPARE. If that part of the log has been purged, the job must wait for the transaction to end",
        end_prepared(&found),
    )])
}

/// Reports other jobs that write to this job's source and so form a replication chain. Loops are detected by the target-side
/// checks, where the target's identity is known.
pub(super) async fn check_chain(
    session: &mut Session,
    spec: &JobSpec,
    grants: &Grants,
    upstream: &[Upstream],
) -> Result<Diagnostic, Error> {
    let check = Check::new(ErrorCode::JobsWritingToSource, "jobs that write to the source");
    let schema = spec.sink.meta_schema();
    if !upstream.is_empty() {
        let mut jobs: Vec<String> = upstream
            .iter()
            .map(|one| format!("job {} writes {}", one.writer.job, one.writer.target))
            .collect();
        jobs.dedup();
        return Ok(check.ok(format!("a chain: {}", list(&jobs))));
    }
    if !grants.has("SELECT", schema) {
        let fix = grant("SELECT", &grants.scope(schema), grants);
        let hidden = "peer's meta tables on the source, which show whether a job in another cluster would replicate each row \
            back in an endless loop";
        return Ok(inconclusive(check, Severity::Fail, hidden, fix));
    }
    let schemas = meta_schemas(session).await?;
    let found = if schemas.is_empty() {
        if grants.has_global("SELECT") {
            "none".to_owned()
        } else {
            format!("none in schema {schema}; other schemas are not visible to this account")
        }
    } else {
        format!("no job writes to this job's tables, according to schema {}", list(&schemas))
    };
    Ok(check.ok(found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_estimate_uses_slower_of_link_and_server() {
        let terabyte = 1_000_000_000_000;
        assert_eq!(recommended_retention(1, 0), RETENTION_MIN_S);
        assert_eq!(recommended_retention(terabyte, 0), 200_000);
        assert_eq!(recommended_retention(terabyte, 1_000_000), 2_000_000);
        assert_eq!(recommended_retention(terabyte, 1_000_000_000), 200_000);
    }
}
