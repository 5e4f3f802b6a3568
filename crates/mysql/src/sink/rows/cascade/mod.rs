//! Repeats an unlogged cascade with SQL on the job's own tables (docs/decisions/0019-cascades.md).
//!
//! `peer_replication::apply::cascade` decides the steps. Like InnoDB, the walk changes a row before its children, so it ends even if
//! rows reference each other. It reads child rows only if the cascade continues through them, one page for each level.

mod child_sql;

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use itertools::Itertools;
use mysql_async::prelude::Queryable;
use peer_replication::apply::GroupTable;
use peer_replication::apply::cascade::{CascadeKeys, CascadeStep, NewValues, RowImpact};
use peer_replication::diagnostic::Action;
use peer_replication::diagnostic::{Disposition, Remedy};
use peer_schema::row::image::PartialRow;
use peer_schema::row::{Change, Row};
use peer_schema::table::{SchemaId, TableKind};
use tracing::debug;

use self::child_sql::{ChildSql, ROWS_PER_WRITE};
use crate::error::Error;
use crate::flavor::Flavor;
use crate::schema::base_table::write_lock;
use crate::session::Session;
use crate::session::session_settings::strict_mode;
use crate::sink::rows::generated_check::other_values;
use crate::sink::rows::generated_zone::set_time_zone;
use crate::sink::rows::packet::ROWS_TIMEOUT;
use crate::sink::rows::statement::CheckedStatement;
use crate::sink::rows::written_tables::{WriteFormat, WrittenTables};

/// Duplicate value in a unique key.
const DUPLICATE: u16 = 1062;
/// Limits the pages in memory. InnoDB rejects a cascade of more than 15 levels, but it may reach the same rows by a shorter path.
const DEPTH_MAX: usize = 64;
/// InnoDB does not validate the rows to which it cascades, so a warning in a generated column must not reject them here.
const LENIENT_MODE: &str = "SET SESSION sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'";

/// Returns the statements of a cascade that needs no reads and no change of settings, so that they can share packets with other
/// statements. Returns `None` for any other cascade. There must be at least one change.
pub(super) fn direct_statements(
    keys: &CascadeKeys,
    table: &GroupTable,
    changes: &[Change],
    flavor: Flavor,
) -> Result<Option<Vec<CheckedStatement>>, Error> {
    let referenced = keys.referenced_columns(changes[0].table());
    if changes.iter().any(|change| incomplete_image(change, &referenced).is_some()) {
        return Ok(None);
    }
    let parents: Vec<Row> = changes.iter().filter_map(|change| change.rows().next().cloned()).collect();
    let impact = RowImpact::new(table, &changes[0], &parents[0]).map_err(|error| Error::bad_row(&table.schema.name, error))?;
    let mut statements = Vec::new();
    for step in keys.steps(&impact) {
        let sql = ChildSql::new(step.child(), flavor);
        let new_values = step.impact().new_values();
        if !keys.steps(step.impact()).is_empty() || keys.forbidding_kind(&step).is_some() || sql.needs_lenient_mode(new_values) {
            return Ok(None);
        }
        let Some(conditions) = child_conditions(&step, &sql, &impact, &parents)? else {
            return Ok(None);
        };
        for condition in conditions {
            let write = sql.write(&condition, new_values)?;
            statements.push(CheckedStatement::repeated(write, ROWS_PER_WRITE, step.child(), "cascade"));
        }
    }
    Ok(Some(statements))
}

/// Returns the before image of a change if it lacks one of these columns.
fn incomplete_image<'c>(change: &'c Change, columns: &BTreeSet<usize>) -> Option<&'c PartialRow> {
    match change.plain() {
        Change::Partial { before, .. } if !columns.iter().all(|at| before.has(*at)) => Some(before),
        _ => None,
    }
}

/// Returns conditions that together match the rows that a step has yet to change; `None` if the parent lacks a referenced column.
fn child_conditions(
    step: &CascadeStep<'_>,
    sql: &ChildSql<'_>,
    impact: &RowImpact,
    parents: &[Row],
) -> Result<Option<Vec<String>>, Error> {
    let Some(columns) = step.columns() else { return Ok(None) };
    let values = parents.iter().filter_map(|row| step.child_values(row, impact).transpose());
    let values: Vec<_> = values.try_collect().map_err(|error| Error::bad_row(sql.name(), error))?;
    let conditions = sql.conditions(&columns, &values)?.into_iter();
    conditions
        .map(|condition| sql.without_updated_rows(condition, step.impact().new_values()))
        .try_collect()
        .map(Some)
}

/// The cascade of one update, or of several deletes from one table.
#[derive(Debug)]
pub(crate) struct PreparedCascade<'a> {
    keys: &'a CascadeKeys,
    impact: RowImpact,
    /// The before images, with all referenced columns.
    parents: Vec<Row>,
}

impl<'a> PreparedCascade<'a> {
    /// Reads the referenced values that partial images lack. Call it before the changes are written; there must be at least one.
    pub(crate) async fn prepare(
        session: &mut Session,
        keys: &'a CascadeKeys,
        table: &GroupTable,
        changes: &[Change],
    ) -> Result<Self, Error> {
        let bad_row = |error| Error::bad_row(&table.schema.name, error);
        let referenced = keys.referenced_columns(changes[0].table());
        let mut parents = Vec::new();
        for change in changes {
            match incomplete_image(change, &referenced) {
                Some(before) => {
                    let sql = ChildSql::new(table, session.flavor());
                    let known = (0..table.schema.columns.len()).filter(|at| before.has(*at)).collect();
                    let condition = sql.row_conditions(std::slice::from_ref(&before.row), &known)?.concat();
                    let stored = read(session, &sql, &referenced, &condition, 1).await?;
                    let below = stored.first().unwrap_or(&before.row);
                    parents.push(before.overlay(below, &table.layout).map_err(bad_row)?);
                }
                None => parents.extend(change.rows().next().cloned()),
            }
        }
        let impact = RowImpact::new(table, &changes[0], &parents[0]).map_err(bad_row)?;
        Ok(Self { keys, impact, parents })
    }

    /// Changes the child rows, after their parents were written. A table in `uncompared` may reject its changes, because all its rows
    /// and those of its children have yet to be compared with the source.
    pub(super) async fn run(
        &self,
        session: &mut Session,
        written: &mut WrittenTables,
        uncompared: &[SchemaId],
    ) -> Result<(), Error> {
        let mut walk = Walk {
            session,
            written,
            keys: self.keys,
            uncompared,
            is_row_by_row: self.keys.depends_on_row_order(self.impact.table()),
        };
        walk.descend(&self.impact, &self.parents, 0).await
    }
}

struct Walk<'a> {
    session: &'a mut Session,
    written: &'a mut WrittenTables,
    keys: &'a CascadeKeys,
    uncompared: &'a [SchemaId],
    is_row_by_row: bool,
}

impl Walk<'_> {
    /// Changes the descendants of `parents`, which hold the values from before `impact`.
    fn descend<'b>(&'b mut self, impact: &'b RowImpact, parents: &'b [Row], depth: usize) -> BoxFuture<'b, Result<(), Error>> {
        Box::pin(async move {
            for step in self.keys.steps(impact) {
                let table = &step.child().schema.name;
                let is_uncompared = self.uncompared.contains(&step.impact().table());
                match self.follow(&step, impact, parents, depth).await {
                    Err(error) if is_uncompared && error.disposition() == Disposition::Fatal => {
                        debug!(%table, "stale rows reject a cascade, which is left to the resynchronization");
                    }
                    Err(error) if error.server_code() == Some(DUPLICATE) => {
                        return Err(cannot_follow(&step, "cascades a unique value that another row already has"));
                    }
                    outcome => outcome.map_err(|error| error.with_table(table))?,
                }
            }
            Ok(())
        })
    }

    async fn follow(&mut self, step: &CascadeStep<'_>, impact: &RowImpact, parents: &[Row], depth: usize) -> Result<(), Error> {
        let sql = ChildSql::new(step.child(), self.session.flavor());
        let Some(conditions) = child_conditions(step, &sql, impact, parents)? else {
            if self.session.exists(sql.any_row("TRUE")).await? {
                return Err(cannot_follow(step, "references a column that its parent table lacks"));
            }
            return Ok(());
        };
        let new_values = step.impact().new_values();
        self.session.execute(write_lock(&step.child().schema.name)).await?;
        self.written.record(step.child(), WriteFormat::Sql);
        let is_last = self.keys.steps(step.impact()).is_empty();
        for condition in conditions {
            if let Some(kind) = self.keys.forbidding_kind(step) {
                if self.session.exists(sql.any_row(&condition)).await? {
                    return Err(forbidden(step, kind));
                }
            } else if is_last {
                self.write(&sql, &condition, new_values).await?;
            } else {
                self.write_and_descend(step, &sql, &condition, depth).await?;
            }
        }
        Ok(())
    }

    /// Changes the rows that match `condition` page by page. A changed row no longer matches.
    async fn write_and_descend(
        &mut self,
        step: &CascadeStep<'_>,
        sql: &ChildSql<'_>,
        condition: &str,
        depth: usize,
    ) -> Result<(), Error> {
        let impact = step.impact();
        let mut columns = self.keys.referenced_columns(impact.table());
        columns.extend(sql.key_columns());
        let page_rows = if self.is_row_by_row { 1 } else { sql.page_rows(&columns) };
        loop {
            let rows = read(self.session, sql, &columns, condition, page_rows).await?;
            if rows.is_empty() {
                return Ok(());
            }
            if depth == DEPTH_MAX {
                return Err(cannot_follow(step, "cascades through more levels than the source allows"));
            }
            if rows.len() < page_rows {
                self.write(sql, condition, impact.new_values()).await?;
                return self.descend(impact, &rows, depth + 1).await;
            }
            let mut written = 0;
            for some in sql.row_conditions(&rows, &columns)? {
                written += self
                    .write(sql, &format!("{some} AND {condition}"), impact.new_values())
                    .await?;
            }
            if written < rows.len() as u64 {
                return Err(cannot_follow(step, "cascades to rows that cannot be changed"));
            }
            self.descend(impact, &rows, depth + 1).await?;
        }
    }

    /// Updates or deletes all rows that match `condition`, and returns their number.
    async fn write(&mut self, sql: &ChildSql<'_>, condition: &str, new_values: Option<&NewValues>) -> Result<u64, Error> {
        if !sql.needs_lenient_mode(new_values) {
            return self.repeat(&sql.write(condition, new_values)?).await;
        }
        self.session.execute(LENIENT_MODE).await?;
        let outcome = self.write_in_original_zones(sql, condition, new_values).await;
        if !outcome.as_ref().is_err_and(Error::is_connection_gone) {
            self.session.execute(strict_mode()).await?;
            self.session.execute(set_time_zone(0)).await?;
        }
        outcome
    }

    /// Unlike InnoDB's cascade, an UPDATE computes stored generated columns again. Each row is therefore updated in a time zone that
    /// reproduces the values that it has.
    async fn write_in_original_zones(
        &mut self,
        sql: &ChildSql<'_>,
        condition: &str,
        new_values: Option<&NewValues>,
    ) -> Result<u64, Error> {
        let mut written = 0;
        if let Some((is_reproduced, offsets)) = new_values.and_then(|_| sql.zone_search()) {
            let update = sql.write(&format!("{condition} AND {is_reproduced}"), new_values)?;
            for offset in offsets {
                self.session.execute(set_time_zone(offset)).await?;
                written += self.repeat(&update).await?;
                if !self.session.exists(sql.any_row(condition)).await? {
                    return Ok(written);
                }
            }
            if !self.keys.accepts_other_values() {
                return Err(other_values(sql.name(), sql.zoned_columns()));
            }
            self.session.execute(set_time_zone(0)).await?;
        }
        Ok(written + self.repeat(&sql.write(condition, new_values)?).await?)
    }

    /// Runs a statement until it changes fewer rows than its limit.
    async fn repeat(&mut self, statement: &str) -> Result<u64, Error> {
        let mut total = 0;
        loop {
            let count = self.session.execute(statement).await?;
            total += count;
            if count < ROWS_PER_WRITE {
                return Ok(total);
            }
        }
    }
}

/// Locks and returns some rows that match `condition`, with NULL outside `columns`.
async fn read(
    session: &mut Session,
    sql: &ChildSql<'_>,
    columns: &BTreeSet<usize>,
    condition: &str,
    limit: usize,
) -> Result<Vec<Row>, Error> {
    let query = sql.select(columns, condition, limit);
    let rows = session
        .with_timeout(ROWS_TIMEOUT, "the search for the rows of a cascade", async |conn| {
            // Only the binary protocol returns exact values. The statement is never reused, so it must not stay in the cache.
            let statement = conn.prep(query).await?;
            let rows = conn.exec::<mysql_async::Row, _, _>(&statement, ()).await?;
            conn.close(statement).await?;
            Ok(rows)
        })
        .await?;
    rows.into_iter().map(|row| sql.decode(columns, &row.unwrap())).collect()
}

fn cannot_follow(step: &CascadeStep<'_>, reason: &str) -> Error {
    Error::unsuitable(
        format!("table {} on the target", step.child().schema.name),
        format!("foreign key `{}` {reason}", step.constraint()),
        "the source's definitions and rows",
        Remedy::Resync,
    )
}

fn forbidden(step: &CascadeStep<'_>, kind: TableKind) -> Error {
    let table = &step.child().schema.name;
    Error::unsuitable(
        format!("table {table} ({kind}) on the target"),
        format!(
            "foreign key `{}` cascades to rows that the source may not have had",
            step.constraint()
        ),
        "only the source's rows, because the source does not log which rows a cascade changes",
        Action::rename_to_backup(table)
            .then(Remedy::Resync)
            .note("The job must not skip TRUNCATE."),
    )
}
