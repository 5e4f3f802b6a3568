//! Reads ranges of tables on a connection of its own (docs/algorithms/copy.md steps 2, 4, 5, 6).
//!
//! `stages::chunk_tasks` drives it one step at a time: the interleaver decides when a chunk is opened, and this module only
//! reads. Rows are returned as canonical bytes. A failed query always results in an error or a discarded chunk, and is never
//! mistaken for the end of a table. It holds the rows of one chunk, bounded in bytes.

use std::collections::HashMap;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{BinaryProtocol, Conn, QueryResult, ServerError, Value};
use peer_replication::copy::{ReadRows, ScanPiece, ScanView};
use peer_replication::job::ThreadLimit;
use peer_replication::redactable;
use peer_replication::stream::{BinlogPosition, Position};
use peer_replication::verify::query_timeout;
use peer_schema::filter::RowFilter;
use peer_schema::quote;
use peer_schema::row::auto_increment::counter_column;
use peer_schema::row::{Key, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::{ColumnKind, ColumnRole, ReadTable, RowKey, SourceTable, TableSchema};
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::connector::Database;
use crate::error::Error;
use crate::error::error_fix::NOT_COMPUTABLE;
use crate::schema::canonical::{self, CanonicalError, JsonShapes, RowEncoder, encode_key};
use crate::schema::inspect;
use crate::server::grants::Grants;
use crate::server::server_load::ServerLoad;
use crate::session::Session;
use crate::session::session_settings::SessionPurpose;
use crate::source::binlog::positions::{self, binlog_end};
use crate::source::chunks::blocking_monitor::BlockingMonitor;
use crate::source::chunks::key_range;
use crate::source::chunks::lock_privilege::check_engine_locks;
use crate::source::session;

/// Maximum time for which DDL on a table may block the query that finds the last key of a chunk. After that, the source flow
/// fails and is retried.
const BOUND_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause before retrying the query for a chunk's last key, after it was killed because other sessions were waiting for the table.
/// The value is an estimate.
const YIELD_DELAY: Duration = Duration::from_millis(200);
/// Time between two samples of the server's load, and the pause before each chunk while it is busy.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of consecutive reads that may lose their connection. If one more does, the source flow fails and is retried.
const LOST_MAX: u32 = 3;
/// Maximum number of tables whose JSON paths a reader remembers. It exceeds the number that are read at once.
const SHAPED_TABLES_MAX: usize = 32;
/// Server error: the table's definition changed after the snapshot was opened, so the table cannot be read in that snapshot.
const DEFINITION_CHANGED: u16 = 1412;

/// A range of a table: keys above `low`, up to `high`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// `None` if the range begins with the first row.
    pub low: Option<Key>,
    /// `None` if the range ends with the last row.
    pub high: Option<Key>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// The rows that were read, and the binlog position right after the read (the high mark).
    Rows(ReadRows),
    /// A scan has begun.
    View(ScanView),
    /// The next rows of a scan.
    Piece(ScanPiece),
    /// The rows exceed the byte limit, or the read was aborted. The caller should request fewer rows.
    TooLarge,
    /// The table's definition changed or another session needed the table, so the chunk must be read again.
    Discarded,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Selected {
    Rows(Vec<Row>),
    /// The rows exceed the byte limit. The reader has reconnected to discard the rest of the result.
    TooLarge,
    /// The definition changed, or the read lost a lock conflict.
    Discarded,
    /// The read was aborted, either because other sessions were waiting for the table or because this peer was too slow for the
    /// server. The connection was replaced.
    Ended,
}

#[derive(Debug)]
pub struct ChunkReader {
    spec: Database,
    session: Session,
    blocking_monitor: BlockingMonitor,
    /// Number of connections lost during a read since the last successful read.
    lost: u32,
    /// When the server was last found not to be busy.
    calm_at: Instant,
    /// Whether the last measurement found the server busy.
    is_throttled: bool,
    /// For the tables with JSON columns that are being read.
    shapes: HashMap<TableName, JsonShapes>,
}

impl ChunkReader {
    /// Connects to the source. The caller must compare `server_uuid` with the stream's server, and discard chunks that were read
    /// from a different server.
    ///
    /// # Errors
    /// The database cannot be reached or refuses the session's settings.
    pub async fn open(spec: &Database) -> Result<Self, Error> {
        Ok(Self {
            spec: spec.clone(),
            session: connect(spec).await?,
            blocking_monitor: BlockingMonitor::new(spec),
            lost: 0,
            calm_at: Instant::now(),
            is_throttled: false,
            shapes: HashMap::new(),
        })
    }

    pub fn server_uuid(&self) -> &str {
        self.session.server_uuid()
    }

    /// `host:port`, for errors.
    pub fn address(&self) -> &str {
        self.session.address()
    }

    /// Pauses if the server is busy, so that the copy slows to one chunk per second but never stops.
    pub async fn yield_to_load(&mut self, limit: ThreadLimit) -> Result<(), Error> {
        if self.calm_at.elapsed() < LOAD_INTERVAL {
            return Ok(());
        }
        let threads_running = ServerLoad::read(&mut self.session).await?.threads_running;
        if !limit.is_exceeded_by(threads_running) {
            self.calm_at = Instant::now();
            self.is_throttled = false;
            return Ok(());
        }
        if !self.is_throttled {
            self.is_throttled = true;
            info!(threads_running, "the source is busy, so the copy slows down");
        }
        sleep(LOAD_INTERVAL).await;
        Ok(())
    }

    /// Finds the end of a chunk (step 2 of the copy algorithm). Returns the `rows`-th key after `low`, or an earlier key if the
    /// search has to yield to other sessions. Returns `None` if fewer rows remain, so that the chunk extends to the end of the
    /// table.
    ///
    /// # Errors
    /// The query failed, or the key does not match the table's definition.
    pub async fn bound(&mut self, table: &dyn ReadTable, low: Option<&Key>, rows: u64) -> Result<Option<Key>, Error> {
        self.bound_before(table, low, None, rows).await
    }

    /// Like `bound`, but within a range that ends at `high`.
    ///
    /// # Errors
    /// Same as `bound`.
    pub(crate) async fn bound_before(
        &mut self,
        table: &dyn ReadTable,
        low: Option<&Key>,
        high: Option<&Key>,
        rows: u64,
    ) -> Result<Option<Key>, Error> {
        let Some(key) = &table.key else { return Ok(None) };
        for (mut condition, fixed) in key_range::search_conditions(table, key, low, high)? {
            if table.column_with(ColumnRole::Origin).is_some() {
                condition = format!("{condition} AND {}", filter_sql(table)?);
            }
            let mut bound = None;
            // An index cannot supply the order of columns that it sorts in opposite directions, so each run of columns is searched
            // within the values that were found for the runs before it. Any key in the range is a correct bound.
            for run in key_range::runs(table, key).into_iter().filter(|run| run.end > fixed) {
                let order = key_range::columns(table, key)[run.start.max(fixed)..run.end].join(", ");
                let selection = format!("{condition} ORDER BY {order}");
                let Some(found) = self.nth_key(table, key, &selection, rows).await? else {
                    break;
                };
                condition = format!("{condition} AND {}", key_range::equalities(table, key, &found, run)?);
                bound = Some(found);
            }
            if bound.is_some() {
                return Ok(bound);
            }
        }
        Ok(None)
    }

    /// Returns the key of the `rows`-th row. `selection` is the text after WHERE.
    async fn nth_key(&mut self, table: &TableSchema, key: &RowKey, selection: &str, mut rows: u64) -> Result<Option<Key>, Error> {
        let deadline = Instant::now() + BOUND_TIMEOUT;
        let flavor = self.session.flavor();
        let values = loop {
            let list = key
                .columns
                .iter()
                .map(|at| canonical::select_expression(&table.columns[*at], flavor));
            let sql = format!(
                "SELECT {} FROM {} WHERE {selection} LIMIT {}, 1",
                list.collect::<Vec<_>>().join(", "),
                force_index(table, key),
                rows.saturating_sub(1)
            );
            let finding = async |conn: &mut Conn| conn.exec_first::<mysql_async::Row, _, _>(sql, ()).await;
            match self.run_yielding(table, "the search for the end of a chunk", finding).await {
                Ok(Some(row)) => break row.map(mysql_async::Row::unwrap),
                Ok(None) if Instant::now() >= deadline => {
                    return Err(Error::timed_out(
                        self.session.address(),
                        "the search for the end of a chunk, which repeatedly yielded to other sessions using the \
                            table",
                        BOUND_TIMEOUT,
                    ));
                }
                Ok(None) => {
                    rows = (rows / 2).max(1);
                    sleep(YIELD_DELAY).await;
                }
                Err(error) if error.is_lock_conflict() && Instant::now() < deadline => {}
                Err(error) => return Err(error),
            }
        };
        values
            .map(|values| encode_key(table, key, &values))
            .transpose()
            .map_err(|error| Error::bad_row(&table.name, error))
    }

    /// Returns the session, for queries that read no table.
    pub fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    pub(crate) async fn close(self) {
        self.session.close().await;
    }

    /// Runs a query that scans a table and has a small result. Returns `None` if other sessions were waiting for the table; the
    /// caller retries.
    ///
    /// # Errors
    /// The query failed, or one of its expressions exceeded `max_allowed_packet`. The server only warns about that, and continues
    /// with NULL, which would make different rows look equal.
    pub(crate) async fn query(&mut self, table: &TableSchema, sql: String) -> Result<Option<Vec<mysql_async::Row>>, Error> {
        const RESULT_TOO_LARGE: u16 = 1301;
        const HIDDEN_WARNING: &str = "a result may have been truncated; set max_error_count above 0 to reveal the warning";
        let asking = async |conn: &mut Conn| {
            let rows = conn.exec(sql, ()).await?;
            if conn.get_warnings() > 0 {
                let warnings: Vec<(String, u16, String)> = conn.query("SHOW WARNINGS").await?;
                let hidden = warnings.is_empty().then(|| HIDDEN_WARNING.to_owned());
                let listed = warnings.into_iter().find(|(_, code, _)| *code == RESULT_TOO_LARGE);
                if let Some(message) = listed.map(|(_, _, message)| message).or(hidden) {
                    let state = "HY000".to_owned();
                    return Err(ServerError {
                        code: RESULT_TOO_LARGE,
                        message,
                        state,
                    }
                    .into());
                }
            }
            Ok(rows)
        };
        self.run_yielding(table, "a comparison of rows", asking).await
    }

    /// Waits until every transaction in `executed` is visible to queries (step 4 of the copy algorithm).
    ///
    /// # Errors
    /// The server rejects the GTID set, or the transactions do not become visible within a minute.
    pub async fn wait_for(&mut self, executed: &Position) -> Result<(), Error> {
        positions::require_visible(&mut self.session, executed.gtids()).await
    }

    /// Reads the range with a single SELECT, which has its own snapshot, then records the end of the binlog as the chunk's high
    /// mark (steps 5 and 6 of the copy algorithm).
    ///
    /// # Errors
    /// The connection failed, or the rows do not match the table. A changed definition is not an error; it returns `Discarded`.
    pub async fn read(&mut self, table: &SourceTable, range: &KeyRange, bytes_max: u64) -> Result<ReadOutcome, Error> {
        await_logged_inserts(&mut self.session, table).await?;
        let began = Instant::now();
        let rows = match self.select_range(table, range, bytes_max).await? {
            Selected::Rows(rows) => rows,
            // Treat an aborted read as too large, because a smaller chunk takes less time.
            Selected::TooLarge | Selected::Ended => return Ok(ReadOutcome::TooLarge),
            Selected::Discarded => return Ok(ReadOutcome::Discarded),
        };
        Ok(ReadOutcome::Rows(ReadRows {
            rows,
            high_mark: self.high_mark().await?,
            took: began.elapsed(),
            next_number: next_auto_increment(&mut self.session, table, range).await?,
        }))
    }

    /// Returns the replicated rows in the range.
    ///
    /// # Errors
    /// The connection failed or the rows do not match the table's definition.
    pub async fn select_range(&mut self, table: &dyn ReadTable, range: &KeyRange, bytes_max: u64) -> Result<Selected, Error> {
        let rest = rows_in_range(table, range, &filter_sql(table)?)?;
        let flavor = self.session.flavor();
        let with_all_types = canonical::select_rows(table, flavor, &rest);
        if !flavor.has_json_type() || table.columns.iter().all(|column| column.kind != ColumnKind::Json) {
            return self.select(table, with_all_types, bytes_max).await;
        }
        let mut shapes = self.shapes.remove(&table.name).unwrap_or_default();
        let mut selected = None;
        if let JsonShapes::Known(paths) = &shapes {
            let mut encoder = RowEncoder::at_paths(table, paths);
            let sql = canonical::select_rows_at_paths(table, flavor, paths, &rest);
            let rows = self.collect(table, &mut encoder, sql, bytes_max).await?;
            selected = (!encoder.has_missed_type()).then_some(rows);
        }
        let selected = match selected {
            Some(selected) => selected,
            None => {
                let selected = self.select(table, with_all_types, bytes_max).await?;
                if let Selected::Rows(rows) = &selected {
                    shapes.learn(table, rows);
                }
                selected
            }
        };
        if self.shapes.len() >= SHAPED_TABLES_MAX {
            self.shapes.clear();
        }
        self.shapes.insert(table.name.clone(), shapes);
        Ok(selected)
    }

    /// Returns the high mark of a chunk, which is the current end of the binlog (step 6).
    ///
    /// # Errors
    /// The server has no binlog, or the account may not see it.
    pub async fn high_mark(&mut self) -> Result<BinlogPosition, Error> {
        binlog_end(&mut self.session).await
    }

    /// Runs a query whose columns are those of `canonical::select_list`.
    pub(crate) async fn select(&mut self, table: &TableSchema, sql: String, bytes_max: u64) -> Result<Selected, Error> {
        self.collect(table, &mut RowEncoder::new(table), sql, bytes_max).await
    }

    async fn collect(
        &mut self,
        table: &TableSchema,
        encoder: &mut RowEncoder<'_>,
        sql: String,
        bytes_max: u64,
    ) -> Result<Selected, Error> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let collect = |row: Row, _: &[Value]| {
            bytes += row.memory_bytes();
            rows.push(row);
            // Always accept the first row, because a row that is larger than the limit must still be copied.
            bytes <= bytes_max || rows.len() == 1
        };
        Ok(match self.visit_rows(table, encoder, sql, collect).await? {
            Selected::Rows(_) => Selected::Rows(rows),
            other => other,
        })
    }

    /// Like `select`, but passes each row and its selected values to `visit` until it returns false. Returns false if the query must
    /// be repeated.
    pub(crate) async fn scan(
        &mut self,
        table: &TableSchema,
        sql: String,
        visit: impl FnMut(Row, &[Value]) -> bool,
    ) -> Result<bool, Error> {
        let selected = self.visit_rows(table, &mut RowEncoder::new(table), sql, visit).await?;
        Ok(matches!(selected, Selected::Rows(_) | Selected::TooLarge))
    }

    /// Returns `Selected::Rows` without rows if all were visited, and `Selected::TooLarge` if `visit` returned false.
    async fn visit_rows(
        &mut self,
        table: &TableSchema,
        encoder: &mut RowEncoder<'_>,
        sql: String,
        visit: impl FnMut(Row, &[Value]) -> bool,
    ) -> Result<Selected, Error> {
        let reading = async |conn: &mut Conn| encode_rows(conn, encoder, sql, visit).await;
        match self.run_yielding(table, "a chunk", reading).await {
            Ok(Some(Ok(true))) => Ok(Selected::Rows(Vec::new())),
            Ok(Some(Ok(false))) => {
                // The rest of the result is still on its way: dropping the connection is cheaper than reading it.
                self.reconnect().await?;
                Ok(Selected::TooLarge)
            }
            Ok(Some(Err(error))) => Err(Error::bad_row(&table.name, error)),
            Ok(None) => Ok(Selected::Ended),
            Err(error) if error.server_code() == Some(DEFINITION_CHANGED) || error.is_lock_conflict() => Ok(Selected::Discarded),
            Err(error) => Err(explain_generated(table, error)),
        }
    }

    /// Runs a statement that may hold the table for a long time. Returns `None` if it was killed because other sessions waited
    /// for the table, or if the server closed the connection because this peer was too slow. In both cases the reader reconnects.
    async fn run_yielding<T>(
        &mut self,
        table: &TableSchema,
        operation: &'static str,
        work: impl AsyncFnOnce(&mut Conn) -> mysql_async::Result<T>,
    ) -> Result<Option<T>, Error> {
        let connection = self.session.connection_id();
        let outcome = tokio::select! {
            biased;
            outcome = self.session.with_timeout(2 * query_timeout(table), operation, work) => outcome.map(Some),
            ended = self.blocking_monitor.kill_if_blocking(&table.name, connection) => ended.map(|()| None),
        };
        let has_ended = self.blocking_monitor.take_killed();
        match outcome {
            // Reconnect even though the read finished, because the KILL may still arrive on the old connection.
            Ok(done) if has_ended => self.reconnect().await.map(|()| done),
            Ok(done) => {
                self.lost = 0;
                Ok(done)
            }
            Err(error) if has_ended && error.is_connection_gone() => self.reconnect().await.map(|()| None),
            Err(error @ Error::TimedOut { .. }) => Err(error),
            Err(error) if error.is_connection_gone() && self.lost < LOST_MAX => {
                self.lost += 1;
                self.reconnect().await.map(|()| None)
            }
            Err(error) => Err(error),
        }
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        let session = connect(&self.spec).await?;
        // The address may now point to a different server.
        session::check_server(session.address(), session.server_uuid(), self.session.server_uuid())?;
        self.session = session;
        Ok(())
    }
}

/// Returns the table's next AUTO_INCREMENT value. Call it after the high mark is taken, so that it also covers rows that the
/// stream merges into the chunk. Returns `None` if rows follow the range, if the table has no such column, or if the table is
/// currently locked or being altered.
pub(super) async fn next_auto_increment(
    session: &mut Session,
    table: &TableSchema,
    range: &KeyRange,
) -> Result<Option<u64>, Error> {
    if range.high.is_some() || counter_column(table).is_none() {
        return Ok(None);
    }
    match inspect::definition(session, &table.name).await {
        Ok(found) => Ok(found.and_then(|definition| definition.counter)),
        Err(error) if error.is_connection_gone() => Err(error),
        Err(_) => Ok(None),
    }
}

/// Waits until logged MyISAM inserts are visible. The rows of a concurrent insert appear only when the statement releases its
/// table lock, which is shortly after its GTID is marked as executed. A request for a read lock waits for that release, even
/// if the request times out. Does nothing for InnoDB, or if the job ignores the binary log.
pub(super) async fn await_logged_inserts(session: &mut Session, table: &TableSchema) -> Result<(), Error> {
    if table.definition.engine.is_none() || session.ignores_binlog() {
        return Ok(());
    }
    let sql = format!("LOCK TABLES {} READ; UNLOCK TABLES", quote::table(&table.name));
    match session.execute(sql).await {
        Err(error) if error.is_lock_conflict() => Ok(()),
        Err(error) if error.is_missing_privilege() => {
            let grants = Grants::read(session).await?;
            let refusal = check_engine_locks(std::slice::from_ref(&table.name), &grants);
            Err(refusal.map_or(error, Error::refused))
        }
        outcome => outcome.map(drop),
    }
}

/// Explains an error that a virtual column raised while it was read. Adding such a column does not validate the existing rows.
/// Skipping the value would not help, because a target also computes the column for each row that it inserts.
pub(super) fn explain_generated(table: &TableSchema, error: Error) -> Error {
    let generated = table.columns.iter().filter(|column| column.is_generated);
    let names: Vec<String> = generated.map(|column| quote::identifier(&column.name)).collect();
    if names.is_empty() || !error.server_code().is_some_and(|code| NOT_COMPUTABLE.contains(&code)) {
        return error;
    }
    Error::unsuitable(
        format!("generated column {} of table {}", names.join(" or "), table.name),
        redactable!("a row for which the source cannot compute the column: {}", error.message()),
        "a column that can be read in every row",
        "correct the row on the source",
    )
}

/// Returns the clauses from FROM onward that select the rows of a range that match `filter`, in key order. A table without a key
/// has only one range.
pub(super) fn rows_in_range(table: &TableSchema, range: &KeyRange, filter: &str) -> Result<String, Error> {
    let Some(key) = &table.key else {
        return Ok(format!("FROM {} WHERE {filter}", quote::base_table(&table.name)));
    };
    let (low, high) = (range.low.as_ref(), range.high.as_ref());
    let fixed = key_range::fixed_columns(key, low, high);
    Ok(format!(
        "FROM {} WHERE {} AND {filter} ORDER BY {}",
        force_index(table, key),
        key_range::condition(table, key, low, high)?,
        key_range::columns(table, key)[fixed..].join(", ")
    ))
}

/// Streams and encodes the rows. Returns false as soon as `visit` does.
async fn encode_rows(
    conn: &mut Conn,
    encoder: &mut RowEncoder<'_>,
    sql: String,
    mut visit: impl FnMut(Row, &[Value]) -> bool,
) -> mysql_async::Result<Result<bool, CanonicalError>> {
    let mut result = conn.exec_iter(sql, ()).await?;
    while let Some(row) = result.next().await? {
        let values = row.unwrap();
        match encode_streamed(encoder, &values, &mut result)
            .await?
            .map(|row| visit(row, &values))
        {
            Ok(true) => {}
            ended => return Ok(ended),
        }
    }
    Ok(Ok(true))
}

/// Encodes the row that `result` has just returned. If the inner result is an error, `result` must not be read further.
///
/// # Errors
/// The query was interrupted, for example by a shutdown. MySQL may then send one more row before the error, with NULL for the subqueries
/// that select the types of JSON values. A row is therefore reported as invalid only if no error follows it.
pub(super) async fn encode_streamed(
    encoder: &mut RowEncoder<'_>,
    values: &[Value],
    result: &mut QueryResult<'_, '_, BinaryProtocol>,
) -> mysql_async::Result<Result<Row, CanonicalError>> {
    let encoded = encoder.encode(values);
    if encoded.is_err() {
        result.next().await?;
    }
    Ok(encoded)
}

pub(super) async fn connect(spec: &Database) -> Result<Session, Error> {
    let mut session = session::connect_for_rows(spec).await?;
    session.configure(SessionPurpose::ReadRows).await?;
    Ok(session)
}

/// Returns the table name with `FORCE INDEX` on its key, because another index could return values that compare as equal in a
/// different order.
pub(crate) fn force_index(table: &TableSchema, key: &RowKey) -> String {
    format!(
        "{} FORCE INDEX ({})",
        quote::table(&table.name),
        quote::identifier(&key.index)
    )
}

/// Returns the SQL condition that selects the replicated rows. The stream uses the same filter, so the copy and the stream select
/// the same rows.
pub(crate) fn filter_sql(table: &dyn ReadTable) -> Result<String, Error> {
    let Some(filter) = table.row_filter() else {
        return Ok("TRUE".into());
    };
    let filter = RowFilter::new(filter, table).map_err(|reason| Error::bad_row(&table.name, reason))?;
    Ok(filter.sql())
}
