//! Reads ranges of tables on a connection of its own (docs/algorithms/copy.md steps 2, 4, 5, 6, 13).
//!
//! Driven by `mysql::stages::chunk_tasks`, one step at a time: the merger decides when a chunk is opened, this file only reads. Rows come out as
//! canonical bytes. A failed query is an error or a discarded chunk, never the end of a table. Holds the rows of one chunk, bounded in bytes.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::time::{Instant, sleep};

use crate::core::copy::table_copy::ReadRows;
use crate::core::filter::row_filter::RowFilter;
use crate::core::job::spec::DatabaseSpec;
use crate::core::row::change::{Key, Row};
use crate::core::row::row_counter::{counted_column, next_number};
use crate::core::stream::position::{BinlogPosition, Position};
use crate::core::table::schema::{RowKey, TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::{Session, version_numbers};
use crate::mysql::source::chunks::canonical::{self, CanonicalError, RowEncoder, encode_key};
use crate::mysql::source::chunks::key_range;
use crate::mysql::source::chunks::waiting_users::{self, WaitingUsers};
use crate::mysql::source::session;
use crate::mysql::storage_engine::other_than_innodb;

/// Longest wait of the server for its own past; a replica applies that much in a burst (docs/algorithms/copy.md).
const WAIT_SECONDS: u64 = 10;
/// Longest read of one range; the first chunk of wide rows on slow disks is the worst case (guess).
const READ_LIMIT: Duration = Duration::from_secs(600);
/// Longest wait for `LOCK TABLES … READ`: every writer of the table waits behind it. Guess: below what a user notices.
const LOCK_WAIT: Duration = Duration::from_millis(300);
/// Milliseconds from asking for that lock until the server lets it go by itself, in case this peer is frozen. What is done under the lock
/// are two short statements.
const LOCK_MS: u32 = 700;
/// How long statements that change the table may keep a chunk's end from being found, before the flow is tried again.
const BOUND_PATIENCE: Duration = Duration::from_secs(60);
/// Pause after the search yielded to users of the table (guess).
const YIELD_PAUSE: Duration = Duration::from_millis(200);
/// Connections that the server may end one after the other in the middle of a read, before the flow is tried again.
const LOST_MAX: u32 = 3;
/// A view of all tables as they are now, without a lock.
const BEGIN_VIEW: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";
/// The server ends a session that holds a table and says nothing for a second: its peer may be frozen or unreachable.
const HOLDING: &str = "SET SESSION wait_timeout = 1";
/// The end of a transaction in which it held one.
const RELEASED: &str = "SET SESSION wait_timeout = DEFAULT";
/// The definition changed after the view was opened: the view shows nothing of it.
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
    /// The rows and the high mark.
    Rows(ReadRows),
    /// More bytes than allowed; read fewer rows.
    TooLarge,
    /// The definition changed, or users of the table were waiting: the chunk must be read again.
    Discarded,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Selected {
    Rows(Vec<Row>),
    /// More bytes than allowed; the connection was replaced.
    TooLarge,
    /// The definition changed or a lock conflict was lost. The view is closed.
    Discarded,
    /// Users waited for the table, or the server gave up on a peer that was too slow; the connection was replaced.
    Ended,
}

/// `None` if the rows have more bytes than allowed.
type EncodedRows = Result<Option<Vec<Row>>, CanonicalError>;

/// What came of waiting for the server to have executed a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waited {
    /// Everything in the set is visible.
    Visible,
    /// Not yet.
    TimedOut,
}

#[derive(Debug)]
pub struct ChunkReader {
    spec: DatabaseSpec,
    session: Session,
    waiting_users: WaitingUsers,
    /// Connections that were lost in the middle of a read since one was completed.
    lost: u32,
}

impl ChunkReader {
    /// Connects. The caller compares `server_uuid` with that of the stream: a chunk with rows of another server is discarded.
    ///
    /// # Errors
    /// The database cannot be reached or refuses the session's settings.
    pub async fn open(spec: &DatabaseSpec) -> Result<Self, Error> {
        Ok(Self {
            spec: spec.clone(),
            session: connect(spec).await?,
            waiting_users: WaitingUsers::of(spec),
            lost: 0,
        })
    }

    pub fn server_uuid(&self) -> &str {
        self.session.server_uuid()
    }

    /// `host:port`, for errors.
    pub fn address(&self) -> &str {
        self.session.address()
    }

    /// Step 2: the `rows`-th key after `low`, or an earlier one when users of the table do not let it be found; None when the table has
    /// fewer: the chunk goes to the end.
    ///
    /// # Errors
    /// The query failed, or the key does not fit the table.
    pub async fn bound(&mut self, table: &TableSchema, low: Option<&Key>, rows: u64) -> Result<Option<Key>, Error> {
        self.bound_before(table, low, None, rows).await
    }

    /// The same within a range that ends with `high`.
    ///
    /// # Errors
    /// As `bound`.
    pub async fn bound_before(
        &mut self,
        table: &TableSchema,
        low: Option<&Key>,
        high: Option<&Key>,
        mut rows: u64,
    ) -> Result<Option<Key>, Error> {
        let Some(key) = &table.key else { return Ok(None) };
        let deadline = Instant::now() + BOUND_PATIENCE;
        let values = loop {
            let list = key.columns.iter().map(|at| canonical::select_expression(&table.columns[*at]));
            let sql = format!(
                "SELECT {} FROM {} WHERE {} ORDER BY {} LIMIT {}, 1",
                list.collect::<Vec<_>>().join(", "),
                indexed(table, key),
                key_range::condition(table, key, low, high)?,
                key_range::columns(table, key).join(", "),
                rows.saturating_sub(1)
            );
            let finding = async |conn: &mut Conn| conn.exec_first::<mysql_async::Row, _, _>(sql, ()).await;
            match self
                .while_nobody_waits(&table.name, "the search of a chunk's end", finding)
                .await
            {
                Ok(Some(row)) => break row.map(mysql_async::Row::unwrap),
                Ok(None) if Instant::now() >= deadline => {
                    return Err(Error::TimedOut {
                        address: self.session.address().to_owned(),
                        operation: "the search of a chunk's end, which gave way to users of the table each time",
                        limit: BOUND_PATIENCE,
                    });
                }
                Ok(None) => {
                    rows = (rows / 2).max(1);
                    sleep(YIELD_PAUSE).await;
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

    /// The session, for questions that read no table.
    pub fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    /// Runs a query over the rows of a table that answers with little. `None` if users of the table were waiting for it: ask again.
    pub async fn query(&mut self, table: &TableName, sql: String) -> Result<Option<Vec<mysql_async::Row>>, Error> {
        let asking = async |conn: &mut Conn| conn.exec(sql, ()).await;
        self.while_nobody_waits(table, "a comparison of rows", asking).await
    }

    /// Step 4: waits until everything behind this position is visible.
    ///
    /// # Errors
    /// The server refuses the set.
    pub async fn wait_for(&mut self, executed: &Position) -> Result<Waited, Error> {
        let sql = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', {WAIT_SECONDS})");
        match self.session.first::<Option<i64>>(sql).await?.flatten() {
            Some(0) => Ok(Waited::Visible),
            _ => Ok(Waited::TimedOut),
        }
    }

    /// Steps 5 and 6: reads the range in a view of its own, that of the one SELECT, then takes the high mark.
    ///
    /// # Errors
    /// The connection failed or the rows do not fit the table; a changed definition is an outcome.
    pub async fn read(&mut self, table: &TableSchema, range: &KeyRange, bytes_max: u64) -> Result<ReadOutcome, Error> {
        let Some(key) = &table.key else {
            return self.read_keyless(table, bytes_max, false).await;
        };
        if other_than_innodb(&mut self.session, &table.name).await?.is_some() {
            self.await_logged_inserts(table).await?;
        }
        let began = Instant::now();
        let rows = match self.select_range(table, key, range, bytes_max).await? {
            Selected::Rows(rows) => rows,
            // Fewer rows are read in less time.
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
                None => self.next_number(table).await?,
                Some(_) => None,
            },
        }))
    }

    /// The number that the next row of the table gets now, asked for after the high mark: what the stream folds into the chunk has its numbers
    /// by then. `None` if rows get none, or the table cannot be looked at now: it is changed, or locked.
    async fn next_number(&mut self, table: &TableSchema) -> Result<Option<u64>, Error> {
        if counted_column(table).is_none() {
            return Ok(None);
        }
        let sql = format!("SHOW CREATE TABLE {}", quote::table(&table.name));
        match self.session.first::<(Vec<u8>, Vec<u8>)>(sql).await {
            Ok(found) => Ok(found.and_then(|(_, definition)| next_number(&String::from_utf8_lossy(&definition)))),
            Err(error) if error.is_connection_gone() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Step 13: the whole table; the mark is taken right after the view was opened, with writers locked out when `is_locked`.
    ///
    /// # Errors
    /// As `read`; also when the lock is refused. If others keep the table locked for long, the read is discarded.
    pub async fn read_keyless(&mut self, table: &TableSchema, bytes_max: u64, is_locked: bool) -> Result<ReadOutcome, Error> {
        if other_than_innodb(&mut self.session, &table.name).await?.is_some() {
            return self.read_without_view(table, bytes_max, is_locked).await;
        }
        let began = Instant::now();
        let high_mark = if is_locked {
            let Some(high_mark) = self.begin_locked_view(table).await? else {
                return Ok(ReadOutcome::Discarded);
            };
            high_mark
        } else {
            self.begin_view().await?;
            self.high_mark().await?
        };
        self.session.execute(HOLDING).await?;
        let rows = match self.select(table, whole_table(table)?, bytes_max).await? {
            Selected::Rows(rows) => rows,
            Selected::TooLarge => return Ok(ReadOutcome::TooLarge),
            Selected::Discarded | Selected::Ended => return Ok(ReadOutcome::Discarded),
        };
        match self.session.execute(format!("COMMIT; {RELEASED}")).await {
            Ok(_) => {}
            // On a busy machine the server may have ended the session in this moment. The rows are here already.
            Err(error) if error.is_connection_gone() => self.reconnect().await?,
            Err(error) => return Err(error),
        }
        Ok(ReadOutcome::Rows(ReadRows {
            rows,
            high_mark,
            is_locked,
            took: began.elapsed(),
            next_number: self.next_number(table).await?,
        }))
    }

    /// A keyless table whose engine has no consistent reads. The mark follows the rows, so any change up to it makes an unlocked read stale.
    /// A locked read must finish before the lock expires.
    async fn read_without_view(&mut self, table: &TableSchema, bytes_max: u64, is_locked: bool) -> Result<ReadOutcome, Error> {
        let began = Instant::now();
        let lock = if is_locked {
            let Some(lock) = self.lock_out_writers(table).await? else {
                return Ok(ReadOutcome::Discarded);
            };
            Some(lock)
        } else {
            self.await_logged_inserts(table).await?;
            None
        };
        let rows = match self.select(table, whole_table(table)?, bytes_max).await? {
            Selected::Rows(rows) => rows,
            Selected::TooLarge => return Ok(ReadOutcome::TooLarge),
            Selected::Discarded | Selected::Ended => return Ok(ReadOutcome::Discarded),
        };
        let (high_mark, is_locked) = match lock {
            Some(lock) => {
                let marked = self.begin_view_beside(lock.connection_id()).await?;
                waiting_users::end(&mut self.session, lock.connection_id()).await?;
                self.end_view().await?;
                marked
            }
            None => (self.high_mark().await?, false),
        };
        Ok(ReadOutcome::Rows(ReadRows {
            rows,
            high_mark,
            is_locked,
            took: began.elapsed(),
            next_number: self.next_number(table).await?,
        }))
    }

    /// MyISAM shows the rows of a concurrent insert only when the statement releases its table lock, a moment after its GTID is executed.
    /// A read lock waits for that moment, and so does a request for one that times out. Does nothing if the account may not lock the table.
    async fn await_logged_inserts(&mut self, table: &TableSchema) -> Result<(), Error> {
        let sql = format!("LOCK TABLES {} READ; UNLOCK TABLES", quote::table(&table.name));
        match self.session.execute(sql).await {
            Err(error) if error.is_lock_conflict() || error.is_missing_right() => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    pub async fn begin_view(&mut self) -> Result<(), Error> {
        self.session.execute(BEGIN_VIEW).await.map(drop)
    }

    /// Rows of the range as the view shows them.
    ///
    /// # Errors
    /// The connection failed or the rows do not fit the table.
    pub async fn select_range(
        &mut self,
        table: &TableSchema,
        key: &RowKey,
        range: &KeyRange,
        bytes_max: u64,
    ) -> Result<Selected, Error> {
        let sql = format!(
            "SELECT {} FROM {} WHERE {} AND {} ORDER BY {}",
            canonical::select_list(table),
            indexed(table, key),
            key_range::condition(table, key, range.low.as_ref(), range.high.as_ref())?,
            filter_sql(table)?,
            key_range::columns(table, key).join(", ")
        );
        self.select(table, sql, bytes_max).await
    }

    pub async fn end_view(&mut self) -> Result<(), Error> {
        self.session.execute("COMMIT").await.map(drop)
    }

    /// Step 6: where the binlog ends now.
    ///
    /// # Errors
    /// The server has no binlog, or the account may not see it.
    pub async fn high_mark(&mut self) -> Result<BinlogPosition, Error> {
        binlog_end(&mut self.session).await
    }

    /// Runs a query whose columns are those of `canonical::select_list`.
    pub(crate) async fn select(&mut self, table: &TableSchema, sql: String, bytes_max: u64) -> Result<Selected, Error> {
        let reading = async |conn: &mut Conn| encoded_rows(conn, table, sql, bytes_max).await;
        match self.while_nobody_waits(&table.name, "a chunk", reading).await {
            Ok(Some(Ok(Some(rows)))) => Ok(Selected::Rows(rows)),
            Ok(Some(Ok(None))) => {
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
            Err(error) => Err(error),
        }
    }

    /// Runs a statement that may hold the table for long. `None` if it was ended because users waited for the table, or because the server
    /// ended the connection of a peer that was too slow. The reader has a new connection then.
    async fn while_nobody_waits<T>(
        &mut self,
        table: &TableName,
        operation: &'static str,
        work: impl AsyncFnOnce(&mut Conn) -> mysql_async::Result<T>,
    ) -> Result<Option<T>, Error> {
        let connection = self.session.connection_id();
        let outcome = tokio::select! {
            biased;
            outcome = self.session.within(READ_LIMIT, operation, work) => outcome.map(Some),
            ended = self.waiting_users.end_read(table, connection) => ended.map(|()| None),
        };
        let has_ended = self.waiting_users.take_has_ended_read();
        match outcome {
            // The read may have been quicker than its end, which is still to come then.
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

    /// The address may lead to another server by now.
    fn check_same_server(&self, session: &Session) -> Result<(), Error> {
        check_server(session.address(), session.server_uuid(), self.session.server_uuid())
    }

    /// Opens a consistent view while the writers of the table are locked out, and returns the binlog position at which the view stands. `None`
    /// if the writers did not let the table go soon enough, or if the lock may have ended before the view was open.
    ///
    /// The session that holds the lock sleeps on the server and then unlocks the table, so a peer that is frozen meanwhile holds nobody up. As
    /// long as it sleeps it has the lock: that it still does after the view was opened proves that nothing was written in between.
    async fn begin_locked_view(&mut self, table: &TableSchema) -> Result<Option<BinlogPosition>, Error> {
        let Some(lock) = self.lock_out_writers(table).await? else {
            return Ok(None);
        };
        let (high_mark, is_locked) = self.begin_view_beside(lock.connection_id()).await?;
        waiting_users::end(&mut self.session, lock.connection_id()).await?;
        if is_locked {
            return Ok(Some(high_mark));
        }
        self.end_view().await.map(|()| None)
    }

    /// Returns a session that holds a read lock on the table and sleeps until `LOCK_MS` have passed. `None` if the lock was not granted in time.
    async fn lock_out_writers(&mut self, table: &TableSchema) -> Result<Option<Session>, Error> {
        let mut lock = session::connect(&self.spec).await?;
        self.check_same_server(&lock)?;
        lock.execute("SET SESSION max_execution_time = 0, @asked = SYSDATE(6)")
            .await?;
        let connection = lock.connection_id();
        let sql = format!(
            "LOCK TABLES {} READ; \
             SELECT SLEEP(GREATEST(0, {LOCK_MS} / 1000 - TIMESTAMPDIFF(MICROSECOND, @asked, SYSDATE(6)) / 1000000)); \
             UNLOCK TABLES",
            quote::table(&table.name)
        );
        match lock
            .within(LOCK_WAIT, "LOCK TABLES", async |conn| conn.query_iter(sql).await.map(drop))
            .await
        {
            Ok(()) => Ok(Some(lock)),
            Err(Error::TimedOut { .. }) => waiting_users::end(&mut self.session, connection).await.map(|()| None),
            Err(error) if error.is_lock_conflict() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens a consistent view; returns the end of the binlog behind it, and whether that connection slept behind both. In one packet, so that
    /// writers are locked out for one round trip and not for three.
    async fn begin_view_beside(&mut self, sleeping: u32) -> Result<(BinlogPosition, bool), Error> {
        let sql = format!(
            "{BEGIN_VIEW}; {}; SELECT COUNT(*) FROM information_schema.processlist WHERE id = {sleeping} AND state = 'User sleep'",
            binlog_end_statement(self.session.version())
        );
        let asking = async |conn: &mut Conn| {
            let mut answers = conn.query_iter(sql).await?;
            answers.collect::<mysql_async::Row>().await?;
            let end = answers.collect::<mysql_async::Row>().await?;
            let sleeping = answers.collect::<u64>().await?;
            Ok((end, sleeping))
        };
        let limit = self.session.call_limit();
        let (mut end, sleeping) = self.session.within(limit, "the view of a locked table", asking).await?;
        Ok((position(&self.session, end.pop())?, sleeping == [1]))
    }
}

/// The query for all replicated rows of the table.
fn whole_table(table: &TableSchema) -> Result<String, Error> {
    Ok(format!(
        "SELECT {} FROM {} WHERE {}",
        canonical::select_list(table),
        quote::table(&table.name),
        filter_sql(table)?
    ))
}

/// The rows, streamed; None as soon as they are too many.
async fn encoded_rows(conn: &mut Conn, table: &TableSchema, sql: String, bytes_max: u64) -> mysql_async::Result<EncodedRows> {
    let mut encoder = RowEncoder::new(table);
    let (mut rows, mut bytes) = (Vec::new(), 0);
    let mut result = conn.exec_iter(sql, ()).await?;
    while let Some(row) = result.next().await? {
        let row = match encoder.encode(&row.unwrap()) {
            Ok(row) => row,
            Err(error) => return Ok(Err(error)),
        };
        bytes += row.memory_bytes();
        // A single row may be larger than any budget: it still has to travel.
        if bytes > bytes_max && !rows.is_empty() {
            return Ok(Ok(None));
        }
        rows.push(row);
    }
    Ok(Ok(Some(rows)))
}

/// Rows of another server than the stream's would be merged at a position they were never at.
///
/// # Errors
/// The servers differ: the flow starts again, and with it the stream finds the server that is there now.
pub fn check_server(address: &str, found: &str, expected: &str) -> Result<(), Error> {
    if found == expected {
        return Ok(());
    }
    Err(Error::Lost {
        address: address.to_owned(),
        reason: format!("found server {found} where {expected} was a moment ago"),
    })
}

async fn connect(spec: &DatabaseSpec) -> Result<Session, Error> {
    let mut session = session::connect_for_rows(spec).await?;
    session.execute(canonical::SESSION_SETTINGS).await?;
    Ok(session)
}

/// Where the server's binlog ends now.
///
/// # Errors
/// The server has no binlog, or the account may not see it.
pub async fn binlog_end(session: &mut Session) -> Result<BinlogPosition, Error> {
    let row = session.first(binlog_end_statement(session.version())).await?;
    position(session, row)
}

/// Servers before 8.2 know only the old name, servers from 8.4 on only the new one.
pub(crate) fn binlog_end_statement(version: &str) -> &'static str {
    if version_numbers(version) < (8, 2) {
        "SHOW MASTER STATUS"
    } else {
        "SHOW BINARY LOG STATUS"
    }
}

fn position(session: &Session, mut row: Option<mysql_async::Row>) -> Result<BinlogPosition, Error> {
    let position = row.as_mut().and_then(|row| {
        let file = row.take_opt::<String, _>(0)?.ok()?;
        Some(BinlogPosition {
            file,
            offset: row.take_opt::<u64, _>(1)?.ok()?,
        })
    });
    position.ok_or_else(|| Error::Unsuitable {
        object: session.address().to_owned(),
        found: "no binary log".into(),
        expected: "log_bin = ON".into(),
        fix: "start the source with --log-bin and binlog_format = ROW".into(),
    })
}

/// The table, read through its key's index: another index could give another order of equal collation weights.
pub(crate) fn indexed(table: &TableSchema, key: &RowKey) -> String {
    format!(
        "{} FORCE INDEX ({})",
        quote::table(&table.name),
        quote::identifier(&key.index)
    )
}

/// The rows that are replicated. The stream uses the same filter, so a row is in the copy exactly when it would be in the stream.
pub(crate) fn filter_sql(table: &TableSchema) -> Result<String, Error> {
    let Some(filter) = table.map.as_ref().and_then(|map| map.filter.as_ref()) else {
        return Ok("TRUE".into());
    };
    let filter = RowFilter::of(filter, table).map_err(|reason| Error::bad_row(&table.name, reason))?;
    Ok(filter.sql())
}
