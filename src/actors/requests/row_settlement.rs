//! What becomes of rows that differ: their columns are named, and the target gets the rows of the source.
//!
//! Given to `mysql::verify::comparison` by `verification`. Some hundred rows are written in one transaction. Before it is committed the source is asked for
//! them once more, and a transaction that does not fit is halved until it is known which row is the one.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::actors::requests::verification::{NOT_HERE, sink_status};
use crate::core::disposition::Disposition;
use crate::core::ids::JobId;
use crate::core::job::spec::MysqlSink;
use crate::core::row::change::{Key, Row};
use crate::core::table::schema::TableSchema;
use crate::core::verify::question::{KEYS_MAX, RowsAnswer, RowsQuestion};
use crate::core::verify::report::Repair;
use crate::flow::error::FlowError;
use crate::mysql::error::Error;
use crate::mysql::verify::comparison::{AskSource, RowIdentity, RowOutcome, SettleRows, WrongRow, rows_of};
use crate::mysql::verify::row_repair::{RepairSql, RowRepair};

/// How long repaired rows may be locked while the source is asked for them once more: the job waits two seconds for a lock.
const CONFIRM_TIME_MAX: Duration = Duration::from_millis(1500);
/// Longest statement that a report names.
const STATEMENT_BYTES_MAX: usize = 4000;

/// Names the columns that differ, and writes nothing.
pub(super) fn name_rows() -> SettleRows {
    Arc::new(|table, wrong, _| {
        Box::pin(async move {
            let sql = RepairSql::new(table.on_target().into_owned());
            wrong.iter().map(|row| described(&sql, row, Repair::No)).collect()
        })
    })
}

/// Settles rows of the target, on a connection that the next owner of the job ends.
pub(super) fn settle_rows(peer: &PeerHandle, job: &JobId, sink: &MysqlSink, ask_source: AskSource) -> SettleRows {
    let (peer, job, sink) = (peer.clone(), job.clone(), sink.clone());
    Arc::new(move |table, wrong, repair| {
        let (peer, job, sink, ask_source) = (peer.clone(), job.clone(), sink.clone(), ask_source.clone());
        Box::pin(async move {
            let sql = RepairSql::new(table.on_target().into_owned());
            let mut outcomes = wrong
                .iter()
                .map(|row| described(&sql, row, repair))
                .collect::<Result<Vec<_>, _>>()?;
            if repair == Repair::Apply && !wrong.is_empty() {
                let status = sink_status(&peer, &job.name).await.ok_or(NOT_HERE)?;
                let mut writer = RepairWriter {
                    rows: RowRepair::open(&sink, &job, status.epoch, &table).await?,
                    ask_source,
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

/// What is to be said of a row before anything is written.
fn described(sql: &RepairSql, row: &WrongRow, repair: Repair) -> Result<RowOutcome, FlowError> {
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
                std::cmp::Ordering::Greater => times(sql.text((None, row))?, source - target),
                std::cmp::Ordering::Less => times(sql.text((row, None))?, target - source),
            })
        }
    };
    Ok(RowOutcome {
        columns: match row.identity {
            RowIdentity::Key(_) => sql.differences(pair),
            RowIdentity::Alike { .. } => Vec::new(),
        },
        statement: statement.map(shown),
        is_written: false,
    })
}

fn times(statement: String, rows: u64) -> String {
    if rows == 1 {
        statement
    } else {
        format!("/* {rows} times */ {statement}")
    }
}

/// The statement, unless it is too long: a part of it must not be run by anybody.
fn shown(statement: String) -> String {
    if statement.len() <= STATEMENT_BYTES_MAX {
        return statement;
    }
    format!(
        "/* {} bytes, too long to be shown; `--repair apply` writes this row */",
        statement.len()
    )
}

/// What came of a transaction. But for the first nothing is written.
enum Tried {
    Written,
    /// A row of the target or of the source is not as it was compared any more.
    Changed,
    /// The job copies the table again, and writes the rows itself.
    CopiedAgain,
    /// The source did not answer while the rows may be locked.
    Unconfirmed,
}

struct RepairWriter<'a> {
    rows: RowRepair,
    ask_source: AskSource,
    table: Arc<TableSchema>,
    wrong: &'a [WrongRow],
}

impl RepairWriter<'_> {
    async fn write_all(&mut self, outcomes: &mut [RowOutcome]) -> Result<(), FlowError> {
        let all: Vec<usize> = (0..self.wrong.len()).filter(|at| self.wrong[*at].is_open()).collect();
        // Of a table without a key each row is a search of its own.
        let rows = if self.table.key.is_some() { KEYS_MAX } else { 1 };
        let mut open: Vec<Vec<usize>> = all.chunks(rows).rev().map(<[usize]>::to_vec).collect();
        while let Some(mut some) = open.pop() {
            let failure = match self.write(&some).await {
                Ok(Tried::Written) => {
                    some.iter().for_each(|at| outcomes[*at].is_written = true);
                    continue;
                }
                Ok(Tried::Unconfirmed) => continue,
                Ok(Tried::CopiedAgain) => return Ok(()),
                Ok(Tried::Changed) => None,
                Err(error) if error.disposition() == Disposition::Superseded => return Err(error),
                Err(error) if error.database_error().is_some_and(Error::is_connection_gone) => return Err(error),
                // It still differs, and the others may be repaired.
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

    /// Writes some rows, and commits them only if the source still has them so. They are locked meanwhile: what the job brings for them later comes later.
    async fn write(&mut self, some: &[usize]) -> Result<Tried, FlowError> {
        let Some(first) = some.first().map(|at| &self.wrong[*at]) else {
            return Ok(Tried::Written);
        };
        if !self.rows.is_copied().await? {
            self.rows.rollback().await?;
            return Ok(Tried::CopiedAgain);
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
            return Ok(Tried::Changed);
        }
        let question = match &first.identity {
            RowIdentity::Alike { digest, .. } => RowsQuestion::Alike(digest.clone()),
            RowIdentity::Key(_) => RowsQuestion::Contents(some.iter().filter_map(|at| self.wrong[*at].key().cloned()).collect()),
        };
        let confirmed = timeout(CONFIRM_TIME_MAX, (self.ask_source)(self.table.clone(), question)).await;
        let tried = match confirmed {
            Ok(Ok(answer)) if self.is_unchanged(some, &answer)? => Tried::Written,
            Ok(Ok(_)) => Tried::Changed,
            Ok(Err(_)) | Err(_) => Tried::Unconfirmed,
        };
        match tried {
            Tried::Written => self.rows.commit().await?,
            Tried::Changed | Tried::CopiedAgain | Tried::Unconfirmed => self.rows.rollback().await?,
        }
        Ok(tried)
    }

    /// The source still has these rows as they are written, and no other with their keys.
    fn is_unchanged(&self, some: &[usize], answer: &RowsAnswer) -> Result<bool, FlowError> {
        if let [at] = some
            && let RowIdentity::Alike { source, .. } = &self.wrong[*at].identity
        {
            return Ok(answer.rows.first().map_or(0, |row| row.count) == *source);
        }
        let mut found = rows_of(&answer.contents)?;
        let mut expected: Vec<&Row> = some.iter().filter_map(|at| self.wrong[*at].source.as_ref()).collect();
        found.sort_by(|one, other| one.0.cmp(&other.0));
        expected.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(found.iter().eq(expected))
    }
}

impl WrongRow {
    fn key(&self) -> Option<&Key> {
        match &self.identity {
            RowIdentity::Key(key) => Some(key),
            RowIdentity::Alike { .. } => None,
        }
    }

    /// It is still to be made right.
    fn is_open(&self) -> bool {
        match &self.identity {
            RowIdentity::Key(_) => self.source != self.target,
            RowIdentity::Alike { source, target, .. } => source != target,
        }
    }
}
