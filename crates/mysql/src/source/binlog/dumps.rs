//! The binlog dumps that a peer has open on one server with one login (docs/algorithms/shared-reader.md).
//!
//! Every reader begins with a dump of its own. Two dumps merge as soon as they are at the same place, so all readers that are up
//! to date share one. A reader that cannot keep up with the others is detached, and opens another dump. Each dump is a task that
//! ends when it has no subscribers.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use peer_replication::job::database::address;
use peer_replication::stream::TransactionSet;
use peer_schema::stable_hash::uuid_of;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use crate::connector::Database;
use crate::error::Error;
use crate::flavor::Flavor;
use crate::source::binlog::delivery::{self, DeliveryReceiver};
use crate::source::binlog::dump_connection::{DumpConnection, FIRST_EVENT_TIMEOUT, ReaderOptions, explain, open_dump};
use crate::source::binlog::dump_feed::FeedItem;
use crate::source::binlog::event::kind;
use crate::source::binlog::framer::Framer;
use crate::source::binlog::router::{Interest, Router};

/// Heartbeats that may be missed before a dump counts as dead.
const HEARTBEATS_MISSED_MAX: u32 = 3;
/// Minimum silence before a dump counts as dead, whatever the heartbeat interval, because a loaded server can be late.
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// Bytes of events that are routed before they are published. One read may hold far more, if transactions are compressed.
const BURST_BYTES: usize = 128 << 10;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Gives each open dump a replica identity of its own. A server ends a dump when another one presents the same identity. The
/// identities are reused in a fixed order, so that new dumps evict abandoned ones.
#[derive(Clone, Debug)]
pub(crate) struct DumpIdentities {
    first: ReaderOptions,
    slots: Arc<Mutex<Vec<Weak<()>>>>,
}

impl DumpIdentities {
    /// The first dump uses the identity of `first`, and all dumps use its heartbeat interval.
    pub(crate) fn new(first: ReaderOptions) -> Self {
        let slots = Arc::default();
        Self { first, slots }
    }

    /// Returns the options for a dump. Their identity is reserved until the second value is dropped.
    fn reserve(&self, from: TransactionSet) -> (ReaderOptions, Arc<()>) {
        let reservation = Arc::new(());
        let mut slots = self.slots.lock();
        let at = slots.iter().position(|slot| slot.strong_count() == 0);
        let at = at.unwrap_or_else(|| {
            slots.push(Weak::new());
            slots.len() - 1
        });
        slots[at] = Arc::downgrade(&reservation);
        let mut options = ReaderOptions {
            from,
            ..self.first.clone()
        };
        if let Ok(number @ 1..) = u32::try_from(at) {
            options.server_id ^= number;
            options.replica_uuid = uuid_of(format!("{}\n{number}", options.replica_uuid).as_bytes());
        }
        (options, reservation)
    }
}

#[derive(Debug)]
pub(crate) struct Dumps {
    database: Database,
    flavor: Flavor,
    ids: DumpIdentities,
    running: Mutex<Vec<Weak<Dump>>>,
}

#[derive(Debug)]
struct Dump {
    state: Mutex<DumpState>,
    /// Signals a change of the subscribers or their demand.
    wake: Arc<Notify>,
}

#[derive(Debug)]
struct DumpState {
    router: Router,
    /// Whether the dump has consumed no bytes of its next event. A subscriber of the bytes can only be added then.
    is_between_events: bool,
}

impl Dumps {
    pub(crate) fn new(database: Database, flavor: Flavor, ids: DumpIdentities) -> Arc<Self> {
        Arc::new(Self {
            database,
            flavor,
            ids,
            running: Mutex::default(),
        })
    }

    pub(crate) fn database(&self) -> &Database {
        &self.database
    }

    /// Returns a framer for the transactions that are not in `received`.
    pub(crate) fn framer(&self, received: TransactionSet) -> Framer {
        Framer::new(address(&self.database), self.flavor.form_of(&received), received)
    }

    /// Logs in, and requests every transaction that is not in `from`. The server's response arrives through the queue.
    pub(crate) async fn subscribe(self: &Arc<Self>, from: TransactionSet, interest: Interest) -> Result<DeliveryReceiver, Error> {
        let (options, reservation) = self.ids.reserve(from);
        let mut connection = open_dump(&self.database, self.flavor, &options).await?;
        let wake = Arc::new(Notify::new());
        let (sender, receiver) = delivery::queue(Arc::clone(&wake));
        let state = Mutex::new(DumpState {
            router: Router::new(self.framer(options.from), interest, sender),
            is_between_events: true,
        });
        let dump = Arc::new(Dump { state, wake });
        self.running.lock().push(Arc::downgrade(&dump));
        let dumps = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = dumps.read(&dump, &mut connection).await {
                dump.state.lock().router.fail(&explain(error));
            }
            drop(dump);
            drop(timeout(CLOSE_TIMEOUT, connection.close()).await);
            drop(reservation);
        });
        Ok(receiver)
    }

    /// Tells all subscribers how far their dumps have read.
    pub(crate) fn flush(&self) {
        let now = Instant::now();
        for dump in self.dumps_except(None) {
            let router = &mut dump.state.lock().router;
            router.flush(now);
            router.publish(now);
            dump.wake.notify_one();
        }
    }

    fn dumps_except(&self, own: Option<&Dump>) -> Vec<Arc<Dump>> {
        let mut running = self.running.lock();
        running.retain(|dump| dump.strong_count() > 0);
        let is_other = |dump: &&Weak<Dump>| own.is_none_or(|own| !std::ptr::eq(own, dump.as_ptr()));
        running.iter().filter(is_other).filter_map(Weak::upgrade).collect()
    }

    /// Reads on demand until the dump has no subscribers.
    async fn read(&self, dump: &Dump, connection: &mut DumpConnection) -> Result<(), Error> {
        let mut limit = FIRST_EVENT_TIMEOUT;
        let mut waiting_since = Instant::now();
        let mut has_events = false;
        loop {
            let (has_demand, flush_at) = {
                let router = &mut dump.state.lock().router;
                router.publish(Instant::now());
                if router.subscriber_count() == 0 {
                    return Ok(());
                }
                (router.has_demand(), router.flush_due_at())
            };
            let deadline = waiting_since + limit;
            let filling = async {
                if has_events {
                    tokio::task::yield_now().await;
                    return Ok(());
                }
                connection.fill().await
            };
            tokio::select! {
                biased;
                filled = filling, if has_demand => {
                    filled?;
                    has_events = dump.state.lock().route(connection)?;
                    self.merge(dump);
                    limit = (self.ids.first.heartbeat * HEARTBEATS_MISSED_MAX).max(SILENCE_MIN);
                    waiting_since = Instant::now();
                }
                () = dump.wake.notified() => {}
                () = sleep_until(flush_at.unwrap_or(deadline)), if flush_at.is_some() => {}
                () = sleep_until(deadline), if has_demand => {
                    let operation = "no event or heartbeat in the binlog stream";
                    return Err(Error::timed_out(address(&self.database), operation, limit));
                }
            }
            if !has_demand {
                waiting_since = Instant::now();
            }
        }
    }

    /// Merges a dump with another one that is at the same place. The one with more subscribers continues.
    fn merge(&self, dump: &Dump) {
        for other in self.dumps_except(Some(dump)) {
            let mut own = dump.state.lock();
            // A dump that is locked is routing events, or trying the same merge.
            let Some(mut theirs) = other.state.try_lock() else { continue };
            if !(own.is_mergeable() && theirs.is_mergeable() && own.router.is_level_with(&theirs.router)) {
                continue;
            }
            if own.router.subscriber_count() > theirs.router.subscriber_count() {
                own.router.absorb(&mut theirs.router, &dump.wake);
            } else {
                theirs.router.absorb(&mut own.router, &other.wake);
            }
            other.wake.notify_one();
        }
    }
}

impl DumpState {
    /// A dump without subscribers is about to end.
    fn is_mergeable(&self) -> bool {
        self.is_between_events && self.router.subscriber_count() > 0
    }

    /// Routes received events. Returns true if there may be more.
    fn route(&mut self, connection: &mut DumpConnection) -> Result<bool, Error> {
        let mut copy = self.router.needs_bytes().then(Vec::new);
        let mut routed_bytes = 0;
        let has_more = loop {
            let is_at_start = connection.is_between_events();
            let item = connection.step(copy.as_mut())?;
            if let Some(bytes) = copy.as_mut().filter(|bytes| !bytes.is_empty()) {
                // Heartbeats would fill the relay log of an idle source.
                let is_heartbeat = matches!(&item, Some(FeedItem::Event(event)) if event.kind() == kind::HEARTBEAT);
                if !(is_at_start && is_heartbeat) {
                    self.router.push_bytes(bytes);
                }
                bytes.clear();
            }
            let Some(item) = item else { break false };
            if let FeedItem::Event(event) | FeedItem::Inner(event, _) = &item {
                routed_bytes += event.header().event_size() as usize;
            }
            self.router.push(item)?;
            if routed_bytes >= BURST_BYTES {
                break true;
            }
        };
        self.is_between_events = connection.is_between_events();
        Ok(has_more)
    }
}
