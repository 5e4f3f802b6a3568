//! A binlog dump as bytes: records one, and plays a recorded one back as events.
//!
//! `mysql::stages::relay` keeps the bytes in between. They are what the server sent, so nothing here needs the definitions of tables.

use std::time::Duration;

use tokio::time::timeout;

use crate::core::job::spec::DatabaseSpec;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::reader_event::ReaderEvent;
use crate::mysql::error::Error;
use crate::mysql::error_fix::COPY_AGAIN;
use crate::mysql::source::binlog::assembler::Assembler;
use crate::mysql::source::binlog::dump_connection::DumpConnection;
use crate::mysql::source::binlog::dump_feed::{Delivered, DumpFeed};
use crate::mysql::source::binlog::event::{kind, transaction_head};
use crate::mysql::source::binlog::reader::{ReaderOptions, Scope, open_dump};

/// The longest wait for an event or a heartbeat. Nobody waits for the recorder, so it is generous.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Receives a dump, and finds the ends of its transactions.
pub(crate) struct DumpRecorder {
    connection: DumpConnection,
    assembler: Assembler,
    received: u64,
    /// The transaction that has begun, with its commit time; `None` between two.
    open: Option<(Gtid, u64)>,
}

impl DumpRecorder {
    /// Asks the server for a dump.
    pub(crate) async fn open(database: &DatabaseSpec, options: &ReaderOptions) -> Result<Self, Error> {
        let mut assembler = Assembler::new(
            format!("{}:{}", database.host, database.port),
            Scope::of(Vec::new(), &[], None),
        );
        assembler.only_observe();
        Ok(Self {
            connection: open_dump(database, options).await?,
            assembler,
            received: 0,
            open: None,
        })
    }

    /// Receives one event, and appends what arrives to `bytes`. If it ends a transaction, returns that with its commit time, and the length of the dump up to there.
    pub(crate) async fn receive(&mut self, bytes: &mut Vec<u8>) -> Result<Option<((Gtid, u64), u64)>, Error> {
        let known = bytes.len();
        let delivered = timeout(SILENCE_MAX, self.connection.next_with(|new| bytes.extend_from_slice(new))).await;
        self.received += (bytes.len() - known) as u64;
        let first = match delivered.unwrap_or(Ok(Delivered::End))? {
            Delivered::Event(event) => self.assembler.take(&event)?,
            Delivered::Inner(event, end) => self.assembler.take_inner(&event, end)?,
            Delivered::End => return Err(self.assembler.broken("the server has ended it, or is silent")),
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

    pub(crate) fn is_between(&self) -> bool {
        self.open.is_none()
    }
}

/// What a reader gets from a relay log.
#[derive(Debug)]
pub(crate) enum Replayed {
    Event(Delivered),
    /// The server has everything that follows, and sends it here.
    Live(Box<DumpConnection>),
}

/// Turns recorded bytes into the events that the server would have sent to a reader that has `received`.
pub(crate) struct DumpPlayer<'a> {
    feed: DumpFeed,
    received: &'a mut GtidSet,
    is_skipping: bool,
}

impl<'a> DumpPlayer<'a> {
    /// Before the first byte of a dump. Each transaction that is played joins `received`.
    pub(crate) fn new(received: &'a mut GtidSet) -> Self {
        Self {
            feed: DumpFeed::new(),
            received,
            is_skipping: false,
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.feed.buffer().extend_from_slice(bytes);
    }

    /// Returns the next event; `None` if more bytes are needed.
    pub(crate) fn pop(&mut self) -> Result<Option<Delivered>, Error> {
        while let Some(delivered) = self.feed.step().map_err(unreadable)? {
            if let Delivered::Event(event) = &delivered {
                match event.header().event_type_raw() {
                    kind::GTID | kind::TAGGED_GTID => {
                        self.is_skipping = !self.received.add(&transaction_head(event).map_err(unreadable)?.gtid)
                    }
                    kind::ROTATE => self.is_skipping = false,
                    _ => {}
                }
            }
            if !self.is_skipping {
                return Ok(Some(delivered));
            }
        }
        Ok(None)
    }
}

/// Returns the error of a relay log that cannot be read. Another peer may have one that can.
pub(crate) fn unreadable(reason: impl ToString) -> Error {
    Error::Failover {
        found: format!("the relay log cannot be read: {}", reason.to_string()).into(),
        fix: format!("if no other peer has one, {COPY_AGAIN}"),
    }
}
