//! The requests, responses and final report of `peer check`. The requests go to peers that can reach the two databases.
//!
//! Created by `actors::requests::check`, answered by `peer_mysql::preflight` through `actors::incoming`, and shown by
//! `commands::job::check`. Sent as JSON, so fields may only be added. There may be no peer that can reach both databases, so the
//! peer that inspects the source returns plain facts, which another peer compares with the target.

use std::collections::BTreeMap;

use peer_schema::definition::TableDefinition;
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, RowKey, TableKind, TableSchema, TargetTable};
use serde::{Deserialize, Serialize};

use crate::check::catalog::SourceCatalog;
use crate::check::circular::{Ring, Upstream};
use crate::check::overlap::{JobTableInfo, OverlappingTable};
use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Diagnostic, Diagnostics, Severity, Side};
use crate::job::spec::{JobSpec, Task};
use crate::job::update_plan::Recheck;
use crate::scope::selection::choose_one;
use crate::text::job_pattern::JobPattern;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckPart {
    /// Check whether the peer can reach the two databases.
    Reach,
    Source,
    /// Inspect the target, and compare it with the facts from the source.
    Target,
    /// List the other jobs that write to the target tables in `CheckRequest::own`.
    Writers,
    /// Fetch the TLS certificate of this task's server, without logging in.
    Certificate(Task),
    /// List the secrets of this task that the peer lacks.
    Secrets(Task),
    /// Log in to this task's database. On the source, also list all tables that the secret allows, whatever the job selects.
    Browse(Task),
}

/// How a check treats a job that selects no table, or names a schema that does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnMissingTables {
    #[default]
    Warn,
    Fail,
}

/// A read-only check request to one peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckRequest {
    pub part: CheckPart,
    pub spec: JobSpec,
    /// The facts from the source. Set only for `CheckPart::Target`, and only if the source could be inspected.
    pub source: Option<SourceFacts>,
    /// Whether the job is already in the job table, in which case existing data on the target belongs to it.
    pub is_known: bool,
    #[serde(default)]
    pub on_missing_tables: OnMissingTables,
    /// Other jobs in the cluster that write to the same tables. Set only for `CheckPart::Target`.
    pub writers: Vec<OverlappingTable>,
    /// The rings that the job would form with other jobs in the cluster. Set only for `CheckPart::Target`.
    pub rings: Vec<Ring>,
    /// Names of the jobs of the cluster that have a loop guard.
    pub guarded: Vec<String>,
    /// The replica server ids with which the job would read the binlog. Set only for `CheckPart::Source`.
    pub replica: Option<ReplicaIds>,
    /// The cluster's other jobs on the server that is being checked.
    pub other_jobs: OtherJobs,
    /// The job's tables; only with `CheckPart::Writers`.
    pub own: Vec<JobTableInfo>,
    /// The jobs that the findings may name.
    #[serde(default, skip_serializing_if = "JobPattern::is_everything")]
    pub visible: JobPattern,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherJobs {
    /// The number of jobs whose source or target is the server.
    pub on_server: u64,
    /// The number of those that log in with the same account.
    pub of_account: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaIds {
    pub server_id: u32,
    pub uuid: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    /// When the request arrived, by the responding peer's wall clock, in microseconds since 1970.
    pub received_us: i64,
    pub answered_us: i64,
    /// Why the peer cannot reach the source. In a response to `CheckPart::Reach`, `None` means that it can.
    pub source_lost: Option<ConnectFailure>,
    pub target_lost: Option<ConnectFailure>,
    pub findings: Vec<Diagnostic>,
    /// The facts from the source that the checks of the target need.
    pub source: Option<SourceFacts>,
    /// SHA-256 of the server's certificate. Set only for `CheckPart::Certificate`.
    pub certificate: Option<String>,
    /// The clock offset of the inspected database.
    pub clock: Option<ClockReading>,
    /// Other jobs that write to the same tables, according to the target. Set only for `CheckPart::Writers`.
    pub writers: Vec<OverlappingTable>,
    /// The secrets that the peer lacks, each with the most similar name that it has. Set only for `CheckPart::Secrets`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_secrets: BTreeMap<String, Option<String>>,
    /// Set only for `CheckPart::Browse` of the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalog: Option<SourceCatalog>,
}

impl CheckRequest {
    /// Creates a request for a job that is not in the job table.
    pub fn new(part: CheckPart, spec: &JobSpec) -> Self {
        Self {
            part,
            spec: spec.clone(),
            source: None,
            is_known: false,
            on_missing_tables: OnMissingTables::Warn,
            writers: Vec::new(),
            rings: Vec::new(),
            guarded: Vec::new(),
            replica: None,
            other_jobs: OtherJobs::default(),
            own: Vec::new(),
            visible: JobPattern::default(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectFailure {
    pub fault: Diagnostic,
    /// Whether the server responded but refused the login, so that trying from another peer would not help.
    pub is_refused: bool,
}

/// The offset of a clock from a reference clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    /// The offset in microseconds; negative if the clock is behind.
    pub ahead_us: i64,
    /// Maximum error of the offset, which is half the round-trip time.
    pub within_us: u64,
}

impl ClockReading {
    /// Estimates the offset of a remote clock that read `theirs` between the local times `asked` and `answered`.
    pub fn new(asked: i64, theirs: i64, answered: i64) -> Self {
        let trip = answered.saturating_sub(asked).max(0);
        Self {
            ahead_us: theirs.saturating_sub(asked.saturating_add(trip / 2)),
            within_us: trip.unsigned_abs() / 2,
        }
    }

    /// Chains two readings: the offsets of A from B and of B from C give the offset of A from C.
    #[must_use]
    pub fn chain(self, other: Self) -> Self {
        Self {
            ahead_us: self.ahead_us.saturating_add(other.ahead_us),
            within_us: self.within_us.saturating_add(other.within_us),
        }
    }
}

/// The facts about the source against which the target is checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFacts {
    pub server: ServerFacts,
    pub tables: Vec<TableFacts>,
    /// Number of the job's tables that are omitted from `tables`, because they were unreadable or too numerous.
    pub left_out: usize,
    /// Jobs that write into these tables on the source.
    pub upstream: Vec<Upstream>,
}

impl SourceFacts {
    /// Returns the job's tables in the form used for the overlap check against other jobs.
    pub fn job_tables(&self, spec: &JobSpec) -> Vec<JobTableInfo> {
        let of = |table: &TableFacts| {
            let chosen = choose_one(&spec.tables, &spec.selection, &table.source)?;
            Some(JobTableInfo::new(&chosen, Some(table.key.clone())))
        };
        self.tables.iter().filter_map(of).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerFacts {
    pub uuid: String,
    pub id: u64,
    /// The result of `VERSION()`.
    pub version: String,
    /// The server's `max_allowed_packet`, in bytes.
    pub max_allowed_packet: u64,
    /// The server's `lower_case_table_names`: 0, 1 or 2.
    pub lower_case_table_names: u8,
    pub time_zone: String,
    /// The server's current offset from UTC, in minutes.
    pub utc_offset_minutes: i64,
    /// The UTC offset of `time_zone`; `None` if it varies over time.
    pub steady_offset: Option<String>,
    /// `auto_increment_increment` and `auto_increment_offset`; `None` if the server returned no row.
    pub auto_increment: Option<(u64, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableFacts {
    pub source: TableName,
    pub target: TableName,
    pub kind: TableKind,
    /// The table's columns as they will be on the target.
    pub columns: Vec<Column>,
    pub collation: Option<String>,
    /// The default collation of its schema.
    pub schema_collation: Option<String>,
    pub has_key: bool,
    /// Whether the table has generated columns, no key, and more rows than the job can search to compare their values.
    #[serde(default)]
    pub is_too_large_to_compare: bool,
    /// Whether the target must repeat cascades into this table.
    #[serde(default)]
    pub has_unlogged_cascades: bool,
    /// The table's key columns on the target, in lowercase.
    pub key: Vec<String>,
    /// The table's definition as it will be on the target; `None` if it is too long to send.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<TableDefinition>,
}

impl TableFacts {
    /// Returns the table's schema on the target, without its default values.
    pub fn on_target(&self) -> TargetTable {
        let ordinal = |name: &String| self.columns.iter().position(|column| column.name.to_lowercase() == *name);
        let columns = self.key.iter().filter_map(ordinal).collect();
        let index = self.definition.as_ref().and_then(TableDefinition::row_key);
        TargetTable::from(TableSchema {
            key: self.has_key.then(|| RowKey {
                index: index.map_or("PRIMARY", |index| &index.name).into(),
                columns,
            }),
            definition: self.definition.clone().unwrap_or_default().into(),
            ..TableSchema::new(self.target.clone(), self.columns.clone(), 0)
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckLine {
    pub side: Side,
    /// Name of the peer that ran the check; empty if the check needed no peer.
    pub peer: String,
    #[serde(flatten, serialize_with = "crate::check::finding::serialize_with_id")]
    pub finding: Diagnostic,
}

/// Checks that apply only to a new job: table selection, table support, the start position, existing rows on the target, and
/// other jobs that write there.
const NEW_JOB_CHECKS: [ErrorCode; 16] = [
    ErrorCode::NoTableSelected,
    ErrorCode::TargetTableCollision,
    ErrorCode::InvalidColumnSelection,
    ErrorCode::InvalidRowFilter,
    ErrorCode::SourceTable,
    ErrorCode::StartPosition,
    ErrorCode::JobsWritingToSource,
    ErrorCode::MissingCollation,
    ErrorCode::TargetTable,
    ErrorCode::OverlappingJobs,
    ErrorCode::DefinitionRejected,
    ErrorCode::ConstraintNameTaken,
    ErrorCode::GeneratedColumnFails,
    ErrorCode::GeneratedFromTimestamp,
    ErrorCode::LockTablesPrivilege,
    ErrorCode::OnlineDdlTables,
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks(pub Vec<CheckLine>);

impl Checks {
    pub fn add(&mut self, side: Side, peer: &str, findings: impl IntoIterator<Item = Diagnostic>) {
        let check = |finding| CheckLine {
            side,
            peer: peer.to_owned(),
            finding,
        };
        self.0.extend(findings.into_iter().map(check));
    }

    /// Keeps the checks that apply to an update. A job that resumes already has its tables and rows on the target.
    #[must_use]
    pub fn for_update(mut self, recheck: Recheck) -> Self {
        let skipped: &[ErrorCode] = match recheck {
            Recheck::None | Recheck::Databases => &NEW_JOB_CHECKS,
            Recheck::Tables => &[ErrorCode::StartPosition],
            Recheck::Everything => &[],
        };
        self.0.retain(|check| !skipped.contains(&check.finding.code));
        self
    }

    /// Whether no check has failed.
    pub fn is_ok(&self) -> bool {
        self.0.iter().all(|check| check.finding.severity < Severity::Fail)
    }

    /// Returns the failures that prevent submitting the job. Failed cluster checks are excluded, because a job can wait for a
    /// suitable peer.
    pub fn refusals(&self) -> Diagnostics {
        let fails = |check: &&CheckLine| check.side != Side::Cluster && check.finding.severity == Severity::Fail;
        let refusal = |check: &CheckLine| Diagnostic {
            fix: check.finding.fix.clone().on(check.side),
            ..check.finding.clone()
        };
        Diagnostics(self.0.iter().filter(fails).map(refusal).collect())
    }

    /// Returns all failures that prevent the job from running now, including failed cluster checks.
    pub fn failures(&self) -> Diagnostics {
        let failed = self.0.iter().filter(|check| check.finding.severity == Severity::Fail);
        Diagnostics(failed.map(|check| check.finding.clone()).collect())
    }

    /// Returns the warnings and failures to show to an operator when the job is accepted anyway.
    pub fn warnings(&self) -> Vec<CheckLine> {
        let is_remark = |check: &&CheckLine| check.finding.severity >= Severity::Warn && !check.finding.is_advice;
        self.0.iter().filter(is_remark).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::finding::Check;

    #[test]
    fn clock_reading_uses_round_trip_midpoint() {
        let reading = ClockReading::new(1_000, 5_400, 1_800);
        assert_eq!((reading.ahead_us, reading.within_us), (4_000, 400));
        let sum = reading.chain(ClockReading {
            ahead_us: -1_000,
            within_us: 100,
        });
        assert_eq!((sum.ahead_us, sum.within_us), (3_000, 500));
    }

    #[test]
    fn database_failure_blocks_submit_but_missing_peer_does_not() {
        let bad = |severity| Check::new(ErrorCode::DatabaseLogin, "o").finding(severity, "f", "e", "x");
        let mut checks = Checks::default();
        checks.add(Side::Cluster, "", [bad(Severity::Fail)]);
        assert!(!checks.is_ok() && checks.refusals().is_empty());
        checks.add(Side::Target, "sh-1", [bad(Severity::Fail), bad(Severity::Warn)]);
        assert_eq!((checks.refusals().0.len(), checks.warnings().len()), (1, 3));
    }

    #[test]
    fn existing_job_skips_initial_checks() {
        let bad = |id| Check::new(id, "o").finding(Severity::Fail, "f", "e", "x");
        let mut checks = Checks::default();
        checks.add(
            Side::Source,
            "sh-1",
            [bad(ErrorCode::StartPosition), bad(ErrorCode::DatabaseLogin)],
        );
        let left: Vec<ErrorCode> = checks
            .for_update(Recheck::Databases)
            .refusals()
            .0
            .into_iter()
            .map(|fault| fault.code)
            .collect();
        assert_eq!(left, [ErrorCode::DatabaseLogin]);
    }

    #[test]
    fn check_serializes_as_flat_object() {
        let check = CheckLine {
            side: Side::Source,
            peer: "sh-1".into(),
            finding: Check::new(ErrorCode::BinlogDisabled, "log_bin").ok("ON"),
        };
        let json = serde_json::to_value(&check).expect("json");
        assert_eq!(
            json,
            serde_json::json!({"side": "source", "peer": "sh-1", "id": "PEER1353", "code": "PEER1353", "severity": "ok",
                "object": "log_bin", "found": "ON", "expected": "ON", "fix": ""})
        );
    }
}
