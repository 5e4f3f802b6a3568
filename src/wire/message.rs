//! Control messages between peers: what opens a stream and what the streams other than the batches carry.
//!
//! Made and read by `transport` (hello), `gossip` (gossip, table sync), `flow` (subscription) and
//! `actors::requests`. Each type has its own frame kind, so that a message in the wrong place is named. Every enum here is
//! append-only: a variant's place is its number on the wire. Structs change only with [`WIRE_VERSION`]; what must grow
//! freely is defined by `core` and travels as [`Json`]. Batches of changes are in `batch`.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::core::access::audit::{AuditRecord, AuditSeen};
use crate::core::access::revocation::RevocationList;
use crate::core::access::token::TokenTable;
use crate::core::alert::health::PeerHealth;
use crate::core::apply::conflict::TargetInspection;
use crate::core::check::report::{CheckQuestion, CheckReport};
use crate::core::check::table_plan::TablesPlan;
use crate::core::cutover::server_order::{ServerAnswer, ServerOrder};
use crate::core::disposition::Disposition;
use crate::core::election::paxos::{PaxosAcceptor, Proposal};
use crate::core::fault::Fault;
use crate::core::ids::{Epoch, Incarnation, JobName, NodeId, SourceEpoch};
use crate::core::job::spec::JobSpec;
use crate::core::job::status::{ErrorReport, PreparedWait};
use crate::core::job::task_report::TaskReport;
use crate::core::redactable::Redactable;
use crate::core::scope::job_scope::JobScope;
use crate::core::stream::progress::Progress;
use crate::core::stream::progress_edit::Resumption;
use crate::core::table::schema::TableSchema;
use crate::core::verify::question::{RowsAnswer, RowsQuestion};
use crate::core::verify::report::{VerifyOrder, VerifyReport};
use crate::wire::codec;
use crate::wire::error::WireError;
use crate::wire::frame::{DATA, Frame, body_bytes_max};
use crate::wire::json::Json;

/// Version of everything on the wire except `Hello` and `HelloAnswer`, which stay as they are for ever so that two
/// versions can tell each other apart. Peers of another version are refused.
pub const WIRE_VERSION: u32 = 1;

/// A message with a frame kind of its own. Kinds with the [`DATA`] bit may be as long as a data frame.
pub trait Message: Encode + Decode<()> + Send + Sync {
    /// The frame kind; never used for anything else.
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
    /// [`WireError::Kind`] for another frame, else what is wrong with the bytes.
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

// `DATA` itself is the batch. A subscription carries the definitions of all its tables, a report and a table sync many records.
messages! {
    Hello = 1,
    HelloAnswer = 2,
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
    /// The sender's [`WIRE_VERSION`]; first, so that it is found in every version.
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
    /// [`Subscribe`], then [`SourceToSink`] and batches one way, [`SinkToSource`] the other.
    Subscribe,
    /// One [`Request`], one [`Response`], again and again.
    Control,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum HelloAnswer {
    Accepted,
    /// It may not; the stream ends here.
    Refused {
        /// `PEERnnnn` of the reason.
        code: String,
        text: String,
    },
}

/// A sink task asks a source task's peer for the changes of a job.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Subscribe {
    pub job: JobName,
    pub incarnation: Incarnation,
    /// The fence epoch of the sink.
    pub epoch: Epoch,
    /// Number of this source task among those the sink started.
    pub src_epoch: SourceEpoch,
    pub sink: NodeId,
    /// What the sink is to get.
    pub spec: Json<JobSpec>,
    /// Where to start.
    pub progress: Json<Progress>,
    /// Bytes of batches that may be under way before the first [`SinkToSource::Credit`].
    pub window_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SinkToSource {
    /// So many more bytes of batches may be sent.
    Credit {
        /// Bytes, added to what is left.
        bytes: u64,
    },
    /// What is committed in the target.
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
    /// The copy shall open no more chunks, or go on; sent when it changed.
    HoldCopy {
        /// Which of the two. A stream begins with a copy that is not held.
        is_held: bool,
    },
    /// Of these tables the key and the changed columns are enough, of all others images are to be whole.
    MinimalImages { tables: Vec<u32> },
    /// The job asks for other tables; sent when it changed.
    Scope {
        /// What it replicates from now on.
        scope: Json<JobScope>,
    },
    /// The schema change that halted the stream is committed.
    Resume { resumption: Json<Resumption> },
}

/// From the source to the sink, between the batches.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SourceToSink {
    /// The source task runs; batches follow.
    Accepted {
        /// The server it reads, when it already answered.
        source_uuid: Option<String>,
    },
    /// What there is to read; sent each second, past the batches that wait.
    Heartbeat {
        /// GTIDs the source has executed, less what is prepared and waits, as canonical text.
        executed: String,
        /// The source server's clock, microseconds since 1970.
        source_now_us: u64,
        /// Why the job must not be called up to date although it may have all of `executed`.
        doubt: Option<Json<Redactable>>,
    },
    /// The source task ended; nothing follows.
    Failed {
        report: Json<ErrorReport>,
        /// What that means for the task; it counts more than the one in the report.
        disposition: Disposition,
    },
    /// Prepared transactions wait, or wait no longer; sent when it changed.
    Prepared {
        /// Those that wait; `None` if none does.
        waiting: Json<Option<PreparedWait>>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Request {
    Ping,
    /// What does it know of a job?
    Status {
        job: JobName,
    },
    Version,
    /// Can a job without progress begin at its source, as seen from there? Changes nothing.
    ExamineSource {
        spec: Json<JobSpec>,
    },
    /// Give all tasks away and take none, or take tasks again.
    Drain {
        is_draining: bool,
    },
    /// End soon, in good order.
    Leave {
        /// The tasks wait for its next start; otherwise it gives them away first.
        is_restart: bool,
    },
    /// Which tables does a job choose at its source, as seen from there? Changes nothing.
    PlanTables {
        spec: Json<JobSpec>,
    },
    /// Does it reach a job's target and a peer for its source? Changes nothing.
    CanServe {
        spec: Json<JobSpec>,
    },
    /// Its part of a check. Changes nothing.
    Check {
        /// Which part, and what it needs to know.
        question: Json<CheckQuestion>,
    },
    /// What does a job's target hold of it, as read from there? Changes nothing.
    InspectTarget {
        job: JobName,
    },
    /// What are the digests of these rows of the job's source? Changes nothing.
    DigestRows {
        job: JobName,
        /// The server that the job's stream reads.
        server: (String, u16),
        /// The table, with its way to the target.
        table: Json<TableSchema>,
        rows: Json<RowsQuestion>,
    },
    /// Compare the two sides of a job whose sink runs there, or tell what the last comparison found.
    Verify {
        job: JobName,
        /// What to compare; `None` to be told only.
        order: Json<Option<VerifyOrder>>,
    },
    /// Take up these tokens, and tell the own ones and what is new in the audit.
    ShareAccess {
        /// Those of the asking peer.
        tokens: Json<TokenTable>,
        seen: Json<AuditSeen>,
    },
    /// Take up these revocations, and answer with all that are known there.
    ShareRevocations {
        /// Those of the asking peer.
        list: Json<RevocationList>,
    },
    /// Carry out a step of a switch on one of a job's servers, or inspect that server.
    OrderServer {
        job: JobName,
        is_source: bool,
        /// `None` for the primary of that side.
        server: Option<(String, u16)>,
        order: Json<ServerOrder>,
    },
    Vote {
        election: String,
        proposal: Json<Proposal>,
    },
    /// What does it know that alerts need?
    Health,
    /// Try to reach the sender at this address, which it advertises.
    CallBack {
        address: String,
    },
}

#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Response {
    /// To `Ping`.
    Pong,
    Status {
        /// What is known of it there.
        report: Json<TaskReport>,
    },
    Version {
        version: String,
    },
    Refused {
        fault: Json<Fault>,
    },
    /// To `ExamineSource`.
    Examined {
        /// Why not; `None` if nothing is known against it.
        report: Json<Option<ErrorReport>>,
    },
    /// To `Drain`: it is on that peer's disk.
    Drained {
        is_changed: bool,
    },
    /// To `Leave`: it ends soon.
    Leaves {
        /// Nobody had asked for it before.
        is_changed: bool,
    },
    TablesPlanned {
        /// Them, or why they are not known.
        plan: Json<TablesPlan>,
    },
    /// To `CanServe`.
    Serves {
        /// It reaches both.
        is_able: bool,
    },
    Checked {
        report: Json<CheckReport>,
    },
    TargetSeen {
        inspection: Json<TargetInspection>,
    },
    RowsDigested {
        answer: Json<RowsAnswer>,
    },
    Verified {
        /// What is known so far; `None` if nothing was ever compared.
        report: Json<Option<VerifyReport>>,
    },
    AccessShared {
        /// Those of the asked peer, with what it took up.
        tokens: Json<TokenTable>,
        /// Entries that the asking peer lacks; there may be more.
        records: Json<Vec<AuditRecord>>,
    },
    RevocationsShared {
        /// Those of both peers.
        list: Json<RevocationList>,
    },
    ServerOrdered {
        /// The server after the order.
        answer: Json<ServerAnswer>,
    },
    Voted {
        voter: NodeId,
        /// What the voter has on its disk now.
        acceptor: Json<PaxosAcceptor>,
    },
    Health {
        health: Json<PeerHealth>,
    },
    CalledBack {
        is_reached: bool,
        /// The address that the answering peer advertises.
        address: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct GossipPacket {
    /// The datagram, as the gossip library made it.
    pub bytes: Vec<u8>,
    /// The sender's gossip address.
    pub from: String,
}

/// Steps of comparing and exchanging job records.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TableSync {
    /// Hash over the whole table.
    Root {
        /// The hash, hex.
        hash: String,
    },
    Hashes {
        /// In the order of the names.
        records: Vec<(JobName, String)>,
    },
    Want {
        names: Vec<JobName>,
    },
    Records {
        /// Each a `core::job::merge::JobRecord` as JSON.
        records: Vec<Vec<u8>>,
    },
    Done,
    /// Name and hash of some records of a long table; more follow, the last ones as [`TableSync::Hashes`].
    HashesPart {
        /// In the order of the names.
        records: Vec<(JobName, String)>,
    },
    /// Some of many records that are wanted; more follow, the last ones as [`TableSync::Want`].
    WantPart {
        names: Vec<JobName>,
    },
}

#[cfg(test)]
#[path = "message_tests.rs"]
mod tests;
