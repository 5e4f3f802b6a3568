//! Reads the binlog of a server as a replica does: events in, transactions out.
//!
//! Opens a connection of its own and pulls events; `assembler` makes transactions of them, `mysql::stages::pump` calls `next`. It reads no further than
//! asked, so a slow caller slows the server down. After an error the reader is of no use: a new one begins behind what was applied.

use std::time::Duration;

use mysql_common::packets::{GnoInterval, Sid, Tag};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use crate::core::ids::{ClusterId, JobId};
use crate::core::job::spec::{DatabaseSpec, SinkSpec};
pub use crate::core::scope::wanted::Wanted;
use crate::core::sql::versioned_comment;
use crate::core::stable_hash::{hash64, hex256};
use crate::core::stream::gtid_set::{GtidSet, SourceId};
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::reader_event::ReaderEvent;
use crate::core::stream::schema_change::Ddl;
use crate::mysql::error::Error;
use crate::mysql::server_message;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::assembler::Assembler;
use crate::mysql::source::binlog::client_charset;
use crate::mysql::source::binlog::dump_connection::DumpConnection;
use crate::mysql::source::binlog::dump_feed::Delivered;
use crate::mysql::source::binlog::hidden_writes::HiddenWrites;
use crate::mysql::source::binlog::recording::Replayed;
pub use crate::mysql::source::binlog::scope::Scope;
use crate::mysql::source::binlog::system_zone;
use crate::mysql::source::session;
use crate::mysql::source::session::has_unlogged_cascades;

/// Longest wait for the first event: the server scans a binlog file for the position (0.2 s per 300 MB, measured).
const FIRST_EVENT_LIMIT: Duration = Duration::from_secs(60);
/// Heartbeats that may be missed before the stream counts as dead.
const HEARTBEATS_MISSED_MAX: u32 = 3;
/// Shortest silence after which a stream counts as dead, however frequent its heartbeats are: a server under load is late.
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// How long the server keeps a reader that takes nothing: long enough for a target that is down for a while. A reader that
/// died is evicted by the next one with its id, not by this.
const NET_WRITE_TIMEOUT_S: u32 = 3600;
/// The server ended the dump; the text says why.
pub(in crate::mysql::source) const SERVER_ENDED_DUMP: u16 = 1236;

/// How the reader presents itself to the server, and where it begins.
#[derive(Clone, Debug)]
pub struct ReaderOptions {
    /// As `server_id` makes it: stable, so that a new reader of a job evicts a forgotten one.
    pub server_id: u32,
    /// As `replica_uuid` makes it.
    pub replica_uuid: String,
    /// Transactions that are not to be sent.
    pub from: GtidSet,
    /// How often an idle server says how far its binlog is.
    pub heartbeat: Duration,
}

impl ReaderOptions {
    /// The options of one of a job's readers of a server; `salt` tells several apart.
    pub fn of_job(cluster: &ClusterId, job: &JobId, salt: u64, from: GtidSet, heartbeat: Duration) -> Self {
        Self {
            server_id: server_id(cluster, job, salt),
            replica_uuid: replica_uuid(cluster, job, salt),
            from,
            heartbeat,
        }
    }
}

#[derive(Debug)]
pub struct BinlogReader {
    input: Input,
    /// For sessions beside the dump, which ask the server how it reads a text or a time zone.
    database: DatabaseSpec,
    address: String,
    server_uuid: String,
    assembler: Assembler,
    hidden_writes: HiddenWrites,
    /// A schema change whose time zone only the source can tell: the source is asked before the change is given.
    unzoned: Option<Box<Ddl>>,
    event_limit: Duration,
    has_events: bool,
    /// When the event in hand must be there; set by the first call that waits for it, kept when that call is cancelled.
    deadline: Option<Instant>,
    is_over: bool,
}

#[derive(Debug)]
enum Input {
    Server(Box<DumpConnection>),
    Relay(ReplayedEvents),
}

/// The events of a relay log, up to the connection on which the server goes on.
pub(crate) type ReplayedEvents = mpsc::Receiver<Result<Replayed, Error>>;

impl BinlogReader {
    /// Connects and asks for everything that is not in `from`. What the server says to that comes with the first `next`.
    pub async fn open(database: &DatabaseSpec, options: ReaderOptions, scope: Scope) -> Result<Self, Error> {
        Self::open_with(database, options, scope, None).await
    }

    /// The same, with the events of `replay` first if there is one.
    pub(crate) async fn open_with(
        database: &DatabaseSpec,
        options: ReaderOptions,
        scope: Scope,
        replay: Option<ReplayedEvents>,
    ) -> Result<Self, Error> {
        let mut session = session::connect(database).await?;
        let scope = scope_on_server(&mut session, scope).await?;
        let (address, server_uuid) = (session.address().to_owned(), session.server_uuid().to_owned());
        session.close().await;
        let input = match replay {
            Some(events) => Input::Relay(events),
            None => Input::Server(Box::new(open_dump(database, &options).await?)),
        };
        Ok(Self {
            input,
            database: database.clone(),
            assembler: Assembler::new(address.clone(), scope),
            hidden_writes: HiddenWrites::default(),
            unzoned: None,
            address,
            server_uuid,
            event_limit: (options.heartbeat * HEARTBEATS_MISSED_MAX).max(SILENCE_MIN),
            has_events: false,
            deadline: None,
            is_over: false,
        })
    }

    /// The same reader, which reads no rows of these transactions: they come without changes.
    #[must_use]
    pub fn skipping(mut self, skips: GtidSet) -> Self {
        self.assembler.skip(skips);
        self
    }

    /// The same reader for a stream that begins with a copy, whose chunks show the rows of every XA transaction that was committed up to this
    /// position (docs/algorithms/xa.md#start).
    #[must_use]
    pub fn copied_until(mut self, position: Option<BinlogPosition>) -> Self {
        self.assembler.set_copied_until(position);
        self
    }

    /// The same reader, which also reports what only some sinks need: how far a `reverse_job` has come, or where rows stand in the binlog.
    #[must_use]
    pub fn for_sink(mut self, sink: &SinkSpec) -> Self {
        match sink {
            SinkSpec::Mysql(sink) => self.assembler.read_marks(sink.meta_schema.clone(), sink.reverse_job.clone()),
            SinkSpec::Kafka(sink) => self.assembler.tell_details(sink.records.wants_query()),
        }
        self
    }

    /// The same reader, which takes the origins of transactions from this meta schema.
    #[must_use]
    pub fn with_marks_of(mut self, meta_schema: &str) -> Self {
        self.assembler.read_marks(meta_schema.to_owned(), None);
        self
    }

    /// The same reader for somebody who applies nothing: it leaves out statements, and rows that do not fit the known definitions.
    #[must_use]
    pub fn observing(mut self) -> Self {
        self.assembler.only_observe();
        self
    }

    /// The next piece of the stream. Cancel-safe: a dropped call loses nothing.
    pub async fn next(&mut self) -> Result<ReaderEvent, Error> {
        loop {
            if let Some(event) = self.assembler.next_ready() {
                return Ok(event);
            }
            if let Some(ddl) = self.settle_time_zone().await? {
                return Ok(ReaderEvent::Ddl(ddl));
            }
            self.check_statement().await?;
            let assembled = match self.assembler.unconverted() {
                Some(statement) => match client_charset::in_utf8(&self.database, statement).await {
                    Ok(text) => self.assembler.take_converted(text),
                    Err(error) => Err(error),
                },
                None => match self.receive().await {
                    Ok(Delivered::Event(event)) => self.assembler.take(&event),
                    Ok(Delivered::Inner(event, end)) => self.assembler.take_inner(&event, end),
                    Ok(Delivered::End) => Err(self.lost("the server ended the stream")),
                    Err(error) => Err(error),
                },
            };
            match assembled {
                // A statement with its author is published and never executed, so its time zone does not matter.
                Ok(Some(ReaderEvent::Ddl(ddl))) if ddl.author.is_none() && system_zone::is_needed(&ddl) => {
                    self.unzoned = Some(ddl)
                }
                Ok(Some(event)) => return Ok(event),
                Ok(None) => {}
                Err(error) => {
                    self.is_over = true;
                    return Err(error);
                }
            }
        }
    }

    /// Asks the source about the change in statement format that waits, if there is one.
    async fn check_statement(&mut self) -> Result<(), Error> {
        let Some((tables, position)) = self.assembler.unchecked() else {
            return Ok(());
        };
        let doubt = self
            .hidden_writes
            .check(&self.database, &self.server_uuid, tables, &position)
            .await;
        let checked = doubt.and_then(|doubt| self.assembler.take_checked(doubt));
        self.is_over |= checked.is_err();
        checked.map(drop)
    }

    /// The schema change that waited for its time zone. `None` if none waits.
    async fn settle_time_zone(&mut self) -> Result<Option<Box<Ddl>>, Error> {
        let Some(ddl) = &self.unzoned else { return Ok(None) };
        let table = self.assembler.scope().altered_table(ddl);
        let settled = system_zone::settle(&self.database, ddl, table).await;
        self.is_over = settled.is_err();
        let (settled, ddl) = (settled?, self.unzoned.take());
        Ok(ddl.map(|mut ddl| {
            settled.apply(&mut ddl);
            ddl
        }))
    }

    pub fn server_uuid(&self) -> &str {
        &self.server_uuid
    }

    /// Ends the connection. Errors of that are ignored.
    pub async fn close(self) {
        if let Input::Server(connection) = self.input {
            drop(timeout(Duration::from_secs(1), connection.close()).await);
        }
    }

    async fn receive(&mut self) -> Result<Delivered, Error> {
        if self.is_over {
            return Err(self.lost("it ended before"));
        }
        let connection = loop {
            match &mut self.input {
                Input::Server(connection) => break connection,
                Input::Relay(events) => match events.recv().await.unwrap_or(Ok(Replayed::Event(Delivered::End)))? {
                    Replayed::Event(delivered) => return Ok(delivered),
                    Replayed::Live(connection) => self.input = Input::Server(connection),
                },
            }
        };
        let limit = if self.has_events {
            self.event_limit
        } else {
            FIRST_EVENT_LIMIT
        };
        let received = loop {
            let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + limit);
            let received = timeout_at(deadline, connection.next()).await;
            let heard_until = connection.heard_at() + limit;
            if received.is_ok() || heard_until <= Instant::now() {
                break received;
            }
            // A large event may need longer than any silence: it is still on its way.
            self.deadline = Some(heard_until);
        };
        self.deadline = None;
        self.has_events = true;
        match received {
            Ok(delivered) => delivered.map_err(explain),
            Err(_) => Err(Error::TimedOut {
                address: self.address.clone(),
                operation: "the binlog stream (no event, no heartbeat)",
                limit,
            }),
        }
    }

    fn lost(&self, reason: &str) -> Error {
        Error::Lost {
            address: self.address.clone(),
            reason: format!("binlog stream: {reason}"),
        }
    }
}

/// Returns the scope, knowing how this server spells names and which versioned comments it executes.
async fn scope_on_server(session: &mut Session, scope: Scope) -> Result<Scope, Error> {
    let folding: Option<u32> = session.first("SELECT @@GLOBAL.lower_case_table_names").await?;
    let version: Option<String> = session.first("SELECT VERSION()").await?;
    let version = version.as_deref().and_then(versioned_comment::number).unwrap_or(0);
    let scope = scope.on_server(folding.unwrap_or(0) != 0, version);
    Ok(scope.with_unlogged_cascades(has_unlogged_cascades(session).await?))
}

/// Connects, and asks for everything that is not in `options.from`.
pub(crate) async fn open_dump(database: &DatabaseSpec, options: &ReaderOptions) -> Result<DumpConnection, Error> {
    let opening = async {
        let mut connection = DumpConnection::connect(database).await?;
        connection.execute(&session_variables(options)).await?;
        connection.dump(options.server_id, sids(&options.from)).await?;
        Ok(connection)
    };
    let late = |_| Error::TimedOut {
        address: format!("{}:{}", database.host, database.port),
        operation: "the binlog dump",
        limit: FIRST_EVENT_LIMIT,
    };
    timeout(FIRST_EVENT_LIMIT, opening).await.map_err(late)?.map_err(explain)
}

/// A reader that was evicted by another with its id tries again (docs/algorithms/fenced-commit.md#identity); every other end of a dump needs an operator.
pub(in crate::mysql::source) fn explain(error: Error) -> Error {
    match error {
        Error::Server {
            address,
            code: SERVER_ENDED_DUMP,
            message,
            ..
        } if server_message::is_duplicate_replica(&message) => Error::Lost {
            address,
            reason: message.to_string(),
        },
        other => other,
    }
}

fn session_variables(options: &ReaderOptions) -> String {
    let nanoseconds = options.heartbeat.as_nanos();
    let uuid = &options.replica_uuid;
    // Servers before 8.0.26 know only the second name of each.
    format!(
        "SET @source_heartbeat_period = {nanoseconds}, @master_heartbeat_period = {nanoseconds}, \
         @replica_uuid = '{uuid}', @slave_uuid = '{uuid}', SESSION net_write_timeout = {NET_WRITE_TIMEOUT_S}"
    )
}

/// The set in the driver's form, whose intervals end before their second number.
fn sids(set: &GtidSet) -> Vec<Sid<'static>> {
    let sid = |(source, intervals): (&SourceId, &[(u64, u64)])| {
        let intervals = intervals
            .iter()
            .map(|(first, last)| GnoInterval::new(*first, last + 1))
            .collect();
        let sid = Sid::new(source.uuid).with_intervals(intervals);
        match Tag::new(source.tag.clone()) {
            Ok(tag) if !source.tag.is_empty() => sid.with_tag(tag),
            _ => sid,
        }
    };
    set.sources().map(sid).collect()
}

/// A replica id that belongs to one job of one cluster (docs/algorithms/fenced-commit.md#identity); the salt gives another when somebody else uses it.
pub fn server_id(cluster: &ClusterId, job: &JobId, salt: u64) -> u32 {
    let hash = hash64(&[
        b"server_id",
        cluster.0.as_bytes(),
        job.name.0.as_bytes(),
        &job.incarnation.0.to_be_bytes(),
        &salt.to_be_bytes(),
    ]);
    (1 << 31) | u32::try_from(hash >> 34).expect("30 bits are left")
}

pub fn replica_uuid(cluster: &ClusterId, job: &JobId, salt: u64) -> String {
    let digits = hex256(format!("replica_uuid\n{cluster}\n{}\n{}\n{salt}", job.name, job.incarnation).as_bytes());
    // Version 8, "custom", of RFC 9562: the digits are ours.
    format!(
        "{}-{}-8{}-a{}-{}",
        &digits[..8],
        &digits[8..12],
        &digits[13..16],
        &digits[17..20],
        &digits[20..32]
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ids::{Incarnation, JobName};

    fn ids(name: &str, salt: u64) -> (u32, String) {
        let cluster = ClusterId("c".into());
        let job = JobId {
            name: JobName(name.into()),
            incarnation: Incarnation(1),
        };
        (server_id(&cluster, &job, salt), replica_uuid(&cluster, &job, salt))
    }

    #[test]
    fn the_replica_ids_are_stable_and_belong_to_one_job_and_salt() {
        assert_eq!(ids("a", 0), ids("a", 0));
        assert_ne!(ids("a", 0).0, ids("b", 0).0);
        assert_ne!(ids("a", 0).1, ids("a", 1).1);
        let (id, uuid) = ids("a", 0);
        assert!((1 << 31..(1 << 31) + (1 << 30)).contains(&id), "{id}");
        assert_eq!(uuid.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
    }

    #[test]
    fn a_task_may_read_on_any_thread() {
        fn is_send<T: Send>(_: impl FnOnce(&'static mut BinlogReader) -> T) {}
        is_send(|reader| reader.next());
    }

    #[test]
    fn tags_and_exclusive_ends_reach_the_driver() {
        let set = GtidSet::parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-3:mytag:5").unwrap();
        let text: Vec<_> = sids(&set).iter().map(ToString::to_string).collect();
        assert_eq!(
            text,
            [
                "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-3",
                "3e11fa47-71ca-11e1-9e33-c80aa9429562:mytag:5"
            ]
        );
    }
}
