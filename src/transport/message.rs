//! Control messages between peers: the handshake of a stream, and everything that streams carry except batches.
//!
//! Used by `transport` (hello), `gossip` (gossip, table sync), the tasks (subscription) and `actors::requests`. Each type has its
//! own frame kind, so that an unexpected message can be identified. Every enum here is append-only, because a variant's position
//! is its number on the wire. Structs change only with [`WIRE_VERSION`]; types that must evolve freely are
//! sent as [`Json`]. Batches of changes are in `peer_replication::wire::batch`.
//!
//! [`WIRE_VERSION`]: peer_replication::wire::WIRE_VERSION

use bincode::{Decode, Encode};
use bytes::Bytes;
use peer_cluster::access::{AuditRecord, AuditSeen, RevocationList, TokenTable};
use peer_cluster::alert::PeerHealth;
use peer_cluster::election::{PaxosAcceptor, Proposal};
use peer_cluster::health::table_list::{TableList, TableQuery};
use peer_cluster::job_log::LogExcerpt;
use peer_cluster::job_table::TaskReport;
use peer_replication::apply::TargetInspection;
use peer_replication::check::{CheckReport, CheckRequest, TablesPlan};
use peer_replication::cutover::{ServerCommand, ServerReply};
use peer_replication::diagnostic::{Diagnostic, Disposition};
use peer_replication::ids::{Epoch, Incarnation, JobName, NodeId, SourceEpoch};
use peer_replication::job::{ErrorReport, JobSpec, PreparedWait};
use peer_replication::scope::JobScope;
use peer_replication::secret::LoginSecret;
use peer_replication::stream::{Progress, Resumption};
use peer_replication::verify::DigestedTable;
use peer_replication::verify::{RowsRequest, RowsResponse, VerifyReport, VerifyRequest};
use peer_replication::wire::{DATA, Frame, Json, WireError, body_bytes_max, codec};

/// A message type with its own frame kind. If the kind has the [`DATA`] bit set, the message may be as long as a data frame.
pub trait Message: Encode + Decode<()> + Send + Sync {
    /// The frame kind, which must never be reused for another message type.
    const KIND: u8;
    const NAME: &'static str;

    fn to_frame(&self) -> Frame {
        Frame {
            kind: Self::KIND,
            body: Bytes::from(codec::encode(self)),
        }
    }

    /// Reads the message from its frame.
    ///
    /// # Errors
    /// [`WireError::Kind`] if the frame has a different kind, or a decoding error.
    fn from_frame(frame: &Frame) -> Result<Self, WireError> {
        if frame.kind != Self::KIND {
            return Err(WireError::Kind {
                found: frame.kind,
                expected: Self::KIND,
                name: Self::NAME,
            });
        }
        codec::decode(&frame.body, body_bytes_max(Self::KIND))
    }
}

macro_rules! messages {
    ($($name:ident = $kind:expr),* $(,)?) => {$(
        impl Message for $name {
            const KIND: u8 = $kind;
            const NAME: &'static str = stringify!($name);
        }
    )*};
}

// The kind `DATA` alone identifies a batch. Messages with the `DATA` bit may be large: a subscription carries all its table
// definitions, and a report or a table sync carries many records.
messages! {
    Hello = 1,
    HelloResponse = 2,
    SinkToSource = 3,
    Request = 4,
    Response = 5,
    GossipPacket = 6,
    Subscribe = DATA | 1,
    SourceToSink = DATA | 2,
    TableSync = DATA | 3,
}

/// First frame of every stream, from the side that opened it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Hello {
    /// The sender's `WIRE_VERSION`. It is the first field, so that every version can read it.
    pub wire_version: u32,
    pub cluster_name: String,
    /// The sender; must be the id in its certificate.
    pub node_id: NodeId,
    pub kind: StreamKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum StreamKind {
    /// [`GossipPacket`] in both directions.
    Gossip,
    /// [`TableSync`] in both directions.
    TableSync,
    /// The sink sends [`Subscribe`] and then [`SinkToSource`] messages. The source sends [`SourceToSink`] messages and batches.
    Subscribe,
    /// Alternating [`Request`] and [`Response`] messages.
    Control,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum HelloResponse {
    Accepted,
    /// The stream is refused, and ends after this message.
    Refused {
        /// The error code of the refusal, as `PEERnnnn`.
        code: String,
        text: String,
    },
}

/// A sink task's request for a job's changes, sent to the peer that is to run the source task.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Subscribe {
    pub job: JobName,
    pub incarnation: Incarnation,
    /// The fence epoch of the sink.
    pub epoch: Epoch,
    /// Sequence number of this source task among those that the sink has started.
    pub src_epoch: SourceEpoch,
    pub sink: NodeId,
    /// The job's spec, which defines what the source sends.
    pub spec: Json<JobSpec>,
    /// The progress on the target, from which the stream starts.
    pub progress: Json<Progress>,
    /// Bytes of batches that may be in flight before the first [`SinkToSource::Credit`].
    pub window_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SinkToSource {
    /// Allows the source to send more bytes of batches.
    Credit {
        /// Bytes to add to the remaining credit.
        bytes: u64,
    },
    /// The position that is committed on the target.
    Durable {
        /// Executed GTIDs, as canonical text.
        executed: String,
        /// Number of the last committed group.
        seq: u64,
    },
    /// The job's rate changed.
    Rate {
        /// Bytes per second; 0: unlimited.
        bytes_per_s: u64,
    },
    /// Pauses or resumes the opening of new chunks. Sent only when this state changes.
    HoldCopy {
        /// True to pause. Every stream starts with the copy not paused.
        is_held: bool,
    },
    /// These tables need only the key and the changed columns. All other tables need full images.
    MinimalImages { tables: Vec<u32> },
    /// The job's table selection has changed to this scope.
    Scope(Json<JobScope>),
    /// The schema change that halted the stream is committed.
    Resume(Json<Resumption>),
    /// A `ResyncAnswer`.
    Compared { chunk: u64, marked: Vec<u8> },
}

/// A message from the source to the sink, sent between batches.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SourceToSink {
    /// The source task runs; batches follow.
    Accepted {
        /// The server that the source task reads, if it has already answered.
        source_uuid: Option<String>,
    },
    /// The source's current position. Sent every second, ahead of queued batches.
    Heartbeat {
        /// The source's executed GTIDs, excluding pending prepared transactions, as canonical text.
        executed: String,
        /// The source server's clock, microseconds since 1970.
        source_now_us: u64,
        /// Why the job must not be reported as up to date, even if it has applied all of `executed`.
        doubt: Option<Json<Diagnostic>>,
    },
    /// The source task ended; nothing follows.
    Failed {
        report: Json<ErrorReport>,
        /// How the task must react. Takes precedence over the disposition in the report.
        disposition: Disposition,
    },
    /// The prepared XA transactions that are waiting for their commit. `None` if there are none. Sent only when they change.
    Prepared(Json<Option<PreparedWait>>),
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Request {
    Ping,
    /// Returns the receiving peer's report on a job.
    Status {
        job: JobName,
    },
    Version,
    /// Checks from the receiving peer whether a job without progress can start on its source. Read-only.
    ExamineSource(Json<JobSpec>),
    /// If `is_draining`, the receiving peer hands over all its tasks and accepts no new ones. Otherwise it accepts tasks again.
    Drain {
        is_draining: bool,
    },
    /// Asks the receiving peer to shut down gracefully.
    Leave {
        /// If true, the tasks wait for the peer to restart. Otherwise, the peer hands them over first.
        is_restart: bool,
    },
    /// Lists the tables that a job selects on its source, as the receiving peer sees them. Read-only.
    PlanTables(Json<JobSpec>),
    /// Runs one part of `peer check` on the receiving peer. Read-only.
    Check(Json<CheckRequest>),
    /// Reads a job's state from its target, through the receiving peer. Read-only.
    InspectTarget {
        job: JobName,
    },
    /// Computes the digests of these rows on the job's source. Read-only.
    DigestRows {
        job: JobName,
        /// The server that the job's stream reads.
        server: (String, u16),
        /// The table's definition, including its mapping to the target.
        table: Json<DigestedTable>,
        rows: Json<RowsRequest>,
    },
    /// Compares both sides of a job whose sink runs on the receiving peer, or returns the result of the last comparison.
    Verify {
        job: JobName,
        /// What to compare; `None` only fetches the last result.
        order: Json<Option<VerifyRequest>>,
    },
    /// Merges these tokens, and returns the receiving peer's tokens and new audit entries.
    ShareAccess {
        /// The requesting peer's tokens.
        tokens: Json<TokenTable>,
        seen: Json<AuditSeen>,
    },
    /// Merges the requesting peer's revocations, and returns all revocations that the receiving peer knows.
    ShareRevocations(Json<RevocationList>),
    /// Runs a cut-over command on one of a job's servers, or inspects that server.
    OrderServer {
        job: JobName,
        is_source: bool,
        /// The server's host and port; `None` selects the primary of the side given by `is_source`.
        server: Option<(String, u16)>,
        order: Json<ServerCommand>,
    },
    Vote {
        election: String,
        proposal: Json<Proposal>,
    },
    /// Returns the receiving peer's health report, for alerts.
    Health,
    /// Asks the receiving peer to dial the sender.
    CallBack {
        /// The sender's `advertise.peer`; empty if it is not set.
        address: String,
    },
    /// Lists the tables of a job whose sink runs, or last ran, on the receiving peer.
    ListTables {
        job: JobName,
        query: Json<TableQuery>,
    },
    /// Returns the receiving peer's newest `count` log lines of a job that were logged after `after_us`.
    ReadLog {
        job: JobName,
        incarnation: Incarnation,
        after_us: u64,
        count: u32,
    },
    /// Lists the receiving peer's secrets for logins, without their passwords.
    ListSecrets,
}

#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Response {
    /// Response to `Ping`.
    Pong,
    /// The responding peer's report on the job.
    Status(Json<TaskReport>),
    Version {
        version: String,
    },
    Refused(Json<Diagnostic>),
    /// Response to `ExamineSource`: why the job cannot start; `None` if no problem is known.
    Examined(Json<Option<ErrorReport>>),
    /// Response to `Drain`. The responding peer has saved the new setting to disk.
    Drained {
        is_changed: bool,
    },
    /// Response to `Leave`. The responding peer will shut down shortly.
    Leaves {
        /// False if a shutdown had already been requested.
        is_changed: bool,
    },
    /// The job's tables, or the reason why they could not be determined.
    TablesPlanned(Json<TablesPlan>),
    Checked(Json<CheckReport>),
    TargetSeen(Json<TargetInspection>),
    RowsDigested(Json<RowsResponse>),
    /// The comparison's results so far; `None` if no comparison has ever run.
    Verified(Json<Option<VerifyReport>>),
    AccessShared {
        /// The responding peer's tokens, after the merge.
        tokens: Json<TokenTable>,
        /// Audit entries that the requesting peer lacks. The list may be incomplete.
        records: Json<Vec<AuditRecord>>,
    },
    /// The merged revocations of both peers.
    RevocationsShared(Json<RevocationList>),
    /// The server's state after the command.
    ServerOrdered(Json<ServerReply>),
    Voted {
        voter: NodeId,
        /// The acceptor state that the voter has now persisted.
        acceptor: Json<PaxosAcceptor>,
    },
    Health(Json<PeerHealth>),
    CalledBack {
        is_reached: bool,
        /// The responding peer's `advertise.peer`; empty if it is not set.
        address: String,
    },
    /// `None` if the responding peer knows no tables of the job.
    TablesListed(Json<Option<TableList>>),
    LogRead(Json<LogExcerpt>),
    SecretsListed(Json<Vec<LoginSecret>>),
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct GossipPacket {
    /// The datagram, exactly as the gossip library produced it.
    pub bytes: Vec<u8>,
}

/// Steps of comparing and exchanging job records.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, strum::IntoStaticStr)]
pub enum TableSync {
    /// Hash over the whole table.
    Root {
        /// The hash as hex digits.
        hash: String,
    },
    Hashes {
        /// Name and hash of each record, sorted by name.
        records: Vec<(JobName, String)>,
    },
    Want {
        names: Vec<JobName>,
    },
    Records {
        /// The records, each a `peer_cluster::job_table::JobRecord` as JSON.
        records: Vec<Vec<u8>>,
    },
    Done,
    /// A partial list of record names and hashes, used for a large table. The last part is sent as [`TableSync::Hashes`].
    HashesPart {
        /// Name and hash of each record, sorted by name.
        records: Vec<(JobName, String)>,
    },
    /// A partial list of requested records, used when there are many. The last part is sent as [`TableSync::Want`].
    WantPart {
        names: Vec<JobName>,
    },
}

#[cfg(test)]
#[path = "message_tests.rs"]
mod tests;
