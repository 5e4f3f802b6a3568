//! Plays a recorded binlog dump back as events.
//!
//! `stages::relay` stores the bytes. They are exactly what the server sent, so no table definitions are needed here.

use peer_replication::diagnostic::{Action, Remedy};
use peer_replication::stream::TransactionSet;

use crate::error::Error;
use crate::source::binlog::dump_feed::{DumpFeed, FeedItem};
use crate::source::binlog::event::kind;
use crate::source::binlog::marks::{Mark, TransactionMarks};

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
                    _ => self.is_skipping &= event.kind() != kind::ROTATE,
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
    Error::failover(
        format!("the relay log cannot be read: {}", reason.to_string()),
        Action::manual("make sure that no other peer has a relay log").then(Remedy::ResyncKeepingPosition),
    )
}
