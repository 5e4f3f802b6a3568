//! Decodes the bytes of a binlog dump into transactions without a server. It runs the same decoding steps as `reader`.
//!
//! `benches/hot_path` uses it to measure the cost per row. There is no connection, so other character sets cannot be converted.

use crate::core::stream::reader_event::ReaderEvent;
use crate::mysql::error::Error;
use crate::mysql::source::binlog::assembler::Assembler;
use crate::mysql::source::binlog::dump_feed::{DumpFeed, FeedItem};
use crate::mysql::source::binlog::scope::Scope;

pub struct OfflineReader {
    feed: DumpFeed,
    assembler: Assembler,
}

impl OfflineReader {
    pub fn new(scope: Scope) -> Self {
        Self {
            feed: DumpFeed::new(),
            assembler: Assembler::new("offline".into(), scope),
        }
    }

    /// Takes packets as a server sends them, and passes each completed event to `give`.
    ///
    /// # Errors
    /// The bytes are not a dump, or their content is refused. The reader cannot be used afterwards.
    pub fn push(&mut self, packets: &[u8], mut give: impl FnMut(ReaderEvent)) -> Result<(), Error> {
        self.feed.buffer().extend_from_slice(packets);
        loop {
            let step = match self.feed.step().map_err(|error| self.assembler.broken(error.to_string()))? {
                Some(FeedItem::Event(event)) => self.assembler.push(&event)?,
                Some(FeedItem::Inner(event, end)) => self.assembler.push_inner(&event, end)?,
                Some(FeedItem::End) | None => return Ok(()),
            };
            step.into_iter().for_each(&mut give);
            while let Some(event) = self.assembler.next_ready() {
                give(event);
            }
        }
    }
}
