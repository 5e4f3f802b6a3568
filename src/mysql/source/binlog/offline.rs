//! The bytes of a binlog dump to transactions without a server: what `reader` does between the socket and its caller.
//!
//! For `benches/hot_path`, which counts what a row costs on this way. No connection, so no texts in other character sets.

use crate::core::stream::reader_event::ReaderEvent;
use crate::mysql::error::Error;
use crate::mysql::source::binlog::assembler::Assembler;
use crate::mysql::source::binlog::dump_feed::{Delivered, DumpFeed};
use crate::mysql::source::binlog::scope::Scope;

#[derive(Debug)]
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

    /// Takes packets as a server sends them; gives what is whole by now to `give`.
    ///
    /// # Errors
    /// The bytes are no dump, or what they say is refused; the reader is over then.
    pub fn take(&mut self, packets: &[u8], mut give: impl FnMut(ReaderEvent)) -> Result<(), Error> {
        self.feed.buffer().extend_from_slice(packets);
        loop {
            let step = match self.feed.step().map_err(|error| self.assembler.broken(error.to_string()))? {
                Some(Delivered::Event(event)) => self.assembler.take(&event)?,
                Some(Delivered::Inner(event, end)) => self.assembler.take_inner(&event, end)?,
                Some(Delivered::End) | None => return Ok(()),
            };
            step.into_iter().for_each(&mut give);
            while let Some(event) = self.assembler.next_ready() {
                give(event);
            }
        }
    }
}
