//! Reads from events who wrote a transaction and where its rows stand (`core::stream::log_details`).
//!
//! Part of the assembler in jobs whose sink publishes that. Other jobs pay nothing for it.

use std::sync::Arc;

use mysql_common::binlog::events::Event;

use crate::core::stream::log_details::{LogAuthor, RowPlace};
use crate::core::stream::reader_event::ReaderEvent;
use crate::mysql::source::binlog::event::kind;

/// Bytes after which a statement is cut. It is repeated in the record of each of its rows, and a bulk INSERT may have megabytes (guess).
const QUERY_BYTES_MAX: usize = 16 << 10;

/// What is known of the open transaction.
#[derive(Debug)]
pub(crate) struct DetailReader {
    reads_queries: bool,
    author: LogAuthor,
    query: Option<Arc<str>>,
}

impl DetailReader {
    pub(crate) fn new(reads_queries: bool) -> Self {
        Self {
            reads_queries,
            author: LogAuthor::default(),
            query: None,
        }
    }

    pub(crate) fn author(&self) -> LogAuthor {
        self.author
    }

    pub(crate) fn note(&mut self, event: &Event) {
        let body = event.data();
        match event.header().event_type_raw() {
            kind::GTID | kind::TAGGED_GTID => (self.author.server_id, self.query) = (event.header().server_id(), None),
            kind::QUERY => self.author.thread = body.first_chunk().copied().map_or(0, u32::from_le_bytes),
            kind::ROWS_QUERY if self.reads_queries => {
                // The first byte is a length that overflows: the text goes to the end of the event.
                let text = body.get(1..body.len().min(1 + QUERY_BYTES_MAX));
                self.query = text.map(|text| String::from_utf8_lossy(text).into());
            }
            _ => {}
        }
    }

    /// Returns what must come before `assembled`, which was made of an event that ends at `end`; `None` if nothing must.
    pub(crate) fn before(&self, assembled: &ReaderEvent, event: &Event, end: u64) -> Option<ReaderEvent> {
        let header = event.header();
        let query = match assembled {
            ReaderEvent::Changes { .. } => self.query.clone(),
            ReaderEvent::Release { .. } => None,
            _ if header.event_type_raw() == kind::XID => {
                return Some(ReaderEvent::Xid(u64::from_le_bytes(*event.data().first_chunk()?)));
            }
            _ => return None,
        };
        // An event inside of a compressed transaction has no position of its own.
        let length = if header.log_pos() == 0 { 0 } else { header.event_size() };
        let offset = end.saturating_sub(length.into());
        Some(ReaderEvent::RowsAt(self.author, RowPlace { offset, row: 0, query }))
    }
}
