//! Foreign keys by which the engine itself changes rows: which there are, whether the server logs what they do, and whether a job
//! that gets only the parent's change can be carried.
//!
//! Read into each definition by `inspect`, on a source and on a target. The rules are asked by `tables` when a job starts and by
//! `mysql::stages::source_start` when it goes on. Changes nothing.

use crate::core::scope::online_tool::is_of_online_tool;
use crate::core::table::mapping::TableMap;
use crate::core::table::schema::{Cascade, TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::session::has_unlogged_cascades;

/// The foreign keys of a table with CASCADE or SET NULL.
pub(crate) async fn read(session: &mut Session, name: &TableName) -> Result<Vec<Cascade>, Error> {
    let sql = format!(
        "SELECT r.CONSTRAINT_NAME, k.REFERENCED_TABLE_SCHEMA, k.REFERENCED_TABLE_NAME, k.REFERENCED_COLUMN_NAME \
         FROM information_schema.REFERENTIAL_CONSTRAINTS r JOIN information_schema.KEY_COLUMN_USAGE k \
         ON k.CONSTRAINT_SCHEMA = r.CONSTRAINT_SCHEMA AND k.TABLE_NAME = r.TABLE_NAME AND k.CONSTRAINT_NAME = r.CONSTRAINT_NAME \
         WHERE r.CONSTRAINT_SCHEMA = {} AND r.TABLE_NAME = {} AND (r.DELETE_RULE IN ({RULES}) OR r.UPDATE_RULE IN ({RULES})) \
         ORDER BY r.CONSTRAINT_NAME, k.ORDINAL_POSITION",
        quote::text(&name.schema),
        quote::text(&name.table),
        RULES = "'CASCADE', 'SET NULL', 'SET DEFAULT'"
    );
    let mut cascades: Vec<Cascade> = Vec::new();
    for (constraint, schema, table, column) in session.rows::<(String, String, String, String)>(sql).await? {
        match cascades.last_mut() {
            Some(last) if last.constraint == constraint => last.columns.push(column),
            _ => cascades.push(Cascade {
                constraint,
                parent: TableName { schema, table },
                columns: vec![column],
                is_unlogged: false,
            }),
        }
    }
    if !cascades.is_empty() && has_unlogged_cascades(session).await? {
        cascades.iter_mut().for_each(|cascade| cascade.is_unlogged = true);
    }
    Ok(cascades)
}

/// The foreign keys of which the target cannot do by itself what the source's engine did and did not log, each as an `Unsuitable`: child
/// and parent must be in the job, as they are. `is_chosen` tells whether the job asks for a table.
pub(crate) async fn unfit(
    session: &mut Session,
    tables: &[TableSchema],
    is_chosen: impl Fn(&TableName) -> bool,
) -> Result<Vec<Error>, Error> {
    if tables.iter().all(|table| table.cascades.is_empty()) || !has_unlogged_cascades(session).await? {
        return Ok(Vec::new());
    }
    Ok(unfit_among(tables.iter(), tables, is_chosen))
}

/// Returns the same for some of the job's tables, without asking whether the source logs its cascades.
pub(crate) fn unfit_among<'a>(
    children: impl Iterator<Item = &'a TableSchema>,
    tables: &[TableSchema],
    is_chosen: impl Fn(&TableName) -> bool,
) -> Vec<Error> {
    let each = children.flat_map(|table| table.cascades.iter().map(move |cascade| (table, cascade)));
    let refusal = |(table, cascade)| Some(refused(table, cascade, &why_unfit(table, cascade, tables, &is_chosen)?));
    each.filter_map(refusal).collect()
}

/// Fails when there is one.
///
/// # Errors
/// The first of `unfit`, or as it.
pub(crate) async fn check(
    session: &mut Session,
    tables: &[TableSchema],
    is_chosen: impl Fn(&TableName) -> bool,
) -> Result<(), Error> {
    let unfit = unfit(session, tables, is_chosen).await?;
    unfit.into_iter().next().map_or(Ok(()), Err)
}

/// Why the target cannot do it. `None` if it can.
fn why_unfit(
    child: &TableSchema,
    cascade: &Cascade,
    tables: &[TableSchema],
    is_chosen: impl Fn(&TableName) -> bool,
) -> Option<String> {
    // An online tool has renamed the parent, and is about to point the key at the new table.
    if is_of_online_tool(&cascade.parent.table) && !is_chosen(&cascade.parent) {
        return None;
    }
    let is_whole = |map: &TableMap| map.has_all_rows() && map.columns.is_empty();
    let parent = tables.iter().find(|table| table.name == cascade.parent);
    match parent {
        Some(parent) if !parent.map.as_deref().is_none_or(is_whole) => {
            Some(format!("the job does not carry {} as it is", parent.name))
        }
        None if !is_chosen(&cascade.parent) => Some(format!("{} is not in the job", cascade.parent)),
        _ if child
            .map
            .as_deref()
            .is_some_and(|map| !is_whole(map) || map.parent(&cascade.parent).is_none()) =>
        {
            Some("the job does not carry the table as it is".into())
        }
        Some(_) | None => None,
    }
}

fn refused(child: &TableSchema, cascade: &Cascade, why: &str) -> Error {
    Error::Unsuitable {
        object: child.name.to_string(),
        found: format!(
            "foreign key `{}` to {}, whose cascades this server does not log, and {why}",
            cascade.constraint, cascade.parent
        )
        .into(),
        expected: "both tables in the job with all rows and columns, no kind skipped: then the target cascades by \
                   itself; or a foreign key with RESTRICT; or a server from 9.6 on, which logs what it cascades"
            .into(),
        fix: format!(
            "add {} to the job and take `where`, `columns`, `to.columns`, `merge` and `filter.skip` off both, leave {} out, or start the server \
             from 9.6 on without innodb_native_foreign_keys",
            cascade.parent, child.name
        ),
    }
}
