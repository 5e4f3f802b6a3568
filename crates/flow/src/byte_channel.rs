//! A channel bounded by both bytes and item count. It is the only kind of queue on the data path.
//!
//! One such channel connects each pair of stages. An item's bytes stay charged until the consumer drops its `SizedItem`, so items
//! that a stage is still processing count too. An item larger than the bound is admitted only when it is alone. When the last
//! sender is dropped, the consumer drains the channel and then sees its end. Dropping the consumer wakes all senders, and their
//! sends fail.

use std::ops::Deref;
use std::sync::Arc;

use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The consumer has been dropped, and the item is discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the next stage of the pipeline has ended")]
pub struct ChannelClosed;

/// An item with its share of the channel's capacity, which is released on drop.
#[derive(Debug)]
pub struct SizedItem<T> {
    item: T,
    bytes: usize,
    permit: OwnedSemaphorePermit,
}

impl<T> SizedItem<T> {
    /// Returns the item and releases its bytes.
    pub fn into_item(self) -> T {
        self.item
    }

    /// Returns the item, its size as the producer counted it, and a guard that keeps those bytes charged.
    pub fn into_parts(self) -> (T, usize, BytePermit) {
        (self.item, self.bytes, BytePermit { _permit: self.permit })
    }
}

impl<T> Deref for SizedItem<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.item
    }
}

/// Keeps bytes charged to a channel until it is dropped.
#[derive(Debug)]
pub struct BytePermit {
    _permit: OwnedSemaphorePermit,
}

/// The current usage of a channel, including items that the consumer has received but not yet dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Depth {
    /// Bytes charged to the channel. An item that exceeds the channel's capacity is charged as exactly that capacity.
    pub bytes: usize,
    pub items: usize,
}

/// Creates a channel that holds at most `bytes_max` bytes and `items_max` items.
///
/// `bytes_max` is clamped to 1 ..= 4 GiB, and `items_max` to at least 1.
pub fn channel<T>(bytes_max: usize, items_max: usize) -> (ByteSender<T>, ByteReceiver<T>) {
    let bytes_max = u32::try_from(bytes_max.max(1)).unwrap_or(u32::MAX);
    let room = Arc::new(Semaphore::new(bytes_max as usize));
    let (sender, receiver) = mpsc::channel(items_max.max(1));
    let sender = ByteSender {
        sender,
        room: Arc::clone(&room),
        bytes_max,
    };
    (
        sender,
        ByteReceiver {
            receiver,
            peeked: None,
            room,
            bytes_max,
        },
    )
}

/// The sending end of a channel. All clones share the channel's capacity.
#[derive(Debug)]
pub struct ByteSender<T> {
    sender: mpsc::Sender<SizedItem<T>>,
    room: Arc<Semaphore>,
    bytes_max: u32,
}

impl<T> Clone for ByteSender<T> {
    fn clone(&self) -> Self {
        Self {
            sender: self.sender.clone(),
            room: Arc::clone(&self.room),
            bytes_max: self.bytes_max,
        }
    }
}

impl<T> ByteSender<T> {
    /// Waits for capacity, in call order, and then sends `item`. Cancel-safe: on cancellation the item is dropped.
    pub async fn send(&self, item: T, bytes: usize) -> Result<(), ChannelClosed> {
        let weight = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes_max);
        let permit = Arc::clone(&self.room)
            .acquire_many_owned(weight)
            .await
            .map_err(|_| ChannelClosed)?;
        self.sender
            .send(SizedItem { item, bytes, permit })
            .await
            .map_err(|_| ChannelClosed)
    }

    pub fn depth(&self) -> Depth {
        Depth {
            bytes: self.bytes_max as usize - self.room.available_permits(),
            items: self.sender.max_capacity() - self.sender.capacity(),
        }
    }
}

#[derive(Debug)]
pub struct ByteReceiver<T> {
    receiver: mpsc::Receiver<SizedItem<T>>,
    peeked: Option<SizedItem<T>>,
    room: Arc<Semaphore>,
    bytes_max: u32,
}

impl<T> ByteReceiver<T> {
    /// Receives the next item; `None` once all senders are dropped and the channel is empty. Cancel-safe.
    pub async fn recv(&mut self) -> Option<SizedItem<T>> {
        match self.peeked.take() {
            None => self.receiver.recv().await,
            peeked => peeked,
        }
    }

    /// Like `recv`, but leaves the item in the channel.
    pub async fn peek(&mut self) -> Option<&SizedItem<T>> {
        self.peeked = self.recv().await;
        self.peeked.as_ref()
    }

    pub fn try_recv(&mut self) -> Option<SizedItem<T>> {
        self.peeked.take().or_else(|| self.receiver.try_recv().ok())
    }

    /// Like `try_recv`, but leaves the item in the channel unless `is_wanted` accepts it.
    pub fn try_recv_if(&mut self, is_wanted: impl FnOnce(&T) -> bool) -> Option<SizedItem<T>> {
        self.peeked = self.try_recv();
        self.peeked.take_if(|next| is_wanted(&next.item))
    }

    pub fn is_empty(&self) -> bool {
        self.peeked.is_none() && self.receiver.is_empty()
    }

    /// Whether all senders are dropped. Items may still be waiting.
    pub fn is_closed(&self) -> bool {
        self.receiver.is_closed()
    }

    pub fn depth(&self) -> Depth {
        Depth {
            bytes: self.bytes_max as usize - self.room.available_permits(),
            items: self.receiver.len() + usize::from(self.peeked.is_some()),
        }
    }
}

impl<T> Drop for ByteReceiver<T> {
    fn drop(&mut self) {
        self.receiver.close();
        self.room.close();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    const SOON: Duration = Duration::from_millis(50);

    #[tokio::test(start_paused = true)]
    async fn sender_blocks_until_bytes_are_released() {
        let (sender, mut receiver) = channel(100, 10);
        sender.send('a', 60).await.expect("room");
        assert!(timeout(SOON, sender.send('b', 60)).await.is_err());
        let held = receiver.recv().await.expect("an item");
        assert!(timeout(SOON, sender.send('b', 60)).await.is_err(), "taken but still held");
        assert_eq!(sender.depth(), Depth { bytes: 60, items: 0 });
        drop(held);
        sender.send('b', 60).await.expect("room again");
    }

    #[tokio::test]
    async fn peek_leaves_the_item_in_the_channel() {
        let (sender, mut receiver) = channel(100, 10);
        sender.send('a', 1).await.expect("room");
        drop(sender);
        assert!(receiver.peek().await.is_some());
        assert!(!receiver.is_empty());
        assert_eq!(receiver.try_recv().map(SizedItem::into_item), Some('a'));
        assert!(receiver.peek().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn oversized_item_passes_alone() {
        let (sender, mut receiver) = channel(100, 10);
        sender.send('a', 1).await.expect("room");
        assert!(timeout(SOON, sender.send('b', 5000)).await.is_err(), "not beside another");
        assert_eq!(*receiver.recv().await.expect("a"), 'a');
        sender.send('b', 5000).await.expect("alone");
        assert!(timeout(SOON, sender.send('c', 1)).await.is_err(), "nothing beside it");
    }

    #[tokio::test(start_paused = true)]
    async fn item_count_is_bounded() {
        let (sender, _receiver) = channel(100, 2);
        sender.send(1, 0).await.expect("room");
        sender.send(2, 0).await.expect("room");
        assert!(timeout(SOON, sender.send(3, 0)).await.is_err());
    }

    #[tokio::test]
    async fn receiver_drains_after_senders_drop() {
        let (sender, mut receiver) = channel(100, 10);
        sender.send(1, 10).await.expect("room");
        drop(sender);
        assert_eq!(receiver.recv().await.map(SizedItem::into_item), Some(1));
        assert!(receiver.recv().await.is_none());
    }

    #[tokio::test]
    async fn blocked_send_fails_when_receiver_drops() {
        let (sender, receiver) = channel(10, 10);
        sender.send(1, 10).await.expect("room");
        let waiting = tokio::spawn(async move { sender.send(2, 10).await });
        tokio::task::yield_now().await;
        drop(receiver);
        assert_eq!(waiting.await.expect("joined"), Err(ChannelClosed));
    }
}
