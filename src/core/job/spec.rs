//! What an operator asks for: the valid job, every option typed.
//!
//! Made by `config::job` from job.toml (which refuses what this version cannot do yet), kept as canonical JSON in the job
//! table, sent to the source in `Subscribe`. Unknown fields cannot occur: `config` refused them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::apply::conflict::{ConflictPolicy, OnConflict, RowCheck};
use crate::core::ddl::policy::DdlPolicy;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::JobName;
use crate::core::job::database_group::GROUP_PREFIX;
use crate::core::job::kafka_sink::KafkaSink;
use crate::core::job::policy::{Policy, ReschedulePolicy, RestartPolicy};
use crate::core::scope::job_scope::JobScope;
use crate::core::scope::protected_schemas::META_SCHEMA_DEFAULT;
use crate::core::scope::selection::Selection;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::position::BinlogPosition;
use crate::core::table::schema::{TableName, TableSchema};
use crate::core::verify::continuous::ContinuousSpec;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    pub name: JobName,
    /// Globs of datacenters both tasks may run in; empty: any.
    pub datacenters: Vec<String>,
    /// Bind both tasks.
    pub constraints: Vec<Constraint>,
    pub source: SourceSpec,
    pub sink: SinkTaskSpec,
    /// Exact tables that go as they are; empty when `selection` has rules, and for every table of the source.
    pub tables: Vec<TableName>,
    pub link: LinkSpec,
    pub apply: ApplySpec,
    #[serde(default, skip_serializing_if = "Preferences::is_empty")]
    pub preferences: Preferences,
    /// How failures are answered on one peer.
    #[serde(default, skip_serializing_if = "RestartPolicy::is_default")]
    pub restart: RestartPolicy,
    /// And over peers.
    #[serde(default, skip_serializing_if = "ReschedulePolicy::is_default")]
    pub reschedule: ReschedulePolicy,
    /// Other tables, and what becomes of them. Absent in the stored text of a job of exact tables.
    #[serde(default, skip_serializing_if = "Selection::is_empty")]
    pub selection: Selection,
    /// The last order to copy a table again, by `schema.table`: the version that gave it. No job file has it; `peer resync` adds to it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resyncs: BTreeMap<String, u64>,
    /// The comparison of both sides that runs all the time. `None` if only operators compare them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<ContinuousSpec>,
}

impl JobSpec {
    pub fn scope(&self) -> JobScope {
        JobScope::new(self.tables.clone(), self.selection.clone(), self.resyncs.clone())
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

    pub fn groups(&self) -> impl Iterator<Item = &str> {
        [Task::Source, Task::Sink]
            .into_iter()
            .filter_map(|task| self.database(task).group())
    }

    /// Whether it may be part of a ring of jobs.
    pub fn has_loop_guard(&self) -> bool {
        self.sink.as_mysql().is_some_and(|sink| sink.has_loop_guard)
    }

    /// Returns the target for `what`, a command or setting that only works with a MySQL.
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
                "leave it out; docs/kafka.md lists what works with Kafka",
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    Source,
    /// Writes, and owns the job.
    Sink,
}

impl Task {
    /// `source` or `sink`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Sink => "sink",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSpec {
    /// Where the database is: `host`, or the first of `hosts`.
    pub endpoint: DatabaseSpec,
    /// Host and port of the others of `hosts`, which take the same login.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<(String, u16)>,
    pub start: StartPoint,
    pub constraints: Vec<Constraint>,
    #[serde(default, skip_serializing_if = "Preferences::is_empty")]
    pub preferences: Preferences,
    #[serde(default, skip_serializing_if = "SnapshotSpec::is_default")]
    pub snapshot: SnapshotSpec,
    /// Bytes of binlog that the source task's peer may keep on its disk; `None` if it keeps none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay_bytes: Option<u64>,
}

impl SourceSpec {
    /// Returns all servers that the job may read, in the order of `hosts`.
    pub fn servers(&self) -> Vec<DatabaseSpec> {
        let standbys = self.standbys.iter().map(|standby| self.endpoint.at(standby));
        [self.endpoint.clone()].into_iter().chain(standbys).collect()
    }

    /// Whether another server may take the place of the one that is read.
    pub fn may_fail_over(&self) -> bool {
        !self.standbys.is_empty() || self.endpoint.group().is_some()
    }
}

/// `[source.snapshot]` of a job file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotSpec {
    /// Tables that are read at once.
    pub parallel: u64,
    /// Rows of one chunk; 0: as many as the source reads in about 200 ms.
    pub chunk_rows: u64,
}

impl Default for SnapshotSpec {
    /// Two tables keep the source's disks busy while one of them waits for the stream (guess).
    fn default() -> Self {
        Self {
            parallel: 2,
            chunk_rows: 0,
        }
    }
}

impl SnapshotSpec {
    /// Absent in the stored text then.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// `existing_table` of a job file: what becomes of a table with rows that is on the target when its copy is to begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExistingTable {
    /// It is refused.
    #[default]
    Empty,
    Truncate,
    /// It is dropped and made as the source has it.
    Drop,
    /// Its rows stay, unless the source has one with the same key.
    Merge,
}

impl ExistingTable {
    /// Absent in the stored text then.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredSink", into = "StoredSink")]
pub struct SinkTaskSpec {
    pub constraints: Vec<Constraint>,
    pub preferences: Preferences,
    pub kind: SinkSpec,
}

/// Constraints and wishes apart, a sink task is what it writes to.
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
    Mysql(MysqlSink),
    Kafka(Box<KafkaSink>),
}

impl SinkSpec {
    /// Returns address and login of the server, or of the first broker.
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

    /// Returns the schema in which the job expects peer's own tables, on the source too.
    pub fn meta_schema(&self) -> &str {
        match self {
            Self::Mysql(sink) => &sink.meta_schema,
            Self::Kafka(_) => META_SCHEMA_DEFAULT,
        }
    }

    /// Returns whether the target creates the source's tables and executes their schema changes. For other targets the source
    /// task works out the definitions that follow a schema change.
    pub fn executes_ddl(&self) -> bool {
        match self {
            Self::Mysql(_) => true,
            Self::Kafka(_) => false,
        }
    }

    /// Returns whether the target repeats the cascades of foreign keys, whose rows the source does not log.
    pub fn repeats_cascades(&self) -> bool {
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

    /// Returns the MySQL server, for settings that only it has; `None` if the target is of another kind.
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MysqlSink {
    pub endpoint: DatabaseSpec,
    /// Schema of peer's own tables on the target.
    pub meta_schema: String,
    pub on_ddl: DdlPolicy,
    pub on_conflict: OnConflict,
    /// Triggers on the job's tables are dropped instead of refused.
    pub drop_triggers: bool,
    /// What becomes of tables with rows that are there before the copy.
    pub existing_table: ExistingTable,
    /// `loop = "guard"`: changes that have been on this server are not written to it again (docs/algorithms/two-way.md).
    pub has_loop_guard: bool,
    /// The job in the other direction, with which this one resolves conflicts alike; `None` if it is not one of such a pair.
    pub reverse_job: Option<JobName>,
    /// The column by which `on_conflict = "newest"` compares rows; `None` if commit times alone decide.
    pub newest_column: Option<String>,
}

/// `sink` as JSON, in job tables and between peers: the fields of a [`MysqlSink`] stand beside those that every kind has. Stored texts are
/// compared by their bytes, so neither names nor defaults may change. Another kind is told apart by a field `kind`, which MySQL goes without.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum StoredSink {
    Mysql(Box<StoredMysql>),
    Tagged(TaggedSink),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum TaggedSink {
    Kafka {
        #[serde(flatten)]
        sink: Box<KafkaSink>,
        constraints: Vec<Constraint>,
        #[serde(default, skip_serializing_if = "Preferences::is_empty")]
        preferences: Preferences,
    },
}

#[derive(Serialize, Deserialize)]
struct StoredMysql {
    endpoint: DatabaseSpec,
    meta_schema: String,
    constraints: Vec<Constraint>,
    #[serde(default, skip_serializing_if = "Preferences::is_empty")]
    preferences: Preferences,
    #[serde(default, skip_serializing_if = "DdlPolicy::is_default")]
    on_ddl: DdlPolicy,
    #[serde(default, skip_serializing_if = "OnConflict::is_default")]
    on_conflict: OnConflict,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    drop_triggers: bool,
    #[serde(default, skip_serializing_if = "ExistingTable::is_default")]
    existing_table: ExistingTable,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    loop_guard: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reverse_job: Option<JobName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    newest_column: Option<String>,
}

impl From<StoredSink> for SinkTaskSpec {
    fn from(stored: StoredSink) -> Self {
        let stored = match stored {
            StoredSink::Mysql(stored) => *stored,
            StoredSink::Tagged(TaggedSink::Kafka {
                sink,
                constraints,
                preferences,
            }) => {
                return Self {
                    constraints,
                    preferences,
                    kind: SinkSpec::Kafka(sink),
                };
            }
        };
        Self {
            constraints: stored.constraints,
            preferences: stored.preferences,
            kind: SinkSpec::Mysql(MysqlSink {
                endpoint: stored.endpoint,
                meta_schema: stored.meta_schema,
                on_ddl: stored.on_ddl,
                on_conflict: stored.on_conflict,
                drop_triggers: stored.drop_triggers,
                existing_table: stored.existing_table,
                has_loop_guard: stored.loop_guard,
                reverse_job: stored.reverse_job,
                newest_column: stored.newest_column,
            }),
        }
    }
}

impl From<SinkTaskSpec> for StoredSink {
    fn from(task: SinkTaskSpec) -> Self {
        let SinkTaskSpec {
            constraints,
            preferences,
            kind,
        } = task;
        let sink = match kind {
            SinkSpec::Mysql(sink) => sink,
            SinkSpec::Kafka(sink) => {
                return Self::Tagged(TaggedSink::Kafka {
                    sink,
                    constraints,
                    preferences,
                });
            }
        };
        Self::Mysql(Box::new(StoredMysql {
            endpoint: sink.endpoint,
            meta_schema: sink.meta_schema,
            constraints,
            preferences,
            on_ddl: sink.on_ddl,
            on_conflict: sink.on_conflict,
            drop_triggers: sink.drop_triggers,
            existing_table: sink.existing_table,
            loop_guard: sink.has_loop_guard,
            reverse_job: sink.reverse_job,
            newest_column: sink.newest_column,
        }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSpec {
    pub host: String,
    pub port: u16,
    pub user: String,
    /// Its password, or the name under which the peer that runs the task finds it.
    pub password: Secret,
    pub tls: TlsMode,
    /// Certificates of the CA as PEM text.
    pub tls_ca: Option<String>,
    /// SHA-256 of the server's own certificate in lower-case hex, which proves its identity by itself; `None` if the job pins none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_certificate: Option<String>,
}

impl DatabaseSpec {
    /// Returns the database group that stands in place of a host; `None` if a host is named.
    pub fn group(&self) -> Option<&str> {
        self.host.strip_prefix(GROUP_PREFIX)
    }

    /// Returns the same login at another host and port.
    #[must_use]
    pub fn at(&self, (host, port): &(String, u16)) -> Self {
        Self {
            host: host.clone(),
            port: *port,
            ..self.clone()
        }
    }
}

/// A password, or the name under which the peer that runs the task finds it. Debug prints `***`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Secret {
    Text(String),
    /// Name of a secret, which each machine binds to the databases that may have it (`config::secrets`).
    #[serde(rename = "secret")]
    Named(String),
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

/// `tls` of a job file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TlsMode {
    Disabled,
    /// When the server offers it; any certificate.
    #[default]
    Preferred,
    /// Always; any certificate.
    Required,
    /// Always; the certificate chains to `ca`.
    VerifyCa,
    /// Always; and it names the host.
    VerifyIdentity,
}

/// `start` of a job file. Variants are only added: stored jobs hold their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartPoint {
    /// Copy, then follow.
    Snapshot,
    /// Copy, then end.
    SnapshotOnly,
    /// Follow from the present.
    Now,
    /// These are already on the target: follow with the next ones.
    Gtid(GtidSet),
    /// Everything before this position is already on the target.
    File(BinlogPosition),
}

/// One constraint as written; `core::placement::constraint` gives it meaning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// Left side, `${node.datacenter}`; a literal when it does not start with `${`.
    pub attribute: String,
    /// Operator as written, default `=`.
    pub operator: String,
    /// Right side.
    pub value: String,
}

/// Wishes about where a task runs: they order the peers that may run it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preferences {
    /// Draw to or away from peers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affinities: Vec<Affinity>,
    /// Share tasks out over the values of an attribute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spreads: Vec<Spread>,
    /// The peer that `peer move` named; `None` if there is none. No job file has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen: Option<ChosenPeer>,
}

/// The peer that an operator chose for a task. It ranks first as long as it may run the task and has not failed at it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenPeer {
    pub name: String,
    /// The move is under way: whoever else runs the task gives it up.
    pub is_moving: bool,
}

impl Preferences {
    pub fn is_empty(&self) -> bool {
        self.affinities.is_empty() && self.spreads.is_empty() && self.chosen.is_none()
    }
}

/// One wish about peers that satisfy a test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Affinity {
    #[serde(flatten)]
    pub test: Constraint,
    /// How much, from -100 (away) to 100 (towards), never 0.
    pub weight: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    /// Over the values of this, `${meta.rack}`.
    pub attribute: String,
    /// How much it counts beside other spreads, from 1 to 100.
    pub weight: u32,
    /// Shares by value; none: even.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<SpreadTarget>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadTarget {
    pub value: String,
    /// Its share of the tasks, from 0 to 100.
    pub percent: u32,
}

/// `[link]` of a job file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSpec {
    pub compression: Compression,
    /// Bytes per second after compression; 0: unlimited.
    pub rate_bytes: u64,
    /// Bytes of rows a batch aims at.
    pub batch_bytes: u64,
    /// Longest wait for a fuller batch.
    pub batch_delay_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    /// An LZ4 block where it saves at least one byte in eight.
    Lz4,
    None,
}

/// `[apply]` of a job file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplySpec {
    /// Most source transactions in one target transaction when behind.
    pub group_transactions: u64,
    /// Most bytes of them.
    pub group_bytes: u64,
    /// What of the row found is compared. Absent in the stored text when it is the key.
    #[serde(default, skip_serializing_if = "RowCheck::is_default")]
    pub check: RowCheck,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sink of a job as versions before the kinds of sinks wrote it, with and without what is left out when it is the default.
    const STORED: [&str; 2] = [
        r#"{"endpoint":{"host":"10.0.0.2","port":3306,"user":"u","password":{"text":""},"tls":"preferred","tls_ca":null},"meta_schema":"peer_meta","constraints":[]}"#,
        r#"{"endpoint":{"host":"10.0.0.2","port":3306,"user":"u","password":{"secret":"s"},"tls":"preferred","tls_ca":null},"meta_schema":"m","constraints":[{"attribute":"${node.class}","operator":"=","value":"big"}],"preferences":{"spreads":[{"attribute":"${meta.rack}","weight":50}]},"on_ddl":{"default":"apply","kinds":{"drop-column":"skip"}},"on_conflict":"source-wins","drop_triggers":true}"#,
    ];

    #[test]
    fn a_stored_sink_comes_back_with_the_same_bytes() {
        for text in STORED {
            let sink: SinkTaskSpec = serde_json::from_str(text).expect("reads");
            assert_eq!(serde_json::to_string(&sink).expect("writes"), text);
        }
    }
}
