//! Decodes the bytes of a binlog dump into transactions without a server. It runs the same decoding steps as `reader`.
//!
//! `benches/hot_path` uses it to measure the cost per row. There is no connection, so other character sets cannot be converted.

use peer_replication::stream::ReaderEvent;

use crate::error::Error;
use crate::source::binlog::assembler::{Assembled, Assembler};
use crate::source::binlog::dump_feed::{DumpFeed, FeedItem};
use crate::source::binlog::framer::Framer;
use crate::source::binlog::scope::Scope;

/// The decoding steps of a reader that has a dump with MySQL GTIDs to itself.
pub(super) struct Decoder {
    framer: Framer,
    pub assembler: Assembler,
}

impl Decoder {
    pub(super) fn new(scope: Scope) -> Self {
        Self {
            framer: Framer::default(),
            assembler: Assembler::new("offline".into(), scope),
        }
    }

    pub(super) fn push_item(&mut self, item: FeedItem) -> Assembled {
        self.framer.push(item)?.map_or(Ok(None), |entry| self.assembler.push(entry))
    }
}

pub struct OfflineReader {
    feed: DumpFeed,
    decoder: Decoder,
}

impl OfflineReader {
    pub fn new(scope: Scope) -> Self {
        Self {
            feed: DumpFeed::new(),
            decoder: Decoder::new(scope),
        }
    }

    /// Takes packets as a server sends them, and passes each completed event to `give`.
    ///
    /// # Errors
    /// The bytes are not a dump, or their content is refused. The reader cannot be used afterwards.
    pub fn push(&mut self, packets: &[u8], mut give: impl FnMut(ReaderEvent)) -> Result<(), Error> {
        self.feed.buffer().extend_from_slice(packets);
        loop {
            let item = self.feed.step();
            let first = match item.map_err(|error| self.decoder.assembler.broken(error.to_string()))? {
                Some(FeedItem::End) | None => return Ok(()),
                Some(item) => self.decoder.push_item(item)?,
            };
            first.into_iter().for_each(&mut give);
            while let Some(event) = self.decoder.assembler.next_ready() {
                give(event);
            }
        }
    }
}
