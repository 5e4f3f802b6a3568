//! The commands with which switches, promotions and jobs read and change a server, and their responses. A peer that cannot reach a
//! server sends these commands to a peer that can.
//!
//! Sent by `actors::requests::remote_server` and executed by `peer_mysql::cutover`. Every command may be repeated, and may arrive
//! late.

use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

use crate::cutover::restoration::{RestorationReport, RestorationStage};
use crate::ids::{JobId, JobInstanceId};
use crate::job::{JobSpec, Task};
use crate::objects::{DefinerLimit, InstallReport, InstallStage, ItemKind, ItemName, PackedObjects, ServerObject};
use crate::scope::JobScope;
use crate::serialization::is_default;
use crate::stream::{PositionForm, TransactionSet};
use crate::topology::ServerProbe;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerCommand {
    /// Returns the server's state without changing anything.
    Inspect,
    /// Returns a [`ServerSurvey`] of these schemas.
    Survey(Vec<String>),
    /// Returns the next `AUTO_INCREMENT` value of each table in these schemas.
    ReadCounters(Vec<String>),
    /// Raises each table's `AUTO_INCREMENT` counter to the given value, if it is lower.
    RaiseCounters(Vec<(TableName, u64)>),
    /// Reports whether an open transaction may have written to these schemas.
    FindWriters(Vec<String>),
    /// On the source: returns the objects of the job's schemas, and optionally the accounts that use them.
    ReadObjects { has_accounts: bool },
    /// On the target: creates or compares the objects, and drops those of the job that the source no longer has.
    InstallObjects {
        job: JobId,
        objects: PackedObjects,
        stage: InstallStage,
        definer_limit: DefinerLimit,
    },
    /// On the target: stores a version of the job's objects, and deletes the old versions that are not in `kept`.
    StoreObjects {
        job: JobId,
        version: String,
        sealed: String,
        kept: Vec<String>,
    },
    /// On the target: returns a version of the job's objects as it is stored.
    LoadObjects { job: JobId, version: String },
    /// Returns a digest of the stored programs in `schemas`, except those that match a pattern in `exclude`.
    DigestPrograms { schemas: Vec<String>, exclude: Vec<String> },
    /// Creates the cut-over's decision row in advance, so that any problem with writing it is found before writes are blocked.
    Prepare(CutoverParams),
    /// On the source: blocks writes, unless the cut-over is already decided.
    Hold(CutoverParams),
    /// On the source: commits the cut-over. Does not commit if a decision already exists, or if the server has executed
    /// transactions outside this set.
    Commit(CutoverParams, TransactionSet),
    /// On the source: aborts the cut-over and allows writes again, unless it is already decided.
    Abort(CutoverParams),
    /// On the target: closes the job's fence permanently, so that a peer that missed the cut-over cannot run the job again.
    Retire(JobId, JobInstanceId),
    /// On the target: returns the job's stored position, and a [`StandbyState`].
    ReadProgress(JobId),
    /// On the target: records the executed GTID set as the start position of the failback job, and returns it. Repeating the
    /// command returns the same set.
    MarkStart(CutoverParams),
    /// On the target: allows application writes and enables events. Takes effect only once.
    Open(CutoverParams),
    /// On the old source of a promotion: makes the server read-only, unless it has already rejoined.
    Demote(CutoverParams),
    /// On the old source of a promotion: makes the server read-only except for the failback job, and disables its events.
    Rejoin(CutoverParams),
    /// On the target: restores what the job has relaxed in its tables, except in those that match a pattern in `exclude`.
    RestoreTables {
        job: JobId,
        stage: RestorationStage,
        exclude: Vec<String>,
    },
}

impl ServerCommand {
    /// Returns the command's name in the audit log.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Inspect
            | Self::ReadProgress(_)
            | Self::Survey(_)
            | Self::DigestPrograms { .. }
            | Self::ReadCounters(_)
            | Self::FindWriters(_) => "switch-inspect",
            Self::ReadObjects { .. } | Self::LoadObjects { .. } => "read-objects",
            Self::InstallObjects { .. } | Self::StoreObjects { .. } => "write-objects",
            Self::Prepare(_) | Self::RaiseCounters(_) | Self::MarkStart(_) => "switch-prepare",
            Self::Hold(_) | Self::Demote(_) | Self::Rejoin(_) => "switch-hold",
            Self::Commit(..) | Self::Abort(_) => "switch-decide",
            Self::Retire(..) => "switch-retire",
            Self::RestoreTables { .. } => "switch-restore",
            Self::Open(_) => "switch-open",
        }
    }

    /// Returns the schemas that the command names. The commands for objects take their schemas from the job.
    pub fn schemas(&self) -> Vec<&str> {
        match self {
            Self::Inspect
            | Self::ReadProgress(_)
            | Self::Retire(..)
            | Self::ReadObjects { .. }
            | Self::InstallObjects { .. }
            | Self::StoreObjects { .. }
            | Self::LoadObjects { .. }
            | Self::RestoreTables { .. } => Vec::new(),
            Self::Survey(schemas)
            | Self::DigestPrograms { schemas, .. }
            | Self::ReadCounters(schemas)
            | Self::FindWriters(schemas) => schemas.iter().map(String::as_str).collect(),
            Self::RaiseCounters(counters) => counters.iter().map(|(table, _)| table.schema.as_str()).collect(),
            Self::Prepare(terms)
            | Self::Hold(terms)
            | Self::Commit(terms, _)
            | Self::Abort(terms)
            | Self::MarkStart(terms)
            | Self::Open(terms)
            | Self::Demote(terms)
            | Self::Rejoin(terms) => terms.events.iter().map(|event| event.scope.as_str()).collect(),
        }
    }

    /// Returns the job whose rows in the meta schema the command reads or changes.
    pub fn job(&self) -> Option<&JobId> {
        match self {
            Self::InstallObjects { job, .. }
            | Self::StoreObjects { job, .. }
            | Self::LoadObjects { job, .. }
            | Self::RestoreTables { job, .. }
            | Self::Retire(job, _)
            | Self::ReadProgress(job) => Some(job),
            _ => None,
        }
    }

    /// Whether a secret that allows the job to run also allows this command. All others need the use `switch`. Without that use,
    /// `InstallObjects` creates nothing.
    pub fn is_part_of_a_job(&self, spec: &JobSpec, server: Task) -> bool {
        match self {
            Self::Inspect => true,
            Self::ReadProgress(_) => server == Task::Sink,
            Self::ReadObjects { has_accounts } => spec.keeps_objects() && server == Task::Source && !has_accounts,
            Self::StoreObjects { .. } | Self::LoadObjects { .. } => spec.keeps_objects() && server == Task::Sink,
            Self::InstallObjects { stage, .. } => spec.keeps_objects() && server == Task::Sink && *stage == InstallStage::Standby,
            _ => false,
        }
    }

    /// Whether only the primary of a site may answer. A replica may be read as a source, but its state says nothing about a target.
    pub fn needs_primary(&self, server: Task) -> bool {
        match self {
            Self::Inspect => false,
            Self::Survey(_)
            | Self::ReadCounters(_)
            | Self::FindWriters(_)
            | Self::ReadObjects { .. }
            | Self::DigestPrograms { .. }
            | Self::ReadProgress(_) => server == Task::Sink,
            _ => true,
        }
    }

    /// Whether the command runs statements for every object or table, and so may take minutes.
    pub fn is_slow(&self) -> bool {
        matches!(self, Self::ReadObjects { .. } | Self::InstallObjects { .. })
    }
}

/// The parameters of a cut-over that commands on both servers need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutoverParams {
    /// Uniquely identifies the cut-over across all jobs. Cut-overs of the same job instance share the part before the last `/`.
    pub id: String,
    /// Whether the cut-over blocks writes on the source. False with `--wait-for-quiet`.
    pub holds_writes: bool,
    /// Whether the source was writable at the start. If it was, but is found read-only before this cut-over blocks writes, then
    /// someone else made it read-only.
    pub was_source_writable: bool,
    /// Whether a failback job will write to the old source after the cut-over.
    pub has_failback: bool,
    /// The source is also put into `offline_mode`.
    pub uses_offline_mode: bool,
    /// The events that stop on the source and start on the target.
    pub events: Vec<ServerObject>,
}

/// The server's state after a command, and the command's result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReply {
    pub server_uuid: String,
    pub address: (String, u16),
    /// `read_only` is off.
    pub is_writable: bool,
    pub is_offline: bool,
    /// The server's executed transactions, in the position form that a new job would use.
    pub executed: TransactionSet,
    /// The end of the binary log as a file position; empty if the account lacks the privilege to inspect the binary log.
    pub log_end: TransactionSet,
    /// Whether the cut-over is committed; `None` if it is undecided, or the command does not involve the decision.
    pub is_committed: Option<bool>,
    /// The result of a `Survey` command; otherwise empty.
    pub survey: ServerSurvey,
    /// The result of a `ReadObjects` command; otherwise empty.
    pub objects: PackedObjects,
    /// The result of an `InstallObjects` command; otherwise empty.
    pub installed: InstallReport,
    /// The result of a `LoadObjects` command; empty if there is no such version.
    pub sealed: String,
    /// The result of a `ReadProgress` command; `None` if the target has no progress for the job.
    pub standby: Option<StandbyState>,
    pub counters: Vec<(TableName, u64)>,
    pub has_writers: bool,
    /// The result of a `DigestPrograms` command; otherwise empty.
    pub programs_digest: String,
    /// The result of a `RestoreTables` command; otherwise empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restoration: RestorationReport,
    /// The server's role before the command; `None` in the reply of an older peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<ServerProbe>,
}

impl ServerReply {
    /// Returns the server's position in the form that a job with this position uses.
    pub fn position_like(&self, other: &TransactionSet) -> &TransactionSet {
        if other.form() == Some(PositionForm::File) {
            &self.log_end
        } else {
            &self.executed
        }
    }
}

/// What a target holds of a job, as far as a promotion needs to know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyState {
    /// The instance of the job that has written the progress.
    pub instance: JobInstanceId,
    /// When the source committed the last transaction that the target has, in microseconds since 1970; 0 if there was none since the
    /// copy.
    pub commit_us: u64,
    /// The tables that still lack rows of their copy or resynchronization.
    pub incomplete: Vec<TableName>,
    /// The transaction of a schema change that has begun on the target, but is not recorded as finished.
    pub unfinished_change: Option<String>,
    /// Whether `event_scheduler` is on.
    pub runs_events: bool,
    /// Whether the server has a binary log in row format, which a failback job needs.
    pub logs_rows: bool,
    /// The rules that the target has applied. An update of the job may have replaced them since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<JobScope>,
    /// Whether the server is a former replica whose rows have not been found equal to the source's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_inherited_rows: bool,
}

impl StandbyState {
    /// Returns the tables that applications cannot use yet, each with the reason.
    pub fn obstacles(&self) -> Vec<(ItemName, String)> {
        let obstacle = |table: &TableName| {
            let item = ItemName::new(ItemKind::Table, &table.schema, &table.table);
            (item, "its copy or resynchronization is unfinished".to_owned())
        };
        self.incomplete.iter().map(obstacle).collect()
    }
}

/// A server's objects and accounts, and the privileges of the job's account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerSurvey {
    /// All schemas of applications that the job's account can see.
    pub schemas: Vec<String>,
    /// The objects in the schemas, and all accounts.
    pub objects: Vec<ServerObject>,
    /// The enabled events, and the accounts that use the schemas.
    pub active: Vec<ServerObject>,
    /// The base tables in the schemas.
    pub tables: Vec<TableName>,
    /// The accounts, other than the job's own, that can write to the schemas despite `read_only`.
    pub privileged: Vec<String>,
    /// The accounts in `privileged` that are currently connected.
    pub connected: Vec<String>,
    /// The stored programs through which any account can write to the schemas in spite of `read_only`.
    pub unfenced: Vec<ServerObject>,
    /// Whether the server is a Group Replication member. If so, a primary election can change `super_read_only` and undo the
    /// write block.
    pub is_group_member: bool,
    /// Whether the server ignores `SET PERSIST` values at startup.
    pub ignores_persisted: bool,
    /// Whether the job's account can see all accounts, routines, triggers and events.
    pub sees_all: bool,
    /// Whether the job's account may set `read_only`, and write while it is set.
    pub may_hold: bool,
    /// Whether the job's account may create stored programs with another account as definer.
    pub may_define: bool,
    /// The job's account, as `GRANT` names it.
    pub account: String,
    /// The user names that can write despite `read_only`, whatever the schema.
    pub unrestricted_users: Vec<String>,
    /// Whether the server has a replication channel.
    pub is_replica: bool,
    /// Whether the server lacks `SET PERSIST`, so that a restart resets `read_only`.
    pub forgets_settings: bool,
    /// Whether `offline_mode` exists, and can be turned on without the risk that the server hangs.
    pub has_safe_offline_mode: bool,
    /// The server's product name and release series, if cut-overs are only partly supported on it. On such a server, writes can
    /// be blocked only by stopping the applications.
    pub limited_flavor: Option<String>,
}

/// Evidence that the old source of a switched job still accepts writes, although the cut-over closed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceViolation {
    /// True if a write was detected; false if the server was only found to be writable.
    pub is_write: bool,
    pub text: String,
}
