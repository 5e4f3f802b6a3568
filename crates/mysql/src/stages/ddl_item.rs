//! Completes a schema change with information that the binlog lacks. Most statements need no query to the source.
//!
//! A table that enters the job from outside is given the definition that it currently has on the source, which may be newer than
//! the statement. The source's executed GTID set is recorded with the definition. The stream skips changes to the table from
//! transactions in that set, because the copy includes them. A table that the target already has skips nothing if its definition has
//! not changed again.

use std::collections::BTreeSet;

use peer_replication::contract::enters_by_resync;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::job::JobSpec;
use peer_replication::redactable;
use peer_replication::scope::{ProtectedSchemas, is_working_table};
use peer_replication::stream::{Ddl, DdlKind, DdlStep, Origin, PositionForm, Replacement, TransactionSet};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::connector::Database;
use crate::error::Error;
use crate::meta::meta_schema;
use crate::schema::inspect;
use crate::session::Session;
use crate::source::binlog::{listing, logged_ddl, positions};
use crate::source::session::{self, check_server};
use crate::source::working_tables::{WorkingNames, undecided_fault};
use crate::source::{definitions, tables};

/// Maximum backlog that is searched for later changes to a table's definition. The stream waits during the search.
const SEARCHED_BYTES_MAX: u64 = 256 << 20;

/// Fills in what the binlog lacks: the definitions of tables that enter the job, and the schema's collation if it is unknown.
/// Steps that create peer's own tables are discarded.
///
/// # Errors
/// The source is unreachable, its address now leads to a different server, or the table cannot be replicated.
pub(crate) async fn complete(
    ddl: &mut Ddl,
    source: &Database,
    spec: &JobSpec,
    tables: &[SourceTable],
    source_uuid: &str,
) -> Result<(), Error> {
    let is_to_look_up = |step: &DdlStep| matches!(step, DdlStep::Replace { by: None, .. });
    let schema = ddl.defined_table().map(|table| table.schema.clone());
    let is_new_schema = schema
        .as_ref()
        .is_some_and(|schema| tables.iter().all(|table| table.name.schema != *schema));
    let lacks_collation = schema.is_some() && ddl.schema_collation.is_none();
    if !ddl.steps.iter().any(is_to_look_up) && !is_new_schema && !lacks_collation {
        return Ok(());
    }
    let mut session = session_after(ddl, source, source_uuid).await?;
    if let Some(schema) = schema.filter(|_| is_new_schema || lacks_collation) {
        if is_own_schema(&mut session, spec, ddl, &schema).await? {
            ddl.steps.clear();
        } else if lacks_collation {
            ddl.schema_collation = tables::schema_collations(&mut session).await?.remove(&schema);
        }
    }
    let found = ddl.excerpt();
    for step in &mut ddl.steps {
        if let DdlStep::Replace { table, by: by @ None } = step {
            let looked_up = look_up(&mut session, spec, table, ddl.gtid.source.form()).await;
            *by = looked_up
                .map_err(|error| refused(error, &ddl.gtid.to_string(), &found))?
                .map(Box::new);
        }
    }
    close_gaps(&mut session, ddl, spec, tables).await?;
    session.close().await;
    Ok(())
}

/// Brings the tables into the job that were skipped as working tables of a table that this statement drops or renames.
///
/// # Errors
/// Same as `complete`, or the job's file must name such a table. It must in two-way replication, because a statement that returns to its
/// site cannot start a copy.
pub(crate) async fn adopt_working_tables(
    ddl: &mut Ddl,
    source: &Database,
    spec: &JobSpec,
    tables: &[SourceTable],
    source_uuid: &str,
) -> Result<(), Error> {
    let mut gone = Vec::new();
    let mut renamed = Vec::new();
    for step in &ddl.steps {
        match step {
            DdlStep::Drop { table } => gone.push(table.clone()),
            DdlStep::Rename { moved, .. } => {
                gone.extend(moved.iter().map(|(from, _)| from.clone()));
                renamed.extend(moved.iter().filter_map(|(_, to)| to.clone()));
            }
            _ => {}
        }
    }
    let wanted = spec.scope().selector();
    if gone.is_empty() || ddl.kind == DdlKind::DropDatabase || !wanted.has_table_patterns() {
        return Ok(());
    }
    let mut session = session_after(ddl, source, source_uuid).await?;
    let mut found = Vec::new();
    for schema in gone.iter().map(|table| table.schema.as_str()).collect::<BTreeSet<_>>() {
        found.extend(WorkingNames::read(&mut session, &wanted, Some(schema)).await?.without_base);
    }
    session.close().await;
    let mut undecided = Vec::new();
    for name in found {
        let is_in_job =
            tables.iter().any(|table| table.name == name) || ddl.steps.iter().any(|step| step.tables().contains(&&name));
        if is_in_job || renamed.contains(&name) || !is_working_table(&name, |base| gone.contains(base)) {
            continue;
        }
        if wanted.choice(&name).is_some() && !spec.has_loop_guard() {
            ddl.steps.push(DdlStep::Replace { table: name, by: None });
        } else {
            undecided.push(name);
        }
    }
    if undecided.is_empty() {
        return Ok(());
    }
    Err(Error::refused(undecided_fault(&undecided)))
}

/// Lets the stream apply all later changes to the tables that were looked up, unless the backlog may change their definitions. The copy
/// of a table that is not in `known` includes those changes, except for an archive, and for what `on_ddl` would skip.
async fn close_gaps(session: &mut Session, ddl: &mut Ddl, spec: &JobSpec, known: &[SourceTable]) -> Result<(), Error> {
    let has_policy = spec.sink.as_mysql().is_some_and(|sink| sink.on_ddl.protects_data());
    let replacements: Vec<_> = ddl
        .steps
        .iter_mut()
        .filter_map(|step| match step {
            DdlStep::Replace { table, by: Some(by) }
                if has_policy || enters_by_resync(&by.table) || known.iter().any(|known| known.name == *table) =>
            {
                Some(by)
            }
            _ => None,
        })
        .collect();
    if replacements.is_empty() {
        return Ok(());
    }
    let files = listing::files(session).await?;
    let bytes: u64 = files
        .iter()
        .skip_while(|(file, _)| *file != ddl.position.file)
        .map(|(_, bytes)| bytes)
        .sum();
    if bytes.saturating_sub(ddl.position.offset) > SEARCHED_BYTES_MAX {
        return Ok(());
    }
    let end = positions::binlog_end(session).await?;
    let processed = TransactionSet::from_iter([ddl.gtid.clone()]);
    let Some(statements) = logged_ddl::between(session, &ddl.position, &end, &processed).await? else {
        return Ok(());
    };
    for by in replacements {
        let names: Vec<&TableName> = by.table.definition.parents().into_iter().chain([&by.table.name]).collect();
        if !statements.iter().any(|statement| statement.may_change(names.iter().copied())) {
            by.since.clone_from(&processed);
        }
    }
    Ok(())
}

/// Discards a statement's origin comment unless it is signed by a job that writes to the source. The signature is required
/// because any user can write such a comment.
pub(crate) async fn authenticate_origin(ddl: &mut Ddl, source: &Database, spec: &JobSpec) -> Result<(), Error> {
    const NO_META_SCHEMA: [u16; 2] = [1049, 1146];
    let claimed = std::mem::take(&mut ddl.origin);
    if claimed.is_local() || !spec.has_loop_guard() {
        return Ok(());
    }
    let mut session = session::connect(source).await?;
    let fence = quote::qualified(spec.sink.meta_schema(), "fence");
    let instances = match session.rows::<String>(format!("SELECT job_instance_id FROM {fence}")).await {
        Err(error) if error.server_code().is_some_and(|code| NO_META_SCHEMA.contains(&code)) => Vec::new(),
        instances => instances?,
    };
    session.close().await;
    if instances.iter().any(|instance| Origin::key_of(instance) == claimed.key()) {
        ddl.origin = claimed.signed("");
    }
    Ok(())
}

/// Whether a schema holds the meta tables of another job that writes to this source. Names are checked too, because the scratch
/// schema of `peer check` may already have been dropped.
async fn is_own_schema(session: &mut Session, spec: &JobSpec, ddl: &Ddl, schema: &str) -> Result<bool, Error> {
    let is_mark = ddl.defined_table().is_some_and(meta_schema::is_shadow_mark);
    Ok(is_mark
        || ProtectedSchemas::for_job(spec.sink.meta_schema()).contains(schema)
        || tables::is_meta_schema(session, schema).await?)
}

/// Returns a session on the source, after waiting until the schema change is visible there.
async fn session_after(ddl: &Ddl, source: &Database, source_uuid: &str) -> Result<Session, Error> {
    let mut session = session::connect(source).await?;
    await_visible(&mut session, ddl, source_uuid).await?;
    Ok(session)
}

pub(super) async fn await_visible(session: &mut Session, ddl: &Ddl, source_uuid: &str) -> Result<(), Error> {
    check_server(session.address(), session.server_uuid(), source_uuid)?;
    positions::require_visible(session, &TransactionSet::from_iter([ddl.gtid.clone()])).await
}

async fn look_up(
    session: &mut Session,
    spec: &JobSpec,
    name: &TableName,
    form: PositionForm,
) -> Result<Option<Replacement>, Error> {
    let found = definitions::read_one(session, spec, name, form).await?;
    let Some(table) = found.tables.into_iter().next() else {
        return Ok(None);
    };
    Ok(Some(Replacement {
        table,
        since: found.executed,
        rows_estimate: inspect::row_estimates(session, std::slice::from_ref(name))
            .await?
            .pop()
            .flatten(),
    }))
}

/// Attributes the error for an unreplicable table to the statement that brought the table into the job.
fn refused(error: Error, gtid: &str, statement: &Redactable) -> Error {
    match error {
        Error::Unsuitable(refusal) => {
            let object = &refusal.object;
            let found = redactable!("`{}`, which brings {object} into the job with {}", statement, refusal.found);
            Error::not_replicable(gtid, found, refusal.expected, refusal.fix)
        }
        other => other,
    }
}
