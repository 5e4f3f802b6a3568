//! Records a binlog dump as raw bytes, and plays a recording back as events.
//!
//! `mysql::stages::relay` stores the bytes. They are exactly what the server sent, so no table definitions are needed here.

use std::time::Duration;

use tokio::time::timeout;

use crate::core::job::spec::DatabaseSpec;
use crate::core::stream::reader_event::ReaderEvent;
use crate::core::stream::transaction_set::{TransactionId, TransactionSet};
use crate::mysql::error::Error;
use crate::mysql::error_fix::RESYNC;
use crate::mysql::flavor::Flavor;
use crate::mysql::source::binlog::assembler::Assembler;
use crate::mysql::source::binlog::dump_connection::DumpConnection;
use crate::mysql::source::binlog::dump_feed::{DumpFeed, FeedItem};
use crate::mysql::source::binlog::event::kind;
use crate::mysql::source::binlog::marks::{Mark, TransactionMarks};
use crate::mysql::source::binlog::reader::{ReaderOptions, Scope, open_dump};

/// Timeout for the next event or heartbeat. It can be generous, because nothing is blocked waiting for the recorder.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Receives a dump, and finds the ends of its transactions.
pub(crate) struct DumpRecorder {
    connection: DumpConnection,
    assembler: Assembler,
    received: u64,
    /// The open transaction and its commit time; `None` between transactions.
    open: Option<(TransactionId, u64)>,
}

impl DumpRecorder {
    /// Requests a binlog dump. The default flavor is sufficient, because a relay log requires MySQL GTIDs and a GTID dump works
    /// the same way in all server versions.
    pub(crate) async fn open(database: &DatabaseSpec, options: &ReaderOptions) -> Result<Self, Error> {
        let mut assembler = Assembler::new(
            format!("{}:{}", database.host, database.port),
            Scope::of(Vec::new(), &[], None),
        );
        assembler.set_observe_only();
        Ok(Self {
            connection: open_dump(database, Flavor::default(), options).await?,
            assembler,
            received: 0,
            open: None,
        })
    }

    /// Receives one event and appends the raw bytes to `bytes`. If the event ends a transaction, returns its GTID and commit
    /// time, and the length of the dump up to that point.
    pub(crate) async fn receive(&mut self, bytes: &mut Vec<u8>) -> Result<Option<((TransactionId, u64), u64)>, Error> {
        let known = bytes.len();
        let delivered = timeout(SILENCE_MAX, self.connection.next_with(|new| bytes.extend_from_slice(new))).await;
        self.received += (bytes.len() - known) as u64;
        let first = match delivered.unwrap_or(Ok(FeedItem::End))? {
            FeedItem::Event(event) => self.assembler.push(&event)?,
            FeedItem::Inner(event, end) => self.assembler.push_inner(&event, end)?,
            FeedItem::End => return Err(self.assembler.broken("the server ended the stream or stopped responding")),
        };
        let mut ended = None;
        for event in first.into_iter().chain(std::iter::from_fn(|| self.assembler.next_ready())) {
            match event {
                ReaderEvent::Begin { gtid, commit_us, .. } => self.open = Some((gtid, commit_us)),
                ReaderEvent::Commit { .. } | ReaderEvent::Prepared { .. } | ReaderEvent::Resolved { .. } => {
                    ended = self.open.take()
                }
                _ => {}
            }
        }
        Ok(ended.map(|gtid| (gtid, self.received - self.connection.unread() as u64)))
    }

    pub(crate) fn is_at_boundary(&self) -> bool {
        self.open.is_none()
    }
}

/// What a reader gets from a relay log.
#[derive(Debug)]
pub(crate) enum Replayed {
    Event(FeedItem),
    /// The server still has all later transactions, and sends them on this connection.
    Live(Box<DumpConnection>),
}

/// Plays back recorded bytes as events. Like a real server, it omits the transactions that are already in `received`.
pub(crate) struct DumpPlayer<'a> {
    feed: DumpFeed,
    received: &'a mut TransactionSet,
    marks: TransactionMarks,
    is_skipping: bool,
}

impl<'a> DumpPlayer<'a> {
    /// Creates a player at the start of a dump. Each transaction that is played back is added to `received`.
    pub(crate) fn new(received: &'a mut TransactionSet) -> Self {
        Self {
            feed: DumpFeed::new(),
            received,
            marks: TransactionMarks::default(),
            is_skipping: false,
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.feed.buffer().extend_from_slice(bytes);
    }

    /// Returns the next event; `None` if more bytes are needed.
    pub(crate) fn pop(&mut self) -> Result<Option<FeedItem>, Error> {
        while let Some(delivered) = self.feed.step().map_err(unreadable)? {
            if let FeedItem::Event(event) = &delivered {
                match self.marks.read(event).map_err(unreadable)? {
                    Mark::Begin(head) => self.is_skipping = !self.received.add(&head.gtid),
                    _ => self.is_skipping &= event.header().event_type_raw() != kind::ROTATE,
                }
            }
            if !self.is_skipping {
                return Ok(Some(delivered));
            }
        }
        Ok(None)
    }
}

/// Returns the error for an unreadable relay log. Another peer may have a readable one.
pub(crate) fn unreadable(reason: impl ToString) -> Error {
    Error::Failover {
        found: format!("the relay log cannot be read: {}", reason.to_string()).into(),
        fix: format!("if no other peer has a relay log, {RESYNC}"),
    }
}
