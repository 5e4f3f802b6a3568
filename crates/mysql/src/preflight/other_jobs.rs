//! Reads a server's meta schemas to find the jobs that write to its tables, including jobs of other clusters.
//!
//! On the target, `peer_replication::check::overlap` uses the result to detect two jobs that write to one table. On the source,
//! `peer_replication::check::circular` uses it to detect replication loops. `peer plan` also calls this module directly.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use peer_replication::check::circular::Upstream;
use peer_replication::check::overlap::{Certainty, JobTableInfo, OverlappingTable};
use peer_replication::diagnostic::ErrorCode;
use peer_replication::job::JobSpec;
use peer_replication::scope::RowSubset;
use peer_schema::quote::{self, NOT_A_VIEW};
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use peer_upgrade::meta_schema::DEFINITION_TABLES;

use crate::connector::Connector;
use crate::error::Error;
use crate::meta::meta_schema::{TARGET_NAME, is_missing_object, read_older_job};
use crate::session::Session;
use crate::topology::ServerSet;
use peer_replication::job::Task;

/// An owner that has no session and has been silent for this long is not running.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Like `on_target`, but opens and closes its own connection.
///
/// # Errors
/// The target is unreachable, or a query failed.
pub fn writers<'a>(
    connector: &'a Connector,
    spec: &'a JobSpec,
    own: &'a [JobTableInfo],
) -> BoxFuture<'a, Result<Vec<OverlappingTable>, Error>> {
    Box::pin(async move {
        let mut session = ServerSet::of_task(connector, spec, Task::Sink).connect().await?;
        let found = on_target(&mut session, spec, own).await;
        session.close().await;
        found
    })
}

/// Returns the other jobs that write to these target tables.
pub(crate) async fn on_target(
    session: &mut Session,
    spec: &JobSpec,
    own: &[JobTableInfo],
) -> Result<Vec<OverlappingTable>, Error> {
    let tables: Vec<&TableName> = own.iter().map(|own| &own.target).collect();
    let mut found = Vec::new();
    for schema in &meta_schemas(session).await? {
        let is_ours = *schema == spec.sink.meta_schema();
        let others = if is_ours {
            format!("CAST(job AS BINARY) <> {}", quote::text(&spec.name.0))
        } else {
            "TRUE".to_owned()
        };
        found.extend(writers_in_schema(session, &tables, schema, is_ours, &others).await?);
    }
    Ok(found)
}

/// Returns the jobs that write to these source tables. If `of_source` is set, returns only jobs that read the server with
/// that UUID.
///
/// # Errors
/// A query failed for a reason other than a missing privilege.
pub(crate) async fn upstream(
    session: &mut Session,
    tables: &[TableName],
    of_source: Option<&str>,
) -> Result<Vec<Upstream>, Error> {
    let tables: Vec<&TableName> = tables.iter().collect();
    let mut found = Vec::new();
    for schema in &meta_schemas(session).await? {
        let jobs = of_source.map_or_else(
            || "TRUE".to_owned(),
            |uuid| {
                let progress = quote::qualified(schema, "progress");
                format!(
                    "job IN (SELECT job FROM {progress} {NOT_A_VIEW} WHERE source_uuid = {})",
                    quote::text(uuid)
                )
            },
        );
        for writer in writers_in_schema(session, &tables, schema, true, &jobs).await? {
            let job = quote::text(&writer.job);
            let [sessions, progress, fence, heartbeat] =
                ["session", "progress", "fence", "heartbeat"].map(|table| quote::qualified(schema, table));
            // A busy owner has a session, and an idle one sends heartbeats.
            let sql = format!(
                "SELECT p.source_uuid, \
                 EXISTS (SELECT 1 FROM {sessions} s {NOT_A_VIEW} WHERE s.job = p.job AND IS_USED_LOCK(s.lock_name) = s.connection_id) \
                 OR EXISTS (SELECT 1 FROM {fence} f {NOT_A_VIEW} LEFT JOIN {heartbeat} b {NOT_A_VIEW} USING (job, incarnation) \
                 WHERE f.job = p.job AND f.incarnation = p.incarnation AND f.owner_id <> '' \
                 AND GREATEST(f.acquired_at, p.updated_at, COALESCE(b.sent_at, p.updated_at)) > NOW(6) - INTERVAL {} SECOND) \
                 FROM {progress} p {NOT_A_VIEW} WHERE p.job = {job} ORDER BY p.incarnation DESC LIMIT 1",
                SILENCE_MAX.as_secs()
            );
            let row = match session.first::<(String, bool)>(sql).await {
                Err(error) if is_missing_object(&error) => read_older_job(session, schema, &writer.job).await?,
                row => row?,
            };
            let (source_uuid, is_running) = row.unwrap_or_default();
            found.push(Upstream {
                writer,
                source_uuid,
                is_running,
            });
        }
    }
    Ok(found)
}

/// Returns the meta schemas that this account can see. Any user can imitate one, with views in place of its tables.
pub(super) async fn meta_schemas(session: &mut Session) -> Result<Vec<String>, Error> {
    session
        .rows::<String>(
            "SELECT TABLE_SCHEMA FROM information_schema.TABLES WHERE TABLE_NAME = 'fence' AND TABLE_COMMENT LIKE 'peer-meta v%'",
        )
        .await
}

/// Returns the jobs that one meta schema records as writers of these tables; none if this account may not read the schema.
/// `jobs` is an SQL condition on the column `job`.
async fn writers_in_schema(
    session: &mut Session,
    tables: &[&TableName],
    schema: &str,
    is_ours: bool,
    jobs: &str,
) -> Result<Vec<OverlappingTable>, Error> {
    // A schema is upgraded only when one of its jobs runs. That renames the table, possibly between two of these queries.
    let [present, former] = DEFINITION_TABLES.map(|table| quote::base_table(&TableName::new(schema, table)));
    for definitions in [&present, &former, &present] {
        match writers_in_table(session, tables, definitions, is_ours, jobs).await {
            Err(error) if is_missing_object(&error) || error.code() == ErrorCode::MissingPrivilege => {}
            writers => return writers,
        }
    }
    Ok(Vec::new())
}

/// `definitions` is the quoted name of a table of definitions.
async fn writers_in_table(
    session: &mut Session,
    tables: &[&TableName],
    definitions: &str,
    is_ours: bool,
    jobs: &str,
) -> Result<Vec<OverlappingTable>, Error> {
    let sql = format!("SELECT job, schema_name, table_name, {TARGET_NAME} FROM {definitions} WHERE {jobs}");
    let rows = session.rows::<(String, String, String, String)>(sql).await?;
    let wanted: HashSet<String> = tables.iter().map(|table| table.to_string().to_lowercase()).collect();
    let mut writers = Vec::new();
    for (job, source_schema, source_table, target) in rows {
        if !wanted.contains(&target.to_lowercase()) {
            continue;
        }
        let sql = format!(
            "SELECT definition FROM {definitions} WHERE job = {} AND schema_name = {} AND table_name = {} LIMIT 1",
            quote::text(&job),
            quote::text(&source_schema),
            quote::text(&source_table)
        );
        let text = session.first::<String>(sql).await?.unwrap_or_default();
        // If the definition cannot be parsed, for example because another version of `peer` wrote it, assume that the job writes
        // all rows.
        let definition = serde_json::from_str::<SourceTable>(&text);
        writers.push(OverlappingTable {
            job,
            source: format!("{source_schema}.{source_table}"),
            target,
            is_merged: definition
                .as_ref()
                .is_ok_and(|table| JobTableInfo::from_table(table).is_merged),
            rows: definition.map_or_else(|_| RowSubset::default(), |table| RowSubset::from_table(&table)),
            certainty: if is_ours { Certainty::Writes } else { Certainty::Elsewhere },
            is_hidden: !is_ours,
        });
    }
    Ok(writers)
}
