//! Reads the binary log as SHOW BINARY LOGS and SHOW BINLOG EVENTS describe it, in pages, so that no statement runs for long.

use crate::core::stream::position::{BinlogPosition, FIRST_EVENT};
use crate::core::stream::transaction_set::{PositionForm, TransactionId, TransactionSet};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;

/// Events per result set. At about 100 bytes each, a page stays far below a megabyte.
const PAGE_EVENTS: usize = 5_000;
/// Error code that SHOW BINLOG EVENTS returns if an event exceeds the server's `max_allowed_packet` or the file has been purged.
pub(crate) const EVENTS_NOT_SHOWN: u16 = 1220;

/// One row of SHOW BINLOG EVENTS.
pub(crate) struct LoggedEvent {
    pub offset: u64,
    pub kind: String,
    /// The `Info` column, which describes the event as text.
    pub info: String,
}

impl LoggedEvent {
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
        let text = match form {
            _ if !self.begins_transaction() => None,
            PositionForm::File => return TransactionId::at(file, self.offset).ok(),
            PositionForm::Gtids => self.info.split('\'').nth(1),
            PositionForm::Domains => self.info.rsplit_once("GTID ")?.1.split(' ').next(),
        };
        TransactionId::parse(text?).ok()
    }

    /// Returns the transactions of all earlier files, if this is the event that lists them.
    pub(crate) fn previous_transactions(&self) -> Option<TransactionSet> {
        let is_list = matches!(self.kind.as_str(), "Previous_gtids" | "Gtid_list");
        is_list.then(|| TransactionSet::parse(self.info.trim_matches(['[', ']'])).ok())?
    }
}

/// A cursor in one file that advances with each page.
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

    pub(crate) async fn next_page(&mut self, session: &mut Session) -> Result<Vec<LoggedEvent>, Error> {
        self.read(session, PAGE_EVENTS).await
    }

    async fn read(&mut self, session: &mut Session, events_max: usize) -> Result<Vec<LoggedEvent>, Error> {
        // Read `Info` as bytes, because statements are shown in the character set in which the client sent them.
        type Columns = (String, u64, String, u32, u64, Vec<u8>);
        let BinlogPosition { file, offset } = &self.next;
        let sql = format!(
            "SHOW BINLOG EVENTS IN {} FROM {offset} LIMIT {}",
            quote::text(file),
            events_max + 1
        );
        let mut rows = session.rows::<Columns>(sql).await?;
        // MariaDB shows no end position for events inside a transaction. One extra event is therefore fetched, and its start
        // position marks the end of a full page.
        self.is_at_end = rows.len() <= events_max;
        self.next.offset = match rows.pop_if(|_| !self.is_at_end) {
            Some((_, begin, ..)) => begin,
            None => rows
                .last()
                .map_or(*offset, |(_, begin, _, _, end, _)| full_offset(*begin, *end)),
        };
        let event = |(_, offset, kind, _, _, info): Columns| LoggedEvent {
            offset,
            kind,
            info: String::from_utf8_lossy(&info).into_owned(),
        };
        Ok(rows.into_iter().map(event).collect())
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
    let later = files(session)
        .await?
        .into_iter()
        .skip_while(|(file, _)| *file != place.file)
        .skip(1);
    for mut listing in
        std::iter::once(EventListing::from(place.clone())).chain(later.map(|(file, _)| EventListing::for_file(&file)))
    {
        let events = listing.read(session, 3).await?;
        if let Some(event) = events.into_iter().find(LoggedEvent::begins_transaction) {
            return Ok(Some(event));
        }
    }
    Ok(None)
}
