//! Streams a range of a table as of one known point in the binary log (docs/algorithms/copy.md#scan).
//!
//! `stages::chunk_tasks` runs a scan if concurrent changes cannot be folded into a chunk. A scan is one SELECT, whose rows
//! are passed on in pieces at the speed of the receiver. It has connections of its own, and holds at most three pieces.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer_replication::copy::{ScanPiece, ScanView, TARGET_BYTES};
use peer_replication::stream::Position;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use tokio::sync::mpsc;
use tracing::warn;

use crate::connector::Database;
use crate::error::Error;
use crate::schema::canonical::{self, RowEncoder};
use crate::session::Session;
use crate::source::binlog::positions;
use crate::source::chunks::blocking_monitor::{Watchdog, kill};
use crate::source::chunks::chunk_reader::{self, KeyRange, ReadOutcome};
use crate::source::session::{self, check_server};

/// The largest timeout that servers accept, in seconds. The `Watchdog` ends a scan that is in someone's way.
const UNLIMITED_S: u64 = 365 * 24 * 3600;
/// Timeout for `LOCK TABLES … READ`. All writers of the table queue behind it, so it is chosen to be too short for users to
/// notice.
const LOCK_WAIT: Duration = Duration::from_millis(300);
/// Time from requesting the `LOCK TABLES` lock until the server releases it automatically, in milliseconds. This protects writers
/// if this peer freezes.
const LOCK_MS: u32 = 700;

#[derive(Debug)]
pub struct ScanRequest {
    pub source: Database,
    /// The server whose binary log is streamed.
    pub source_uuid: String,
    pub table: SourceTable,
    pub range: KeyRange,
    /// The transactions that the rows must include.
    pub after: Position,
    /// The tables whose writers are locked out while the SELECT begins. This only makes it likely that no change is ambiguous, so
    /// the scan proceeds without the lock if it is not granted.
    pub locked_tables: Vec<TableName>,
}

impl ScanRequest {
    /// Sends a `ReadOutcome::View` to `out`, and then each `ReadOutcome::Piece`. Returns when `out` is closed, or before the last
    /// piece if another session needs the table. The job's filter is not applied, because the server would withhold its first
    /// row until enough rows match.
    ///
    /// # Errors
    /// A connection failed or leads to another server, or the rows do not match the table.
    pub async fn run(&self, out: mpsc::Sender<ReadOutcome>) -> Result<(), Error> {
        let (mut reading, mut control, probing, killing) = tokio::try_join!(
            chunk_reader::connect(&self.source),
            self.connect(),
            self.connect(),
            self.connect()
        )?;
        check_server(reading.address(), reading.server_uuid(), &self.source_uuid)?;
        control.keep_alive();
        positions::require_visible(&mut reading, self.after.gtids()).await?;
        reading.set(&[format!("net_write_timeout = {UNLIMITED_S}")]).await?;
        let reading_id = reading.connection_id();
        let mut watchdog = Watchdog::arm(probing, killing, reading_id).await?;
        let last = tokio::select! {
            biased;
            blocked = watchdog.await_blocked(&self.table.name) => blocked.map(|()| None),
            () = out.closed() => Ok(None),
            last = self.read(&mut reading, &mut control, &out) => last.map(Some),
        };
        // If these fail, the watchdog's sessions do the same when their connections are closed.
        for connection in [reading_id, watchdog.connection_id()] {
            drop(kill(&mut control, connection).await);
        }
        control.close().await;
        if let Some(last) = last?
            && out.send(ReadOutcome::Piece(last)).await.is_ok()
        {
            out.closed().await;
        }
        Ok(())
    }

    async fn connect(&self) -> Result<Session, Error> {
        let session = session::connect(&self.source).await?;
        check_server(session.address(), session.server_uuid(), &self.source_uuid)?;
        Ok(session)
    }

    /// Sends the view and all pieces except the last, which is returned.
    async fn read(
        &self,
        reading: &mut Session,
        control: &mut Session,
        out: &mpsc::Sender<ReadOutcome>,
    ) -> Result<ScanPiece, Error> {
        let table = &self.table;
        let flavor = reading.flavor();
        let rows = chunk_reader::rows_in_range(table, &self.range, "TRUE")?;
        let sql = format!("SELECT {} {rows}", canonical::select_list(table, flavor));
        let lock = self.block_writers(control).await?;
        let visible = positions::executed(reading, flavor.form_of(self.after.gtids())).await?;
        positions::require_visible(reading, &visible).await?;
        chunk_reader::await_logged_inserts(reading, table).await?;
        let send_view = async {
            let high_mark = positions::binlog_end(control).await?;
            if let Some(lock) = lock {
                kill(control, lock.connection_id()).await?;
            }
            drop(out.send(ReadOutcome::View(ScanView { visible, high_mark })).await);
            Ok::<_, Error>(())
        };
        let streaming = async |conn: &mut Conn| {
            let mut result = conn.exec_iter(sql, ()).await?;
            // The first row, or the end of the result, proves that the server has chosen what the SELECT sees.
            let mut next = result.next().await?;
            if let Err(error) = send_view.await {
                return Ok(Err(error));
            }
            let mut encoder = RowEncoder::new(table);
            let mut piece = ScanPiece::default();
            let mut bytes = 0;
            while let Some(values) = next {
                if bytes >= TARGET_BYTES {
                    drop(out.send(ReadOutcome::Piece(std::mem::take(&mut piece))).await);
                    bytes = 0;
                }
                let row = match chunk_reader::encode_streamed(&mut encoder, &values.unwrap(), &mut result).await? {
                    Ok(row) => row,
                    Err(error) => return Ok(Err(Error::bad_row(&table.name, error))),
                };
                bytes += row.memory_bytes();
                piece.rows.push(row);
                next = result.next().await?;
            }
            Ok(Ok(piece))
        };
        let streamed = reading.scan(Duration::from_secs(UNLIMITED_S), "a scan", streaming).await;
        let mut last = streamed.map_err(|error| chunk_reader::explain_generated(table, error))??;
        last.is_last = true;
        last.next_number = chunk_reader::next_auto_increment(reading, table, &self.range).await?;
        Ok(last)
    }

    /// Returns a session that holds a read lock on `locked_tables` and sleeps until `LOCK_MS` have passed, so that a frozen peer
    /// blocks nobody. `None` if the lock was not granted in time.
    async fn block_writers(&self, control: &mut Session) -> Result<Option<Session>, Error> {
        if self.locked_tables.is_empty() {
            return Ok(None);
        }
        let mut lock = self.connect().await?;
        lock.execute("SET @asked = SYSDATE(6)").await?;
        let tables: Vec<String> = self.locked_tables.iter().map(quote::table).collect();
        let sql = format!(
            "LOCK TABLES {} READ; \
             SELECT SLEEP(GREATEST(0, {LOCK_MS} / 1000 - TIMESTAMPDIFF(MICROSECOND, @asked, SYSDATE(6)) / 1000000)); \
             UNLOCK TABLES",
            tables.join(" READ, ")
        );
        let locking = async |conn: &mut Conn| conn.query_iter(sql).await.map(drop);
        match lock.with_timeout(LOCK_WAIT, "LOCK TABLES", locking).await {
            Ok(()) => Ok(Some(lock)),
            Err(Error::TimedOut { .. }) => kill(control, lock.connection_id()).await.map(|()| None),
            Err(error) if error.is_lock_conflict() => Ok(None),
            Err(error) if error.is_missing_privilege() => {
                warn!(table = %self.table.name, "frequent changes delay the copy of this table; to avoid that, grant LOCK TABLES to \
                    the source account");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
