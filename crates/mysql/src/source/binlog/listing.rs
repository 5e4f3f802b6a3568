//! Reads the binary log as SHOW BINARY LOGS and SHOW BINLOG EVENTS describe it, in pages, so that no statement runs for long.
//!
//! Only the server's list of files says which file comes next: a file has no Rotate event if a shutdown or a crash ended it.

use std::borrow::Cow;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{DriverError, FromRowError};
use peer_replication::stream::{BinlogPosition, FIRST_EVENT, PositionForm, TransactionId, TransactionSet, is_at_or_after};
use peer_schema::quote;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::session::Session;

/// Events per result set. At about 100 bytes each, a page stays far below a megabyte.
const PAGE_EVENTS: usize = 5_000;
/// Maximum events in a page that holds one compressed transaction: about 2 GB of rows. `PAGE_BYTES` applies too.
const TRANSACTION_EVENTS_MAX: usize = 250_000;
/// Size of the events' descriptions at which a page ends early. They include whole statements.
const PAGE_BYTES: usize = 16 << 20;
/// Timeout for reading a page, and for the wait for events that the server has written but does not show yet (an estimate).
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Polling interval during that wait. The server shows the events once they are on disk.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Error code that SHOW BINLOG EVENTS returns if an event exceeds the server's `max_allowed_packet` or the file has been purged.
pub(crate) const EVENTS_NOT_SHOWN: u16 = 1220;

/// One row of SHOW BINLOG EVENTS.
pub(crate) struct LoggedEvent {
    pub offset: u64,
    pub kind: String,
    /// The `Info` column. It shows a statement in the character set in which the client sent it.
    info: Vec<u8>,
}

impl LoggedEvent {
    /// The server's description of the event. It is empty for the statement that a row event is annotated with.
    pub(crate) fn info(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.info)
    }

    /// Returns the text of a query event, to which the server prefixes the default schema: ``use `shop`; ALTER …``.
    pub(crate) fn statement(&self) -> Option<&[u8]> {
        self.kind.starts_with("Query").then_some(&self.info)
    }

    pub(crate) fn begins_transaction(&self) -> bool {
        self.kind == "Anonymous_Gtid" || self.kind.starts_with("Gtid") && self.kind != "Gtid_list"
    }

    pub(crate) fn ends_file(&self) -> bool {
        matches!(self.kind.as_str(), "Rotate" | "Stop")
    }

    /// Whether the event is outside of any transaction.
    pub(crate) fn is_file_level(&self) -> bool {
        self.ends_file()
            || matches!(
                self.kind.as_str(),
                "Format_desc" | "Previous_gtids" | "Gtid_list" | "Binlog_checkpoint" | "Start_encryption"
            )
    }

    /// Returns the ID of the transaction that starts with this event in `file`. Returns `None` if the event does not start a
    /// transaction, or if the transaction has no ID in the position form `form`.
    pub(crate) fn transaction(&self, file: &str, form: PositionForm) -> Option<TransactionId> {
        let info = self.info();
        let text = match form {
            _ if !self.begins_transaction() => None,
            PositionForm::File => return TransactionId::at(file, self.offset).ok(),
            PositionForm::Gtids => info.split('\'').nth(1),
            PositionForm::Domains => info.rsplit_once("GTID ")?.1.split(' ').next(),
        };
        TransactionId::parse(text?).ok()
    }

    /// Returns the transactions of all earlier files, if this is the event that lists them.
    pub(crate) fn previous_transactions(&self) -> Option<TransactionSet> {
        let is_list = matches!(self.kind.as_str(), "Previous_gtids" | "Gtid_list");
        is_list.then(|| TransactionSet::parse(self.info().trim_matches(['[', ']'])).ok())?
    }
}

/// A cursor that advances with each page.
pub(crate) struct EventListing {
    next: BinlogPosition,
    is_at_end: bool,
}

impl From<BinlogPosition> for EventListing {
    fn from(next: BinlogPosition) -> Self {
        Self { next, is_at_end: false }
    }
}

impl EventListing {
    pub(crate) fn for_file(file: &str) -> Self {
        Self::from(BinlogPosition::new(file, FIRST_EVENT))
    }

    /// Where the next page begins.
    pub(crate) fn offset(&self) -> u64 {
        self.next.offset
    }

    /// Whether the last page reached the present end of the file.
    pub(crate) fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// The file from which the last page was read.
    pub(crate) fn file(&self) -> &str {
        &self.next.file
    }

    pub(crate) fn has_reached(&self, position: &BinlogPosition) -> bool {
        is_at_or_after(&self.next, position)
    }

    /// Returns the next events, and continues in the following file if necessary. `end` is a position that the log had reached before
    /// the first page was read. Returns `None` if the server cannot show the events, or does not have the cursor's file.
    ///
    /// # Errors
    /// The connection failed, or the server did not show the events before `end` in time.
    pub(crate) async fn next_page_towards(
        &mut self,
        session: &mut Session,
        end: &BinlogPosition,
    ) -> Result<Option<Vec<LoggedEvent>>, Error> {
        if self.next.file.is_empty() || self.is_at_end && self.next.file != end.file && !self.enter_next_file(session).await? {
            return Ok(None);
        }
        let start = self.next.offset;
        let deadline = Instant::now() + READ_TIMEOUT;
        loop {
            let events = match self.read_page(session).await {
                Err(error) if error.server_code() == Some(EVENTS_NOT_SHOWN) => return Ok(None),
                events => events?,
            };
            if self.next.offset > start || self.is_at_end && self.next.file != end.file {
                return Ok(Some(events));
            }
            if !self.is_at_end {
                return Ok(None);
            }
            if Instant::now() >= deadline {
                return Err(Error::timed_out(
                    session.address(),
                    "waiting for the end of the binary log",
                    READ_TIMEOUT,
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Moves to the start of the following file. Returns false if the server lists none.
    async fn enter_next_file(&mut self, session: &mut Session) -> Result<bool, Error> {
        let files = files(session).await?;
        let Some((file, _)) = files.iter().skip_while(|(file, _)| *file != self.next.file).nth(1) else {
            return Ok(false);
        };
        *self = Self::for_file(file);
        Ok(true)
    }

    /// Returns the next events of the current file.
    pub(crate) async fn next_page(&mut self, session: &mut Session) -> Result<Vec<LoggedEvent>, Error> {
        let start = self.next.offset;
        let events = self.read_page(session).await?;
        if self.next.offset == start && !self.is_at_end {
            return Err(session.unexpected("a compressed transaction that is too large to list", "a smaller one"));
        }
        Ok(events)
    }

    /// The events of a compressed transaction may share one position, at which no later page can begin. The page then grows, and if it
    /// still cannot hold the transaction, the cursor does not advance.
    async fn read_page(&mut self, session: &mut Session) -> Result<Vec<LoggedEvent>, Error> {
        let start = self.next.offset;
        let events = self.read(session, PAGE_EVENTS).await?;
        if self.next.offset > start || self.is_at_end {
            return Ok(events);
        }
        self.read(session, TRANSACTION_EVENTS_MAX).await
    }

    async fn read(&mut self, session: &mut Session, events_max: usize) -> Result<Vec<LoggedEvent>, Error> {
        type Columns = (String, u64, String, u32, u64, Vec<u8>);
        let BinlogPosition { file, offset } = &self.next;
        let sql = format!(
            "SHOW BINLOG EVENTS IN {} FROM {offset} LIMIT {}",
            quote::text(file),
            events_max + 1
        );
        let mut next_offset = *offset;
        let mut is_at_end = true;
        let reading = session.scan(READ_TIMEOUT, "a list of binary log events", async |conn| {
            let mut rows = conn.query_iter(sql).await?;
            let mut events = Vec::new();
            let mut bytes = 0;
            while let Some(row) = rows.next().await? {
                let (_, offset, kind, _, end, info): Columns =
                    mysql_async::from_row_opt(row).map_err(|FromRowError(row)| DriverError::FromRow { row })?;
                // MariaDB shows no end position for events inside a transaction. One extra event is therefore fetched, and its start
                // position marks the end of a full page.
                next_offset = offset;
                if events.len() == events_max || bytes > PAGE_BYTES {
                    is_at_end = false;
                    break;
                }
                if end != 0 {
                    next_offset = full_offset(offset, end);
                }
                let is_annotation = matches!(kind.as_str(), "Rows_query" | "Annotate_rows");
                let info = if is_annotation { Vec::new() } else { info };
                bytes += info.len();
                events.push(LoggedEvent { offset, kind, info });
            }
            rows.drop_result().await?;
            Ok(events)
        });
        let events = reading.await?;
        self.next.offset = next_offset;
        self.is_at_end = is_at_end;
        Ok(events)
    }
}

/// Reconstructs an event's full end offset from the 32 bits that the server shows. `near` is an offset within 2 GiB of the real
/// end offset.
pub(crate) fn full_offset(near: u64, end: u64) -> u64 {
    let end = (near & !u64::from(u32::MAX)) | (end & u64::from(u32::MAX));
    if end + (1 << 31) < near { end + (1 << 32) } else { end }
}

/// The names and sizes of the binary log files, the oldest first.
pub(crate) async fn files(session: &mut Session) -> Result<Vec<(String, u64)>, Error> {
    let rows = session.rows::<mysql_async::Row>("SHOW BINARY LOGS").await?;
    Ok(rows
        .iter()
        .filter_map(|row| Some((row.get_opt(0)?.ok()?, row.get_opt(1)?.ok()?)))
        .collect())
}

/// The GTIDs of the transactions in earlier files.
pub(super) async fn executed_before_file(session: &mut Session, file: &str) -> Result<TransactionSet, Error> {
    let head = EventListing::for_file(file).read(session, 3).await?;
    let found = head.iter().find_map(LoggedEvent::previous_transactions);
    found.ok_or_else(|| session.unexpected(format!("no list of GTIDs in {file}"), "a GTID list at the start of each file"))
}

/// Returns the start of the newest binlog file from which a dump can begin without missing a transaction. That is the newest file
/// whose preceding transactions are all in `received`.
///
/// # Errors
/// `Lost`: that file has been purged.
pub(super) async fn last_file_within(session: &mut Session, received: &TransactionSet) -> Result<BinlogPosition, Error> {
    for (file, _) in files(session).await?.into_iter().rev() {
        if executed_before_file(session, &file).await?.is_subset_of(received) {
            return Ok(BinlogPosition::new(file, FIRST_EVENT));
        }
    }
    Err(Error::lost(
        session.address(),
        "the binary log no longer contains the job's position",
    ))
}

/// Returns the first transaction at or after a binlog position.
pub(super) async fn next_transaction(session: &mut Session, place: &BinlogPosition) -> Result<Option<LoggedEvent>, Error> {
    let mut listing = EventListing::from(place.clone());
    loop {
        let events = listing.read(session, 3).await?;
        let first = events.into_iter().find(LoggedEvent::begins_transaction);
        if first.is_some() || !listing.enter_next_file(session).await? {
            return Ok(first);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconstructs_offsets_beyond_four_gigabytes() {
        assert_eq!(full_offset(100, 200), 200);
        assert_eq!(full_offset((1 << 32) + 100, 200), (1 << 32) + 200);
        assert_eq!(full_offset((1 << 32) - 10, 20), (1 << 32) + 20);
    }
}
