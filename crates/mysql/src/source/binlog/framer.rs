//! Verifies the events of a dump, and finds where each transaction begins and ends.
//!
//! This is the work on an event that is the same for all jobs, so it is done once for each dump. `router` distributes the
//! resulting entries, and each job's `assembler` decodes them. It does no IO.

use std::sync::Arc;

use peer_replication::stream::{BinlogPosition, PositionForm, TransactionId, TransactionSet};

use crate::error::Error;
use crate::source::binlog::dump_feed::FeedItem;
use crate::source::binlog::event::{self, CorruptEvent, Event, Query, Verb, kind};
use crate::source::binlog::listing::full_offset;
use crate::source::binlog::marks::{Mark, TransactionHead, TransactionMarks};
use crate::source::binlog::xid::XaStatement;

/// A verified piece of the binary log.
#[derive(Clone, Debug)]
pub(crate) enum LogEntry {
    Begin(Arc<TransactionHead>),
    /// An event, and the file offset at which it ends. An event in a compressed transaction ends with that transaction.
    Event(Event, u64),
    /// An event of a transaction that reuses a MariaDB GTID.
    Reused(Arc<TransactionId>, Event),
    /// Transactions whose events the reader does not need.
    Empty(Box<EmptyRange>),
    /// A heartbeat or a log rotation.
    Position(BinlogPosition),
}

/// Consecutive transactions of one server, or bytes of the log that belong to no transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EmptyRange {
    /// The last transaction. Its padding covers the earlier ones.
    pub last: TransactionId,
    /// The commit time of `last`, in microseconds since 1970.
    pub commit_us: u64,
    pub end: BinlogPosition,
}

#[derive(Debug)]
struct OpenTransaction {
    head: Arc<TransactionHead>,
    /// Whether more than one statement may follow.
    is_in_body: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Framer {
    /// `host:port` of the source, for errors.
    address: String,
    marks: TransactionMarks,
    received: TransactionSet,
    open: Option<OpenTransaction>,
    ended: Option<(TransactionId, u64)>,
}

impl Framer {
    /// Creates the state for a dump of all transactions that are not in `received`.
    pub(crate) fn new(address: String, form: PositionForm, received: TransactionSet) -> Self {
        Self {
            address,
            marks: TransactionMarks::new(form, received.clone()),
            received,
            open: None,
            ended: None,
        }
    }

    /// Returns the transactions that the dump started with or has completed since.
    pub(crate) fn received(&self) -> &TransactionSet {
        &self.received
    }

    /// Returns the end of the last event.
    pub(crate) fn position(&self) -> &BinlogPosition {
        self.marks.position()
    }

    /// Whether both dumps are between transactions, and will deliver the same entries from now on.
    pub(crate) fn is_level_with(&self, other: &Self) -> bool {
        self.open.is_none()
            && other.open.is_none()
            && !self.position().file.is_empty()
            && self.position() == other.position()
            && self.received == other.received
    }

    /// Returns the transaction that the last entry has ended, and its commit time in microseconds.
    pub(crate) fn take_ended(&mut self) -> Option<(TransactionId, u64)> {
        self.ended.take()
    }

    /// Takes the next item of the dump; returns `None` for an event of a transaction that was received before.
    ///
    /// # Errors
    /// The event is damaged, or the dump has ended.
    pub(crate) fn push(&mut self, item: FeedItem) -> Result<Option<LogEntry>, Error> {
        let framed = match item {
            FeedItem::Event(event) => self.frame(event),
            FeedItem::Inner(event, end) => self.frame_inner(event, end),
            FeedItem::End => return Err(Error::lost(&self.address, "binlog stream: the server ended the stream")),
        };
        framed.map_err(|error| Error::BrokenStream {
            address: self.address.clone(),
            gtid: self
                .open
                .as_ref()
                .map_or_else(|| "none".into(), |open| open.head.gtid.to_string()),
            reason: error.to_string().into(),
        })
    }

    fn frame(&mut self, event: Event) -> Result<Option<LogEntry>, CorruptEvent> {
        let event_kind = event.kind();
        // An artificial event, which the server generates for the dump, has no position and may have no checksum.
        if event.header().log_pos() != 0 || self.open.is_some() && event_kind > kind::ROTATE {
            event.verify_checksum()?;
        }
        match self.marks.read(&event)? {
            Mark::Known => return Ok(None),
            Mark::Reused(gtid) => return Ok(Some(LogEntry::Reused(Arc::new(gtid), event))),
            Mark::Begin(head) => return Ok(Some(self.begin(head.into()))),
            Mark::None => {}
        }
        if self.open.is_none()
            && let Some((last, commit_us)) = self.marks.padding(&event)
        {
            self.received.add(&last);
            let end = self.position().clone();
            return Ok(Some(LogEntry::Empty(Box::new(EmptyRange { last, commit_us, end }))));
        }
        Ok(Some(match event_kind {
            kind::ROTATE | kind::HEARTBEAT => LogEntry::Position(self.position().clone()),
            _ => self.follow(event, self.position().offset),
        }))
    }

    /// Events in a compressed transaction have no position or checksum of their own.
    fn frame_inner(&mut self, event: Event, end: u64) -> Result<Option<LogEntry>, CorruptEvent> {
        let is_outer = matches!(
            event.kind(),
            kind::GTID
                | kind::TAGGED_GTID
                | kind::ANONYMOUS_GTID
                | kind::ROTATE
                | kind::HEARTBEAT
                | kind::HEARTBEAT_V2
                | kind::FORMAT_DESCRIPTION
                | kind::STOP
                | kind::TRANSACTION_PAYLOAD
        );
        if is_outer {
            return Err(CorruptEvent("an event type that is not allowed in a compressed transaction"));
        }
        if self.marks.is_duplicate() {
            return Ok(None);
        }
        Ok(Some(self.follow(event, full_offset(self.position().offset, end))))
    }

    fn begin(&mut self, head: Arc<TransactionHead>) -> LogEntry {
        let open = OpenTransaction {
            is_in_body: head.is_in_body,
            head: Arc::clone(&head),
        };
        // Each assembler decides whether the previous transaction has lost its end. A reader that continues has received it.
        if let Some(previous) = self.open.replace(open) {
            self.received.add(&previous.head.gtid);
        }
        LogEntry::Begin(head)
    }

    fn follow(&mut self, event: Event, end: u64) -> LogEntry {
        if let Some(open) = self.open.take_if(|open| open.ends_with(&event)) {
            let mut gtid = open.head.gtid.clone();
            self.marks.end(&mut gtid, end);
            self.received.add(&gtid);
            self.ended = Some((gtid, open.head.commit_us));
        }
        LogEntry::Event(event, end)
    }
}

impl OpenTransaction {
    /// Takes the transaction's next event, and returns whether it is the last.
    fn ends_with(&mut self, event: &Event) -> bool {
        let text = match event.kind() {
            kind::XID | kind::XA_PREPARE => return true,
            kind::QUERY => Query::read(event.data()).map_or(&[][..], |query| query.text),
            kind::QUERY_COMPRESSED | kind::EXECUTE_LOAD_QUERY => &[],
            _ => return false,
        };
        self.is_in_body = match (Verb::of(text), XaStatement::read(text)) {
            (Verb::Commit | Verb::Rollback, _) | (_, Some(XaStatement::Commit(_) | XaStatement::Rollback(_))) => false,
            (Verb::Begin, _) | (_, Some(XaStatement::Start(_))) => true,
            (Verb::Other, _) if self.head.is_void => false,
            _ => self.is_in_body || event::is_followed_by_rows(text),
        };
        !self.is_in_body
    }
}
