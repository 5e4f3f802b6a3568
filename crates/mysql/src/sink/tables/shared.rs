//! Detects target tables that several source tables are replicated into. Those source tables may belong to one job, or to several
//! jobs with the same meta schema.
//!
//! `table_manager` runs this check when a job starts, and before anything that would remove all rows of a table. The answer relies on
//! `peer_meta.table_definition` and `shared_store`. Applications do not appear there, nor do jobs that use a different meta schema, so the
//! job must declare them with `merge = true`.

use std::collections::HashSet;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use peer_replication::diagnostic::{Action, Remedy};
use peer_replication::ids::{Incarnation, JobId, JobName};
use peer_replication::redactable;
use peer_replication::resync::ownership::OtherWriters;
use peer_replication::scope::{RowSubset, may_collide, separate_origins};
use peer_replication::stream::Ddl;
use peer_schema::filter::RowFilter;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::TableSchema;

use crate::error::Error;
use crate::meta_schema::TARGET_NAME;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::owner::Owner;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::shared_store;
use crate::sink::tables::ddl_session::STATEMENT_TIMEOUT;
use crate::source::chunks::chunk_reader::filter_sql;

/// Another source table that is replicated into the same target table.
#[derive(Debug)]
pub(crate) struct SharedTableWriter {
    /// Description for messages, such as `table s.t of this job` or `table s.t of job x`.
    pub who: String,
    /// `None` if the table belongs to this job.
    pub job: Option<JobId>,
    pub table: TableSchema,
}

impl SharedTableWriter {
    /// Whether the target table may already contain rows from this writer. That is the case if the writer belongs to another job,
    /// or if this job already replicates it into the table. `known` lists the job's tables as recorded on the target.
    pub(crate) fn may_have_rows(&self, known: &[TableSchema]) -> bool {
        let target = fold_case(self.table.target_name());
        let is_it = |known: &TableSchema| known.name == self.table.name && fold_case(known.target_name()) == target;
        self.job.is_some() || known.iter().any(is_it)
    }
}

/// Returns who else writes to the target table of `table`. `tables` are this job's tables.
pub(crate) async fn writers(owner: &mut Owner, tables: &[TableSchema], table: &TableSchema) -> Result<OtherWriters, Error> {
    let meta = owner.meta().clone();
    let job = owner.job().clone();
    let others = others(&mut *owner.control().await?, &meta, &job, tables, table).await?;
    let has_loop_guard = owner.has_loop_guard();
    classify(&mut *owner.control().await?, &meta, &job, table, &others, has_loop_guard).await
}

/// Names `table` and the other shards whose row one of its rows may have collided with; `None` if there are none.
pub(crate) async fn colliding_shards(
    owner: &mut Owner,
    tables: &[TableSchema],
    table: &TableSchema,
) -> Result<Option<String>, Error> {
    const NAMED_MAX: usize = 5;
    let meta = owner.meta().clone();
    let job = owner.job().clone();
    let others = others(&mut *owner.control().await?, &meta, &job, tables, table).await?;
    let mut names = others.iter().map(|other| other.who.as_str()).take(NAMED_MAX).join(" or ");
    if others.len() > NAMED_MAX {
        names += " or another shard";
    }
    let may_collide = !others.is_empty() && !table.transforms().has_origin();
    Ok(may_collide.then(|| {
        format!(
            "the new row comes from table {}, and the existing row may belong to {names}",
            table.name
        )
    }))
}

/// Like `writers`, given the result of `others`.
pub(crate) async fn classify(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    table: &TableSchema,
    others: &[SharedTableWriter],
    has_loop_guard: bool,
) -> Result<OtherWriters, Error> {
    let former = shared_store::read(session, meta, job).await?.remove(table.target_name());
    let merged: Vec<bool> = others.iter().map(|other| other.table.is_merged()).chain(former).collect();
    Ok(OtherWriters::new(table, &merged, has_loop_guard))
}

/// Returns the other source tables that are replicated into the same target table. `tables` are this job's tables.
pub(crate) async fn others(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    tables: &[TableSchema],
    table: &TableSchema,
) -> Result<Vec<SharedTableWriter>, Error> {
    let siblings = tables.iter().filter(|other| other.name != table.name);
    writers_of(session, meta, job, siblings, table.target_name()).await
}

/// Returns those of a job's target tables that may have another writer. `targets` has one entry for each of the job's tables.
pub(crate) async fn possibly_shared(owner: &mut Owner, targets: &[TableName]) -> Result<HashSet<TableName>, Error> {
    let sql = format!(
        "SELECT CAST({TARGET_NAME} AS BINARY) FROM {} WHERE job <> {}",
        owner.meta().table("table_definition"),
        quote::text(&owner.job().name.0)
    );
    let of_others = owner.control().await?.rows::<String>(sql).await?;
    let of_others = of_others.iter().map(|name| name.to_lowercase());
    let writers = of_others.chain(targets.iter().map(fold_case)).counts();
    Ok(targets.iter().filter(|name| writers[&fold_case(name)] > 1).cloned().collect())
}

/// Returns the source tables, from `tables` and from other jobs, that are replicated into this target table.
pub(crate) async fn writers_of<'a>(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    tables: impl Iterator<Item = &'a TableSchema>,
    target: &TableName,
) -> Result<Vec<SharedTableWriter>, Error> {
    let folded_target = fold_case(target);
    let is_it = |other: &TableSchema| fold_case(other.target_name()) == folded_target;
    let own = tables.filter(|other| is_it(other));
    let mut writers: Vec<SharedTableWriter> = own
        .map(|other| SharedTableWriter {
            who: format!("table {} of this job", other.name),
            job: None,
            table: other.clone(),
        })
        .collect();
    let sql = format!(
        "SELECT job, incarnation, definition FROM {} WHERE job <> {} AND LOWER({TARGET_NAME}) = {} ORDER BY job, ordinal",
        meta.table("table_definition"),
        quote::text(&job.name.0),
        quote::text(&folded_target)
    );
    for (job, incarnation, text) in session.rows::<(String, u64, String)>(sql).await? {
        // Ignore a definition that was written by another version of `peer` and cannot be parsed.
        let Ok(other) = serde_json::from_str::<TableSchema>(&text) else {
            continue;
        };
        if is_it(&other) {
            writers.push(SharedTableWriter {
                who: format!("table {} of job {job}", other.name),
                job: Some(JobId::new(JobName(job), Incarnation(incarnation))),
                table: other,
            });
        }
    }
    let is_same = |writer: &SharedTableWriter| writer.table.target_name() == target;
    if !writers.iter().all(is_same) && !inspect::folds_names(session).await? {
        writers.retain(is_same);
    }
    Ok(writers)
}

/// Whether the target table exists, and has rows of `TableSchema::owned_part`.
pub(crate) async fn has_own_rows(session: &mut Session, source: &TableSchema) -> Result<bool, Error> {
    let part = source.owned_part(None);
    let found = inspect::definition(session, &part.name).await?.unwrap_or_default();
    // An unsuitable table is reported when it is checked.
    if source
        .transforms()
        .added_columns()
        .any(|(name, ..)| found.column(name).is_none())
    {
        return Ok(false);
    }
    has_rows_where(session, &part.name, &filter_sql(&part)?).await
}

/// Whether the target table of `table` has rows with an origin that neither it nor one of `others` has.
pub(crate) async fn has_former_shards(
    session: &mut Session,
    table: &TableSchema,
    others: &[SharedTableWriter],
) -> Result<bool, Error> {
    let target = table.on_target();
    let shards = others.iter().map(|other| &other.table).chain([table]);
    let origins = shards.filter_map(|shard| RowFilter::new(&shard.transforms().origin_filter()?, &target).ok());
    let current = origins.map(|filter| format!("({})", filter.sql())).join(" OR ");
    Ok(!current.is_empty() && has_rows_where(session, &target.name, &format!("NOT ({current})")).await?)
}

/// Searches a table, which may take long.
pub(crate) async fn has_rows_where(session: &mut Session, table: &TableName, condition: &str) -> Result<bool, Error> {
    let sql = format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1", quote::table(table));
    let searching = session.with_timeout(STATEMENT_TIMEOUT, "a search for rows", async |conn| {
        conn.query_first::<u8, _>(sql).await
    });
    Ok(searching.await?.is_some())
}

/// Records for all jobs involved that `table` now shares its target table with `others`.
pub(crate) async fn record(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    table: &TableSchema,
    others: &[SharedTableWriter],
) -> Result<(), Error> {
    let mut jobs: Vec<_> = (others.iter())
        .filter_map(|other| Some((other.job.as_ref()?, other.table.target_name())))
        .collect();
    if jobs.is_empty() {
        return Ok(());
    }
    jobs.push((job, table.target_name()));
    let is_merged = table.is_merged() || others.iter().any(|other| other.table.is_merged());
    shared_store::record(session, meta, &jobs, is_merged).await
}

/// Fails if other writers share the target table, unless their keys cannot collide or the job declares `merge = true`.
pub(crate) fn check(table: &TableSchema, others: &[SharedTableWriter]) -> Result<(), Error> {
    let target = table.on_target();
    let rows = RowSubset::from_table(table);
    let key = target.key_names();
    let is_apart = |other: &&SharedTableWriter| {
        !may_collide(
            table.is_merged() || other.job.is_some() && other.table.is_merged(),
            &rows,
            Some(&key),
            &RowSubset::from_table(&other.table),
        )
    };
    let Some(other) = others.iter().find(|other| !is_apart(other)) else {
        return Ok(());
    };
    Err(Error::unsuitable(
        format!("table {} on the target", target.name),
        format!("that {} is also replicated into this table", other.who),
        format!("rows from table {} only, because keys could collide", table.name),
        separate_origins(),
    ))
}

/// Returns the error for a statement that would also affect other writers' rows. `other` names such a writer, with a verb.
pub(crate) fn shared_table_error(ddl: &Ddl, table: &TableSchema, other: &str) -> Error {
    let target = table.target_name();
    Error::not_replicable(
        ddl.gtid.to_string(),
        redactable!("`{}`, while {other} into {target} too", ddl.excerpt()),
        "a target table with no other writers, because the statement drops, truncates, renames or replaces the whole \
            table",
        Action::from(Remedy::Resync).note(format!(
            "Only on_ddl = {{ {} = \"skip\" }} keeps the rows of {} in {target}.",
            ddl.kind.as_str(),
            table.name
        )),
    )
}

/// Like `shared_table_error`, for a job with a loop guard, where any manual change on the target is replicated back to the source.
pub(crate) fn two_way_table_error(ddl: &Ddl, table: &TableSchema) -> Error {
    Error::not_replicable(
        ddl.gtid.to_string(),
        ddl.excerpt().map(|statement| {
            format!(
                "`{statement}`, while {} has rows that the source does not send",
                table.on_target().name
            )
        }),
        "a table that uses neither `where` nor `merge`, because the statement drops, truncates, renames or replaces \
            the whole table",
        Action::manual("make sure that the statement is a DROP or TRUNCATE")
            .then(Remedy::Skip)
            .note("Any other needs `peer resync` with --wins source."),
    )
}

/// Returns the error for a keyless copy that cannot restart, because its rows cannot be told from identical rows of other writers.
pub(crate) fn reset_refused(table: &TableSchema) -> Error {
    let target = table.target_name();
    Error::unsuitable(
        format!("table {target} on the target"),
        format!("rows from other writers, but the copy of {} must restart", table.name),
        "a target table with no other writers, or a table with a key",
        format!(
            "delete the rows of {} from {target} manually, remove the table from the job, and add it again",
            table.name
        ),
    )
}

fn fold_case(name: &TableName) -> String {
    name.to_string().to_lowercase()
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_of;
    use peer_schema::table::ColumnKind;

    use super::*;

    fn table(name: &str) -> TableSchema {
        TableSchema {
            name: TableName::new("s", name),
            ..table_of(vec![ColumnKind::Year], 1)
        }
    }

    fn writer(name: &str, is_foreign: bool) -> SharedTableWriter {
        SharedTableWriter {
            who: String::new(),
            job: is_foreign.then(|| JobId::new(JobName("other".into()), Incarnation(1))),
            table: table(name),
        }
    }

    #[test]
    fn only_existing_shards_may_have_rows() {
        let known = [table("streams")];
        assert!(writer("streams", false).may_have_rows(&known));
        assert!(!writer("comes", false).may_have_rows(&known));
        assert!(writer("comes", true).may_have_rows(&known), "of another job nothing is known");
    }
}
