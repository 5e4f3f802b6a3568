//! The tables of a job, found on its source: names by `core::scope::selection`, definitions by `inspect`, their way by `core::table::mapping`.
//!
//! Used when a job starts (the outcome is kept in the target, so a resumed job goes on with the same tables), by preflight and
//! by `peer plan`. A table that comes later is looked up when it does.

use std::collections::BTreeMap;

use crate::core::fault::Faults;
use crate::core::job::spec::{JobSpec, Task};
use crate::core::scope::protected_schemas::ProtectedSchemas;
use crate::core::scope::selection::{self, Chosen, EmptyRules, SYSTEM_SCHEMAS, choose, choose_one};
use crate::core::scope::table_map::map_of;
use crate::core::table::schema::{TableName, TableSchema};
use crate::flow::patterns::compile_patterns;
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::meta_schema::own_schemas;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::schema::cascades;
use crate::mysql::source::schema::inspect;

/// The tables a job chooses, by name. Asks the server only for jobs that do not name them all.
///
/// # Errors
/// The query failed; what is wrong with the choice itself is the inner result.
pub(crate) async fn chosen(
    session: &mut Session,
    spec: &JobSpec,
    empty: EmptyRules,
) -> Result<Result<Vec<Chosen>, Faults>, Error> {
    compile_patterns(&spec.selection).await.map_err(Error::unsuitable)?;
    credentials::permit(spec, Task::Source)?;
    let is_exact = spec.selection.is_empty() && !spec.tables.is_empty();
    let found = if is_exact {
        Vec::new()
    } else {
        candidates(session, spec).await?
    };
    let found = Vec::from_iter(
        found
            .into_iter()
            .filter(|table| session.allowed_schemas().allows(&table.schema)),
    );
    let protected = ProtectedSchemas::of_job(spec.sink.meta_schema());
    Ok(choose(&spec.tables, &spec.selection, &found, empty).and_then(|chosen| {
        let refused = chosen.iter().filter_map(|table| protected.allow(&table.to).err());
        Faults(refused.collect()).or(chosen)
    }))
}

/// Tables that the job's rules would take if they did not look like those of an online schema change.
pub(crate) async fn left_to_tools(session: &mut Session, spec: &JobSpec) -> Result<Vec<TableName>, Error> {
    let is_exact = spec.selection.is_empty() && !spec.tables.is_empty();
    let found = if is_exact {
        Vec::new()
    } else {
        candidates(session, spec).await?
    };
    Ok(selection::left_to_tools(&spec.tables, &spec.selection, &found))
}

/// One table that was created after the job began. `None` if it is not of the job, or not there.
///
/// # Errors
/// The account may not read it, so that nobody knows; or the query failed.
pub(crate) async fn chosen_one(session: &mut Session, spec: &JobSpec, name: &TableName) -> Result<Option<Chosen>, Error> {
    let Some(chosen) = choose_one(&spec.tables, &spec.selection, name) else {
        return Ok(None);
    };
    credentials::permit_schemas(&spec.source.endpoint, [name.schema.as_str()])?;
    if !base_table_exists(session, name).await? {
        require_visible(session, name).await?;
        return Ok(None);
    }
    if is_of_peer(session, &name.schema).await? {
        return Ok(None);
    }
    let protected = ProtectedSchemas::of_job(spec.sink.meta_schema());
    protected.allow(&chosen.to).map_err(Error::unsuitable)?;
    Ok(Some(chosen))
}

/// `RENAME TABLE` also renames views, which are not replicated.
async fn base_table_exists(session: &mut Session, name: &TableName) -> Result<bool, Error> {
    let sql = format!(
        "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {} AND TABLE_TYPE <> 'VIEW'",
        quote::text(&name.schema),
        quote::text(&name.table)
    );
    Ok(session.first::<u32>(sql).await?.is_some())
}

/// A table that the account may not read looks like one that is gone, and the target's would go too. Only a statement about it tells the two
/// apart.
async fn require_visible(session: &mut Session, name: &TableName) -> Result<(), Error> {
    let reading = session.execute(format!("SELECT 1 FROM {} LIMIT 0", quote::table(name))).await;
    match reading {
        Err(error) if error.is_missing_right() || error.is_connection_gone() => Err(error.about_table(name)),
        _ => Ok(()),
    }
}

/// The definitions of a job's tables, each with its way to the target.
///
/// # Errors
/// As `inspect::tables`; what is wrong with the choice itself is the inner result, all of it.
pub(crate) async fn mapped(
    session: &mut Session,
    spec: &JobSpec,
    empty: EmptyRules,
) -> Result<Result<Vec<TableSchema>, Faults>, Error> {
    let chosen = match chosen(session, spec, empty).await? {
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

/// The definitions of these tables, each with its way to the target.
///
/// # Errors
/// As `mapped`.
pub(crate) async fn definitions_of(
    session: &mut Session,
    spec: &JobSpec,
    chosen: &[Chosen],
) -> Result<Result<Vec<TableSchema>, Faults>, Error> {
    let names: Vec<TableName> = chosen.iter().map(|table| table.name.clone()).collect();
    let mut tables = inspect::tables(session, &names).await?;
    let collations = schema_collations(session).await?;
    let (mut all, wanted) = (Faults::default(), spec.scope().wanted());
    for (table, chosen) in tables.iter_mut().zip(chosen) {
        table.schema_collation = collations.get(&table.name.schema).cloned();
        if !spec.sink.repeats_cascades() {
            // Only a MySQL target can repeat a cascade. `peer check` warns of the rows that other targets do not get.
            table.cascades.clear();
        }
        match map_of(table, chosen, &wanted) {
            Ok(map) => table.map = map.map(Box::new),
            Err(faults) => all.0.extend(faults),
        }
    }
    Ok(all.or(tables))
}

/// The tables of a job that goes on are still such that the target can do what the source's engine does and does not log.
///
/// # Errors
/// `Unsuitable` names the first foreign key of which that is not so.
pub(crate) async fn check_cascades(session: &mut Session, spec: &JobSpec, tables: &[TableSchema]) -> Result<(), Error> {
    let is_chosen = |name: &TableName| choose_one(&spec.tables, &spec.selection, name).is_some();
    cascades::check(session, tables, is_chosen).await
}

/// The same for a job that starts.
///
/// # Errors
/// As `mapped`; the first fault of the choice as `Unsuitable`.
pub(crate) async fn resolved(session: &mut Session, spec: &JobSpec) -> Result<Vec<TableSchema>, Error> {
    mapped(session, spec, EmptyRules::Accepted).await?.map_err(first)
}

/// Preflight shows all of them; here they are only met when the source changed since.
pub(crate) fn first(faults: Faults) -> Error {
    let fault = faults.0.into_iter().next();
    Error::unsuitable(fault.expect("as an error it is never empty"))
}

/// Default collations by schema.
pub(crate) async fn schema_collations(session: &mut Session) -> Result<BTreeMap<String, String>, Error> {
    let sql = "SELECT SCHEMA_NAME, DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA";
    Ok(session.rows::<(String, String)>(sql).await?.into_iter().collect())
}

/// Returns the default collations of the schemas that the job's rules can match.
pub(crate) async fn wanted_collations(session: &mut Session, spec: &JobSpec) -> Result<BTreeMap<String, String>, Error> {
    let (mut collations, wanted) = (schema_collations(session).await?, spec.scope().wanted());
    collations.retain(|schema, _| wanted.has_schema(schema));
    Ok(collations)
}

pub(crate) async fn table_exists(session: &mut Session, name: &TableName) -> Result<bool, Error> {
    let sql = format!(
        "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        quote::text(&name.schema),
        quote::text(&name.table)
    );
    Ok(session.first::<u32>(sql).await?.is_some())
}

/// The schema holds peer's own tables (docs/algorithms/fenced-commit.md).
pub(crate) async fn is_of_peer(session: &mut Session, schema: &str) -> Result<bool, Error> {
    Ok(own_schemas(session).await?.iter().any(|own| own == schema))
}

/// Every table that may be replicated: not the server's, and none of a schema that holds peer's own tables (docs/algorithms/fenced-commit.md).
async fn candidates(session: &mut Session, spec: &JobSpec) -> Result<Vec<TableName>, Error> {
    let own = own_schemas(session).await?;
    let skipped = own
        .iter()
        .map(String::as_str)
        .chain(SYSTEM_SCHEMAS)
        .chain([spec.sink.meta_schema()]);
    let system: Vec<String> = skipped.map(quote::text).collect();
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'BASE TABLE' \
         AND TABLE_SCHEMA NOT IN ({}) ORDER BY TABLE_SCHEMA, TABLE_NAME",
        system.join(", ")
    );
    let rows = session.rows::<(String, String)>(sql).await?;
    Ok(rows.into_iter().map(|(schema, table)| TableName { schema, table }).collect())
}
