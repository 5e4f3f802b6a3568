//! The specification of a job, which is also the definition of the job file.
//!
//! A field is a key: its name, type, default, bounds and description. Parsing, printing, `peer set`, the JSON Schema and the
//! reference are derived from it, so the doc comment of a field is written for users. `job::schema` lists the `x-` keywords. A key
//! also needs an entry in `job::update_plan`.
//!
//! A field with `#[schemars(skip)]` is set by a command, and a job file cannot contain it. The submodules convert the few keys that
//! do not correspond to one field.

mod placement;
mod scope_keys;
mod servers;
mod start;

use std::collections::BTreeMap;

use peer_schema::sql::name::TableName;
use peer_schema::table::{RowHistory, RowProvenance, SourceTable, TargetRole};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

pub use self::placement::{AFFINITY_OPERATORS, Affinity, ChosenPeer, Constraint, OPERATORS, Preferences, Spread, SpreadTarget};
use self::scope_keys::ScopeKeys;
pub use self::servers::{SERVERS_MAX, source_endpoint, target_servers};
use self::servers::{SinkSection, SourceSection, all_servers};
pub use self::start::StartPoint;
use crate::apply::conflict::{ConflictPolicy, OnConflict, RowCheck};
use crate::ddl::policy::{DdlAction, DdlPolicy};
use crate::diagnostic::Diagnostic;
use crate::diagnostic::error_code::ErrorCode;
use crate::ids::JobName;
use crate::job::database::{DatabaseSpec, Secret, address};
use crate::job::kafka::sink::KafkaSink;
use crate::job::policy::{Policy, ReschedulePolicy, RescheduleTable, RestartPolicy};
use crate::job::risk::Risk;
use crate::scope::job_scope::JobScope;
use crate::scope::protected_schemas::META_SCHEMA_DEFAULT;
use crate::scope::selection::Selection;
use crate::serialization::choice::choice;
use crate::serialization::quantity::{KIB, MIB, Rate, SECOND, Size, TIB, Time};
use crate::serialization::text_format::TextFormat;
use crate::serialization::via::Via;
use crate::stream::schema_change::DdlKind;
use crate::verify::continuous::{ContinuousSpec, VerifyKeys};

/// A peer replication job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(title = "peer job file")]
pub struct JobSpec {
    /// The name of the job: 1 to 64 letters, digits, `_` and `-`, beginning with a letter or digit. A file with a different name
    /// is a different job.
    #[schemars(with = "String", example = &"orders", extend("x-format" = TextFormat::JobName))]
    pub name: JobName,
    /// The datacenters in which both tasks may run. `*` and `?` are wildcards.
    #[schemars(extend("examples" = [["shanghai", "bei*"]]))]
    #[schemars(extend("x-format" = TextFormat::DatacenterGlob))]
    #[schemars(extend("x-default" = "all"))]
    #[schemars(extend("x-see" = "placement.md"))]
    #[serde(default)]
    pub datacenters: Vec<String>,
    /// The risks that the job accepts. A job is refused, or stops, if it meets any other.
    #[schemars(extend("examples" = [["plain-text"]], "x-see" = "checks.md#accepted-risks"))]
    #[serde(default)]
    pub accept: Vec<Risk>,
    /// Conditions that a peer must meet to run the job's tasks.
    #[serde(default, rename = "constraint")]
    pub constraints: Vec<Constraint>,
    #[serde(flatten)]
    pub preferences: Preferences,
    /// The server that the job reads.
    #[serde(with = "Via::<SourceSection>")]
    pub source: SourceSpec,
    /// Tables that the job lists by exact name and replicates unchanged. Empty if `selection` has rules, or if the job replicates
    /// all tables.
    #[schemars(skip)]
    #[serde(flatten, with = "Via::<ScopeKeys>")]
    pub tables: Vec<TableName>,
    /// Rules that select tables and transform them. There are none if the job only lists exact table names.
    #[serde(flatten, with = "Via::<ScopeKeys>")]
    pub selection: Selection,
    /// The server or Kafka cluster that the job writes to.
    #[serde(with = "Via::<SinkSection>")]
    pub sink: SinkTaskSpec,
    /// The connection between the two tasks.
    #[serde(default)]
    pub link: LinkSpec,
    /// How the sink task writes to the target.
    #[serde(default)]
    pub apply: ApplySpec,
    /// How a failed task is retried on the same peer.
    #[serde(default)]
    pub restart: RestartPolicy,
    /// How often a failing task may move to another peer.
    #[schemars(with = "RescheduleTable")]
    #[serde(default)]
    pub reschedule: ReschedulePolicy,
    /// Continuous verification. `"continuous"` enables it with the default settings.
    #[schemars(example = &"continuous", extend("x-see" = "../guides/verification.md"))]
    #[serde(default, with = "Via::<VerifyKeys>")]
    pub verify: Option<ContinuousSpec>,
    /// For each `schema.table`, the job version that last requested its resync. Set by `peer resync`.
    #[schemars(skip)]
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resyncs: BTreeMap<String, u64>,
    /// The Nomad job that this one was converted from, without its passwords, for `nomad job inspect`. The reverse job of a
    /// two-way file has only that job's ID.
    #[schemars(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<serde_json::Value>,
}

impl JobSpec {
    /// Returns the secrets that a task needs: that of its login, and the keys of its masks.
    pub fn secret_names(&self, task: Task) -> impl Iterator<Item = &str> {
        let password = match &self.database(task).password {
            Secret::Named(name) => Some(name.as_str()),
            Secret::Text(_) | Secret::CommandLine(_) => None,
        };
        let keys = self
            .selection
            .mask_secrets()
            .into_iter()
            .filter(move |_| task == Task::Source);
        password.into_iter().chain(keys)
    }

    pub fn accepts(&self, risk: Risk) -> bool {
        self.accept.contains(&risk)
    }

    /// Returns the risks in `accept`, and plain text if a `tls` mode allows it for another machine.
    pub fn accepted_risks(&self) -> Vec<Risk> {
        let mut risks = self.accept.clone();
        let is_exposed = [Task::Source, Task::Sink]
            .iter()
            .any(|task| !self.plain_text_servers(*task).is_empty());
        if is_exposed && !self.accepts(Risk::PlainText) {
            risks.push(Risk::PlainText);
        }
        risks
    }

    /// Returns the addresses on other machines that a task may reach without TLS.
    pub(crate) fn plain_text_servers(&self, task: Task) -> Vec<String> {
        if task == Task::Sink && matches!(&self.sink.kind, SinkSpec::Kafka(sink) if sink.is_stdout) {
            return Vec::new();
        }
        self.servers(task)
            .iter()
            .filter(|server| server.allows_plain_text())
            .map(address)
            .collect()
    }

    pub fn add_accepted(&mut self, risks: &[Risk]) {
        for risk in risks {
            if !self.accepts(*risk) {
                self.accept.push(*risk);
            }
        }
    }

    pub fn scope(&self) -> JobScope {
        JobScope::new(self.tables.clone(), self.selection.clone(), self.resyncs.clone())
    }

    /// Whether the source task sends the original statements of row changes.
    pub fn publishes_statements(&self) -> bool {
        matches!(&self.sink.kind, SinkSpec::Kafka(sink) if sink.records.wants_query())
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

    /// Returns all servers or brokers that the job names for a task.
    pub fn servers(&self, task: Task) -> Vec<DatabaseSpec> {
        match task {
            Task::Source => self.source.servers(),
            Task::Sink => self.sink.servers(),
        }
    }

    /// Returns a task's login, with the address of its first server.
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

    pub fn target_role(&self) -> TargetRole {
        self.sink.as_mysql().map_or(TargetRole::Kafka, MysqlSink::role)
    }

    /// Whether the job has `loop = "guard"`, and so may take part in circular replication.
    pub fn has_loop_guard(&self) -> bool {
        self.sink.as_mysql().is_some_and(|sink| sink.has_loop_guard)
    }

    /// Whether a difference between the source and a MySQL target is always damage, and never something that the job allows.
    pub fn promises_equality(&self) -> bool {
        let is_strict =
            |sink: &MysqlSink| matches!(sink.on_conflict, OnConflict::Pause | OnConflict::SourceWins) && !sink.on_ddl.skips_any();
        self.sink
            .as_mysql()
            .is_some_and(|sink| is_strict(sink) && !sink.has_loop_guard)
            && !matches!(self.source.start, StartPoint::Now | StartPoint::SnapshotOnly)
    }

    /// Whether the job has `objects = true`.
    pub fn keeps_objects(&self) -> bool {
        self.sink.as_mysql().is_some_and(|sink| sink.objects)
    }

    /// Whether the job has `accounts = true`.
    pub fn keeps_accounts(&self) -> bool {
        self.sink.as_mysql().is_some_and(|sink| sink.accounts)
    }

    /// Returns the MySQL target. `what` names the command or setting that requires one, for the error message.
    ///
    /// # Errors
    /// The job writes to Kafka.
    pub fn require_mysql(&self, what: &str) -> Result<&MysqlSink, Diagnostic> {
        self.sink.as_mysql().ok_or_else(|| {
            Diagnostic::new(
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

/// `[source]` of a job file. Serialize it only as part of a [`JobSpec`], which adds the keys of the servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SourceSpec {
    /// Address and credentials of the source: `host`, or the first entry of `hosts`.
    #[serde(skip)]
    pub endpoint: DatabaseSpec,
    /// Host and port of the remaining entries of `hosts`, which use the same credentials.
    #[serde(skip)]
    pub standbys: Vec<(String, u16)>,
    /// Where the job starts. `snapshot` copies the tables and then follows the binary log, `snapshot-only` copies them and ends,
    /// and `now` follows the binary log without a copy. An inline table such as `{ gtid = "…" }` follows the binary log from that
    /// position, also without a copy.
    #[schemars(example = &"now", extend("x-explicit" = true, "x-see" = "../guides/tables.md"))]
    #[serde(default)]
    pub start: StartPoint,
    /// The maximum size of a relay log on the peer of the source task. The job continues from the relay log if the source has
    /// purged its binary log.
    #[schemars(example = &"10 GiB", extend("x-see" = "../operations/binary-logs.md"))]
    // At the maximum, the relay log has about 16,000 files.
    #[serde(default, rename = "relay", with = "Size::<MIB, TIB>")]
    pub relay_bytes: Option<u64>,
    /// How the copy reads tables.
    #[serde(default)]
    pub snapshot: CopySpec,
    /// Conditions that a peer must meet to run the source task.
    #[serde(default, rename = "constraint")]
    pub constraints: Vec<Constraint>,
    #[serde(flatten)]
    pub preferences: Preferences,
}

impl SourceSpec {
    /// Returns all servers that the job may read, in the order of `hosts`.
    pub fn servers(&self) -> Vec<DatabaseSpec> {
        all_servers(&self.endpoint, &self.standbys)
    }

    /// Whether the job can fail over to another source server.
    pub fn may_fail_over(&self) -> bool {
        !self.standbys.is_empty() || self.endpoint.group().is_some()
    }
}

/// How the copy reads tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "snapshot", title = "`[source.snapshot]`")]
#[serde(default)]
pub struct CopySpec {
    /// The number of connections that read chunks. Each reads another table, or a part of the same chunk if there are fewer tables.
    /// Each table takes up to 12 MiB of memory.
    #[schemars(range(min = 1, max = 16), example = 4)]
    // With two, the source's disks stay busy while one table waits for the stream (a guess).
    #[default = 2]
    pub parallel: u64,
    /// The number of rows in a chunk. With 0, a chunk has as many rows as the source reads in about 200 ms.
    #[schemars(range(max = 1_000_000), example = 10000)]
    pub chunk_rows: u64,
    /// While `Threads_running` on the source exceeds this value, the copy reads only one chunk per second from each table. 0
    /// disables the throttle.
    #[schemars(with = "u64", range(max = 100_000), example = 64)]
    pub max_threads_running: ThreadLimit,
}

choice! {
    /// `existing_table` of a job file: how to handle a target table that already has rows when its copy starts.
    pub enum ExistingTable {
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkTaskSpec {
    pub kind: SinkSpec,
    pub constraints: Vec<Constraint>,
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

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a job has one, and most jobs have the larger variant")]
pub enum SinkSpec {
    Kafka(Box<KafkaSink>),
    Mysql(MysqlSink),
}

impl SinkSpec {
    pub fn servers(&self) -> Vec<DatabaseSpec> {
        match self {
            Self::Mysql(sink) => sink.servers(),
            Self::Kafka(sink) => sink.brokers(),
        }
    }

    /// Returns the address and credentials of the first MySQL server or Kafka broker.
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
    pub fn topic_of(&self, table: &SourceTable) -> Option<String> {
        match self {
            Self::Mysql(_) => None,
            Self::Kafka(sink) => Some(sink.records.topic.render(&sink.records.topic_prefix, &table.on_target().name)),
        }
    }

    pub fn on_ddl_mut(&mut self) -> &mut DdlPolicy {
        match self {
            Self::Mysql(sink) => &mut sink.on_ddl,
            Self::Kafka(sink) => &mut sink.on_ddl,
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

/// `[sink]` of a job that writes to MySQL. Serialize it only as part of a [`JobSpec`], which adds the keys of the servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MysqlSink {
    /// Address and credentials of the target: `host`, or the first entry of `hosts`.
    #[serde(skip)]
    pub endpoint: DatabaseSpec,
    /// Host and port of the remaining entries of `hosts`, which use the same credentials.
    #[serde(skip)]
    pub standbys: Vec<(String, u16)>,
    /// The schema on the target in which peer stores the job's progress. A system schema is not allowed.
    #[schemars(example = &"peer_orders", extend("x-format" = TextFormat::Identifier))]
    #[serde(default = "default_meta_schema")]
    pub meta_schema: String,
    /// What happens when a change conflicts with a row on the target. `pause` pauses the job, `source-wins` overwrites the
    /// target's row, and `target-wins` skips the change. `newest` keeps the newer row, and requires `reverse_job`.
    #[schemars(extend("x-explicit" = true, "x-see" = "../guides/conflicts.md"))]
    #[serde(default)]
    pub on_conflict: OnConflict,
    /// What happens to a target table that has rows when its copy begins. `empty` refuses the table, `truncate` deletes its rows,
    /// `drop` recreates it, `sync` sends only the rows that differ, and `merge` is like `sync` but keeps the rows that the source
    /// lacks.
    #[schemars(extend("x-see" = "../guides/tables.md"))]
    #[serde(default)]
    pub existing_table: ExistingTable,
    /// How schema changes are handled: either one action for all kinds of change, or an inline table with an action for each
    /// kind.
    #[schemars(extend("examples" = [{ "drop-table": "pause" }]))]
    #[schemars(extend("x-format" = TextFormat::RenameAction))]
    #[schemars(extend("x-see" = "../guides/schema-changes.md"))]
    #[serde(default)]
    pub on_ddl: DdlPolicy,
    /// Drops triggers on the target's replicated tables instead of refusing those tables. The definitions are saved in
    /// `dropped_trigger` in the meta schema.
    #[serde(default)]
    pub drop_triggers: bool,
    /// Keeps the views and routines of the job's schemas current on the target, and stores their triggers and events there for a
    /// takeover. Requires a one-way job that replicates whole schemas unchanged.
    #[schemars(extend("default" = false, "x-see" = "../guides/losing-a-site.md"))]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub objects: bool,
    /// Also stores the accounts that use the job's schemas, with their password hashes, for a takeover. Requires `objects`, and a
    /// source secret that allows `switch`.
    #[schemars(extend("default" = false, "x-see" = "../guides/losing-a-site.md"))]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accounts: bool,
    /// With `guard`, a change never returns to a server that already has it. Every job of a two-way pair or a ring needs `guard`.
    #[schemars(extend("x-see" = "../guides/two-way.md"))]
    #[serde(default, rename = "loop", with = "Via::<LoopPolicy>")]
    pub has_loop_guard: bool,
    /// The job in the opposite direction. Two jobs that name each other resolve conflicts identically. Requires `loop = "guard"`.
    /// Cannot be combined with `where`, `columns`, skipped `dml` kinds or `check = "key"`.
    #[schemars(with = "Option<String>", length(min = 1), example = &"to-shanghai", extend("x-see" = "../guides/two-way.md"))]
    pub reverse_job: Option<JobName>,
    /// The numeric or temporal column that `on_conflict = "newest"` compares. Without this column, the later commit wins.
    /// Requires `reverse_job`.
    #[schemars(length(min = 1), example = &"updated_at")]
    pub newest_column: Option<String>,
}

fn default_meta_schema() -> String {
    META_SCHEMA_DEFAULT.to_owned()
}

impl MysqlSink {
    /// Returns all servers that the job may write to, in the order of `hosts`.
    pub fn servers(&self) -> Vec<DatabaseSpec> {
        all_servers(&self.endpoint, &self.standbys)
    }

    pub fn skips_truncate(&self) -> bool {
        self.on_ddl.action(DdlKind::Truncate) == DdlAction::Skip
    }

    pub fn role(&self) -> TargetRole {
        if self.has_loop_guard {
            TargetRole::Active
        } else {
            TargetRole::Replica
        }
    }

    pub fn target_role(&self) -> TargetRole {
        if self.has_loop_guard {
            TargetRole::Active
        } else {
            TargetRole::Replica
        }
    }

    /// Returns what these settings say about rows that the job finds within a table's boundary.
    pub fn history_of_existing_rows(&self) -> RowHistory {
        RowHistory {
            provenance: match self.existing_table {
                ExistingTable::Merge => RowProvenance::Mixed,
                ExistingTable::Sync => RowProvenance::Own,
                // Two-way replication declares that both sites hold the same table.
                _ if self.has_loop_guard => RowProvenance::Own,
                ExistingTable::Empty | ExistingTable::Truncate | ExistingTable::Drop => RowProvenance::Unconfirmed,
            },
            may_have_missed_truncate: self.skips_truncate(),
            ..RowHistory::default()
        }
    }
}

choice! {
    enum LoopPolicy {
        #[default]
        Refuse = "refuse",
        Guard = "guard",
    }
}

impl From<bool> for LoopPolicy {
    fn from(has_guard: bool) -> Self {
        if has_guard { Self::Guard } else { Self::Refuse }
    }
}

impl From<LoopPolicy> for bool {
    fn from(policy: LoopPolicy) -> Self {
        policy == LoopPolicy::Guard
    }
}

/// The connection between the source task and the sink task.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "link", title = "`[link]`")]
#[serde(default)]
pub struct LinkSpec {
    /// The compression of batches. `zstd` sends fewer bytes and uses more CPU time.
    pub compression: Compression,
    /// The job's bandwidth limit, measured after compression.
    #[schemars(example = &"20 MB/s")]
    #[serde(rename = "rate", with = "Rate::<0, { u64::MAX }>")]
    pub rate_bytes: u64,
    /// The target size of a batch.
    #[schemars(example = &"1 MiB")]
    // A batch must fit a data frame (16 MiB) with room for its headers.
    #[serde(with = "Size::<KIB, { 8 * MIB }>")]
    #[default(256 * KIB)]
    pub batch_bytes: u64,
    /// The longest wait for a batch to fill. An idle link sends immediately.
    #[schemars(example = &"20 ms")]
    #[serde(rename = "batch_delay", with = "Time::<0, { 10 * SECOND }>")]
    pub batch_delay_ms: u64,
}

choice! {
    pub enum Compression {
        /// Compresses as an LZ4 block, if that saves at least one eighth of the size.
        #[default]
        Lz4 = "lz4",
        /// Compresses as a Zstandard frame, if that saves at least one eighth of the size.
        Zstd = "zstd",
        None = "none",
    }
}

/// How the sink task writes to the target.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "apply", title = "`[apply]`")]
#[serde(default)]
pub struct ApplySpec {
    /// The maximum number of source transactions in one target transaction.
    #[schemars(range(min = 1, max = 100_000), example = 500, extend("x-implied" = "`10000`; for Kafka `100000`"))]
    #[default = 10_000]
    pub group_transactions: u64,
    /// The maximum total size of the source transactions in one target transaction.
    #[schemars(example = &"16 MiB", extend("x-implied" = "`\"8 MiB\"`; for Kafka `\"64 MiB\"`"))]
    #[serde(with = "Size::<{ 64 * KIB }, { 256 * MIB }>")]
    #[default(8 * MIB)]
    pub group_bytes: u64,
    /// How conflicts are detected. `key` only requires the row to exist; `image` also compares every column with the source's
    /// before image, and requires a MySQL target.
    #[schemars(extend("x-implied" = "`\"key\"`; with `loop = \"guard\"`, `\"image\"`", "x-see" = "../guides/conflicts.md"))]
    pub check: RowCheck,
    /// The maximum number of concurrent transactions on a MySQL target. The job opens one connection for each, and shares a few
    /// more with other jobs.
    #[schemars(with = "u64", range(min = 1, max = 64), example = 8)]
    pub connections: ConnectionLimit,
    /// While other clients have more than this number of running threads on a MySQL target, the job uses only one connection. 0
    /// disables the throttle.
    #[schemars(with = "u64", range(max = 100_000), example = 64)]
    pub max_threads_running: ThreadLimit,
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
