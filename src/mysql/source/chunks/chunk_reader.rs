//! Reads ranges of tables on a connection of its own (docs/algorithms/copy.md steps 2, 4, 5, 6, 13).
//!
//! `mysql::stages::chunk_tasks` drives it one step at a time: the interleaver decides when a chunk is opened, and this module only
//! reads. Rows are returned as canonical bytes. A failed query always results in an error or a discarded chunk, and is never
//! mistaken for the end of a table. It holds the rows of one chunk, bounded in bytes.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, ServerError};
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::core::copy::table_copy::ReadRows;
use crate::core::filter::row_filter::RowFilter;
use crate::core::job::spec::{DatabaseSpec, ThreadLimit};
use crate::core::redactable::redactable;
use crate::core::row::auto_increment::counter_column;
use crate::core::row::change::{Key, Row};
use crate::core::stream::position::{BinlogPosition, Position};
use crate::core::table::schema::{RowKey, TableName, TableSchema};
use crate::mysql::activity::{self, Process};
use crate::mysql::canonical::{self, CanonicalError, RowEncoder, encode_key};
use crate::mysql::error::Error;
use crate::mysql::error_fix::{NOT_COMPUTABLE, RESYNC};
use crate::mysql::flavor::Flavor;
use crate::mysql::quote;
use crate::mysql::schema::inspect;
use crate::mysql::server_load::ServerLoad;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::positions::{self, binlog_end};
use crate::mysql::source::chunks::blocking_monitor::{self, BlockingMonitor};
use crate::mysql::source::chunks::key_range;
use crate::mysql::source::session;
use crate::mysql::storage_engine::non_innodb_engine;

/// Timeout for reading one range. It is an estimate for the worst case, which is the first chunk of a table with wide rows on
/// slow disks.
const READ_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for `LOCK TABLES … READ`. All writers of the table queue behind it, so it is chosen to be too short for users to
/// notice.
const LOCK_WAIT: Duration = Duration::from_millis(300);
/// Time from requesting the `LOCK TABLES` lock until the server releases it automatically, in milliseconds. This protects writers
/// if this peer freezes. Only two short statements run under the lock.
const LOCK_MS: u32 = 700;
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
/// Opens a consistent snapshot of all tables, without a lock.
const BEGIN_VIEW: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";
/// Makes the server close the session if it is idle for a second while holding a table lock. This frees the table if this peer is
/// frozen or unreachable.
const HOLDING: &str = "SET SESSION wait_timeout = 1";
/// Restores the default timeout once the session no longer holds a table lock.
const RELEASED: &str = "SET SESSION wait_timeout = DEFAULT";
/// Server error: the table's definition changed after the snapshot was opened, so the table cannot be read in that snapshot.
const DEFINITION_CHANGED: u16 = 1412;

/// A range of a table: keys above `low`, up to `high`.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// The definition changed, or the read lost a lock conflict. The read view is closed.
    Discarded,
    /// The read was aborted, either because other sessions were waiting for the table or because this peer was too slow for the
    /// server. The connection was replaced.
    Ended,
}

#[derive(Debug)]
pub struct ChunkReader {
    spec: DatabaseSpec,
    session: Session,
    blocking_monitor: BlockingMonitor,
    /// Number of connections lost during a read since the last successful read.
    lost: u32,
    /// When the server was last found not to be busy.
    calm_at: Instant,
    /// Whether the last measurement found the server busy.
    is_throttled: bool,
}

impl ChunkReader {
    /// Connects to the source. The caller must compare `server_uuid` with the stream's server, and discard chunks that were read
    /// from a different server.
    ///
    /// # Errors
    /// The database cannot be reached or refuses the session's settings.
    pub async fn open(spec: &DatabaseSpec) -> Result<Self, Error> {
        Ok(Self {
            spec: spec.clone(),
            session: connect(spec).await?,
            blocking_monitor: BlockingMonitor::new(spec),
            lost: 0,
            calm_at: Instant::now(),
            is_throttled: false,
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
    pub async fn bound(&mut self, table: &TableSchema, low: Option<&Key>, rows: u64) -> Result<Option<Key>, Error> {
        self.bound_before(table, low, None, rows).await
    }

    /// Like `bound`, but within a range that ends at `high`.
    ///
    /// # Errors
    /// Same as `bound`.
    pub async fn bound_before(
        &mut self,
        table: &TableSchema,
        low: Option<&Key>,
        high: Option<&Key>,
        mut rows: u64,
    ) -> Result<Option<Key>, Error> {
        let Some(key) = &table.key else { return Ok(None) };
        let deadline = Instant::now() + BOUND_TIMEOUT;
        let flavor = self.session.flavor();
        let values = loop {
            let list = key
                .columns
                .iter()
                .map(|at| canonical::select_expression(&table.columns[*at], flavor));
            let sql = format!(
                "SELECT {} FROM {} WHERE {} ORDER BY {} LIMIT {}, 1",
                list.collect::<Vec<_>>().join(", "),
                force_index(table, key),
                key_range::condition(table, key, low, high)?,
                key_range::columns(table, key).join(", "),
                rows.saturating_sub(1)
            );
            let finding = async |conn: &mut Conn| conn.exec_first::<mysql_async::Row, _, _>(sql, ()).await;
            match self
                .run_yielding(&table.name, "the search for the end of a chunk", finding)
                .await
            {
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

    /// Runs a query that scans a table and has a small result. Returns `None` if other sessions were waiting for the table; the
    /// caller retries.
    ///
    /// # Errors
    /// The query failed, or one of its expressions exceeded `max_allowed_packet`. The server only warns about that, and continues
    /// with NULL, which would make different rows look equal.
    pub async fn query(&mut self, table: &TableName, sql: String) -> Result<Option<Vec<mysql_async::Row>>, Error> {
        const RESULT_TOO_LARGE: u16 = 1301;
        let asking = async |conn: &mut Conn| {
            let rows = conn.exec(sql, ()).await?;
            if conn.get_warnings() > 0 {
                let warnings: Vec<(String, u16, String)> = conn.query("SHOW WARNINGS").await?;
                if let Some((_, code, message)) = warnings.into_iter().find(|(_, code, _)| *code == RESULT_TOO_LARGE) {
                    let state = "HY000".to_owned();
                    return Err(ServerError { code, message, state }.into());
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
    pub async fn read(&mut self, table: &TableSchema, range: &KeyRange, bytes_max: u64) -> Result<ReadOutcome, Error> {
        let Some(key) = &table.key else {
            return self.read_keyless(table, bytes_max, false).await;
        };
        if non_innodb_engine(&mut self.session, &table.name).await?.is_some() {
            self.await_logged_inserts(table).await?;
        }
        let began = Instant::now();
        let rows = match self.select_range(table, key, range, bytes_max).await? {
            Selected::Rows(rows) => rows,
            // Treat an aborted read as too large, because a smaller chunk takes less time.
            Selected::TooLarge | Selected::Ended => return Ok(ReadOutcome::TooLarge),
            Selected::Discarded => return Ok(ReadOutcome::Discarded),
        };
        let high_mark = self.high_mark().await?;
        Ok(ReadOutcome::Rows(ReadRows {
            rows,
            high_mark,
            is_locked: false,
            took: began.elapsed(),
            next_number: match range.high {
                None => self.next_auto_increment(table).await?,
                Some(_) => None,
            },
        }))
    }

    /// Returns the table's next AUTO_INCREMENT value. The value is read after the high mark, so it also covers rows that the
    /// stream merges into the chunk. Returns `None` if the table has no such column, or if the table is currently locked or being
    /// altered.
    async fn next_auto_increment(&mut self, table: &TableSchema) -> Result<Option<u64>, Error> {
        if counter_column(table).is_none() {
            return Ok(None);
        }
        match inspect::definition(&mut self.session, &table.name).await {
            Ok(found) => Ok(found.and_then(|definition| definition.counter)),
            Err(error) if error.is_connection_gone() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Reads a whole keyless table (step 13 of the copy algorithm). The binlog position is recorded right after the snapshot is
    /// opened. If `is_locked` is true, writers are locked out for that moment.
    ///
    /// # Errors
    /// Same as `read`, or the server denies the lock. A lock wait that times out is not an error; it returns `Discarded`.
    pub async fn read_keyless(&mut self, table: &TableSchema, bytes_max: u64, is_locked: bool) -> Result<ReadOutcome, Error> {
        if non_innodb_engine(&mut self.session, &table.name).await?.is_some() {
            return self.read_without_view(table, bytes_max, is_locked).await;
        }
        let began = Instant::now();
        let high_mark = if is_locked {
            let Some(high_mark) = self.begin_locked_view(table).await? else {
                return Ok(ReadOutcome::Discarded);
            };
            high_mark
        } else {
            self.begin_read_view().await?;
            self.high_mark().await?
        };
        self.session.execute(HOLDING).await?;
        let rows = match self
            .select(table, whole_table(table, self.session.flavor())?, bytes_max)
            .await?
        {
            Selected::Rows(rows) => rows,
            Selected::TooLarge => return Ok(ReadOutcome::TooLarge),
            Selected::Discarded | Selected::Ended => return Ok(ReadOutcome::Discarded),
        };
        match self.session.execute(format!("COMMIT; {RELEASED}")).await {
            Ok(_) => {}
            // On a busy machine, the server may have just ended the session. The rows have already been read, so only
            // reconnect.
            Err(error) if error.is_connection_gone() => self.reconnect().await?,
            Err(error) => return Err(error),
        }
        Ok(ReadOutcome::Rows(ReadRows {
            rows,
            high_mark,
            is_locked,
            took: began.elapsed(),
            next_number: self.next_auto_increment(table).await?,
        }))
    }

    /// Reads a keyless table whose engine has no consistent reads. The high mark is taken after the rows are read. Without a
    /// lock, the rows are valid only if the stream shows no change to the table before that mark. With a lock, the read must
    /// finish before the lock expires, or it counts as unlocked.
    async fn read_without_view(&mut self, table: &TableSchema, bytes_max: u64, is_locked: bool) -> Result<ReadOutcome, Error> {
        let began = Instant::now();
        let lock = if is_locked {
            let Some(lock) = self.block_writers(table).await? else {
                return Ok(ReadOutcome::Discarded);
            };
            Some(lock)
        } else {
            self.await_logged_inserts(table).await?;
            None
        };
        let rows = match self
            .select(table, whole_table(table, self.session.flavor())?, bytes_max)
            .await?
        {
            Selected::Rows(rows) => rows,
            Selected::TooLarge => return Ok(ReadOutcome::TooLarge),
            Selected::Discarded | Selected::Ended => return Ok(ReadOutcome::Discarded),
        };
        let (high_mark, is_locked) = match lock {
            Some(lock) => {
                let marked = self.begin_view_under_lock(lock.connection_id()).await?;
                blocking_monitor::kill(&mut self.session, lock.connection_id()).await?;
                self.end_read_view().await?;
                marked
            }
            None => (self.high_mark().await?, false),
        };
        Ok(ReadOutcome::Rows(ReadRows {
            rows,
            high_mark,
            is_locked,
            took: began.elapsed(),
            next_number: self.next_auto_increment(table).await?,
        }))
    }

    /// Waits until logged MyISAM inserts are visible. The rows of a concurrent insert appear only when the statement releases its
    /// table lock, which is shortly after its GTID is marked as executed. A request for a read lock waits for that release, even
    /// if the request times out. Does nothing if the account may not lock the table.
    async fn await_logged_inserts(&mut self, table: &TableSchema) -> Result<(), Error> {
        let sql = format!("LOCK TABLES {} READ; UNLOCK TABLES", quote::table(&table.name));
        match self.session.execute(sql).await {
            Err(error) if error.is_lock_conflict() || error.is_missing_privilege() => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    pub async fn begin_read_view(&mut self) -> Result<(), Error> {
        self.session.execute(BEGIN_VIEW).await.map(drop)
    }

    /// Returns the rows in the range, as of the current snapshot.
    ///
    /// # Errors
    /// The connection failed or the rows do not match the table's definition.
    pub async fn select_range(
        &mut self,
        table: &TableSchema,
        key: &RowKey,
        range: &KeyRange,
        bytes_max: u64,
    ) -> Result<Selected, Error> {
        let rest = format!(
            "FROM {} WHERE {} AND {} ORDER BY {}",
            force_index(table, key),
            key_range::condition(table, key, range.low.as_ref(), range.high.as_ref())?,
            filter_sql(table)?,
            key_range::columns(table, key).join(", ")
        );
        self.select(table, canonical::select_rows(table, self.session.flavor(), &rest), bytes_max)
            .await
    }

    pub async fn end_read_view(&mut self) -> Result<(), Error> {
        self.session.execute("COMMIT").await.map(drop)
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
        let mut rows = Vec::new();
        let mut bytes = 0;
        let collect = |row: Row| {
            bytes += row.memory_bytes();
            rows.push(row);
            // Always accept the first row, because a row that is larger than the limit must still be copied.
            bytes <= bytes_max || rows.len() == 1
        };
        Ok(match self.visit_rows(table, sql, collect).await? {
            Selected::Rows(_) => Selected::Rows(rows),
            other => other,
        })
    }

    /// Like `select`, but passes each row to `visit` until it returns false. Returns false if the query must be repeated.
    pub(crate) async fn scan(&mut self, table: &TableSchema, sql: String, visit: impl FnMut(Row) -> bool) -> Result<bool, Error> {
        let selected = self.visit_rows(table, sql, visit).await?;
        Ok(matches!(selected, Selected::Rows(_) | Selected::TooLarge))
    }

    /// Returns `Selected::Rows` without rows if all were visited, and `Selected::TooLarge` if `visit` returned false.
    async fn visit_rows(&mut self, table: &TableSchema, sql: String, visit: impl FnMut(Row) -> bool) -> Result<Selected, Error> {
        let reading = async |conn: &mut Conn| encode_rows(conn, table, sql, visit).await;
        match self.run_yielding(&table.name, "a chunk", reading).await {
            Ok(Some(Ok(true))) => Ok(Selected::Rows(Vec::new())),
            Ok(Some(Ok(false))) => {
                // The rest of the result is still on its way: dropping the connection is cheaper than reading it.
                self.reconnect().await?;
                Ok(Selected::TooLarge)
            }
            Ok(Some(Err(error))) => Err(Error::bad_row(&table.name, error)),
            Ok(None) => Ok(Selected::Ended),
            Err(error) if error.server_code() == Some(DEFINITION_CHANGED) || error.is_lock_conflict() => {
                self.session.execute(format!("ROLLBACK; {RELEASED}")).await?;
                Ok(Selected::Discarded)
            }
            Err(error) => Err(explain_generated(table, error)),
        }
    }

    /// Runs a statement that may hold the table for a long time. Returns `None` if it was killed because other sessions waited
    /// for the table, or if the server closed the connection because this peer was too slow. In both cases the reader reconnects.
    async fn run_yielding<T>(
        &mut self,
        table: &TableName,
        operation: &'static str,
        work: impl AsyncFnOnce(&mut Conn) -> mysql_async::Result<T>,
    ) -> Result<Option<T>, Error> {
        let connection = self.session.connection_id();
        let outcome = tokio::select! {
            biased;
            outcome = self.session.with_timeout(READ_TIMEOUT, operation, work) => outcome.map(Some),
            ended = self.blocking_monitor.kill_if_blocking(table, connection) => ended.map(|()| None),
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
        self.check_same_server(&session)?;
        self.session = session;
        Ok(())
    }

    /// Checks that a new session reached the same server, because the address may now point to a different one.
    fn check_same_server(&self, session: &Session) -> Result<(), Error> {
        session::check_server(session.address(), session.server_uuid(), self.session.server_uuid())
    }

    /// Opens a consistent snapshot while the table's writers are locked out, and returns the snapshot's binlog position. `None`
    /// if the writers did not release the table in time, or if the lock may have ended before the snapshot was open.
    ///
    /// A second session takes the lock, sleeps on the server and then unlocks the table, so a frozen peer blocks nobody. If that
    /// session is still sleeping after the snapshot was opened, it still holds the lock, and nothing can have been written in
    /// between.
    async fn begin_locked_view(&mut self, table: &TableSchema) -> Result<Option<BinlogPosition>, Error> {
        let Some(lock) = self.block_writers(table).await? else {
            return Ok(None);
        };
        let (high_mark, is_locked) = self.begin_view_under_lock(lock.connection_id()).await?;
        blocking_monitor::kill(&mut self.session, lock.connection_id()).await?;
        if is_locked {
            return Ok(Some(high_mark));
        }
        self.end_read_view().await.map(|()| None)
    }

    /// Returns a session that holds a read lock on the table and sleeps until `LOCK_MS` have passed. `None` if the lock was not
    /// granted in time.
    async fn block_writers(&mut self, table: &TableSchema) -> Result<Option<Session>, Error> {
        let mut lock = session::connect(&self.spec).await?;
        self.check_same_server(&lock)?;
        lock.set(&["max_execution_time = 0", "max_statement_time = 0", "@asked = SYSDATE(6)"])
            .await?;
        let connection = lock.connection_id();
        let sql = format!(
            "LOCK TABLES {} READ; \
             SELECT SLEEP(GREATEST(0, {LOCK_MS} / 1000 - TIMESTAMPDIFF(MICROSECOND, @asked, SYSDATE(6)) / 1000000)); \
             UNLOCK TABLES",
            quote::table(&table.name)
        );
        match lock
            .with_timeout(LOCK_WAIT, "LOCK TABLES", async |conn| conn.query_iter(sql).await.map(drop))
            .await
        {
            Ok(()) => Ok(Some(lock)),
            Err(Error::TimedOut { .. }) => blocking_monitor::kill(&mut self.session, connection).await.map(|()| None),
            Err(error) if error.is_lock_conflict() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens a consistent snapshot, then reads the current binlog position. Returns that position, and whether the locking
    /// session was still sleeping afterwards. All statements are sent in one packet, so that writers are locked out for one round
    /// trip instead of three.
    async fn begin_view_under_lock(&mut self, sleeping: u32) -> Result<(BinlogPosition, bool), Error> {
        let sql = format!("{BEGIN_VIEW}; {}; SHOW PROCESSLIST", self.session.flavor().binlog_status());
        let asking = async |conn: &mut Conn| {
            let mut answers = conn.query_iter(sql).await?;
            answers.collect::<mysql_async::Row>().await?;
            let end = answers.collect::<mysql_async::Row>().await?;
            let shown = answers.collect::<Process>().await?;
            Ok((end, shown))
        };
        let limit = self.session.call_limit();
        let (mut end, shown) = self
            .session
            .with_timeout(limit, "opening a snapshot of a locked table", asking)
            .await?;
        let holds_lock = |process: &Process| process.id == u64::from(sleeping) && process.state == "User sleep";
        // SHOW PROCESSLIST can omit sessions; see `activity::processes`.
        let is_locked = shown.iter().any(holds_lock) || activity::processes(&mut self.session).await?.iter().any(holds_lock);
        Ok((positions::parse_status(&self.session, end.pop())?, is_locked))
    }
}

/// Explains an error that a virtual column raised while it was read. Adding such a column does not validate the existing rows.
/// Skipping the value would not help, because a target also computes the column for each row that it inserts.
fn explain_generated(table: &TableSchema, error: Error) -> Error {
    let generated = table.columns.iter().filter(|column| column.is_generated);
    let names: Vec<String> = generated.map(|column| quote::identifier(&column.name)).collect();
    if names.is_empty() || !error.server_code().is_some_and(|code| NOT_COMPUTABLE.contains(&code)) {
        return error;
    }
    Error::Unsuitable {
        object: format!("generated column {} of table {}", names.join(" or "), table.name),
        found: redactable!("a row for which the source cannot compute the column: {}", error.message()),
        expected: "a column that can be read in every row".into(),
        fix: format!(
            "correct the row on the source, and run `peer restart`. Alternatively, omit the column from `columns` in the table's \
             [[tables]] entry, and {RESYNC}"
        ),
    }
}

/// The query for all replicated rows of the table.
fn whole_table(table: &TableSchema, flavor: Flavor) -> Result<String, Error> {
    let rest = format!("FROM {} WHERE {}", quote::table(&table.name), filter_sql(table)?);
    Ok(canonical::select_rows(table, flavor, &rest))
}

/// Streams and encodes the rows. Returns false as soon as `visit` does.
async fn encode_rows(
    conn: &mut Conn,
    table: &TableSchema,
    sql: String,
    mut visit: impl FnMut(Row) -> bool,
) -> mysql_async::Result<Result<bool, CanonicalError>> {
    let mut encoder = RowEncoder::new(table);
    let mut result = conn.exec_iter(sql, ()).await?;
    while let Some(row) = result.next().await? {
        match encoder.encode(&row.unwrap()).map(&mut visit) {
            Ok(true) => {}
            ended => return Ok(ended),
        }
    }
    Ok(Ok(true))
}

async fn connect(spec: &DatabaseSpec) -> Result<Session, Error> {
    let mut session = session::connect_for_rows(spec).await?;
    canonical::prepare(&mut session).await?;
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
pub(crate) fn filter_sql(table: &TableSchema) -> Result<String, Error> {
    let Some(filter) = table.map.as_ref().and_then(|map| map.filter.as_ref()) else {
        return Ok("TRUE".into());
    };
    let filter = RowFilter::new(filter, table).map_err(|reason| Error::bad_row(&table.name, reason))?;
    Ok(filter.sql())
}
