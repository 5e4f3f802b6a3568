//! Distributes the transactions of one dump to the subscribers that need them (docs/algorithms/shared-reader.md).
//!
//! A subscriber *joins* a transaction at the first event that concerns it. It then receives the beginning of the transaction, the
//! rows of its own tables, and the end. Transactions that it never joins reach it as one `EmptyRange`. Only the events listed in
//! `audience` are withheld from anyone. `dumps` drives the router; it does no IO.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use peer_replication::stream::{BinlogPosition, TransactionId};
use peer_schema::sql::name::TableName;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::error::Error;
use crate::source::binlog::delivery::{Delivery, DeliverySender, Urgency};
use crate::source::binlog::dump_feed::FeedItem;
use crate::source::binlog::event::{Event, Query, Verb, kind};
use crate::source::binlog::framer::{EmptyRange, Framer, LogEntry};
use crate::source::binlog::origin_mark;
use crate::source::binlog::rows_event::ends_statement;
use crate::source::binlog::scope::Scope;
use crate::source::binlog::table_map::{self, MAPS_MAX, STATEMENT_MAPS_MAX, table_id};

/// Empty ranges are delivered at most once in this time multiplied by the number of subscribers. Their total cost is therefore
/// the same for any number of jobs.
const RANGE_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of entries kept for subscribers that may join later, and of ranges kept for one subscriber.
const HELD_MAX: usize = 16;

/// What a subscriber receives.
#[derive(Clone, Debug)]
pub(crate) enum Interest {
    /// Every entry, without delay.
    Everything,
    /// The transactions that concern a job.
    Tables {
        scope: Arc<Scope>,
        /// Whether the job follows the progress of a reverse job.
        reads_progress: bool,
        urgency: Urgency,
    },
    /// The dump's bytes and the end of each transaction, instead of entries.
    Bytes,
}

impl Interest {
    fn includes(&self, table: &TableName) -> bool {
        match self {
            Self::Everything => true,
            Self::Tables {
                scope, reads_progress, ..
            } => scope.is_affected_by(table) || *reads_progress && is_progress(table),
            Self::Bytes => false,
        }
    }

    fn is_urgent(&self) -> bool {
        match self {
            Self::Tables { urgency, .. } => urgency.is_urgent(),
            Self::Everything | Self::Bytes => true,
        }
    }
}

fn is_progress(table: &TableName) -> bool {
    table.table.as_bytes() == origin_mark::TABLE_NAME
}

#[derive(Debug)]
struct Subscriber {
    interest: Interest,
    queue: DeliverySender,
    has_joined: bool,
    /// The transactions that the subscriber has not joined since its last entry, by server. The newest is last.
    passed: Vec<EmptyRange>,
}

impl Subscriber {
    fn takes_bytes(&self) -> bool {
        matches!(self.interest, Interest::Bytes)
    }

    fn send(&mut self, entry: &LogEntry) {
        if !self.takes_bytes() {
            self.send_passed();
            self.queue.push(Delivery::Entry(entry.clone()));
        }
    }

    fn send_passed(&mut self) {
        for range in self.passed.drain(..) {
            self.queue.push(Delivery::Entry(LogEntry::Empty(Box::new(range))));
        }
    }

    fn pass(&mut self, gtid: &TransactionId, commit_us: u64, end: &BinlogPosition) {
        match self.passed.iter().rposition(|range| range.last.is_followed_by(gtid)) {
            Some(at) => {
                let range = &mut self.passed[at];
                range.last.extend_to(gtid);
                // The file cannot have changed, because every subscriber receives each rotation.
                (range.commit_us, range.end.offset) = (commit_us, end.offset);
                self.passed[at..].rotate_left(1);
            }
            None => {
                if self.passed.len() == HELD_MAX {
                    self.send_passed();
                }
                self.passed.push(EmptyRange {
                    last: gtid.clone(),
                    commit_us,
                    end: end.clone(),
                });
            }
        }
    }
}

/// The subscribers of a table.
#[derive(Debug)]
struct Route {
    map: Event,
    subscribers: Vec<usize>,
    /// Rows of the progress table give the origin of any other rows in their transaction.
    is_progress: bool,
}

#[derive(Clone, Copy)]
enum Audience {
    Everyone,
    /// The subscribers that have joined the transaction.
    Joined,
    /// Like `Joined`, and those that join later.
    Context,
    /// Like `Context`, until the next statement replaces it.
    StatementText,
    /// The subscribers of a table ID.
    Table(u64),
}

#[derive(Debug)]
pub(crate) struct Router {
    framer: Framer,
    /// `None` stands for a subscriber that has left, so that `routes` stays valid.
    subscribers: Vec<Option<Subscriber>>,
    routes: HashMap<u64, Route>,
    /// What a subscriber receives when it joins the open transaction. Empty between transactions.
    held: Vec<LogEntry>,
    statement_text: Option<LogEntry>,
    /// The log file in the last position that was sent to all subscribers.
    file: String,
    /// Whether the server has sent a heartbeat since the last `flush`.
    has_heartbeat: bool,
    flushed_at: Instant,
}

impl Router {
    pub(crate) fn new(framer: Framer, interest: Interest, queue: DeliverySender) -> Self {
        let first = Subscriber {
            interest,
            queue,
            has_joined: false,
            passed: Vec::new(),
        };
        Self {
            framer,
            subscribers: vec![Some(first)],
            routes: HashMap::new(),
            held: Vec::new(),
            statement_text: None,
            file: String::new(),
            has_heartbeat: false,
            flushed_at: Instant::now(),
        }
    }

    fn subscribers(&self) -> impl Iterator<Item = &Subscriber> {
        self.subscribers.iter().flatten()
    }

    pub(crate) fn subscriber_count(&self) -> usize {
        self.subscribers().count()
    }

    /// Whether some subscriber is ready for more. The dump advances at the speed of its fastest subscriber.
    pub(crate) fn has_demand(&self) -> bool {
        self.subscribers().any(|subscriber| subscriber.queue.has_room())
    }

    pub(crate) fn needs_bytes(&self) -> bool {
        self.subscribers().any(Subscriber::takes_bytes)
    }

    pub(crate) fn is_level_with(&self, other: &Self) -> bool {
        self.framer.is_level_with(&other.framer)
    }

    /// Takes over the subscribers of a dump that is level with this one. `wake` is the signal of this router's dump.
    pub(crate) fn absorb(&mut self, other: &mut Self, wake: &Arc<Notify>) {
        for subscriber in other.take_subscribers() {
            subscriber.queue.set_wake(Arc::clone(wake));
            self.subscribers.push(Some(subscriber));
        }
        self.subscribers.retain(Option::is_some);
        self.routes.clear();
    }

    /// Leaves the slots in place, because the dump may route more events before it ends.
    fn take_subscribers(&mut self) -> impl Iterator<Item = Subscriber> {
        self.subscribers.iter_mut().filter_map(Option::take)
    }

    /// Takes bytes of the dump. Call it before `push` with the item that they complete.
    pub(crate) fn push_bytes(&mut self, bytes: &[u8]) {
        for subscriber in self.subscribers.iter_mut().flatten().filter(|one| one.takes_bytes()) {
            subscriber.queue.push(Delivery::Bytes(bytes.to_vec()));
        }
    }

    /// # Errors
    /// The event is damaged, or the dump has ended.
    pub(crate) fn push(&mut self, item: FeedItem) -> Result<(), Error> {
        let Some(entry) = self.framer.push(item)? else { return Ok(()) };
        match &entry {
            LogEntry::Begin(_) => self.begin(entry),
            LogEntry::Event(event, end) if !self.held.is_empty() => {
                let end = *end;
                let may_forget_routes = is_rows(event) && ends_statement(event.data());
                let audience = self.audience(event);
                self.deliver(entry, audience);
                if may_forget_routes && self.routes.len() >= MAPS_MAX {
                    self.routes.clear();
                }
                if let Some((gtid, commit_us)) = self.framer.take_ended() {
                    self.end(&gtid, commit_us, end);
                }
            }
            LogEntry::Position(position) if position.file == self.file => {
                self.has_heartbeat = true;
                let subscribers = self.subscribers.iter_mut().flatten();
                for subscriber in subscribers.filter(|one| one.interest.is_urgent()) {
                    subscriber.send(&entry);
                }
            }
            _ => {
                self.file.clone_from(&self.framer.position().file);
                self.subscribers.iter_mut().flatten().for_each(|one| one.send(&entry));
            }
        }
        Ok(())
    }

    fn begin(&mut self, entry: LogEntry) {
        if self.held.is_empty() {
            self.held.push(entry);
            for at in 0..self.subscribers.len() {
                if matches!(&self.subscribers[at], Some(one) if matches!(one.interest, Interest::Everything)) {
                    self.join(at);
                }
            }
        } else {
            // The previous transaction has not ended. Any of its lost events may concern any subscriber.
            self.deliver(entry, Audience::Everyone);
        }
    }

    /// Decides who needs an event of the open transaction.
    fn audience(&mut self, event: &Event) -> Audience {
        match event.kind() {
            kind::TABLE_MAP => self.map_table(event).map_or(Audience::Everyone, Audience::Table),
            _ if is_rows(event) => table_id(event.data()).map_or(Audience::Everyone, Audience::Table),
            kind::ROWS_QUERY => Audience::StatementText,
            kind::XID => Audience::Joined,
            kind::QUERY => match Query::read(event.data()).map(|query| Verb::of(query.text)) {
                Ok(Verb::Begin) => Audience::Context,
                Ok(Verb::Commit | Verb::Rollback | Verb::Savepoint | Verb::RollbackTo) => Audience::Joined,
                _ => Audience::Everyone,
            },
            _ => Audience::Everyone,
        }
    }

    /// Finds the subscribers of a table map's table, and returns its ID; `None` if the event cannot be read.
    fn map_table(&mut self, map: &Event) -> Option<u64> {
        let id = table_id(map.data()).ok()?;
        if self.routes.get(&id).is_some_and(|route| route.map.data() == map.data()) {
            return Some(id);
        }
        self.routes.remove(&id);
        if self.routes.len() >= STATEMENT_MAPS_MAX {
            self.routes.clear();
        }
        let table = table_map::table_of(map.data())?;
        let is_subscribed = |at: &usize| matches!(&self.subscribers[*at], Some(one) if one.interest.includes(&table));
        let route = Route {
            map: map.clone(),
            subscribers: (0..self.subscribers.len()).filter(is_subscribed).collect(),
            is_progress: is_progress(&table),
        };
        self.routes.insert(id, route);
        Some(id)
    }

    fn deliver(&mut self, entry: LogEntry, audience: Audience) {
        match audience {
            Audience::Table(id) => return self.deliver_rows(entry, id),
            Audience::Context if self.held.len() >= HELD_MAX => return self.deliver(entry, Audience::Everyone),
            Audience::Everyone => (0..self.subscribers.len()).for_each(|at| self.join(at)),
            Audience::Joined | Audience::Context | Audience::StatementText => {}
        }
        for subscriber in self.subscribers.iter_mut().flatten().filter(|one| one.has_joined) {
            subscriber.send(&entry);
        }
        match audience {
            Audience::Context => self.held.push(entry),
            Audience::StatementText => self.statement_text = Some(entry),
            _ => {}
        }
    }

    fn deliver_rows(&mut self, entry: LogEntry, id: u64) {
        let Some(route) = self.routes.get(&id) else {
            return self.deliver(entry, Audience::Everyone);
        };
        for at in &route.subscribers {
            let Some(subscriber) = &mut self.subscribers[*at] else {
                continue;
            };
            join(subscriber, &self.held, self.statement_text.as_ref());
            if !route.is_progress {
                subscriber.send(&entry);
            }
        }
        if route.is_progress {
            self.deliver(entry, Audience::Context);
        }
    }

    fn join(&mut self, at: usize) {
        if let Some(subscriber) = &mut self.subscribers[at] {
            join(subscriber, &self.held, self.statement_text.as_ref());
        }
    }

    fn end(&mut self, gtid: &TransactionId, commit_us: u64, offset: u64) {
        self.held.clear();
        self.statement_text = None;
        let end = BinlogPosition::new(self.file.as_str(), offset);
        for subscriber in self.subscribers.iter_mut().flatten() {
            let has_joined = std::mem::take(&mut subscriber.has_joined);
            if subscriber.takes_bytes() {
                subscriber.queue.push(Delivery::Ended(Box::new(gtid.clone()), commit_us));
            } else if !has_joined {
                subscriber.pass(gtid, commit_us, &end);
            }
        }
    }

    /// Returns when `publish` must be called to deliver the waiting ranges; `None` if there are none.
    pub(crate) fn flush_due_at(&self) -> Option<Instant> {
        let count = u32::try_from(self.subscriber_count()).unwrap_or(u32::MAX);
        let has_ranges = self.subscribers().any(|subscriber| !subscriber.passed.is_empty());
        has_ranges.then(|| self.flushed_at + RANGE_INTERVAL * count)
    }

    /// Tells every subscriber how far the dump has read.
    pub(crate) fn flush(&mut self, now: Instant) {
        self.flushed_at = now;
        let is_idle = std::mem::take(&mut self.has_heartbeat) && self.held.is_empty();
        let position = LogEntry::Position(self.framer.position().clone());
        for subscriber in self.subscribers.iter_mut().flatten() {
            subscriber.send_passed();
            if is_idle {
                subscriber.send(&position);
            }
        }
    }

    /// Hands the routed entries to the subscribers. Removes the subscribers that have left, and detaches those that are too slow.
    pub(crate) fn publish(&mut self, now: Instant) {
        if self.flush_due_at().is_some_and(|due| due <= now) {
            self.flush(now);
        }
        let has_demand = self.has_demand();
        for slot in &mut self.subscribers {
            let Some(subscriber) = slot else { continue };
            let is_overflowing = has_demand && subscriber.queue.is_overflowing();
            if is_overflowing || subscriber.interest.is_urgent() {
                subscriber.send_passed();
            }
            if is_overflowing {
                subscriber.queue.push(Delivery::Detached(self.framer.received().clone()));
            }
            if !subscriber.queue.send() || is_overflowing {
                *slot = None;
            }
        }
    }

    /// Ends all subscriptions with an error, after the entries that precede it.
    pub(crate) fn fail(&mut self, error: &Error) {
        for mut subscriber in self.take_subscribers() {
            subscriber.send_passed();
            subscriber.queue.push(Delivery::Failed(Box::new(error.clone())));
            subscriber.queue.send();
        }
    }
}

fn join(subscriber: &mut Subscriber, held: &[LogEntry], statement_text: Option<&LogEntry>) {
    if !std::mem::replace(&mut subscriber.has_joined, true) {
        held.iter().chain(statement_text).for_each(|entry| subscriber.send(entry));
    }
}

fn is_rows(event: &Event) -> bool {
    matches!(
        event.kind(),
        kind::WRITE_ROWS_V1..=kind::DELETE_ROWS_V1
            | kind::WRITE_ROWS..=kind::DELETE_ROWS
            | kind::PARTIAL_UPDATE_ROWS
            | kind::WRITE_ROWS_COMPRESSED..=kind::DELETE_ROWS_COMPRESSED
    )
}
