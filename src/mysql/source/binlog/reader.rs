//! Reads the binlog of a server as a replica does: events in, transactions out.
//!
//! It opens its own connection and pulls events, which `assembler` turns into transactions; `mysql::stages::pump` calls `next`.
//! It reads only on demand, so a slow caller throttles the dump. After an error the reader is unusable, and a new one starts
//! after the last applied transaction.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use crate::core::ids::{ClusterId, JobId};
use crate::core::job::spec::{DatabaseSpec, SinkSpec};
pub use crate::core::scope::selector::TableSelector;
use crate::core::stable_hash::{hash64, uuid_of};
use crate::core::stream::position::{BinlogPosition, DumpStart};
use crate::core::stream::reader_event::ReaderEvent;
use crate::core::stream::transaction_set::{PositionForm, TransactionSet};
use crate::mysql::error::Error;
use crate::mysql::flavor::Flavor;
use crate::mysql::schema::cascades::has_unlogged_cascades;
use crate::mysql::server_message;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::assembler::Assembler;
use crate::mysql::source::binlog::dump_connection::DumpConnection;
use crate::mysql::source::binlog::dump_feed::FeedItem;
use crate::mysql::source::binlog::hidden_writes::HiddenWrites;
use crate::mysql::source::binlog::marks::TransactionMarks;
use crate::mysql::source::binlog::recording::Replayed;
pub use crate::mysql::source::binlog::scope::Scope;
use crate::mysql::source::binlog::{client_charset, listing, positions};
use crate::mysql::source::session;

/// Longest wait for the first event: the server scans a binlog file for the position (0.2 s per 300 MB, measured).
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Heartbeats that may be missed before the stream counts as dead.
const HEARTBEATS_MISSED_MAX: u32 = 3;
/// Minimum silence before a stream counts as dead, whatever the heartbeat interval, because a loaded server can be late.
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// How long the server waits for a stalled reader, in seconds. It is long enough for a scan, or an outage of the target. A
/// dead reader is evicted by the next reader with the same ID, not by this timeout.
const NET_WRITE_TIMEOUT_S: u32 = 24 * 3600;
/// Error code when the server ends a dump. The message gives the reason.
pub(in crate::mysql::source) const SERVER_ENDED_DUMP: u16 = 1236;

/// The replica identity that the reader presents to the server, and the position at which it starts.
#[derive(Clone, Debug)]
pub struct ReaderOptions {
    /// Computed by `server_id`. It is stable, so that a job's new reader evicts an abandoned one.
    pub server_id: u32,
    /// The UUID that the function `replica_uuid` returns.
    pub replica_uuid: String,
    /// Transactions that are not to be sent.
    pub from: TransactionSet,
    /// How often an idle server reports its binlog position.
    pub heartbeat: Duration,
}

impl ReaderOptions {
    /// Returns the options for one of a job's readers; `salt` distinguishes several readers of the same server.
    pub fn for_job(cluster: &ClusterId, job: &JobId, salt: u64, from: TransactionSet, heartbeat: Duration) -> Self {
        Self {
            server_id: server_id(cluster, job, salt),
            replica_uuid: replica_uuid(cluster, job, salt),
            from,
            heartbeat,
        }
    }

    /// Returns the `TransactionMarks` for the dump that `open_dump` requests.
    pub(crate) fn marks(&self, flavor: Flavor) -> TransactionMarks {
        TransactionMarks::new(flavor.form_of(&self.from), self.from.clone())
    }
}

#[derive(Debug)]
pub struct BinlogReader {
    input: Input,
    /// Connection settings for additional sessions, which ask the server to convert text or resolve a time zone.
    database: DatabaseSpec,
    address: String,
    server_uuid: String,
    assembler: Assembler,
    hidden_writes: HiddenWrites,
    event_limit: Duration,
    has_events: bool,
    /// Deadline for the next event. It is set by the first call that has to wait, and stays set if that call is cancelled.
    deadline: Option<Instant>,
    is_over: bool,
}

#[derive(Debug)]
enum Input {
    Server(Box<DumpConnection>),
    Relay(ReplayedEvents),
}

/// The events of a relay log, followed by the connection on which the server continues.
pub(crate) type ReplayedEvents = mpsc::Receiver<Result<Replayed, Error>>;

impl BinlogReader {
    /// Connects and requests every transaction that is not in `from`. The server's response arrives with the first `next`.
    pub async fn open(database: &DatabaseSpec, options: ReaderOptions, scope: Scope) -> Result<Self, Error> {
        Self::open_with(database, options, scope, None).await
    }

    /// Like `open`, but first delivers the events of `replay`, if given.
    pub(crate) async fn open_with(
        database: &DatabaseSpec,
        options: ReaderOptions,
        scope: Scope,
        replay: Option<ReplayedEvents>,
    ) -> Result<Self, Error> {
        let mut session = session::connect(database).await?;
        let scope = scope_on_server(&mut session, scope).await?;
        let address = session.address().to_owned();
        let server_uuid = session.server_uuid().to_owned();
        let flavor = session.flavor();
        session.close().await;
        let input = match replay {
            Some(events) => Input::Relay(events),
            None => Input::Server(Box::new(open_dump(database, flavor, &options).await?)),
        };
        Ok(Self {
            input,
            database: database.clone(),
            assembler: Assembler::new(address.clone(), scope).with_marks(options.marks(flavor)),
            hidden_writes: HiddenWrites::default(),
            address,
            server_uuid,
            event_limit: (options.heartbeat * HEARTBEATS_MISSED_MAX).max(SILENCE_MIN),
            has_events: false,
            deadline: None,
            is_over: false,
        })
    }

    /// Makes the reader emit these transactions without their changes.
    #[must_use]
    pub fn skipping(mut self, skips: TransactionSet) -> Self {
        self.assembler.skip(skips);
        self
    }

    /// Configures the reader for a stream that begins with a copy. The copy includes the rows of every XA transaction that was
    /// committed up to `position` (docs/algorithms/xa.md#start).
    #[must_use]
    pub fn copied_until(mut self, position: Option<BinlogPosition>) -> Self {
        self.assembler.set_copied_until(position);
        self
    }

    /// Makes the reader also report what only some sinks need: the progress of a `reverse_job`, or the binlog positions of rows.
    #[must_use]
    pub fn for_sink(mut self, sink: &SinkSpec) -> Self {
        match sink {
            SinkSpec::Mysql(sink) => self.assembler.read_marks(sink.meta_schema.clone(), sink.reverse_job.clone()),
            SinkSpec::Kafka(sink) => self.assembler.enable_details(sink.records.wants_query()),
        }
        self
    }

    /// Makes the reader take the origins of transactions from this meta schema.
    #[must_use]
    pub fn with_origin_schema(mut self, meta_schema: &str) -> Self {
        self.assembler.read_marks(meta_schema.to_owned(), None);
        self
    }

    /// Configures the reader for a caller that applies nothing: it skips statements, and rows that do not match the known
    /// definitions.
    #[must_use]
    pub fn observing(mut self) -> Self {
        self.assembler.set_observe_only();
        self
    }

    /// The next piece of the stream. Cancel-safe: a dropped call loses nothing.
    pub async fn next(&mut self) -> Result<ReaderEvent, Error> {
        loop {
            if let Some(event) = self.assembler.next_ready() {
                return Ok(event);
            }
            self.check_statement().await?;
            let assembled = match self.assembler.unconverted() {
                Some(statement) => match Box::pin(client_charset::convert_to_utf8(&self.database, statement)).await {
                    Ok(text) => self.assembler.resume_converted(text),
                    Err(error) => Err(error),
                },
                None => match self.receive().await {
                    Ok(FeedItem::Event(event)) => self.assembler.push(&event),
                    Ok(FeedItem::Inner(event, end)) => self.assembler.push_inner(&event, end),
                    Ok(FeedItem::End) => Err(self.lost("the server ended the stream")),
                    Err(error) => Err(error),
                },
            };
            match assembled {
                Ok(Some(event)) => return Ok(event),
                Ok(None) => {}
                Err(error) => {
                    self.is_over = true;
                    return Err(error);
                }
            }
        }
    }

    /// Checks the pending statement-format change, if any, on the source.
    async fn check_statement(&mut self) -> Result<(), Error> {
        let Some((tables, position)) = self.assembler.unchecked() else {
            return Ok(());
        };
        let doubt = Box::pin(self.hidden_writes.check(&self.database, &self.server_uuid, tables, &position)).await;
        let checked = doubt.and_then(|doubt| self.assembler.resume_checked(doubt));
        self.is_over |= checked.is_err();
        checked.map(drop)
    }

    pub fn server_uuid(&self) -> &str {
        &self.server_uuid
    }

    /// Closes the connection, ignoring errors.
    pub async fn close(self) {
        if let Input::Server(connection) = self.input {
            drop(timeout(Duration::from_secs(1), connection.close()).await);
        }
    }

    async fn receive(&mut self) -> Result<FeedItem, Error> {
        if self.is_over {
            return Err(self.lost("the stream has already ended"));
        }
        let connection = loop {
            match &mut self.input {
                Input::Server(connection) => break connection,
                Input::Relay(events) => match events.recv().await.unwrap_or(Ok(Replayed::Event(FeedItem::End)))? {
                    Replayed::Event(delivered) => return Ok(delivered),
                    Replayed::Live(connection) => self.input = Input::Server(connection),
                },
            }
        };
        let limit = if self.has_events {
            self.event_limit
        } else {
            FIRST_EVENT_TIMEOUT
        };
        let received = loop {
            let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + limit);
            let received = timeout_at(deadline, connection.next()).await;
            let heard_until = connection.last_received_at() + limit;
            if received.is_ok() || heard_until <= Instant::now() {
                break received;
            }
            // Bytes are still arriving: a large event may take longer than the silence limit.
            self.deadline = Some(heard_until);
        };
        self.deadline = None;
        self.has_events = true;
        match received {
            Ok(delivered) => delivered.map_err(explain),
            Err(_) => Err(Error::timed_out(
                &self.address,
                "no event or heartbeat in the binlog stream",
                limit,
            )),
        }
    }

    fn lost(&self, reason: &str) -> Error {
        Error::lost(&self.address, format!("binlog stream: {reason}"))
    }
}

/// Configures the scope with this server's name case rules and the versioned comments that it executes.
async fn scope_on_server(session: &mut Session, scope: Scope) -> Result<Scope, Error> {
    session.detect_hosting().await?;
    let sql = "SELECT @@GLOBAL.lower_case_table_names <> 0, @@GLOBAL.explicit_defaults_for_timestamp";
    let (is_folding, has_explicit_timestamps) = session.first(sql).await?.unwrap_or_default();
    let scope = scope.on_server(session.flavor(), is_folding, has_explicit_timestamps);
    Ok(scope.with_unlogged_cascades(has_unlogged_cascades(session).await?))
}

/// Connects, and asks for everything that is not in `options.from`.
pub(crate) async fn open_dump(database: &DatabaseSpec, flavor: Flavor, options: &ReaderOptions) -> Result<DumpConnection, Error> {
    let mut start = DumpStart::of(&options.from, flavor.form_of(&options.from));
    if matches!(start, DumpStart::Domains(_)) {
        let mut session = session::connect(database).await?;
        let missing = positions::executed(&mut session, PositionForm::Domains)
            .await?
            .subtract(&options.from);
        if !start.precedes(&missing) {
            start = DumpStart::File(listing::last_file_within(&mut session, &options.from).await?);
        }
        session.close().await;
    }
    open_dump_at(database, flavor, options, &start).await
}

/// Like `open_dump`, but with an explicit start.
pub(crate) async fn open_dump_at(
    database: &DatabaseSpec,
    flavor: Flavor,
    options: &ReaderOptions,
    start: &DumpStart,
) -> Result<DumpConnection, Error> {
    let opening = async {
        let mut connection = DumpConnection::connect(database).await?;
        connection.execute(&session_variables(options)).await?;
        connection.dump(flavor, options.server_id, start).await?;
        Ok(connection)
    };
    let late = |_| {
        Error::timed_out(
            format!("{}:{}", database.host, database.port),
            "the binlog dump",
            FIRST_EVENT_TIMEOUT,
        )
    };
    timeout(FIRST_EVENT_TIMEOUT, opening).await.map_err(late)?.map_err(explain)
}

/// Classifies the error that ended a dump. A reader that was evicted by another with the same ID retries
/// (docs/algorithms/fenced-commit.md#identity); any other cause needs an operator.
pub(in crate::mysql::source) fn explain(error: Error) -> Error {
    match error {
        Error::Server {
            address,
            code: SERVER_ENDED_DUMP,
            message,
            ..
        } if server_message::is_duplicate_replica(&message) => Error::lost(address, message),
        other => other,
    }
}

fn session_variables(options: &ReaderOptions) -> String {
    let nanoseconds = options.heartbeat.as_nanos();
    let uuid = &options.replica_uuid;
    // Set each variable under both names, because servers before 8.0.26 know only the `master` and `slave` names.
    format!(
        "SET @source_heartbeat_period = {nanoseconds}, @master_heartbeat_period = {nanoseconds}, \
         @replica_uuid = '{uuid}', @slave_uuid = '{uuid}', SESSION net_write_timeout = {NET_WRITE_TIMEOUT_S}"
    )
}

/// Returns a replica ID that is specific to one job of one cluster (docs/algorithms/fenced-commit.md#identity). A different salt
/// yields a different ID in case of a collision.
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
    uuid_of(format!("replica_uuid\n{cluster}\n{}\n{}\n{salt}", job.name, job.incarnation).as_bytes())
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
    fn replica_ids_are_stable_per_job_and_salt() {
        assert_eq!(ids("a", 0), ids("a", 0));
        assert_ne!(ids("a", 0).0, ids("b", 0).0);
        assert_ne!(ids("a", 0).1, ids("a", 1).1);
        let (id, uuid) = ids("a", 0);
        assert!((1 << 31..(1 << 31) + (1 << 30)).contains(&id), "{id}");
        assert_eq!(uuid.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
    }

    #[test]
    fn reader_is_send() {
        fn is_send<T: Send>(_: impl FnOnce(&'static mut BinlogReader) -> T) {}
        is_send(|reader| reader.next());
    }
}
