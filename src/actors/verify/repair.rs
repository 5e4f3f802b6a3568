//! Handles rows that differ: identifies the differing columns, and writes the source's rows to the target.
//!
//! `runs` passes the handlers to `mysql::verify::comparison`. A few hundred rows are written per transaction, and are
//! read from the source again before the commit. If a transaction fails, its rows are split in half and retried until the
//! offending row is isolated.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::actors::verify::runs::{NOT_HERE, sink_status};
use crate::core::disposition::Disposition;
use crate::core::ids::JobId;
use crate::core::job::spec::MysqlSink;
use crate::core::row::change::{Key, Row};
use crate::core::row::key::key_of;
use crate::core::row::layout::RowLayout;
use crate::core::table::schema::TableSchema;
use crate::core::verify::report::Repair;
use crate::core::verify::request::{KEYS_MAX, RowsRequest, RowsResponse};
use crate::flow::error::FlowError;
use crate::mysql::error::Error;
use crate::mysql::verify::comparison::QuerySource;
use crate::mysql::verify::differences::{DifferingRow, RowHandler, RowIdentity, RowOutcome, rows_of};
use crate::mysql::verify::row_repair::{RepairSql, RowRepair};

/// How long repaired rows may stay locked while they are re-read from the source. It must be below the job's lock wait timeout of
/// two seconds, because the job may be waiting to write the same rows.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(1500);
/// Maximum length of a repair statement that is included in a report.
const STATEMENT_BYTES_MAX: usize = 4000;

/// Returns a row handler that only reports the differing columns, and writes nothing.
pub(super) fn report_handler() -> RowHandler {
    Arc::new(|table, wrong, _, flavor| {
        Box::pin(async move {
            let sql = RepairSql::new(table.on_target().into_owned(), flavor);
            wrong.iter().map(|row| describe_row(&sql, row, Repair::No)).collect()
        })
    })
}

/// Returns a row handler that can repair rows on the target. If another peer takes over the job, that peer kills the handler's
/// connection, which stops the repair.
pub(super) fn repair_handler(peer: &PeerHandle, job: &JobId, sink: &MysqlSink, query_source: QuerySource) -> RowHandler {
    let peer = peer.clone();
    let job = job.clone();
    let sink = sink.clone();
    Arc::new(move |table, wrong, repair, flavor| {
        let peer = peer.clone();
        let job = job.clone();
        let sink = sink.clone();
        let query_source = query_source.clone();
        Box::pin(async move {
            let sql = RepairSql::new(table.on_target().into_owned(), flavor);
            let mut outcomes = wrong
                .iter()
                .map(|row| describe_row(&sql, row, repair))
                .collect::<Result<Vec<_>, _>>()?;
            if repair == Repair::Apply && !wrong.is_empty() {
                let status = sink_status(&peer, &job.name).await.ok_or(NOT_HERE)?;
                let mut writer = RepairWriter {
                    rows: RowRepair::open(&sink, &job, status.epoch, &table).await?,
                    query_source,
                    table,
                    wrong: &wrong,
                };
                let written = writer.write_all(&mut outcomes).await;
                writer.rows.close().await;
                written?;
            }
            Ok(outcomes)
        })
    })
}

/// Builds the report entry for a differing row, before any repair is written.
fn describe_row(sql: &RepairSql, row: &DifferingRow, repair: Repair) -> Result<RowOutcome, FlowError> {
    if !row.is_named {
        return Ok(RowOutcome::default());
    }
    let pair = (row.target.as_ref(), row.source.as_ref());
    let statement = match (&row.identity, repair) {
        (_, Repair::No) => None,
        (RowIdentity::Key(_), _) => Some(sql.text(pair)?),
        (RowIdentity::Alike { source, target, .. }, _) => {
            let row = row.source.as_ref().or(row.target.as_ref());
            Some(match source.cmp(target) {
                std::cmp::Ordering::Equal => String::new(),
                std::cmp::Ordering::Greater => repeated(sql.text((None, row))?, source - target),
                std::cmp::Ordering::Less => repeated(sql.text((row, None))?, target - source),
            })
        }
    };
    Ok(RowOutcome {
        columns: match row.identity {
            RowIdentity::Key(_) => sql.differences(pair),
            RowIdentity::Alike { .. } => Vec::new(),
        },
        statement: statement.map(display_statement),
        is_written: false,
    })
}

fn repeated(statement: String, rows: u64) -> String {
    if rows == 1 {
        statement
    } else {
        format!("/* {rows} times */ {statement}")
    }
}

/// Returns the statement for display, unless it is too long. It is never truncated, because a partial statement would be unsafe
/// to run.
fn display_statement(statement: String) -> String {
    if statement.len() <= STATEMENT_BYTES_MAX {
        return statement;
    }
    format!(
        "/* {} bytes, too long to be shown; `--repair apply` writes this row */",
        statement.len()
    )
}

/// The outcome of a repair transaction. Only `Written` means that rows were changed.
enum RepairOutcome {
    Written,
    /// A row on the target or the source has changed since it was compared.
    Changed,
    /// The job is copying the table again, and will write the rows itself.
    CopiedAgain,
    /// The source did not respond within `CONFIRM_TIMEOUT`.
    Unconfirmed,
}

struct RepairWriter<'a> {
    rows: RowRepair,
    query_source: QuerySource,
    table: Arc<TableSchema>,
    wrong: &'a [DifferingRow],
}

impl RepairWriter<'_> {
    async fn write_all(&mut self, outcomes: &mut [RowOutcome]) -> Result<(), FlowError> {
        let all: Vec<usize> = (0..self.wrong.len()).filter(|at| self.wrong[*at].needs_repair()).collect();
        // In a keyless table each row needs its own search, so rows are repaired one at a time.
        let rows = if self.table.key.is_some() { KEYS_MAX } else { 1 };
        let mut open: Vec<Vec<usize>> = all.chunks(rows).rev().map(<[usize]>::to_vec).collect();
        while let Some(mut some) = open.pop() {
            let failure = match self.write(&some).await {
                Ok(RepairOutcome::Written) => {
                    some.iter().for_each(|at| outcomes[*at].is_written = true);
                    continue;
                }
                Ok(RepairOutcome::Unconfirmed) => continue,
                Ok(RepairOutcome::CopiedAgain) => return Ok(()),
                Ok(RepairOutcome::Changed) => None,
                Err(error) if error.disposition() == Disposition::Superseded => return Err(error),
                Err(error) if error.database_error().is_some_and(Error::is_connection_gone) => return Err(error),
                // Any other error may be caused by a single row, so continue in order to repair the other rows.
                Err(error) => Some(error),
            };
            if some.len() > 1 {
                let later = some.split_off(some.len() / 2);
                open.extend([later, some]);
            } else if let (Some(error), Some(at)) = (failure, some.first()) {
                outcomes[*at].statement = Some(format!("-- not written: {}", error.message().reveal()));
            }
        }
        Ok(())
    }

    /// Writes the given rows, and commits only if they are unchanged on the source. The rows stay locked in the meantime, so any
    /// later source change is applied after the repair and is not overwritten by it.
    async fn write(&mut self, some: &[usize]) -> Result<RepairOutcome, FlowError> {
        let Some(first) = some.first().map(|at| &self.wrong[*at]) else {
            return Ok(RepairOutcome::Written);
        };
        if !self.rows.is_copied().await? {
            self.rows.rollback().await?;
            return Ok(RepairOutcome::CopiedAgain);
        }
        let is_as_compared = match (&first.identity, first.target.as_ref().or(first.source.as_ref())) {
            (RowIdentity::Alike { source, target, .. }, Some(row)) => self.rows.write_count(row, *target, *source).await?,
            _ => {
                let rows = some
                    .iter()
                    .map(|at| (self.wrong[*at].target.as_ref(), self.wrong[*at].source.as_ref()));
                self.rows.write(rows).await?
            }
        };
        if !is_as_compared {
            return Ok(RepairOutcome::Changed);
        }
        let question = match &first.identity {
            RowIdentity::Alike { digest, .. } => RowsRequest::Alike(digest.clone()),
            RowIdentity::Key(_) => RowsRequest::Contents(some.iter().filter_map(|at| self.wrong[*at].key().cloned()).collect()),
        };
        let confirmed = timeout(CONFIRM_TIMEOUT, (self.query_source)(self.table.clone(), question)).await;
        let tried = match confirmed {
            Ok(Ok(answer)) if self.is_unchanged(some, &answer)? => RepairOutcome::Written,
            Ok(Ok(_)) => RepairOutcome::Changed,
            Ok(Err(_)) | Err(_) => RepairOutcome::Unconfirmed,
        };
        match tried {
            RepairOutcome::Written => self.rows.commit().await?,
            RepairOutcome::Changed | RepairOutcome::CopiedAgain | RepairOutcome::Unconfirmed => self.rows.rollback().await?,
        }
        Ok(tried)
    }

    /// Returns whether the source's current rows (`answer`) are identical to the rows that were just written to the target.
    fn is_unchanged(&self, some: &[usize], answer: &RowsResponse) -> Result<bool, FlowError> {
        if let [at] = some
            && let RowIdentity::Alike { source, .. } = &self.wrong[*at].identity
        {
            return Ok(answer.rows.first().map_or(0, |row| row.count) == *source);
        }
        let mut found = rows_of(&answer.contents)?;
        // The source also returns rows whose keys are equal only in its collation. Those are different rows.
        let table = self.table.on_target();
        let layout = RowLayout::new(&table);
        let keys: HashSet<&Key> = some.iter().filter_map(|at| self.wrong[*at].key()).collect();
        found.retain(|row| {
            key_of(&table, &layout, row)
                .ok()
                .flatten()
                .is_none_or(|key| keys.contains(&key))
        });
        let mut expected: Vec<&Row> = some.iter().filter_map(|at| self.wrong[*at].source.as_ref()).collect();
        found.sort_by(|one, other| one.0.cmp(&other.0));
        expected.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(found.iter().eq(expected))
    }
}

impl DifferingRow {
    fn key(&self) -> Option<&Key> {
        match &self.identity {
            RowIdentity::Key(key) => Some(key),
            RowIdentity::Alike { .. } => None,
        }
    }

    /// Returns whether the row still needs to be repaired.
    fn needs_repair(&self) -> bool {
        match &self.identity {
            RowIdentity::Key(_) => self.source != self.target,
            RowIdentity::Alike { source, target, .. } => source != target,
        }
    }
}
