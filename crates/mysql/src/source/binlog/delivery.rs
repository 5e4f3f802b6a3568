//! The queue from a dump to one of its subscribers. Sending never waits, so a subscriber cannot delay the dump.
//!
//! `router` keeps the queue bounded: it detaches a subscriber whose queue overflows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use peer_replication::stream::{TransactionId, TransactionSet};
use tokio::sync::{Notify, mpsc};

use crate::error::Error;
use crate::source::binlog::framer::LogEntry;

/// A subscriber with fewer queued bytes asks the dump for more.
const DEMAND_BYTES: usize = 256 << 10;
/// A subscriber with more queued bytes is detached when the dump has more for it.
const OVERFLOW_BYTES: usize = 4 << 20;
/// Memory overhead of a delivery, in addition to its event or bytes.
const DELIVERY_BYTES: usize = 256;
/// More batches than can be queued before the queue overflows.
const BATCHES_MAX: usize = 2 * OVERFLOW_BYTES / DELIVERY_BYTES;

#[derive(Debug)]
pub(crate) enum Delivery {
    Entry(LogEntry),
    /// Bytes of the dump, as the server sent them.
    Bytes(Vec<u8>),
    /// The bytes so far end with this transaction, which has this commit time in microseconds.
    Ended(Box<TransactionId>, u64),
    /// The subscriber was too slow, and must open a dump of its own. It has completely received these transactions.
    Detached(TransactionSet),
    Failed(Box<Error>),
}

impl Delivery {
    fn weight(&self) -> usize {
        DELIVERY_BYTES
            + match self {
                Self::Entry(LogEntry::Event(event, _) | LogEntry::Reused(_, event)) => event.data().len(),
                Self::Bytes(bytes) => bytes.len(),
                _ => 0,
            }
    }
}

/// Whether a job must learn of every advance of the binary log at once, because the chunks of its copy wait for positions.
#[derive(Clone, Debug, Default)]
pub struct Urgency(Arc<AtomicBool>);

impl Urgency {
    pub(crate) fn set(&self, is_urgent: bool) {
        self.0.store(is_urgent, Ordering::Relaxed);
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
struct Batch {
    deliveries: Vec<Delivery>,
    bytes: usize,
}

#[derive(Debug)]
struct Backlog {
    bytes: AtomicUsize,
    /// Wakes the dump that currently feeds the queue.
    wake: Mutex<Arc<Notify>>,
}

/// Creates a queue that signals `wake` when it has room again, and when its receiver is dropped.
pub(crate) fn queue(wake: Arc<Notify>) -> (DeliverySender, DeliveryReceiver) {
    let (sender, batches) = mpsc::channel(BATCHES_MAX);
    let backlog = Arc::new(Backlog {
        bytes: AtomicUsize::new(0),
        wake: Mutex::new(wake),
    });
    let sender = DeliverySender {
        batches: sender,
        backlog: Arc::clone(&backlog),
        unsent: Batch::default(),
    };
    let receiver = DeliveryReceiver {
        batches,
        backlog,
        current: Vec::new().into_iter(),
    };
    (sender, receiver)
}

#[derive(Debug)]
pub(crate) struct DeliverySender {
    batches: mpsc::Sender<Batch>,
    backlog: Arc<Backlog>,
    unsent: Batch,
}

impl DeliverySender {
    /// Adds to the batch that `send` passes on.
    pub(crate) fn push(&mut self, delivery: Delivery) {
        self.unsent.bytes += delivery.weight();
        self.unsent.deliveries.push(delivery);
    }

    /// Returns false if the subscriber has left.
    pub(crate) fn send(&mut self) -> bool {
        if self.unsent.deliveries.is_empty() {
            return !self.batches.is_closed();
        }
        self.backlog.bytes.fetch_add(self.unsent.bytes, Ordering::AcqRel);
        self.batches.try_send(std::mem::take(&mut self.unsent)).is_ok()
    }

    pub(crate) fn has_room(&self) -> bool {
        self.backlog.bytes.load(Ordering::Acquire) < DEMAND_BYTES
    }

    pub(crate) fn is_overflowing(&self) -> bool {
        !self.unsent.deliveries.is_empty() && self.backlog.bytes.load(Ordering::Acquire) > OVERFLOW_BYTES
    }

    pub(crate) fn set_wake(&self, wake: Arc<Notify>) {
        *self.backlog.wake.lock() = wake;
    }
}

#[derive(Debug)]
pub(crate) struct DeliveryReceiver {
    batches: mpsc::Receiver<Batch>,
    backlog: Arc<Backlog>,
    current: std::vec::IntoIter<Delivery>,
}

impl DeliveryReceiver {
    /// Returns the next delivery; `None` after the last one. Cancel-safe.
    pub(crate) async fn recv(&mut self) -> Option<Delivery> {
        if let Some(delivery) = self.current.next() {
            return Some(delivery);
        }
        let batch = self.batches.recv().await?;
        let before = self.backlog.bytes.fetch_sub(batch.bytes, Ordering::AcqRel);
        if before >= DEMAND_BYTES && before - batch.bytes < DEMAND_BYTES {
            self.backlog.wake.lock().notify_one();
        }
        self.current = batch.deliveries.into_iter();
        self.current.next()
    }
}

impl Drop for DeliveryReceiver {
    fn drop(&mut self) {
        self.batches.close();
        self.backlog.wake.lock().notify_one();
    }
}
