//! Decides how to apply a change of a table's definition to the target (docs/algorithms/ddl.md#alter).
//!
//! In order of preference: run the source's own statement; run an `ALTER TABLE` that is generated from two definitions; or copy
//! the table again. Planning changes only shadow tables.

use std::time::Duration;

use crate::core::ddl::online_change;
use crate::core::ddl::rewrite::{self, ColumnChanges};
use crate::core::disposition::Disposition;
use crate::core::redactable::Redactable;
use crate::core::stable_hash::hex256;
use crate::core::stream::progress::ExistingRowsAction;
use crate::core::stream::schema_change::{DdlSession, DdlStep, RowEffect};
use crate::core::table::definition::without_counter;
use crate::core::table::difference::{self, ColumnOutcome};
use crate::core::table::mapping::{TableMap, is_same};
use crate::core::table::schema::TableSchema;
use crate::core::table::shards::{self, ShardChange};
use crate::core::table::{compatibility, reshape};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::schema::inspect;
use crate::mysql::session::Session;
use crate::mysql::sink::ddl::context::{DdlContext, DdlMode, TargetStatement};
use crate::mysql::sink::ddl::mapped;
use crate::mysql::sink::ddl::shadow::Shadows;
use crate::mysql::sink::tables::ddl_session;
use mysql_async::prelude::Queryable;
use tracing::{info, warn};

/// `sql_mode` bits that change how SQL text is parsed: REAL_AS_FLOAT, PIPES_AS_CONCAT, ANSI_QUOTES, IGNORE_SPACE,
/// NO_BACKSLASH_ESCAPES, HIGH_NOT_PRECEDENCE. Table definitions are printed with these modes off.
const READING_BITS: u64 = 1 | 1 << 1 | 1 << 2 | 1 << 3 | 1 << 20 | 1 << 29;
/// STRICT_ALL_TABLES, NO_AUTO_VALUE_ON_ZERO and ALLOW_INVALID_DATES: no value is changed silently, and zero dates are accepted.
const LOSSLESS_MODE: u64 = 1 << 22 | 1 << 19 | 1 << 25;
/// Maximum wait for another job's change to a merged table. The job then reports the wait, and retries.
const SHARD_LOCK_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Alteration {
    /// The source table's definition after the change; `None` if it is read from the target once the statement has run.
    pub table: Option<TableSchema>,
    /// `None` if the target's table stays as it is.
    pub statement: Option<TargetStatement>,
    /// Set if the table is copied again afterwards.
    pub copy: Option<ExistingRowsAction>,
}

/// What is known about earlier attempts at the same statement.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlierAttempts {
    /// Whether the statement also renames the table and that rename has already been done.
    pub is_renamed: bool,
    /// An operator has resumed the job, which had paused at this statement.
    pub is_approved: bool,
}

/// Plans `DdlStep::Execute` or `DdlStep::Swap`.
pub(super) async fn plan(
    session: &mut Session,
    at: &DdlContext,
    step: &DdlStep,
    earlier: EarlierAttempts,
) -> Result<Alteration, Error> {
    let before = at.known(step.tables()[0])?;
    let others = match before.map {
        Some(_) if at.mode == DdlMode::Apply => other_shards(session, at, before).await?,
        _ => Vec::new(),
    };
    let has_all_rows =
        at.outcome.is_complete(&before.name) && before.map.as_deref().is_none_or(TableMap::has_all_rows) && others.is_empty();
    let is_derived = matches!(step, DdlStep::Execute { rows, .. } if !rows.needs_copy(before, has_all_rows));
    let removes_rows =
        rewrite::column_changes(&at.ddl.statement, at.ddl.session.parse_mode()).is_some_and(|changes| changes.removes_rows);
    if removes_rows && at.mode == DdlMode::Apply && !before.is_archive() {
        at.require_sole_writer(session, before).await?;
    }
    let keeps_partitions = removes_rows && before.is_archive();
    if is_derived
        && !keeps_partitions
        && others.is_empty()
        && !earlier.is_renamed
        && is_mirror(session, at, before).await?
        && let Some(statement) = at.source_statement(&at.chosen(&before.name)?)
    {
        return Ok(Alteration {
            table: None,
            statement: Some(statement),
            copy: None,
        });
    }
    let mut change = SourceChange::new(session, at, step, before, is_derived).await?;
    if matches!(step, DdlStep::Swap { .. }) && change.doubt.is_none() && at.mode == DdlMode::Apply {
        change.doubt = row_count_mismatch(session, at, before, has_all_rows).await?;
    }
    let unchanged = |table| Alteration {
        table: Some(table),
        statement: None,
        copy: None,
    };
    match at.mode {
        _ if keeps_partitions => return Ok(unchanged(change.after)),
        DdlMode::Returning => return Ok(unchanged(change.after)),
        DdlMode::Skip if change.doubt.is_some() => return Err(at.not_skippable()),
        DdlMode::Skip => return Ok(unchanged(mapped::skipped(at, before, change.after, &change.columns)?)),
        DdlMode::Apply => {}
    }
    let mut copy = None;
    if let Some(reason) = change.doubt.as_deref().or(before
        .state
        .is_staged
        .then_some("the staging table still has the old definition"))
    {
        at.require_sole_writer(session, before).await?;
        info!(table = %before.name, reason = %Redactable::sensitive(reason), "the table will be copied again");
        if !before.is_archive() || before.state.is_staged {
            return Ok(Alteration {
                copy: Some(ExistingRowsAction::Dropped),
                ..unchanged(change.after)
            });
        }
        change.require_mergeable(at, step, before)?;
        copy = Some(ExistingRowsAction::Merged);
    }
    let statement = match change.statement(session, at, step, before, &others, earlier).await {
        Err(error) if may_copy_instead(session, at, step, &error).await? => {
            return Ok(Alteration {
                copy: Some(ExistingRowsAction::Dropped),
                ..unchanged(change.after)
            });
        }
        statement => statement?,
    };
    Ok(Alteration {
        table: Some(change.after),
        statement,
        copy,
    })
}

/// Compares the row count of the ghost table with that of the target table. If they differ, returns the reason for copying the
/// table again. The comparison is skipped unless the target is known to hold exactly the source's rows.
async fn row_count_mismatch(
    session: &mut Session,
    at: &DdlContext,
    table: &TableSchema,
    has_all_rows: bool,
) -> Result<Option<String>, Error> {
    let is_comparable = has_all_rows && !at.has_loop_guard && table.cascades.iter().all(|cascade| !cascade.is_unlogged);
    let Some(expected) = at.ddl.ghost_rows.filter(|_| is_comparable) else {
        warn!(table = %table.name, "the rows of an online schema change cannot be counted; `peer verify` shows whether the tool \
                                    omitted any rows");
        return Ok(None);
    };
    let sql = format!("SELECT COUNT(*) FROM {}", quote::table(table.target_name()));
    let counting = session.with_timeout(ddl_session::STATEMENT_TIMEOUT, "a count of rows", async |conn| {
        conn.query_first::<u64, _>(sql).await
    });
    let found = counting.await?.unwrap_or_default();
    Ok((found != expected).then(|| format!("the new table has {expected} rows, and the old table has {found}")))
}

/// Whether the table may be copied again as a fallback. A migration by an online schema change tool is normally applied as an
/// `ALTER TABLE`, but that statement may be impossible to generate, or the target may refuse it.
pub(super) async fn may_copy_instead(
    session: &mut Session,
    at: &DdlContext,
    step: &DdlStep,
    error: &Error,
) -> Result<bool, Error> {
    let DdlStep::Swap { table, .. } = step else { return Ok(false) };
    if error.disposition() != Disposition::Fatal || error.is_missing_privilege() {
        return Ok(false);
    }
    ddl_session::prepare(session).await?;
    let before = at.known(table)?;
    let may_copy = !before.is_archive() && at.require_sole_writer(session, before).await.is_ok();
    if may_copy {
        info!(%table, %error, "the table cannot be altered in place, and will be copied again");
    }
    Ok(may_copy)
}

/// Returns the other shards of a merged table. First takes a user lock, so that only one job at a time alters that table. The
/// lock is held until the session ends, which is after the commit.
async fn other_shards(session: &mut Session, at: &DdlContext, table: &TableSchema) -> Result<Vec<(String, TableSchema)>, Error> {
    let name = quote::text(&hex256(format!("shards\n{}", table.target_name()).to_lowercase().as_bytes())[..60]);
    let lock = format!("SELECT GET_LOCK({name}, {})", SHARD_LOCK_TIMEOUT.as_secs());
    let locking = session.with_timeout(2 * SHARD_LOCK_TIMEOUT, "a wait for a user lock", async |conn| {
        conn.query_first::<Option<i64>, _>(lock).await
    });
    if locking.await?.flatten() != Some(1) {
        let holder = session.first::<Option<u64>>(format!("SELECT IS_USED_LOCK({name})")).await?;
        let place = holder.flatten().map(|id| format!(" in session {id}")).unwrap_or_default();
        return Err(Error::Waiting {
            object: format!("table {}", table.target_name()),
            found: format!("another job to finish altering {}{place}", table.target_name()),
            expected: "one schema change at a time on a merged table".into(),
            fix: "No action needed: the job continues when that schema change has finished.".into(),
        });
    }
    let others = at.other_writers(session, &table.name, table.target_name()).await?;
    Ok(others
        .into_iter()
        .map(|other| (other.who, other.table.live_target_definition().into_owned()))
        .collect())
}

/// Whether running the source's statement on the target's table will produce exactly the source's definition.
async fn is_mirror(session: &mut Session, at: &DdlContext, table: &TableSchema) -> Result<bool, Error> {
    // A table with a row filter does not qualify, because the filter must be checked against the new columns before anything is
    // changed.
    let has_filter = table.map.as_ref().is_some_and(|map| map.filter.is_some());
    if at.mode != DdlMode::Apply
        || at.has_loop_guard
        || has_filter
        || table.state.is_staged
        || !DdlContext::has_source_layout(table)
    {
        return Ok(false);
    }
    let on_target = table.on_target();
    let found = inspect::known_columns(session, std::slice::from_ref(&on_target.name))
        .await?
        .remove(&on_target.name);
    Ok(!found.is_some_and(|found| compatibility::is_wider(&on_target.columns, &found)))
}

/// What a statement does to the source's table.
struct SourceChange {
    after: TableSchema,
    columns: ColumnChanges,
    /// The reason, if any, why altering the target's table might produce different rows than on the source.
    doubt: Option<String>,
}

impl SourceChange {
    async fn new(
        session: &mut Session,
        at: &DdlContext,
        step: &DdlStep,
        before: &TableSchema,
        is_derived: bool,
    ) -> Result<Self, Error> {
        let (after, columns, doubt) = if let DdlStep::Swap { ghost, .. } = step {
            let ghost = at
                .outcome
                .catalog()
                .ghost(ghost)
                .ok_or_else(|| at.refused("the ghost table is unknown", "a ghost table that the job has tracked"))?;
            let after = reshape::renamed(&ghost.definition, &before.name);
            let doubt = online_change::mismatch_reason(ghost, &before.with_plain_columns(), &after);
            (
                after,
                ColumnChanges {
                    dropped: ghost.touched_columns.clone(),
                    ..ColumnChanges::default()
                },
                doubt,
            )
        } else {
            let columns = rewrite::column_changes(&at.ddl.statement, at.ddl.session.parse_mode());
            let columns = columns.ok_or_else(|| {
                at.refused(
                    "a column name in the statement cannot be \
                    parsed",
                    "names that this peer can parse",
                )
            })?;
            let mut shadows = Shadows::acquire(session, &at.meta).await?;
            let after = shadows.after(before, &at.ddl).await?;
            shadows.release().await?;
            (
                after,
                columns,
                (!is_derived).then(|| "the new values cannot be derived from the existing rows alone".to_owned()),
            )
        };
        let after = at.completed(after, &mapped::left_out(before, &columns))?;
        Ok(Self { after, columns, doubt })
    }

    /// Fails unless a new copy can be merged into a table that keeps deleted rows. The keys must still identify the same rows,
    /// and no retained value may be dropped.
    fn require_mergeable(&self, at: &DdlContext, step: &DdlStep, before: &TableSchema) -> Result<(), Error> {
        let is_numbered = matches!(
            step,
            DdlStep::Execute {
                rows: RowEffect::Numbered | RowEffect::Renumbered,
                ..
            }
        );
        if is_numbered || before.key.is_none() || before.key_names() != self.after.key_names() {
            return Err(at.archive_risk_error(before, "the keys of the rows change"));
        }
        let is_reused = |name: &&String| self.after.columns.iter().any(|column| is_same(&column.name, name));
        match self
            .columns
            .dropped
            .iter()
            .find(is_reused)
            .filter(|_| matches!(step, DdlStep::Swap { .. }))
        {
            Some(name) => Err(at.archive_risk_error(
                before,
                &format!("the binary log does not show where the values of `{name}` come from"),
            )),
            None => Ok(()),
        }
    }

    /// Returns what to run on the target; `None` if its table needs no change.
    async fn statement(
        &mut self,
        session: &mut Session,
        at: &DdlContext,
        step: &DdlStep,
        before: &TableSchema,
        others: &[(String, TableSchema)],
        earlier: EarlierAttempts,
    ) -> Result<Option<TargetStatement>, Error> {
        if earlier.is_renamed {
            return Ok(None);
        }
        let is_swap = matches!(step, DdlStep::Swap { .. });
        let has_source_layout =
            others.is_empty() && DdlContext::has_source_layout(before) && DdlContext::has_source_layout(&self.after);
        if !is_swap && (has_source_layout || self.columns.is_partition_work) {
            let statement = at.source_statement(&at.chosen(&before.name)?);
            return statement.map(Some).ok_or_else(|| {
                at.refused(
                    "the statement cannot be rewritten for the target",
                    "an ASCII name on the target",
                )
            });
        }
        self.after.state.is_replayed = false;
        let source = &at.ddl.session;
        let run_as = DdlSession {
            default_schema: String::new(),
            sql_mode: if is_swap || !others.is_empty() {
                LOSSLESS_MODE
            } else {
                source.sql_mode & !READING_BITS
            },
            collations: None,
            explicit_timestamps: None,
            ..source.clone()
        };
        let mut old = without_counter_of(before.on_target().into_owned());
        let mut new = without_counter_of(self.after.on_target().into_owned());
        let mut columns = mapped::column_outcomes(at, before, &self.after, &self.columns)?;
        if !others.is_empty() {
            let target = without_counter_of(inspect::tables(session, std::slice::from_ref(&old.name)).await?.remove(0));
            ddl_session::prepare(session).await?;
            let change = ShardChange {
                target: &target,
                before: &old,
                after: &new,
                columns: &columns,
                others,
                is_accepted: earlier.is_approved,
            };
            let merged = shards::merge(&change).map_err(|contradiction| Error::ShardsDisagree {
                gtid: at.ddl.gtid.to_string(),
                statement: at.ddl.excerpt(),
                reason: format!("table {} {}", before.name, contradiction.reason).into(),
            })?;
            self.after.state.retired_columns = merged.retired_columns;
            (old, new.create_sql, columns) = (target, merged.create_sql, merged.columns);
        }
        generated_alter(session, at, (&old, &new), &columns, run_as).await
    }
}

fn without_counter_of(table: TableSchema) -> TableSchema {
    TableSchema {
        create_sql: without_counter(&table.create_sql),
        ..table
    }
}

/// Returns the `ALTER TABLE` that converts the target table from one definition to another. The statement is first tested on a
/// shadow table.
async fn generated_alter(
    session: &mut Session,
    at: &DdlContext,
    (old, new): (&TableSchema, &TableSchema),
    columns: &[ColumnOutcome],
    run_as: DdlSession,
) -> Result<Option<TargetStatement>, Error> {
    const EXPECTED: &str = "a change that can be rewritten for the target table";
    let clauses =
        difference::clauses(&old.create_sql, &new.create_sql, columns).map_err(|reason| at.refused(&reason, EXPECTED))?;
    let Some(clauses) = clauses else { return Ok(None) };
    let text = format!("ALTER TABLE {} {clauses}", quote::table(&old.name));
    let mut shadows = Shadows::acquire(session, &at.meta).await?;
    let is_right = shadows.produces(old, &text, new, &run_as).await;
    shadows.abort(&old.name).await?;
    if !is_right? {
        return Err(at.refused(&format!("`{text}` produces a different definition"), EXPECTED));
    }
    Ok(Some(TargetStatement {
        text: at.with_staged_parents(text),
        session: run_as,
        parents: Vec::new(),
    }))
}
