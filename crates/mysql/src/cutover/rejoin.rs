//! What `peer rejoin` does on the old source of a promotion before the failback job may overwrite it: saves what only that server has,
//! and hands its programs over to the job (docs/algorithms/promotion.md#rejoin).

use std::io::Write;
use std::time::Duration;

use futures_util::future::BoxFuture;
use peer_replication::apply::{GroupTable, RowDisplay};
use peer_replication::ids::{ClusterId, Incarnation, JobId};
use peer_replication::job::{JobSpec, Task};
use peer_replication::objects::{ObjectKind, ObjectSet};
use peer_replication::scope::with_map;
use peer_replication::stream::{BinlogPosition, ReaderEvent, TransactionId, TransactionSet};
use peer_replication::text::wall_time::rfc3339;
use peer_schema::quote;
use peer_schema::row::image::PartialRow;
use peer_schema::row::{Change, Row};
use peer_schema::table::{SchemaId, SourceTable};
use serde::Serialize;
use tokio::time::timeout;

use crate::connector::{Connector, Database};
use crate::error::Error;
use crate::objects::{install, programs};
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::conflicts::row_display;
use crate::source::binlog::{BinlogReader, ReaderOptions, Scope, positions};
use crate::source::{session, tables};
use crate::topology::ServerSet;

/// The reader learns from a heartbeat that it has reached the end of the log.
const HEARTBEAT: Duration = Duration::from_millis(200);
const SILENCE_MAX: Duration = Duration::from_secs(90);

/// What was saved from the old source's binary log.
#[derive(Clone, Debug, Default)]
pub struct SavedTransactions {
    /// The transactions that changed rows of the job's tables, or ran a statement.
    pub transactions: u64,
    pub row_changes: u64,
    /// Rows that were logged before a statement may be missing, if that has changed or removed their table.
    pub statements: u64,
    /// The statements that may have changed one of the job's present tables.
    pub table_statements: u64,
    /// Why a part of the log could not be read; `None` if all of it was.
    pub gap: Option<String>,
    /// The server's position when the reading began.
    pub end: TransactionSet,
}

/// One line of the file.
#[derive(Serialize)]
struct Entry<'a> {
    transaction: String,
    committed_at: String,
    #[serde(flatten)]
    content: &'a Content,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Content {
    Row {
        table: String,
        operation: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        before: Option<RowDisplay>,
        #[serde(skip_serializing_if = "Option::is_none")]
        after: Option<RowDisplay>,
        /// Whether the change belongs to an XA transaction, whose outcome is on a later line.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        xa: bool,
    },
    Statement {
        schema: String,
        statement: String,
    },
    /// The end of an XA transaction whose changes are on earlier lines.
    Outcome {
        /// `xa_commit` or `xa_rollback`.
        operation: &'static str,
        prepared_transaction: String,
    },
}

struct LogWriter<'a> {
    out: &'a mut (dyn Write + Send),
    tables: Vec<GroupTable>,
    /// The quoted name of the meta schema, whose own statements are left out.
    meta_schema: String,
    /// The open transaction, and its commit time in microseconds since 1970.
    open: Option<(TransactionId, u64)>,
    is_counted: bool,
    /// The XA transactions whose changes are written, but whose outcome is not.
    undecided: Vec<TransactionId>,
    saved: SavedTransactions,
}

/// Returns the number of XA transactions that are prepared on the server, in any schema.
pub async fn count_prepared_transactions(database: &Database) -> Result<u64, Error> {
    let mut session = session::connect(database).await?;
    let prepared = session.rows::<mysql_async::Row>("XA RECOVER").await?;
    session.close().await;
    Ok(prepared.len() as u64)
}

/// Writes every change of the job's tables and every statement after `from` to `out`, as one JSON object per line.
///
/// # Errors
/// The server is unreachable, or `out` cannot be written. A log that is purged or unreadable is reported in the result instead.
pub fn save_transactions<'a>(
    database: &'a Database,
    spec: &'a JobSpec,
    from: &'a TransactionSet,
    out: &'a mut (dyn Write + Send),
) -> BoxFuture<'a, Result<SavedTransactions, Error>> {
    Box::pin(async move {
        // The job's secret is neither needed nor at hand.
        let mut spec = spec.clone();
        spec.source.endpoint = database.spec().clone();
        let spec = &spec;
        let mut session = session::connect(database).await?;
        let form = session.flavor().form_of(from);
        let end = positions::executed(&mut session, form).await?;
        let log_end = positions::binlog_end(&mut session).await?;
        let purged = positions::purged(&mut session, form).await?;
        let chosen = tables::chosen(&mut session, spec).await?.map_err(tables::first)?;
        let names: Vec<_> = chosen.into_iter().map(|table| table.name).collect();
        let schemas = inspect::tables(&mut session, &names).await?;
        session.close().await;
        let mut writer = LogWriter {
            out,
            tables: schemas.iter().map(|table| GroupTable::new(table.on_target())).collect(),
            meta_schema: quote::identifier(spec.sink.meta_schema()),
            open: None,
            is_counted: false,
            undecided: Vec::new(),
            saved: SavedTransactions {
                end: end.clone(),
                ..SavedTransactions::default()
            },
        };
        if !from.is_subset_of(&end) {
            writer.saved.gap = Some(format!(
                "the server has lost {}, which the new primary has",
                from.subtract(&end)
            ));
            return Ok(writer.saved);
        }
        if !purged.is_subset_of(from) {
            writer.saved.gap = Some(format!("the server has purged {}", purged.subtract(from)));
        }
        let mut start = from.clone();
        start.union(&purged);
        match writer.read_log(database, spec, schemas, (start, log_end)).await {
            Ok(written) => written.map_err(|error| Error::lost("the output file", error))?,
            Err(error) if error.code().is_connection_failure() => return Err(error),
            Err(error) => writer.saved.gap = Some(error.message().reveal().to_owned()),
        }
        Ok(writer.saved)
    })
}

impl LogWriter<'_> {
    async fn read_log(
        &mut self,
        database: &Database,
        spec: &JobSpec,
        schemas: Vec<SourceTable>,
        (start, end): (TransactionSet, BinlogPosition),
    ) -> Result<std::io::Result<()>, Error> {
        let job = JobId::new(spec.name.clone(), Incarnation(0));
        let options = ReaderOptions::for_job(&ClusterId("rejoin".to_owned()), &job, 0, start, HEARTBEAT);
        let numbered = (0..).map(SchemaId).zip(schemas).collect();
        let scope = Scope::of(numbered, &[], Some(spec.scope().selector()));
        let mut reader = BinlogReader::open(database, options, scope).await?.observing();
        loop {
            let silence = |_| Error::timed_out(database.host.clone(), "send its binary log", SILENCE_MAX);
            let event = timeout(SILENCE_MAX, reader.next()).await.map_err(silence)??;
            let is_last = match &event {
                ReaderEvent::Commit { position }
                | ReaderEvent::Prepared { position, .. }
                | ReaderEvent::Resolved { position, .. }
                | ReaderEvent::Position { position } => log_order(position) >= log_order(&end),
                _ => false,
            };
            let written = match event {
                ReaderEvent::Begin { gtid, commit_us } => {
                    self.open = Some((gtid, commit_us));
                    self.is_counted = false;
                    Ok(())
                }
                ReaderEvent::Changes { changes, .. } => changes.iter().try_for_each(|change| self.write_change(change, false)),
                ReaderEvent::Held { gtid, changes } => {
                    if !self.undecided.contains(&gtid) {
                        self.undecided.push(gtid);
                    }
                    changes.iter().try_for_each(|change| self.write_change(change, true))
                }
                ReaderEvent::Statement {
                    text,
                    default_schema,
                    affects_tables,
                } if affects_tables || !text.contains(&self.meta_schema) => {
                    self.saved.statements += 1;
                    self.saved.table_statements += u64::from(affects_tables);
                    self.write(&Content::Statement {
                        schema: default_schema,
                        statement: text,
                    })
                }
                ReaderEvent::Release { gtid, .. } => self.write_outcome(&gtid, "xa_commit"),
                ReaderEvent::Resolved { prepared, .. } => self.write_outcome(&prepared, "xa_rollback"),
                _ => Ok(()),
            };
            if is_last || written.is_err() {
                return Ok(written);
            }
        }
    }

    fn write_change(&mut self, change: &Change, is_xa: bool) -> std::io::Result<()> {
        let table = &self.tables[change.table().0 as usize];
        let whole = |row: &Row| row_display::in_full(table, row);
        let partial = |image: &PartialRow| {
            let mut shown = whole(&image.row);
            let columns = &table.schema.columns;
            let is_logged = |name: &String| {
                columns
                    .iter()
                    .position(|column| column.name == *name)
                    .is_none_or(|at| image.has(at))
            };
            shown.0.retain(|(name, _)| is_logged(name));
            shown
        };
        let (before, after) = match change.plain() {
            Change::Partial { before, after, .. } => (Some(partial(before)), after.as_ref().map(partial)),
            plain => (plain.images().0.map(whole), plain.images().1.map(whole)),
        };
        let content = Content::Row {
            table: table.schema.name.to_string(),
            operation: match (&before, &after) {
                (None, _) => "insert",
                (Some(_), Some(_)) => "update",
                (Some(_), None) => "delete",
            },
            before,
            after,
            xa: is_xa,
        };
        self.saved.row_changes += 1;
        self.write(&content)
    }

    /// Does nothing if the transaction's outcome is already written.
    fn write_outcome(&mut self, prepared: &TransactionId, operation: &'static str) -> std::io::Result<()> {
        let Some(at) = self.undecided.iter().position(|gtid| gtid == prepared) else {
            return Ok(());
        };
        let prepared_transaction = self.undecided.swap_remove(at).to_string();
        // The transaction was counted with its changes.
        self.is_counted = true;
        self.write(&Content::Outcome {
            operation,
            prepared_transaction,
        })
    }

    fn write(&mut self, content: &Content) -> std::io::Result<()> {
        let Some((gtid, commit_us)) = &self.open else { return Ok(()) };
        self.saved.transactions += u64::from(!std::mem::replace(&mut self.is_counted, true));
        let entry = Entry {
            transaction: gtid.to_string(),
            committed_at: rfc3339(commit_us / 1000),
            content,
        };
        serde_json::to_writer(&mut *self.out, &entry)?;
        self.out.write_all(b"\n")
    }
}

/// A file's number gains a digit after 999999.
fn log_order(position: &BinlogPosition) -> (usize, &str, u64) {
    (position.file.len(), &position.file, position.offset)
}

/// Restricts the failback job's tables to the columns that the old source has, so that its rows can be compared after the new primary
/// has added one. A table that cannot be restricted stays as it is, and its comparison fails.
pub async fn omit_new_columns(connector: &Connector, failback: &JobSpec, tables: &mut [SourceTable]) -> Result<(), Error> {
    let mut session = ServerSet::of_task(connector, failback, Task::Sink).connect().await?;
    let names: Vec<_> = tables.iter().map(|table| table.name.clone()).collect();
    let definitions = inspect::known_definitions(&mut session, &names).await?;
    session.close().await;
    let selector = failback.scope().selector();
    for table in tables {
        let Some(old) = definitions.get(&table.name) else { continue };
        let names = table.columns.iter().map(|column| column.name.clone());
        let new: Vec<String> = names.filter(|name| old.column(name).is_none()).collect();
        if !new.is_empty()
            && let Ok(restricted) = with_map(table.clone(), &selector, &new)
        {
            *table = restricted;
        }
    }
    Ok(())
}

/// Drops the server's triggers, which would repeat what the new primary's triggers have written, and lets the failback job update its
/// other programs and its accounts. `objects` must have been read from this server, and saved.
pub async fn hand_over_programs(session: &mut Session, failback: &JobSpec, objects: &ObjectSet) -> Result<(), Error> {
    install::adopt(session, objects, failback.sink.meta_schema(), &failback.name).await?;
    for program in objects
        .programs
        .iter()
        .filter(|program| program.object().kind == ObjectKind::Trigger)
    {
        programs::remove(session, program.object()).await?;
    }
    Ok(())
}
