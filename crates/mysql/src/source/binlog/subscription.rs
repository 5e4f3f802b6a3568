//! One reader's entries of the binary log, whichever dump they come from (docs/algorithms/shared-reader.md).
//!
//! The entries come from a relay log first, if there is one, and then from `dumps`. When the reader is detached from a dump, the
//! subscription opens another one, and drops the entries of an interrupted transaction that it has already returned.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use peer_replication::job::database::address;
use peer_replication::stream::TransactionSet;
use tokio::sync::mpsc;
use tracing::info;

use crate::connector::Database;
use crate::error::Error;
use crate::source::binlog::delivery::{Delivery, DeliveryReceiver};
use crate::source::binlog::dump_connection::SERVER_ENDED_DUMP;
use crate::source::binlog::dump_feed::FeedItem;
use crate::source::binlog::dumps::Dumps;
use crate::source::binlog::framer::{Framer, LogEntry};
use crate::source::binlog::marks::TransactionHead;
use crate::source::binlog::router::Interest;
use crate::source::session::{self, check_server};

/// The events of a relay log. `FeedItem::End` means that the server has all later transactions.
pub(crate) type ReplayedEvents = mpsc::Receiver<Result<FeedItem, Error>>;

enum Input {
    Relay(ReplayedEvents, Box<Framer>),
    Opening(BoxFuture<'static, Result<DeliveryReceiver, Error>>),
    Dump(DeliveryReceiver),
}

pub(crate) struct Subscription {
    dumps: Arc<Dumps>,
    server_uuid: String,
    interest: Interest,
    input: Input,
    /// Whether the subscription was ever detached.
    was_detached: bool,
    resumption: ResumePoint,
}

impl std::fmt::Debug for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

impl Subscription {
    /// Subscribes to the transactions of the server `server_uuid` that are not in `from`.
    pub(crate) async fn open(
        dumps: Arc<Dumps>,
        server_uuid: String,
        from: TransactionSet,
        interest: Interest,
        replay: Option<ReplayedEvents>,
    ) -> Result<Self, Error> {
        let input = match replay {
            Some(events) => Input::Relay(events, Box::new(dumps.framer(from))),
            None => Input::Dump(dumps.subscribe(from, interest.clone()).await?),
        };
        Ok(Self {
            dumps,
            server_uuid,
            interest,
            input,
            was_detached: false,
            resumption: ResumePoint::default(),
        })
    }

    pub(crate) fn database(&self) -> &Database {
        self.dumps.database()
    }

    pub(crate) fn server_uuid(&self) -> &str {
        &self.server_uuid
    }

    /// Returns the next entry. Cancel-safe. Must not be called again after an error.
    pub(crate) async fn next(&mut self) -> Result<LogEntry, Error> {
        loop {
            let delivery = match &mut self.input {
                Input::Dump(queue) => queue.recv().await,
                Input::Opening(opening) => {
                    self.input = Input::Dump(opening.await?);
                    continue;
                }
                Input::Relay(events, framer) => match events.recv().await.transpose()? {
                    Some(FeedItem::End) => {
                        let received = framer.received().clone();
                        self.reopen(received);
                        continue;
                    }
                    Some(item) => match framer.push(item)? {
                        Some(entry) => return Ok(entry),
                        None => continue,
                    },
                    None => None,
                },
            };
            match delivery {
                Some(Delivery::Entry(entry)) => match self.resumption.is_new(&entry) {
                    Some(true) => return Ok(entry),
                    Some(false) => {}
                    None => return Err(self.lost("the new dump did not continue with the interrupted transaction")),
                },
                Some(Delivery::Detached(received)) => {
                    info!(source = %address(self.dumps.database()), "a job fell behind the shared binlog dump, and opens its own");
                    self.was_detached = true;
                    self.resumption.rewind(&received);
                    self.reopen(received);
                }
                // The log may have been purged meanwhile. The checks of the next stream find out, and may use the relay log.
                Some(Delivery::Failed(error)) if self.was_detached && error.server_code() == Some(SERVER_ENDED_DUMP) => {
                    return Err(self.lost("the server ended the dump"));
                }
                Some(Delivery::Failed(error)) => return Err(*error),
                Some(Delivery::Bytes(_) | Delivery::Ended(..)) | None => return Err(self.lost("the reader has stopped")),
            }
        }
    }

    fn reopen(&mut self, received: TransactionSet) {
        let dumps = Arc::clone(&self.dumps);
        let server_uuid = self.server_uuid.clone();
        let interest = self.interest.clone();
        let opening = async move {
            let session = session::connect(dumps.database()).await?;
            check_server(session.address(), session.server_uuid(), &server_uuid)?;
            session.close().await;
            dumps.subscribe(received, interest).await
        };
        self.input = Input::Opening(opening.boxed());
    }

    fn lost(&self, reason: &str) -> Error {
        Error::lost(address(self.dumps.database()), format!("binlog stream: {reason}"))
    }
}

/// Recognizes the entries that a new dump repeats. The router sends a subscriber the same entries for a transaction every time.
#[derive(Debug, Default)]
pub(super) struct ResumePoint {
    /// The transaction that began last.
    head: Option<Arc<TransactionHead>>,
    /// The number of entries that were returned since it began, including its `Begin`.
    returned: u64,
    /// The number of these entries that the current dump has yet to repeat.
    to_repeat: u64,
}

impl ResumePoint {
    /// Prepares for a dump of the transactions that are not in `received`.
    pub(super) fn rewind(&mut self, received: &TransactionSet) {
        let is_interrupted = self.head.as_ref().is_some_and(|head| !received.contains(&head.gtid));
        self.to_repeat = if is_interrupted { self.returned } else { 0 };
    }

    /// Returns whether the entry has not been seen before; `None` if the dump has delivered a different transaction instead of
    /// the interrupted one.
    pub(super) fn is_new(&mut self, entry: &LogEntry) -> Option<bool> {
        let awaits_begin = self.to_repeat == self.returned;
        match entry {
            LogEntry::Position(_) => return Some(true),
            LogEntry::Begin(head) if self.to_repeat == 0 => (self.head, self.returned) = (Some(Arc::clone(head)), 1),
            _ if self.to_repeat == 0 => self.returned += 1,
            LogEntry::Begin(head) if awaits_begin && self.head.as_ref().is_some_and(|own| own.is_same_as(head)) => {
                self.to_repeat -= 1;
                return Some(false);
            }
            LogEntry::Begin(_) | LogEntry::Empty(_) => return None,
            LogEntry::Event(..) | LogEntry::Reused(..) => {
                // The events before the `Begin` are those with which every dump starts.
                self.to_repeat -= u64::from(!awaits_begin);
                return Some(false);
            }
        }
        Some(true)
    }
}
