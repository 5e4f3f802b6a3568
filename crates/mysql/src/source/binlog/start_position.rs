//! Converts a job's `start` setting into the set of transactions that precede it. The setting may be a file and offset, a time,
//! or a MariaDB position.
//!
//! Used by `stages::source_start` and by `peer check`. Each conversion reads at most one binary log file.

use std::time::Duration;

use peer_replication::job::StartPoint;
use peer_replication::stream::{BinlogPosition, DumpStart, FIRST_EVENT, PositionForm, SourceId, TransactionSet, is_at_or_after};
use peer_replication::text::wall_time::rfc3339;
use tokio::time::timeout;
use tracing::info;

use crate::connector::Database;
use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::dump_connection::{DumpConnection, ReaderOptions, explain, open_dump_at};
use crate::source::binlog::dump_feed::FeedItem;
use crate::source::binlog::event::{Event, kind};
use crate::source::binlog::heartbeat;
use crate::source::binlog::listing::{self, EventListing};
use crate::source::binlog::marks::{Mark, TransactionMarks};
use crate::source::binlog::positions::{self, binlog_end};

/// The longest wait for the next event of a file.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Returns the transactions that precede a job's `start` setting.
///
/// # Errors
/// `Unsuitable`: the server's history has no such position.
pub(crate) async fn resolve(
    session: &mut Session,
    start: &StartPoint,
    database: &Database,
    reader: &ReaderOptions,
) -> Result<TransactionSet, Error> {
    let form = positions::preferred_form(session).await?;
    match start {
        StartPoint::Gtid(set) => checked_set(session, set).await,
        StartPoint::File(place) => executed_before(session, place, form).await,
        StartPoint::Time(seconds) => {
            let place = TimeSearch {
                session,
                database,
                reader,
                seconds: *seconds,
            }
            .find_position()
            .await?;
            info!(
                file = place.file,
                offset = place.offset,
                "found the start time in the binary log"
            );
            executed_before(session, &place, form).await
        }
        StartPoint::Snapshot | StartPoint::SnapshotOnly | StartPoint::Now => positions::executed(session, form).await,
    }
}

/// Returns everything that was committed before `start`.
///
/// # Errors
/// `Unsuitable`: there is no such file, or the position is not between two transactions.
pub(crate) async fn executed_before(
    session: &mut Session,
    start: &BinlogPosition,
    form: PositionForm,
) -> Result<TransactionSet, Error> {
    require_file(session, &start.file).await?;
    let mut events = EventListing::for_file(&start.file);
    let mut executed = TransactionSet::default();
    let mut open = None;
    let mut next = None;
    while next.is_none() && !events.is_at_end() {
        for event in events.next_page(session).await? {
            // Include the transactions of all earlier files, even if the position is at the very start of this file.
            executed.union(&event.previous_transactions().unwrap_or_default());
            if event.offset >= start.offset {
                next.get_or_insert(event);
            } else if let Some(mut gtid) = event.transaction(&start.file, form) {
                if form == PositionForm::Domains {
                    executed.pad(&mut gtid);
                }
                executed.add(&gtid);
                open = Some((gtid, event.offset));
            }
        }
    }
    let found = match (next, open) {
        (Some(next), _) if next.offset == start.offset && (next.begins_transaction() || next.is_file_level()) => None,
        (None, _) if events.offset() == start.offset => None,
        (None, _) => Some(format!("after the last event, which ends at {}", events.offset())),
        (Some(_), Some((gtid, begin))) => Some(format!("inside transaction {gtid}, which begins at {begin}")),
        (Some(next), None) => Some(format!("inside an event; the next one begins at {}", next.offset)),
    };
    match found {
        // Use a file position if the next transaction has no GTID, because a dump by GTIDs would skip the files that were written
        // before GTIDs were enabled.
        None if form == PositionForm::File || form == PositionForm::Gtids && precedes_anonymous(session, start).await? => {
            positions::before(session, start)
        }
        None => Ok(executed),
        Some(found) => Err(Error::unsuitable(
            format!("position {}:{} of {}", start.file, start.offset, session.address()),
            found,
            "the beginning of a transaction",
            format!("choose a position from SHOW BINLOG EVENTS IN '{}'", start.file),
        )),
    }
}

async fn precedes_anonymous(session: &mut Session, place: &BinlogPosition) -> Result<bool, Error> {
    Ok(listing::next_transaction(session, place)
        .await?
        .is_some_and(|event| event.kind == "Anonymous_Gtid"))
}

async fn require_file(session: &mut Session, file: &str) -> Result<(), Error> {
    let files = listing::files(session).await?;
    if files.iter().any(|(name, _)| name == file) {
        return Ok(());
    }
    let name = |file: Option<&(String, u64)>| file.map(|(name, _)| name.clone()).unwrap_or_default();
    Err(Error::unsuitable(
        format!("binlog file `{file}` of {}", session.address()),
        "a file that was purged or never existed",
        format!("one of `{}` to `{}`", name(files.first()), name(files.last())),
        "start from a position in one of these files, or copy with start = \"snapshot\"",
    ))
}

/// Validates and returns a GTID set from the job definition. The server must have executed the whole set.
///
/// # Errors
/// `Unsuitable`: the set's form differs from the server's positions, or it has transactions that the server lacks.
pub(crate) async fn checked_set(session: &mut Session, given: &TransactionSet) -> Result<TransactionSet, Error> {
    let form = positions::preferred_form(session).await?;
    let executed = positions::executed(session, form).await?;
    let missing = given.subtract(&executed);
    if missing.is_empty() && (form != PositionForm::File || !given.is_empty()) {
        return require_unambiguous(session, given, &executed).await.map(|()| given.clone());
    }
    Err(Error::unsuitable(
        format!("the job's start position on server {}", session.address()),
        format!("{} that this server has not executed", missing.describe()),
        "only transactions that the server has already executed, because the job would skip any listed transaction \
            that the server executes later",
        match form {
            PositionForm::Gtids => {
                "use this server's SELECT @@GLOBAL.gtid_executed from the time when the target's data was copied"
            }
            PositionForm::Domains => "use this server's SELECT @@gtid_binlog_pos from the time when the target's data was copied",
            PositionForm::File => "the server has no GTIDs: set start = { file = …, position = … }",
        },
    ))
}

/// Refuses a start position that does not uniquely determine which transactions precede it.
async fn require_unambiguous(session: &mut Session, given: &TransactionSet, executed: &TransactionSet) -> Result<(), Error> {
    let is_rival = |other: &SourceId, named: &SourceId| match (other, named) {
        (SourceId::Domain { domain, .. }, SourceId::Domain { domain: same, .. }) => domain == same,
        _ => false,
    };
    let mut unnamed = executed
        .sources()
        .filter(|(other, _)| given.sources().all(|(named, _)| named != *other));
    let (file, _) = listing::files(session).await?.into_iter().next().unwrap_or_default();
    let found = if unnamed.any(|(other, _)| given.sources().any(|(named, _)| is_rival(other, named))) {
        "another server has also written to that replication domain"
    } else if given.is_empty() && precedes_anonymous(session, &BinlogPosition::new(file, FIRST_EVENT)).await? {
        "the binary log begins with transactions that have no GTIDs"
    } else {
        return Ok(());
    };
    Err(Error::unsuitable(
        format!("the job's start position on server {}", session.address()),
        found,
        "a position that unambiguously identifies which transactions precede it",
        "specify the backup's file and offset: start = { file = …, position = … }",
    ))
}

/// Returns the next event of a dump, and whether it is inside a compressed transaction.
pub(super) async fn next_event(dump: &mut DumpConnection, address: &str) -> Result<(Event, bool), Error> {
    let item = timeout(SILENCE_MAX, dump.next()).await.unwrap_or(Ok(FeedItem::End));
    match item.map_err(explain)? {
        FeedItem::Event(event) => Ok((event, false)),
        FeedItem::Inner(event, _) => Ok((event, true)),
        FeedItem::End => Err(Error::lost(address, "the binlog dump has ended")),
    }
}

/// Searches the binary log by time.
pub(crate) struct TimeSearch<'a> {
    pub session: &'a mut Session,
    pub database: &'a Database,
    /// The identity under which the log is read.
    pub reader: &'a ReaderOptions,
    /// The time to search for, in seconds since 1970.
    pub seconds: u64,
}

impl TimeSearch<'_> {
    /// Returns the beginning of the first transaction that was committed at or after the requested time, or the end of the log.
    ///
    /// # Errors
    /// Same as `file`.
    pub(crate) async fn find_position(&mut self) -> Result<BinlogPosition, Error> {
        let file = self.file().await?;
        let end = binlog_end(self.session).await?;
        let mut dump = self.open(&file).await?;
        let mut marks = TransactionMarks::new(PositionForm::File, TransactionSet::default());
        let found = loop {
            let before = marks.position().clone();
            let (event, false) = next_event(&mut dump, self.session.address()).await? else {
                continue;
            };
            let mark = marks
                .read(&event)
                .map_err(|error| self.session.unexpected(error.to_string(), "an event"))?;
            match mark {
                Mark::Begin(head) if head.local_commit_us / 1_000_000 >= self.seconds => {
                    break head.gtid.source.binlog_position(head.gtid.number).unwrap_or(before);
                }
                _ if is_at_or_after(marks.position(), &end) => break end,
                _ => {}
            }
        };
        dump.close().await;
        Ok(found)
    }

    /// Returns the last file that was created before the requested time.
    ///
    /// # Errors
    /// `Unsuitable`: the time is in the future, or the log does not reach back to it.
    pub(crate) async fn file(&mut self) -> Result<String, Error> {
        let now_s = heartbeat::read(self.session, PositionForm::File).await?.source_now_us / 1_000_000;
        if self.seconds > now_s {
            return Err(self.refusal(
                format!("the current time on the source is {}", rfc3339(now_s * 1000)),
                "a time in the past",
            ));
        }
        let mut files = listing::files(self.session).await?;
        let mut earlier = 0;
        let mut later = files.len();
        while earlier < later {
            let middle = earlier.midpoint(later);
            match self.creation_time(&files[middle].0).await? {
                created if created < self.seconds => earlier = middle + 1,
                created if middle == 0 => {
                    let found = format!("the oldest binary log file was created at {}", rfc3339(created * 1000));
                    return Err(self.refusal(found, "a later time"));
                }
                _ => later = middle,
            }
        }
        files.truncate(earlier);
        Ok(files.pop().unwrap_or_default().0)
    }

    async fn creation_time(&self, file: &str) -> Result<u64, Error> {
        let mut dump = self.open(file).await?;
        loop {
            let header = next_event(&mut dump, self.session.address()).await?.0.header();
            if header.event_type_raw() == kind::FORMAT_DESCRIPTION {
                dump.close().await;
                return Ok(header.timestamp().into());
            }
        }
    }

    async fn open(&self, file: &str) -> Result<DumpConnection, Error> {
        let start = DumpStart::File(BinlogPosition::new(file, FIRST_EVENT));
        open_dump_at(self.database, self.session.flavor(), self.reader, &start).await
    }

    fn refusal(&self, found: String, expected: &str) -> Error {
        Error::unsuitable(
            format!("start time of the job on {}", self.session.address()),
            format!("{}, but {found}", rfc3339(self.seconds * 1000)),
            expected,
            "correct the time, or copy with start = \"snapshot\"",
        )
    }
}
