//! The jobs that write into tables of a server, as peer's own tables there tell it, of any cluster.
//!
//! Read on the target for two jobs in one table, judged by `core::check::overlap`, and on the source for rows that come back, judged by
//! `core::check::circular`. Also read alone, for `peer plan`.

use std::collections::HashSet;

use crate::core::check::circular::Upstream;
use crate::core::check::overlap::{Certainty, OverlappingTable, Own};
use crate::core::job::spec::JobSpec;
use crate::core::scope::merge::Rows;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::meta_schema::TARGET_NAME;
use crate::mysql::quote;
use crate::mysql::session::Session;

/// The same for whoever asks for nothing else: logs in and out.
///
/// # Errors
/// The target is not reached, or a query failed.
pub async fn writers(spec: &JobSpec, own: &[Own]) -> Result<Vec<OverlappingTable>, Error> {
    let mut session = Session::connect(spec.sink.endpoint()).await?;
    let found = on_target(&mut session, spec, own).await;
    session.close().await;
    found
}

/// Other jobs in these tables of the target.
pub(in crate::mysql) async fn on_target(
    session: &mut Session,
    spec: &JobSpec,
    own: &[Own],
) -> Result<Vec<OverlappingTable>, Error> {
    let tables: Vec<&TableName> = own.iter().map(|own| &own.target).collect();
    let mut found = Vec::new();
    for schema in &meta_schemas(session).await? {
        let is_ours = *schema == spec.sink.meta_schema();
        let writers = of_schema(session, &tables, schema, is_ours, None).await.unwrap_or_default();
        found.extend(writers.into_iter().filter(|writer| !(is_ours && writer.job == spec.name.0)));
    }
    Ok(found)
}

/// Jobs that write into these tables of the source; `of_source` asks only for those whose rows come from the server with this UUID.
///
/// # Errors
/// A query failed for another reason than a missing right.
pub async fn upstream(session: &mut Session, tables: &[TableName], of_source: Option<&str>) -> Result<Vec<Upstream>, Error> {
    let tables: Vec<&TableName> = tables.iter().collect();
    let mut found = Vec::new();
    for schema in &meta_schemas(session).await? {
        for writer in of_schema(session, &tables, schema, true, of_source).await.unwrap_or_default() {
            let job = quote::text(&writer.job);
            let sql = format!(
                "SELECT p.source_uuid, EXISTS (SELECT 1 FROM {} s WHERE s.job = p.job AND IS_USED_LOCK(s.lock_name) = s.connection_id) \
                 FROM {} p WHERE p.job = {job} ORDER BY p.incarnation DESC LIMIT 1",
                quote::qualified(schema, "session"),
                quote::qualified(schema, "progress")
            );
            let (source_uuid, is_running) = session.first::<(String, bool)>(sql).await?.unwrap_or_default();
            found.push(Upstream {
                writer,
                source_uuid,
                is_running,
            });
        }
    }
    Ok(found)
}

/// Schemas of peer's that this account sees.
pub(super) async fn meta_schemas(session: &mut Session) -> Result<Vec<String>, Error> {
    session
        .rows::<String>(
            "SELECT TABLE_SCHEMA FROM information_schema.TABLES WHERE TABLE_NAME = 'fence' AND TABLE_COMMENT LIKE 'peer-meta v%'",
        )
        .await
}

/// What one schema of peer's knows of these tables of its server; `None` if this account may not read it.
async fn of_schema(
    session: &mut Session,
    tables: &[&TableName],
    schema: &str,
    is_ours: bool,
    of_source: Option<&str>,
) -> Option<Vec<OverlappingTable>> {
    let quoted = quote::qualified(schema, "table_definition");
    let sql = format!(
        "SELECT job, schema_name, table_name, {TARGET_NAME} FROM {quoted}{}",
        of_source.map_or_else(String::new, |uuid| format!(
            " WHERE job IN (SELECT job FROM {} WHERE source_uuid = {})",
            quote::qualified(schema, "progress"),
            quote::text(uuid)
        ))
    );
    let rows = session.rows::<(String, String, String, String)>(sql).await.ok()?;
    let wanted: HashSet<String> = tables.iter().map(|table| table.to_string().to_lowercase()).collect();
    let mut writers = Vec::new();
    for (job, source_schema, source_table, target) in rows {
        if !wanted.contains(&target.to_lowercase()) {
            continue;
        }
        let sql = format!(
            "SELECT definition FROM {quoted} WHERE job = {} AND schema_name = {} AND table_name = {} LIMIT 1",
            quote::text(&job),
            quote::text(&source_schema),
            quote::text(&source_table)
        );
        let text = session.first::<String>(sql).await.ok().flatten().unwrap_or_default();
        // Another build's definition that cannot be read: all rows, for all that is known.
        let definition = serde_json::from_str::<TableSchema>(&text);
        writers.push(OverlappingTable {
            job,
            source: format!("{source_schema}.{source_table}"),
            target,
            rows: definition.map_or_else(|_| Rows::default(), |table| Rows::of_table(&table)),
            certainty: if is_ours { Certainty::Writes } else { Certainty::Elsewhere },
        });
    }
    Some(writers)
}
