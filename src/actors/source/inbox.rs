//! The sender's queue: splits oversized items and collects items into batches.
//!
//! Fed by the interleave stage through a byte channel, and drained by `actors::source::sender`.

use std::collections::VecDeque;

use peer_flow::byte_channel::{BytePermit, ByteReceiver, SizedItem};
use peer_flow::source::Outgoing;
use peer_replication::job::{ErrorReport, LinkSpec};
use peer_replication::stream::Item;
use peer_replication::wire::{DATA_BYTES_MAX, Json, item_bytes};

use crate::actors::source::split::split;
use crate::transport::message::SourceToSink;

/// Minimum size of a transaction part, because each part costs a header and a check on the target.
const PART_BYTES_MIN: usize = 64 * 1024;

/// The channel, and the items taken from it that have not been sent yet.
#[derive(Debug)]
pub(crate) struct Inbox {
    channel: ByteReceiver<Outgoing>,
    pieces: VecDeque<Piece>,
    /// Maximum bytes of row data in one part of a transaction.
    part_bytes: usize,
}

#[derive(Debug)]
pub(crate) enum Piece {
    /// An item, or a part of a large transaction.
    Item {
        item: Item,
        /// Upper bound on the item's size in a batch, in bytes.
        bytes: usize,
        /// Keeps the item's bytes charged to the channel. For a split transaction, only the last part holds the charge, and the
        /// others have `None`.
        charge: Option<BytePermit>,
    },
    /// A message about prepared XA transactions.
    Prepared(SourceToSink),
    /// The reason why the stream ends here.
    Failed(ErrorReport),
}

impl Inbox {
    pub(crate) fn new(channel: ByteReceiver<Outgoing>, link: &LinkSpec) -> Self {
        Self {
            channel,
            pieces: VecDeque::new(),
            part_bytes: part_bytes(link),
        }
    }

    /// Removes and returns the first piece; `None` unless `wait` or `front` has fetched one.
    pub(crate) fn pop(&mut self) -> Option<Piece> {
        self.pieces.pop_front()
    }

    /// Returns the number of bytes queued in the channel.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.channel.depth().bytes
    }

    /// Waits for a piece at the front of the queue. Returns false if no more will arrive.
    pub(crate) async fn wait(&mut self) -> bool {
        if !self.pieces.is_empty() {
            return true;
        }
        let Some(outgoing) = self.channel.recv().await else {
            return false;
        };
        self.take(outgoing);
        true
    }

    /// Returns the first piece without removing it; `None` if the queue is empty.
    pub(crate) fn front(&mut self) -> Option<&Piece> {
        if self.pieces.is_empty()
            && let Some(outgoing) = self.channel.try_recv()
        {
            self.take(outgoing);
        }
        self.pieces.front()
    }

    fn take(&mut self, outgoing: SizedItem<Outgoing>) {
        let (outgoing, bytes, charge) = outgoing.into_parts();
        match outgoing {
            Outgoing::Item(Item::Txn(part)) if bytes > self.part_bytes && part.changes.len() > 1 => {
                let parts = split(part, self.part_bytes).into_iter().map(Item::Txn);
                self.pieces.extend(parts.map(|item| Piece::Item {
                    bytes: item_bytes(&item),
                    item,
                    charge: None,
                }));
                // A split transaction stays charged to the channel until its last part has been sent.
                if let Some(Piece::Item { charge: of_last, .. }) = self.pieces.back_mut() {
                    *of_last = Some(charge);
                }
            }
            Outgoing::Item(item) => self.pieces.push_back(Piece::Item {
                item,
                bytes,
                charge: Some(charge),
            }),
            Outgoing::Prepared(waiting) => self
                .pieces
                .push_back(Piece::Prepared(SourceToSink::Prepared(Json::new(waiting)))),
            Outgoing::Failed(report) => self.pieces.push_back(Piece::Failed(report)),
        }
    }

    /// Takes items from the front, up to a total of `bytes_max`, or a single larger item.
    pub(crate) fn collect(&mut self, bytes_max: usize) -> (Vec<Item>, Vec<BytePermit>) {
        let mut items = Vec::new();
        let mut charges = Vec::new();
        let mut total = 0;
        while let Some(Piece::Item { bytes, .. }) = self.front()
            && (items.is_empty() || total + bytes <= bytes_max)
        {
            let Some(Piece::Item { item, bytes, charge }) = self.pieces.pop_front() else {
                break;
            };
            total += bytes;
            items.push(item);
            charges.extend(charge);
        }
        (items, charges)
    }
}

/// Returns the maximum size of a transaction part. It is based on the batch size, so that frames keep arriving regularly even on
/// a slow link. A single row may exceed it.
fn part_bytes(link: &LinkSpec) -> usize {
    usize::try_from(link.batch_bytes)
        .unwrap_or(usize::MAX)
        .clamp(PART_BYTES_MIN, DATA_BYTES_MAX / 4)
}
