//! Extracts a transaction's author and the binlog positions of its rows (`peer_replication::stream::log_details`).
//!
//! The assembler uses this only for jobs whose sink publishes these details, so other jobs have no overhead.

use std::sync::Arc;

use peer_replication::stream::{LogAuthor, ReaderEvent, RowLocation};

use crate::source::binlog::event::{Event, kind};

/// Maximum bytes kept of a statement's text. The text is repeated in the record of each row, and a bulk INSERT may have
/// megabytes.
const QUERY_BYTES_MAX: usize = 16 << 10;

/// Collects the binlog details of the open transaction.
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

    pub(crate) fn begin(&mut self, server_id: u32) {
        (self.author.server_id, self.query) = (server_id, None);
    }

    pub(crate) fn record(&mut self, event: &Event) {
        let body = event.data();
        match event.kind() {
            kind::QUERY => self.author.thread = body.first_chunk().copied().map_or(0, u32::from_le_bytes),
            kind::ROWS_QUERY if self.reads_queries => {
                // Skip MySQL's one-byte length field, which is wrong for texts longer than 255 bytes. The text extends to the end
                // of the event.
                let text = body.get(1..body.len().min(1 + QUERY_BYTES_MAX));
                self.query = text.map(|text| String::from_utf8_lossy(text).into());
            }
            _ => {}
        }
    }

    /// Returns the event that must precede `assembled`, if any. `assembled` came from a binlog event that ends at `end`.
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
        Some(ReaderEvent::RowsAt(self.author, RowLocation { offset, row: 0, query }))
    }
}
