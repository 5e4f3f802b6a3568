//! What `peer check` asks the peers that reach the two databases, what they answer, and the report made of it.
//!
//! Made by `actors::requests::check`, answered by `mysql::preflight` through `actors::incoming`, shown by `admin`. Travels as JSON: fields are
//! only ever added. Source and target may be reached by different peers, so what is compared travels as facts.

use serde::{Deserialize, Serialize};

use crate::core::check::circular::{Ring, Upstream};
use crate::core::check::finding::{Finding, Severity};
use crate::core::check::overlap::{OverlappingTable, Own};
use crate::core::error_code::ErrorCode;
use crate::core::fault::{Fault, Faults};
use crate::core::job::spec::JobSpec;
use crate::core::scope::selection::choose_one;
use crate::core::table::schema::{Column, RowKey, TableName, TableSchema};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    Source,
    Target,
    #[default]
    Cluster,
}

impl Side {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
            Self::Cluster => "cluster",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// Does it reach the two databases?
    Reach,
    Source,
    /// Look at the target, with what was found on the source.
    Target,
    /// Which other jobs go into the tables of `CheckQuestion::own` on the target?
    Writers,
}

/// A question to one peer. Changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckQuestion {
    pub part: Part,
    pub spec: JobSpec,
    /// What was found on the source; only with `Part::Target`, and not when it could not be looked at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceFacts>,
    /// The job is in the job table: what it has on the target is its own.
    pub is_known: bool,
    /// Other jobs of the cluster that go into the same tables; only with `Part::Target`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writers: Vec<OverlappingTable>,
    /// Jobs of the cluster that would bring the rows back; only with `Part::Target`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rings: Vec<Ring>,
    /// Names of the jobs of the cluster that have a loop guard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guarded: Vec<String>,
    /// Under which numbers the job would read the binlog; only with `Part::Source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<ReplicaIds>,
    /// The job's tables; only with `Part::Writers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub own: Vec<Own>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaIds {
    pub server_id: u32,
    pub uuid: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    /// The answering peer's wall clock when the question came, microseconds since 1970.
    pub received_us: i64,
    pub answered_us: i64,
    /// Why it does not reach the source; None with `Part::Reach`: it does.
    pub source_lost: Option<NotReached>,
    pub target_lost: Option<NotReached>,
    pub findings: Vec<Finding>,
    /// What the target's side needs to know.
    pub source: Option<SourceFacts>,
    /// The clock of the database that was looked at.
    pub clock: Option<ClockReading>,
    /// Other jobs that go into the same tables, as the target knows them; only of `Part::Writers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writers: Vec<OverlappingTable>,
}

impl CheckQuestion {
    /// A question about a job that is not in the job table.
    pub fn of(part: Part, spec: &JobSpec) -> Self {
        Self {
            part,
            spec: spec.clone(),
            source: None,
            is_known: false,
            writers: Vec::new(),
            rings: Vec::new(),
            guarded: Vec::new(),
            replica: None,
            own: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotReached {
    pub fault: Fault,
    /// The server answered, and refused: another peer fares no better.
    pub is_refused: bool,
}

/// How far a clock is ahead of the one it was compared with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    /// Microseconds; negative: it is behind.
    pub ahead_us: i64,
    /// How wrong that may be at most: half of the round trip.
    pub within_us: u64,
}

impl ClockReading {
    /// The reading of a clock that said `theirs` while the own one went from `asked` to `answered`.
    pub fn of(asked: i64, theirs: i64, answered: i64) -> Self {
        let trip = answered.saturating_sub(asked).max(0);
        Self {
            ahead_us: theirs.saturating_sub(asked.saturating_add(trip / 2)),
            within_us: trip.unsigned_abs() / 2,
        }
    }

    /// The sum of two: of a clock against a second one, and of that against a third.
    #[must_use]
    pub fn beside(self, other: Self) -> Self {
        Self {
            ahead_us: self.ahead_us.saturating_add(other.ahead_us),
            within_us: self.within_us.saturating_add(other.within_us),
        }
    }
}

/// What the checks of the target compare with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFacts {
    pub server: ServerFacts,
    pub tables: Vec<TableFacts>,
    /// Tables of the job that are not in `tables`: they could not be read, or there are too many.
    pub left_out: usize,
    /// Jobs that write into these tables on the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstream: Vec<Upstream>,
    /// A table that only a target whose engine cascades keeps right (`core::row::cascade`); `None` if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deep_cascade: Option<TableName>,
}

impl SourceFacts {
    /// The job's tables, as they are compared with those of other jobs.
    pub fn own(&self, spec: &JobSpec) -> Vec<Own> {
        let of = |table: &TableFacts| {
            let chosen = choose_one(&spec.tables, &spec.selection, &table.source)?;
            Some(Own::of(&chosen, Some(table.key.clone())))
        };
        self.tables.iter().filter_map(of).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerFacts {
    pub uuid: String,
    pub id: u64,
    /// `VERSION()`.
    pub version: String,
    /// Bytes.
    pub max_allowed_packet: u64,
    /// 0, 1 or 2.
    pub lower_case_table_names: u8,
    pub time_zone: String,
    /// How far its local time is ahead of UTC now, minutes.
    pub utc_offset_minutes: i64,
    /// The offset of `time_zone`; `None` if it changes in the course of the years.
    pub steady_offset: Option<String>,
    /// `auto_increment_increment` and `auto_increment_offset`; `None` if the server returned no row.
    pub auto_increment: Option<(u64, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableFacts {
    pub source: TableName,
    pub target: TableName,
    /// Its columns as the target shall have them.
    pub columns: Vec<Column>,
    pub collation: Option<String>,
    /// The default collation of its schema.
    pub schema_collation: Option<String>,
    pub has_key: bool,
    /// The columns of that key on the target, in lower case.
    pub key: Vec<String>,
    /// Its definition as the target shall have it; `None`: it is too long to travel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
}

impl TableFacts {
    /// Returns the table as the target gets it, without the values of its defaults.
    pub fn on_target(&self) -> TableSchema {
        let ordinal = |name: &String| self.columns.iter().position(|column| column.name.to_lowercase() == *name);
        let columns = self.key.iter().filter_map(ordinal).collect();
        TableSchema {
            key: self.has_key.then(|| RowKey {
                index: "PRIMARY".into(),
                columns,
            }),
            create_sql: self.definition.clone().unwrap_or_default(),
            ..TableSchema::new(self.target.clone(), self.columns.clone(), 0)
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckLine {
    pub side: Side,
    /// Who looked; empty: nobody had to.
    pub peer: String,
    #[serde(flatten)]
    pub finding: Finding,
}

/// The choice of tables, whether each can be carried, the start, what is in the target's tables, and other jobs there.
const OF_BEGINNING: [ErrorCode; 13] = [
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
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks(pub Vec<CheckLine>);

impl Checks {
    pub fn add(&mut self, side: Side, peer: &str, findings: impl IntoIterator<Item = Finding>) {
        let check = |finding| CheckLine {
            side,
            peer: peer.to_owned(),
            finding,
        };
        self.0.extend(findings.into_iter().map(check));
    }

    /// Without what only a job that begins is refused for: one that goes on has its tables, and rows of its own.
    #[must_use]
    pub fn of_going_on(mut self) -> Self {
        self.0.retain(|check| !OF_BEGINNING.contains(&check.finding.id));
        self
    }

    /// Without what is only wrong with the start: a job that goes on and gets other tables has begun.
    #[must_use]
    pub fn of_other_tables(mut self) -> Self {
        self.0.retain(|check| check.finding.id != ErrorCode::StartPosition);
        self
    }

    /// Nothing fails.
    pub fn is_ok(&self) -> bool {
        self.0.iter().all(|check| check.finding.severity < Severity::Fail)
    }

    /// What no job can be begun with. What only the cluster lacks is not among it: a job waits for a peer.
    pub fn refusals(&self) -> Faults {
        let fails = |check: &&CheckLine| check.side != Side::Cluster && check.finding.severity == Severity::Fail;
        Faults(self.0.iter().filter(fails).map(|check| check.finding.fault()).collect())
    }

    /// Everything that keeps the job from running now, including what the cluster lacks.
    pub fn failures(&self) -> Faults {
        let failed = self.0.iter().filter(|check| check.finding.severity == Severity::Fail);
        Faults(failed.map(|check| check.finding.fault()).collect())
    }

    /// What an operator should know of a job that is taken all the same.
    pub fn remarks(&self) -> Vec<CheckLine> {
        let is_remark = |check: &&CheckLine| check.finding.severity >= Severity::Warn;
        self.0.iter().filter(is_remark).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_is_taken_from_the_middle_of_the_round_trip() {
        let reading = ClockReading::of(1_000, 5_400, 1_800);
        assert_eq!((reading.ahead_us, reading.within_us), (4_000, 400));
        let sum = reading.beside(ClockReading {
            ahead_us: -1_000,
            within_us: 100,
        });
        assert_eq!((sum.ahead_us, sum.within_us), (3_000, 500));
    }

    #[test]
    fn a_job_waits_for_a_peer_and_is_refused_for_a_database() {
        let bad = |severity| Finding::bad(severity, ErrorCode::DatabaseLogin, "o", "f", "e", "x");
        let mut checks = Checks::default();
        checks.add(Side::Cluster, "", [bad(Severity::Fail)]);
        assert!(!checks.is_ok() && checks.refusals().is_empty());
        checks.add(Side::Target, "sh-1", [bad(Severity::Fail), bad(Severity::Warn)]);
        assert_eq!((checks.refusals().0.len(), checks.remarks().len()), (1, 3));
    }

    #[test]
    fn a_job_that_goes_on_is_not_refused_for_what_it_began_with() {
        let bad = |id| Finding::bad(Severity::Fail, id, "o", "f", "e", "x");
        let mut checks = Checks::default();
        checks.add(
            Side::Source,
            "sh-1",
            [bad(ErrorCode::StartPosition), bad(ErrorCode::DatabaseLogin)],
        );
        let left: Vec<ErrorCode> = checks
            .of_going_on()
            .refusals()
            .0
            .into_iter()
            .map(|fault| fault.code)
            .collect();
        assert_eq!(left, [ErrorCode::DatabaseLogin]);
    }

    #[test]
    fn a_check_is_one_flat_object() {
        let check = CheckLine {
            side: Side::Source,
            peer: "sh-1".into(),
            finding: Finding::ok(ErrorCode::BinlogDisabled, "log_bin", "ON"),
        };
        let json = serde_json::to_value(&check).expect("json");
        assert_eq!(
            json,
            serde_json::json!({"side": "source", "peer": "sh-1", "id": "PEER1353", "severity": "ok", "object": "log_bin",
                "found": "ON", "expected": "ON", "fix": ""})
        );
    }
}
