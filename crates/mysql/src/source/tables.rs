//! Finds a job's tables on its source. Names come from `peer_replication::scope::selection`, definitions from `inspect`, and mappings from
//! `peer_schema::table::mapping`.
//!
//! Used by preflight, by `peer plan`, and when a job starts. The result is stored on the target, so a resumed job continues with
//! the same tables. A table that is created later is looked up at that time.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use peer_flow::patterns::compile_patterns;
use peer_replication::diagnostic::{Diagnostics, ErrorCode};
use peer_replication::job::{JobSpec, StartPoint, Task};
use peer_replication::scope::selection::{EmptyRules, SYSTEM_SCHEMAS, choose, choose_one};
use peer_replication::scope::{NamePattern, ProtectedSchemas, SelectedTable, map_of};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::connector::credentials;
use crate::error::Error;
use crate::meta::meta_schema::own_schemas;
use crate::schema::{cascades, inspect};
use crate::session::Session;

/// Returns the tables that a job names explicitly or matches by pattern. The server is queried only if the job does not name all
/// its tables explicitly.
///
/// # Errors
/// The query failed. Diagnostics of the selection itself are in the inner result.
async fn named(session: &mut Session, spec: &JobSpec) -> Result<Result<Vec<SelectedTable>, Diagnostics>, Error> {
    compile_patterns(&spec.selection).await.map_err(Error::unsuitable_because)?;
    credentials::permit(session.connector(), spec, Task::Source)?;
    let found = candidates(session, spec).await?;
    let found: Vec<_> = found
        .into_iter()
        .filter(|table| session.allowed_schemas().allows(&table.schema))
        .collect();
    let protected = ProtectedSchemas::for_job(spec.sink.meta_schema());
    let empty = match spec.source.start {
        StartPoint::SnapshotOnly => EmptyRules::Refused,
        _ => EmptyRules::Accepted,
    };
    Ok(choose(&spec.tables, &spec.selection, &found, empty).and_then(|chosen| {
        let refused = chosen.iter().filter_map(|table| protected.check_writable(&table.to).err());
        Diagnostics(refused.collect()).or(chosen)
    }))
}

/// Returns the job's tables that currently exist. Tables that do not exist yet join the job when they are created.
///
/// # Errors
/// Same as `named`.
pub fn chosen<'a>(
    session: &'a mut Session,
    spec: &'a JobSpec,
) -> BoxFuture<'a, Result<Result<Vec<SelectedTable>, Diagnostics>, Error>> {
    Box::pin(async move {
        let mut chosen = match named(session, spec).await? {
            Ok(chosen) => chosen,
            refused => return Ok(refused),
        };
        let absent = missing_tables(session, spec, &chosen).await?;
        chosen.retain(|table| !absent.contains(&table.name));
        Ok(Ok(chosen))
    })
}

/// Returns the tables that a job names exactly but that do not exist yet; none for a copy-only job. A table that the account may
/// not read is not returned, because it may exist.
async fn missing_tables(session: &mut Session, spec: &JobSpec, named: &[SelectedTable]) -> Result<BTreeSet<TableName>, Error> {
    const NO_SUCH_TABLE_OR_SCHEMA: [u16; 2] = [1146, 1049];
    let is_exact = |table: &&SelectedTable| {
        table
            .rule
            .as_ref()
            .is_none_or(|rule| matches!(rule.which.table, Some(NamePattern::Exact(_))))
    };
    let names: Vec<_> = named.iter().filter(is_exact).map(|table| table.name.clone()).collect();
    let mut absent = BTreeSet::new();
    if spec.source.start == StartPoint::SnapshotOnly {
        return Ok(absent);
    }
    let listed = inspect::collations(session, &names).await?;
    for name in names.into_iter().filter(|name| !listed.contains_key(name)) {
        let sql = format!("SELECT 1 FROM {} LIMIT 0", quote::base_table(&name));
        match session.execute(sql).await {
            Err(error) if error.is_connection_gone() => return Err(error),
            Err(error)
                if error
                    .server_code()
                    .is_some_and(|code| NO_SUCH_TABLE_OR_SCHEMA.contains(&code)) =>
            {
                absent.insert(name);
            }
            _ => {}
        }
    }
    Ok(absent)
}

/// Looks up a table that was created after the job began. `None` if it is not in the job or does not exist.
///
/// # Errors
/// The account may not read the table, so its existence is unknown; or the query failed.
pub(crate) async fn selected_table(
    session: &mut Session,
    spec: &JobSpec,
    name: &TableName,
) -> Result<Option<SelectedTable>, Error> {
    let Some(chosen) = choose_one(&spec.tables, &spec.selection, name) else {
        return Ok(None);
    };
    let source = session.connector().database(spec.database(Task::Source));
    credentials::permit_schemas(&source, [name.schema.as_str()])?;
    if !base_table_exists(session, name).await? {
        require_visible(session, name).await?;
        return Ok(None);
    }
    if is_meta_schema(session, &name.schema).await? {
        return Ok(None);
    }
    let protected = ProtectedSchemas::for_job(spec.sink.meta_schema());
    protected.check_writable(&chosen.to).map_err(Error::unsuitable_because)?;
    Ok(Some(chosen))
}

/// Whether `name` is a base table. `RENAME TABLE` also renames views, which are not replicated.
async fn base_table_exists(session: &mut Session, name: &TableName) -> Result<bool, Error> {
    let sql = format!(
        "SELECT 1 FROM information_schema.TABLES WHERE {} AND TABLE_TYPE <> 'VIEW'",
        quote::table_condition(name)
    );
    session.exists(sql).await
}

/// Fails if the account may not read the table. Such a table would look as if it had been dropped, and the job would drop it on
/// the target too. Only running a statement on the table distinguishes the two cases.
async fn require_visible(session: &mut Session, name: &TableName) -> Result<(), Error> {
    let reading = session
        .execute(format!("SELECT 1 FROM {} LIMIT 0", quote::base_table(name)))
        .await;
    match reading {
        Err(error) if error.is_missing_privilege() || error.is_connection_gone() => Err(error.with_table(name)),
        _ => Ok(()),
    }
}

/// The definitions of a job's tables, each with its mapping to the target.
///
/// # Errors
/// Same as `inspect::tables`. All faults of the selection itself are in the inner result.
pub(crate) async fn mapped(session: &mut Session, spec: &JobSpec) -> Result<Result<Vec<SourceTable>, Diagnostics>, Error> {
    let chosen = match chosen(session, spec).await? {
        Ok(chosen) => chosen,
        Err(faults) => return Ok(Err(faults)),
    };
    let tables = match definitions_of(session, spec, &chosen).await? {
        Ok(tables) => tables,
        Err(faults) => return Ok(Err(faults)),
    };
    check_cascades(session, spec, &tables).await?;
    Ok(Ok(tables))
}

/// The definitions of these tables, each with its mapping to the target.
///
/// # Errors
/// Same as `mapped`.
pub(crate) async fn definitions_of(
    session: &mut Session,
    spec: &JobSpec,
    chosen: &[SelectedTable],
) -> Result<Result<Vec<SourceTable>, Diagnostics>, Error> {
    let names: Vec<TableName> = chosen.iter().map(|table| table.name.clone()).collect();
    let mut tables = inspect::tables(session, &names).await?;
    let collations = schema_collations(session).await?;
    let mut all = Diagnostics::default();
    let wanted = spec.scope().selector();
    for (table, chosen) in tables.iter_mut().zip(chosen) {
        table.schema_collation = collations.get(&table.name.schema).cloned();
        if !spec.sink.replays_cascades() {
            // Only a MySQL target can repeat a cascade. For other targets, see `cascades::unpublished`.
            table.cascades.clear();
        }
        match map_of(table, chosen, &wanted) {
            Ok(map) => table.map = map.map(Box::new),
            Err(faults) => all.0.extend(faults),
        }
    }
    let source = session.connector().database(spec.database(Task::Source));
    credentials::record_mask_keys(&source, &mut tables)?;
    if let Some(limits) = credentials::secret_limits(session.connector(), spec)?.filter(|_| all.is_empty()) {
        all.0.extend(tables.iter().filter_map(|table| limits.check(table).err()));
    }
    Ok(all.or(tables))
}

/// Checks that the target can repeat the foreign key cascades that the source does not log.
///
/// # Errors
/// `Unsuitable` names the first foreign key whose cascades cannot be repeated.
pub(crate) async fn check_cascades(session: &mut Session, spec: &JobSpec, tables: &[SourceTable]) -> Result<(), Error> {
    let is_chosen = |name: &TableName| choose_one(&spec.tables, &spec.selection, name).is_some();
    match cascades::unsupported(tables, tables, is_chosen).into_iter().next() {
        Some(error) if cascades::has_unlogged_cascades(session).await? => Err(error),
        _ => Ok(()),
    }
}

/// Like `mapped`, for a job that is starting.
///
/// # Errors
/// Same as `mapped`. The first fault in the table selection is returned as `Unsuitable`.
pub fn resolved<'a>(session: &'a mut Session, spec: &'a JobSpec) -> BoxFuture<'a, Result<Vec<SourceTable>, Error>> {
    Box::pin(async move { mapped(session, spec).await?.map_err(first) })
}

/// Returns the first fault as an error. Preflight has already reported all faults, so one occurs here only if the source has
/// changed since then.
pub fn first(faults: Diagnostics) -> Error {
    let fault = faults.0.into_iter().next().expect("as an error it is never empty");
    match fault.code {
        ErrorCode::InvalidTransform | ErrorCode::SecretLimitsExceeded => Error::refused(fault),
        _ => Error::unsuitable_because(fault),
    }
}

/// Default collations by schema.
pub async fn schema_collations(session: &mut Session) -> Result<BTreeMap<String, String>, Error> {
    let sql = "SELECT SCHEMA_NAME, DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA";
    Ok(session.rows::<(String, String)>(sql).await?.into_iter().collect())
}

/// Returns the default collations of the schemas that the job's rules can match.
pub(crate) async fn selected_schema_collations(session: &mut Session, spec: &JobSpec) -> Result<BTreeMap<String, String>, Error> {
    let mut collations = schema_collations(session).await?;
    let wanted = spec.scope().selector();
    collations.retain(|schema, _| wanted.has_schema(schema));
    Ok(collations)
}

/// Whether the schema holds peer's own tables (docs/algorithms/fenced-commit.md).
pub(crate) async fn is_meta_schema(session: &mut Session, schema: &str) -> Result<bool, Error> {
    Ok(own_schemas(session).await?.iter().any(|own| own == schema))
}

/// Returns all tables that may be replicated, which excludes system schemas and peer's own schemas
/// (docs/algorithms/fenced-commit.md). Returns none if the job lists all its tables by name.
async fn candidates(session: &mut Session, spec: &JobSpec) -> Result<Vec<TableName>, Error> {
    if spec.selection.is_empty() && !spec.tables.is_empty() {
        return Ok(Vec::new());
    }
    let sql = format!("SELECT TABLE_SCHEMA, TABLE_NAME {}", from_user_tables(session, spec).await?);
    let rows = session.rows::<(String, String)>(sql).await?;
    Ok(rows.into_iter().map(|(schema, table)| TableName { schema, table }).collect())
}

/// Returns the clauses of a query that follow its columns: all base tables outside of the server's and peer's own schemas.
pub(crate) async fn from_user_tables(session: &mut Session, spec: &JobSpec) -> Result<String, Error> {
    let own = own_schemas(session).await?;
    let skipped = own
        .iter()
        .map(String::as_str)
        .chain(SYSTEM_SCHEMAS)
        .chain([spec.sink.meta_schema()]);
    let system: Vec<String> = skipped.map(quote::text).collect();
    Ok(format!(
        "FROM information_schema.TABLES WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') \
         AND TABLE_SCHEMA NOT IN ({}) ORDER BY TABLE_SCHEMA, TABLE_NAME",
        system.join(", ")
    ))
}
