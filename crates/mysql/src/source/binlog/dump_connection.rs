//! The connection of a binlog dump, from the login to its events. The driver's own stream is not used, because it inflates a compressed
//! transaction as a whole in memory.
//!
//! It is opened after a `Session` of the same user has connected successfully. It implements only what a dump needs:
//! statements without a result set, and events. `next` is cancel-safe.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::source::binlog::dump_feed::FeedError;
use mysql_common::constants::CapabilityFlags;
use mysql_common::packets::binlog_request::BinlogRequest;
use mysql_common::packets::{ComRegisterSlave, GnoInterval, Sid, Tag};
use peer_replication::ids::{ClusterId, JobId};
use peer_replication::stream::{DumpStart, FIRST_EVENT, PositionForm, SourceId, TransactionSet};
use peer_schema::stable_hash::{hash64, uuid_of};
use tokio::time::timeout;

use crate::connector::Database;
use crate::error::server_message;
use crate::error::{Error, REGISTER};
use crate::flavor::Flavor;
use crate::protocol::login::{ClientOptions, PendingLogin, serialized};
use crate::protocol::packet_socket::PacketSocket;
use crate::source::binlog::dump_feed::{DumpFeed, FeedItem};
use crate::source::binlog::marks::TransactionMarks;
use crate::source::binlog::{listing, positions};
use crate::source::session;

/// The largest packet MySQL can send.
const PACKET_BYTES_MAX: u32 = 1 << 30;
/// Number of bytes read from the socket at once.
const READ_BYTES: usize = 64 << 10;
const QUERY: u8 = 3;
/// Longest wait for the first event: the server scans a binlog file for the position (0.2 s per 300 MB, measured).
pub(super) const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the server waits for a stalled reader, in seconds. It is long enough for a scan, or an outage of the target. A
/// dead reader is evicted by the next reader with the same ID, not by this timeout.
const NET_WRITE_TIMEOUT_S: u32 = 24 * 3600;
/// Error code when the server ends a dump. The message gives the reason.
pub(crate) const SERVER_ENDED_DUMP: u16 = 1236;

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

pub(crate) struct DumpConnection {
    packets: PacketSocket,
    feed: DumpFeed,
}

impl std::fmt::Debug for DumpConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DumpConnection")
            .field("address", &self.packets.address())
            .finish_non_exhaustive()
    }
}

impl DumpConnection {
    pub(crate) async fn connect(spec: &Database) -> Result<Self, Error> {
        let terms = ClientOptions {
            capabilities: CapabilityFlags::CLIENT_PROTOCOL_41
                | CapabilityFlags::CLIENT_SECURE_CONNECTION
                | CapabilityFlags::CLIENT_LONG_PASSWORD
                | CapabilityFlags::CLIENT_TRANSACTIONS
                | CapabilityFlags::CLIENT_PLUGIN_AUTH,
            packet_bytes_max: PACKET_BYTES_MAX,
        };
        let credentials = spec.credentials()?;
        let server = PendingLogin::connect(spec, credentials.socket()).await?;
        let entered = server.log_in(&credentials, spec.connector().tls_offers(), terms).await?;
        Ok(Self {
            packets: entered.packets,
            feed: DumpFeed::new(),
        })
    }

    pub(crate) async fn execute(&mut self, sql: &str) -> Result<(), Error> {
        self.packets.command(&[&[QUERY], sql.as_bytes()].concat()).await?;
        self.ok("a statement").await
    }

    /// Requests the binary log from `start` on, as the replica `server_id`. The server's response arrives through `next`.
    pub(crate) async fn dump(&mut self, flavor: Flavor, server_id: u32, start: &DumpStart) -> Result<(), Error> {
        self.execute(flavor.dump_preamble()).await?;
        let request = BinlogRequest::new(server_id);
        let request = match start {
            DumpStart::Gtids(received) => request.with_use_gtid(true).with_sids(sids(received)),
            DumpStart::File(place) => request.with_filename(place.file.as_bytes()).with_pos(place.offset),
            DumpStart::Domains(domains) => {
                let state = domains
                    .iter()
                    .map(|(domain, (server_id, number))| format!("{domain}-{server_id}-{number}"));
                self.execute(&format!(
                    "SET @slave_connect_state = '{}'",
                    state.collect::<Vec<_>>().join(",")
                ))
                .await?;
                request.with_pos(FIRST_EVENT)
            }
        };
        self.packets.command(&serialized(&ComRegisterSlave::new(server_id))).await?;
        self.ok(REGISTER).await?;
        self.packets.command(&serialized(&request.as_cmd())).await
    }

    /// The next event. Cancel-safe: a dropped call loses nothing.
    pub(crate) async fn next(&mut self) -> Result<FeedItem, Error> {
        loop {
            if let Some(item) = self.step(None)? {
                return Ok(item);
            }
            self.fill().await?;
        }
    }

    /// Returns the next event that has been received, and appends the bytes that were consumed to `copy`.
    pub(crate) fn step(&mut self, copy: Option<&mut Vec<u8>>) -> Result<Option<FeedItem>, Error> {
        // The driver's parser panics on some damaged events; that must not end the task.
        let step = catch_unwind(AssertUnwindSafe(|| self.feed.step_copying(copy)));
        let step = step.map_err(|_panic| self.packets.lost("the driver could not read an event"))?;
        step.map_err(|error| match error {
            FeedError::Server(refusal) => self.packets.explain("the binlog dump", refusal),
            FeedError::Damaged(damage) => self.packets.lost(&damage.to_string()),
        })
    }

    /// Waits for more bytes. Cancel-safe.
    pub(crate) async fn fill(&mut self) -> Result<(), Error> {
        let buffer = self.feed.buffer();
        buffer.reserve(READ_BYTES);
        if self.packets.read_into(buffer).await? == 0 {
            return Err(self.packets.lost("the server closed the connection"));
        }
        Ok(())
    }

    pub(crate) fn is_between_events(&self) -> bool {
        self.feed.is_between_events()
    }

    /// Closes the connection, ignoring errors.
    pub(crate) async fn close(self) {
        self.packets.close().await;
    }

    async fn ok(&mut self, operation: &'static str) -> Result<(), Error> {
        match self.packets.read_response(operation).await?.first() {
            Some(0) => Ok(()),
            _ => Err(self.packets.lost(&format!("an unexpected response to {operation}"))),
        }
    }
}

/// Connects, and asks for everything that is not in `options.from`.
pub(crate) async fn open_dump(database: &Database, flavor: Flavor, options: &ReaderOptions) -> Result<DumpConnection, Error> {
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
    database: &Database,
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
/// (docs/algorithms/shared-reader.md#identity); any other cause needs an operator.
pub(crate) fn explain(error: Error) -> Error {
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

/// Returns a replica ID that is specific to one job of one cluster. A different salt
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

/// Converts the set to the driver's form, in which the end of an interval is exclusive.
fn sids(set: &TransactionSet) -> Vec<Sid<'static>> {
    let sid = |(source, intervals): (&SourceId, &[(u64, u64)])| {
        let SourceId::Server { uuid, tag } = source else { return None };
        let intervals = intervals.iter().map(|(first, last)| GnoInterval::new(*first, last + 1));
        let sid = Sid::new(*uuid).with_intervals(intervals.collect());
        Some(match Tag::new(tag.clone()) {
            Ok(valid) if !tag.is_empty() => sid.with_tag(valid),
            _ => sid,
        })
    };
    set.sources().filter_map(sid).collect()
}

#[cfg(test)]
mod tests {
    use peer_replication::ids::{Incarnation, JobName};

    use super::*;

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
    fn converts_tags_and_intervals_for_driver() {
        let set = TransactionSet::parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-3:mytag:5").unwrap();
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
