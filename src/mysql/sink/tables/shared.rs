//! Target tables that several source tables write into, whether of one job or of several jobs with the same meta schema.
//!
//! `writer` asks when a job starts, and before anything that would remove all rows of a table. The answer relies on
//! `peer_meta.table_definition`. Jobs with another meta schema and applications are not visible there; the job must declare them with
//! `merge = true`.

use crate::core::ids::JobId;
use crate::core::redactable::redactable;
use crate::core::scope::merge::{Rows, may_clash};
use crate::core::stream::schema_change::Ddl;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::meta_schema::TARGET_NAME;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::source::schema::inspect;

/// Another table of a source that goes into the same table of the target.
#[derive(Debug)]
pub(crate) struct SharedTableWriter {
    /// `table s.t of this job`, `table s.t of job x`.
    pub who: String,
    /// It belongs to another job.
    pub is_foreign: bool,
    pub table: TableSchema,
}

impl SharedTableWriter {
    /// The target may have rows of it: it belongs to another job, or the job writes it into this table already. `known` are the job's tables as
    /// the target has them.
    pub(crate) fn may_have_rows(&self, known: &[TableSchema]) -> bool {
        let target = folded(self.table.target_name());
        let is_it = |known: &TableSchema| known.name == self.table.name && folded(known.target_name()) == target;
        self.is_foreign || known.iter().any(is_it)
    }
}

/// Returns who else may have rows in the table of the target; `None` if all of its rows are this table's. Arguments as for `others`.
pub(crate) async fn other_owner(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    tables: &[TableSchema],
    table: &TableSchema,
) -> Result<Option<String>, Error> {
    let others = others(session, meta, job, tables, table).await?;
    let known = others.into_iter().next().map(|other| format!("{} goes", other.who));
    Ok(known.or_else(|| is_merged(table).then(|| "another writer, as the job says by merge = true, goes".into())))
}

/// The job says that others write into its table of the target.
pub(crate) fn is_merged(table: &TableSchema) -> bool {
    table.map.as_ref().is_some_and(|map| map.merge)
}

/// Returns the other tables that go into the same one of the target. `tables` are those of the job.
pub(crate) async fn others(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    tables: &[TableSchema],
    table: &TableSchema,
) -> Result<Vec<SharedTableWriter>, Error> {
    writers_of(
        session,
        meta,
        job,
        tables.iter().filter(|other| other.name != table.name),
        table.target_name(),
    )
    .await
}

/// Returns those of `tables`, and the tables of other jobs, that go into this table of the target.
pub(crate) async fn writers_of<'a>(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    tables: impl Iterator<Item = &'a TableSchema>,
    target: &TableName,
) -> Result<Vec<SharedTableWriter>, Error> {
    let folded_target = folded(target);
    let is_it = |other: &TableSchema| folded(other.target_name()) == folded_target;
    let own = tables.filter(|other| is_it(other));
    let mut writers: Vec<SharedTableWriter> = own
        .map(|other| SharedTableWriter {
            who: format!("table {} of this job", other.name),
            is_foreign: false,
            table: other.clone(),
        })
        .collect();
    let sql = format!(
        "SELECT job, definition FROM {} WHERE job <> {} AND LOWER({TARGET_NAME}) = {} ORDER BY job, ordinal",
        meta.table("table_definition"),
        quote::text(&job.name.0),
        quote::text(&folded_target)
    );
    for (job, text) in session.rows::<(String, String)>(sql).await? {
        // A definition that another version wrote and this one cannot read is ignored.
        let Ok(other) = serde_json::from_str::<TableSchema>(&text) else {
            continue;
        };
        if is_it(&other) {
            writers.push(SharedTableWriter {
                who: format!("table {} of job {job}", other.name),
                is_foreign: true,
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

/// Refuses a table that others write too, unless keys cannot clash or the job says so.
pub(crate) fn check(table: &TableSchema, others: &[SharedTableWriter]) -> Result<(), Error> {
    let (is_merged, target) = (is_merged(table), table.on_target());
    let (rows, key) = (Rows::of_table(table), target.key_names());
    let is_apart = |other: &&SharedTableWriter| !may_clash(is_merged, &rows, Some(&key), &Rows::of_table(&other.table));
    let Some(other) = others.iter().find(|other| !is_apart(other)) else {
        return Ok(());
    };
    Err(Error::Unsuitable {
        object: format!("table {} of the target", target.name),
        found: format!("{} goes into it too", other.who).into(),
        expected: format!("nothing but table {}: keys could clash", table.name),
        fix: "give the table another name with `to`, bound its key by `where` in both jobs, or write merge = true in its [[tables]] when \
              you know that no key is in both"
            .into(),
    })
}

/// A statement that would take the others' rows along. `other` is what `other_owner` returned.
pub(crate) fn whole_table(ddl: &Ddl, table: &TableSchema, other: &str) -> Error {
    let target = table.target_name();
    Error::NotReplicable {
        gtid: ddl.gtid.to_string(),
        found: redactable!("`{}`, while {other} into {target} too", ddl.excerpt()),
        expected: "a table of its own for what is dropped, emptied, renamed or replaced as a whole".into(),
        fix: format!(
            "delete the rows of {} from {target} by hand and pass the statement over with on_ddl = {{ {} = \"skip\" }}, where that is possible; \
             else purge the job and submit it again",
            table.name,
            ddl.kind.as_str()
        ),
    }
}

/// The same in a job with a loop guard, where whatever is done on the target by hand travels back to the source.
pub(crate) fn whole_table_of_two_sites(ddl: &Ddl, table: &TableSchema) -> Error {
    Error::NotReplicable {
        gtid: ddl.gtid.to_string(),
        found: ddl.excerpt().map(|statement| format!("`{statement}`, while {} has rows that the source does not send", table.on_target().name)),
        expected: "a table without `where` and `merge` for what is dropped, emptied, renamed or replaced as a whole".into(),
        fix: "leave a DROP or TRUNCATE out with `peer skip`; else purge all jobs of the ring, and set it up again (docs/two-way.md)".into(),
    }
}

/// Returns the error for a schema change after which a job with a loop guard would have to copy a table again.
pub(crate) fn copy_over_own_site(ddl: &Ddl, table: &TableSchema) -> Error {
    Error::NotReplicable {
        gtid: ddl.gtid.to_string(),
        found: ddl.excerpt().map(|statement| {
            format!(
                "`{statement}`, after which {} needs a new copy that would lose the writes of the target's own site",
                table.target_name()
            )
        }),
        expected: "a change that gives the same rows on both sites".into(),
        fix: "stop the writes on one site, purge the jobs of both directions, and set them up again (docs/two-way.md)".into(),
    }
}

/// Returns the error for a job with a loop guard, which must never copy a table again.
pub(crate) fn no_copy_over_own_site(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: format!("table {} of the target", table.on_target().name),
        found: "a loop guard: a new copy would delete rows that the target's own site wrote".into(),
        expected: "the table's rule as it was".into(),
        fix: "go back to the version before with `peer revert`".into(),
    }
}

/// The copy of a table cannot begin anew while others have rows in it. `other` is what `other_owner` returned.
pub(crate) fn no_reset(table: &TableSchema, other: &str) -> Error {
    let target = table.target_name();
    Error::Unsuitable {
        object: format!("table {target} of the target"),
        found: format!(
            "rows of others, {other} into it too, while the copy of {} must begin anew",
            table.name
        )
        .into(),
        expected: "a table of its own, or a copy that need not begin anew: a table without a key is copied in one go".into(),
        fix: format!(
            "go back to the version before with `peer revert` if an update or `peer resync` asked for it; else delete the rows of {} from {target} \
             by hand, take the table out of the job, and add it again",
            table.name
        ),
    }
}

fn folded(name: &TableName) -> String {
    name.to_string().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;
    use crate::core::table::schema::ColumnKind;

    fn table(name: &str) -> TableSchema {
        TableSchema {
            name: TableName::new("s", name),
            ..table_of(vec![ColumnKind::Year], 1)
        }
    }

    fn writer(name: &str, is_foreign: bool) -> SharedTableWriter {
        SharedTableWriter {
            who: String::new(),
            is_foreign,
            table: table(name),
        }
    }

    #[test]
    fn a_sibling_that_streams_has_rows_and_one_that_comes_with_the_same_change_has_none() {
        let known = [table("streams")];
        assert!(writer("streams", false).may_have_rows(&known));
        assert!(!writer("comes", false).may_have_rows(&known));
        assert!(writer("comes", true).may_have_rows(&known), "of another job nothing is known");
    }
}
