//! The validated, fully typed specification of a job.
//!
//! Built from job.toml by `config::job`, which rejects unknown fields and unsupported options. It is stored as canonical JSON in
//! the job table, and sent to the source in `Subscribe`.

use std::collections::BTreeMap;

use peer_schema::sql::name::TableName;
use peer_schema::table::TableSchema;
use serde::{Deserialize, Serialize};

use crate::apply::conflict::{ConflictPolicy, OnConflict, RowCheck};
use crate::ddl::policy::{DdlAction, DdlPolicy};
use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::fault::Fault;
use crate::ids::JobName;
use crate::job::database::DatabaseSpec;
use crate::job::kafka::sink::KafkaSink;
use crate::job::policy::{Policy, ReschedulePolicy, RestartPolicy};
use crate::scope::job_scope::JobScope;
use crate::scope::protected_schemas::META_SCHEMA_DEFAULT;
use crate::scope::selection::Selection;
use crate::serialization::choice::choice;
use crate::serialization::default_value::is_default;
use crate::stream::binlog_position::BinlogPosition;
use crate::stream::schema_change::DdlKind;
use crate::stream::transaction_set::TransactionSet;
use crate::verify::continuous::ContinuousSpec;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    pub name: JobName,
    /// Glob patterns for the datacenters in which both tasks may run; empty means any.
    pub datacenters: Vec<String>,
    /// Placement constraints that apply to both tasks.
    pub constraints: Vec<Constraint>,
    pub source: SourceSpec,
    pub sink: SinkTaskSpec,
    /// Tables that the job lists by exact name and replicates unchanged. Empty if `selection` has rules, or if the job replicates
    /// all tables.
    pub tables: Vec<TableName>,
    pub link: LinkSpec,
    pub apply: ApplySpec,
    #[serde(default, skip_serializing_if = "Preferences::is_empty")]
    pub preferences: Preferences,
    /// Policy for retrying failures on the same peer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restart: RestartPolicy,
    /// Policy for moving the job to other peers after failures.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reschedule: ReschedulePolicy,
    /// Rules that select tables and transform them. Omitted from the stored JSON if the job only lists exact table names.
    #[serde(default, skip_serializing_if = "Selection::is_empty")]
    pub selection: Selection,
    /// For each `schema.table`, the job version that last requested its resync. Set by `peer resync`, never by a job file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resyncs: BTreeMap<String, u64>,
    /// Settings of continuous verification; `None` if the job is verified only on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<ContinuousSpec>,
    /// The Nomad job that this one was converted from, without its passwords, for `nomad job inspect`. The reverse job of a
    /// two-way file has only that job's ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<serde_json::Value>,
}

impl JobSpec {
    pub fn scope(&self) -> JobScope {
        JobScope::new(self.tables.clone(), self.selection.clone(), self.resyncs.clone())
    }

    /// Returns this job as it starts again on a target that has its tables, but has lost its progress.
    pub fn for_recovery(&self) -> Self {
        let mut spec = self.with_copy();
        if let SinkSpec::Mysql(sink) = &mut spec.sink.kind
            && sink.existing_table != ExistingTable::Merge
        {
            sink.existing_table = ExistingTable::Sync;
        }
        spec
    }

    /// Returns this job with a `start` that copies the tables.
    pub fn with_copy(&self) -> Self {
        let mut spec = self.clone();
        if spec.source.start != StartPoint::SnapshotOnly {
            spec.source.start = StartPoint::Snapshot;
        }
        spec
    }

    #[must_use]
    pub fn with_scope(&self, scope: &JobScope) -> Self {
        Self {
            tables: scope.tables().to_vec(),
            selection: scope.selection().clone(),
            resyncs: scope.resyncs().clone(),
            ..self.clone()
        }
    }

    pub fn database(&self, task: Task) -> &DatabaseSpec {
        match task {
            Task::Source => &self.source.endpoint,
            Task::Sink => self.sink.endpoint(),
        }
    }

    pub fn database_mut(&mut self, task: Task) -> &mut DatabaseSpec {
        match task {
            Task::Source => &mut self.source.endpoint,
            Task::Sink => self.sink.endpoint_mut(),
        }
    }

    pub fn groups(&self) -> impl Iterator<Item = &str> {
        [Task::Source, Task::Sink]
            .into_iter()
            .filter_map(|task| self.database(task).group())
    }

    /// Whether the job has `loop = "guard"`, and so may take part in circular replication.
    pub fn has_loop_guard(&self) -> bool {
        self.sink.as_mysql().is_some_and(|sink| sink.has_loop_guard)
    }

    /// Returns the MySQL target. `what` names the command or setting that requires one, for the error message.
    ///
    /// # Errors
    /// The job writes to Kafka.
    pub fn require_mysql(&self, what: &str) -> Result<&MysqlSink, Fault> {
        self.sink.as_mysql().ok_or_else(|| {
            Fault::new(
                ErrorCode::NeedsMysqlTarget,
                format!("{what} for job {}", self.name),
                "a job that writes to Kafka",
                "a job that writes to MySQL",
                "do not use this feature with this job; docs/guides/kafka.md lists what is supported with Kafka",
            )
        })
    }

    pub fn policy(&self) -> Policy {
        Policy {
            restart: self.restart,
            reschedule: self.reschedule,
        }
    }

    pub fn conflict_policy(&self) -> ConflictPolicy {
        ConflictPolicy {
            on_conflict: match &self.sink.kind {
                SinkSpec::Mysql(sink) => sink.on_conflict,
                SinkSpec::Kafka(_) => OnConflict::Pause,
            },
            check: self.apply.check,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Task {
    Source,
    /// The task that writes to the target. Its peer owns the job.
    Sink,
}

impl Task {
    /// `source` or `sink`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSpec {
    /// Address and credentials of the source: `host`, or the first entry of `hosts`.
    pub endpoint: DatabaseSpec,
    /// Host and port of the remaining entries of `hosts`, which use the same credentials.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<(String, u16)>,
    pub start: StartPoint,
    pub constraints: Vec<Constraint>,
    #[serde(default, skip_serializing_if = "Preferences::is_empty")]
    pub preferences: Preferences,
    #[serde(default, skip_serializing_if = "is_default")]
    pub snapshot: CopySpec,
    /// Maximum size of the relay log on the source task's peer, in bytes; `None` if the job has no relay log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay_bytes: Option<u64>,
}

impl SourceSpec {
    /// Returns all servers that the job may read, in the order of `hosts`.
    pub fn servers(&self) -> Vec<DatabaseSpec> {
        let standbys = self.standbys.iter().map(|standby| self.endpoint.at(standby));
        [self.endpoint.clone()].into_iter().chain(standbys).collect()
    }

    /// Whether the job can fail over to another source server.
    pub fn may_fail_over(&self) -> bool {
        !self.standbys.is_empty() || self.endpoint.group().is_some()
    }
}

/// `[source.snapshot]` of a job file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySpec {
    /// Number of tables that are copied concurrently.
    pub parallel: u64,
    /// Rows per chunk; 0 sizes each chunk so that the source reads it in about 200 ms.
    pub chunk_rows: u64,
    /// The copy is throttled while the source's `Threads_running` exceeds this limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_threads_running: ThreadLimit,
}

impl Default for CopySpec {
    /// Copies two tables at a time, so that the source's disks stay busy while one table waits for the stream (a guess).
    fn default() -> Self {
        Self {
            parallel: 2,
            chunk_rows: 0,
            max_threads_running: ThreadLimit::default(),
        }
    }
}

choice! {
    /// `existing_table` of a job file: how to handle a target table that already has rows when its copy starts.
    ExistingTable {
        /// The table must be empty, or the job fails.
        #[default]
        Empty = "empty",
        Truncate = "truncate",
        /// The table is dropped and recreated with the source's definition.
        Drop = "drop",
        /// Like `Sync`, but rows that the source does not have are kept.
        Merge = "merge",
        /// The table is made equal to the source in place, and only the rows that differ are sent.
        Sync = "sync",
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkTaskSpec {
    #[serde(flatten)]
    pub kind: SinkSpec,
    pub constraints: Vec<Constraint>,
    #[serde(default, skip_serializing_if = "Preferences::is_empty")]
    pub preferences: Preferences,
}

/// Gives direct access to the target's settings. Apart from these, a sink task's spec contains only placement rules.
impl std::ops::Deref for SinkTaskSpec {
    type Target = SinkSpec;

    fn deref(&self) -> &SinkSpec {
        &self.kind
    }
}

impl std::ops::DerefMut for SinkTaskSpec {
    fn deref_mut(&mut self) -> &mut SinkSpec {
        &mut self.kind
    }
}

/// Stored specs are compared as JSON, so field names and defaults must not change. A MySQL sink has no `kind` field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a job has one, and most jobs have the larger variant")]
pub enum SinkSpec {
    Kafka(Box<KafkaSink>),
    #[serde(untagged)]
    Mysql(MysqlSink),
}

impl SinkSpec {
    /// Returns the address and credentials of the MySQL server, or of the first Kafka broker.
    pub fn endpoint(&self) -> &DatabaseSpec {
        match self {
            Self::Mysql(sink) => &sink.endpoint,
            Self::Kafka(sink) => &sink.endpoint,
        }
    }

    pub fn endpoint_mut(&mut self) -> &mut DatabaseSpec {
        match self {
            Self::Mysql(sink) => &mut sink.endpoint,
            Self::Kafka(sink) => &mut sink.endpoint,
        }
    }

    /// Returns the name of the meta schema. The job expects the same name on the source.
    pub fn meta_schema(&self) -> &str {
        match self {
            Self::Mysql(sink) => &sink.meta_schema,
            Self::Kafka(_) => META_SCHEMA_DEFAULT,
        }
    }

    /// Returns whether the target creates the source's tables and executes their schema changes. If it does not, the source task
    /// derives the table definitions that result from a schema change.
    pub fn executes_ddl(&self) -> bool {
        match self {
            Self::Mysql(_) => true,
            Self::Kafka(_) => false,
        }
    }

    /// Returns whether the target executes foreign key cascades itself. The source does not log the rows that a cascade changes.
    pub fn replays_cascades(&self) -> bool {
        match self {
            Self::Mysql(_) => true,
            Self::Kafka(_) => false,
        }
    }

    /// Returns the topic that the rows of a table go to; `None` if the target has no topics.
    pub fn topic_of(&self, table: &TableSchema) -> Option<String> {
        match self {
            Self::Mysql(_) => None,
            Self::Kafka(sink) => Some(sink.records.topic.render(&sink.records.topic_prefix, &table.on_target().name)),
        }
    }

    /// Returns the MySQL-specific settings; `None` if the target is not MySQL.
    pub fn as_mysql(&self) -> Option<&MysqlSink> {
        match self {
            Self::Mysql(sink) => Some(sink),
            Self::Kafka(_) => None,
        }
    }

    pub fn as_mysql_mut(&mut self) -> Option<&mut MysqlSink> {
        match self {
            Self::Mysql(sink) => Some(sink),
            Self::Kafka(_) => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MysqlSink {
    pub endpoint: DatabaseSpec,
    /// Schema of peer's own tables on the target.
    pub meta_schema: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_ddl: DdlPolicy,
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_conflict: OnConflict,
    /// Whether triggers on the job's target tables are dropped. Otherwise they cause an error.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drop_triggers: bool,
    /// How to handle target tables that already have rows before the copy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub existing_table: ExistingTable,
    /// `loop = "guard"`: changes that have already passed through this server are skipped (docs/algorithms/two-way.md).
    #[serde(rename = "loop_guard", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_loop_guard: bool,
    /// The job in the opposite direction, which must resolve conflicts in the same way; `None` if this job is not part of a pair.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverse_job: Option<JobName>,
    /// The column that `on_conflict = "newest"` uses to decide which row is newer; `None` if commit times alone decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_column: Option<String>,
}

impl MysqlSink {
    pub fn skips_truncate(&self) -> bool {
        self.on_ddl.action(DdlKind::Truncate) == DdlAction::Skip
    }
}

/// `start` of a job file. Never rename or remove a variant, because stored jobs contain the names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartPoint {
    /// Copies the existing rows, then streams changes.
    Snapshot,
    /// Copies the existing rows, then stops.
    SnapshotOnly,
    /// Streams changes from the source's current position, without a copy.
    Now,
    /// These transactions are already on the target; streaming starts after them.
    Gtid(TransactionSet),
    /// Everything before this position is already on the target.
    File(BinlogPosition),
    /// Everything that was committed before this time, in seconds since 1970, is already on the target.
    Time(u64),
}

impl StartPoint {
    /// Whether the job names its position, which may lie in the past.
    pub fn is_explicit(&self) -> bool {
        matches!(self, Self::Gtid(_) | Self::File(_) | Self::Time(_))
    }
}

/// A constraint as written in the job file. `peer_cluster::placement::constraint` compiles and evaluates it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// Left operand: a variable such as `${node.datacenter}`, or a literal if it does not start with `${`.
    pub attribute: String,
    /// Operator as written, default `=`.
    pub operator: String,
    /// Right operand.
    pub value: String,
}

/// Placement preferences, which rank the peers that are eligible to run a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preferences {
    /// Rules that favor or penalize matching peers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affinities: Vec<Affinity>,
    /// Rules that distribute tasks across the values of an attribute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spreads: Vec<Spread>,
    /// The peer chosen with `peer move`, if any. Job files cannot set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen: Option<ChosenPeer>,
}

/// The peer that an operator chose for a task. This peer ranks first as long as it is eligible and the task has not failed on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenPeer {
    pub name: String,
    /// Whether the task is still being moved to this peer. If so, any other peer that is running the task must give it up.
    pub is_moving: bool,
}

impl Preferences {
    pub fn is_empty(&self) -> bool {
        self.affinities.is_empty() && self.spreads.is_empty() && self.chosen.is_none()
    }
}

/// A weighted preference for or against the peers that satisfy a condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Affinity {
    #[serde(flatten)]
    pub test: Constraint,
    /// From -100 (avoid matching peers) to 100 (prefer them); never 0.
    pub weight: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    /// The attribute across whose values tasks are spread, such as `${meta.rack}`.
    pub attribute: String,
    /// Weight relative to other spreads, from 1 to 100.
    pub weight: u32,
    /// Desired share of tasks for each attribute value; empty means an even spread.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<SpreadTarget>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadTarget {
    pub value: String,
    /// Percentage of the tasks that should run on peers with this value, from 0 to 100.
    pub percent: u32,
}

/// `[link]` of a job file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSpec {
    pub compression: Compression,
    /// Bytes per second after compression; 0: unlimited.
    pub rate_bytes: u64,
    /// Target size of a batch, in bytes of row data.
    pub batch_bytes: u64,
    /// Maximum time to wait for a batch to fill.
    pub batch_delay_ms: u64,
}

impl LinkSpec {
    pub const BATCH_BYTES: u64 = 256 << 10;
}

choice! {
    Compression {
        /// Compresses as an LZ4 block, if that saves at least one eighth of the size.
        #[default]
        Lz4 = "lz4",
        /// Compresses as a Zstandard frame, if that saves at least one eighth of the size.
        Zstd = "zstd",
        None = "none",
    }
}

/// `[apply]` of a job file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplySpec {
    /// Maximum number of source transactions that a lagging job combines into one target transaction.
    pub group_transactions: u64,
    /// Maximum total size of the source transactions in one target transaction, in bytes.
    pub group_bytes: u64,
    /// Which columns of the existing target row are compared. Omitted from the stored JSON if only the key is compared.
    #[serde(default, skip_serializing_if = "is_default")]
    pub check: RowCheck,
    #[serde(default, skip_serializing_if = "is_default")]
    pub connections: ConnectionLimit,
    /// The job uses fewer connections while other clients have more than this many running threads on the target.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_threads_running: ThreadLimit,
}

impl ApplySpec {
    /// Returns the default `group_transactions` and `group_bytes`. The defaults for Kafka are larger, because a Kafka commit
    /// takes as long as writing a thousand small transactions, and a large Kafka transaction holds no locks.
    pub fn default_group(is_kafka: bool) -> (u64, u64) {
        if is_kafka { (100_000, 64 << 20) } else { (1000, 8 << 20) }
    }
}

/// The maximum number of transactions that run on the target at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionLimit(pub u64);

impl Default for ConnectionLimit {
    fn default() -> Self {
        Self(16)
    }
}

/// The value of `Threads_running` above which a server counts as busy; 0 disables the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThreadLimit(pub u64);

impl Default for ThreadLimit {
    fn default() -> Self {
        Self(32)
    }
}

impl ThreadLimit {
    pub fn is_exceeded_by(self, threads: u64) -> bool {
        self.0 > 0 && threads > self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stored MySQL sink, with and without the optional fields.
    const STORED: [&str; 2] = [
        r#"{"endpoint":{"host":"10.0.0.2","port":3306,"user":"u","password":{"text":""},"tls":"preferred","tls_ca":null},"meta_schema":"peer_meta","constraints":[]}"#,
        r#"{"endpoint":{"host":"10.0.0.2","port":3306,"user":"u","password":{"secret":"s"},"tls":"preferred","tls_ca":null},"meta_schema":"m","on_ddl":{"default":"apply","kinds":{"drop-column":"skip"}},"on_conflict":"source-wins","drop_triggers":true,"constraints":[{"attribute":"${node.class}","operator":"=","value":"big"}],"preferences":{"spreads":[{"attribute":"${meta.rack}","weight":50}]}}"#,
    ];

    #[test]
    fn stored_sink_is_read_in_any_key_order() {
        let reordered = r#"{"endpoint":{"host":"10.0.0.2","port":3306,"user":"u","password":{"secret":"s"},"tls":"preferred","tls_ca":null},"meta_schema":"m","constraints":[{"attribute":"${node.class}","operator":"=","value":"big"}],"preferences":{"spreads":[{"attribute":"${meta.rack}","weight":50}]},"on_ddl":{"default":"apply","kinds":{"drop-column":"skip"}},"on_conflict":"source-wins","drop_triggers":true}"#;
        let parse = |text| serde_json::from_str::<SinkTaskSpec>(text).expect("a valid sink");
        assert_eq!(parse(reordered), parse(STORED[1]));
    }

    #[test]
    fn stored_sink_round_trips_exactly() {
        for text in STORED {
            let sink: SinkTaskSpec = serde_json::from_str(text).expect("reads");
            assert_eq!(serde_json::to_string(&sink).expect("writes"), text);
        }
    }
}
