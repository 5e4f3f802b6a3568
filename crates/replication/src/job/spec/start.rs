//! `start` of a job file: where in the source's history a job begins.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::serialization::choice::choice;
use crate::serialization::text_format::TextFormat;
use crate::stream::binlog_position::BinlogPosition;
use crate::stream::transaction_set::TransactionSet;
use crate::text::wall_time::{parse_with_zone, rfc3339};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "StartKeys", into = "StartKeys")]
#[schemars(inline)]
pub enum StartPoint {
    /// Copies the existing rows, then streams changes.
    #[default]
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
    pub fn has_copy(&self) -> bool {
        matches!(self, Self::Snapshot | Self::SnapshotOnly)
    }

    /// Whether the job names its position, which may lie in the past.
    pub fn is_explicit(&self) -> bool {
        matches!(self, Self::Gtid(_) | Self::File(_) | Self::Time(_))
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
enum StartKeys {
    Keyword(StartKeyword),
    Position(PositionTable),
}

choice! {
    enum StartKeyword {
        #[default]
        Snapshot = "snapshot",
        Now = "now",
        SnapshotOnly = "snapshot-only",
    }
}

/// A position in the source's binary log. Specify one of the following: `gtid`, `time`, or `file` together with `position`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "start", title = "`start = { … }`")]
#[schemars(extend("oneOf" = [{ "required": ["gtid"] }, { "required": ["file", "position"] }, { "required": ["time"] }]))]
#[schemars(extend("x-see" = "../guides/tables.md"))]
struct PositionTable {
    /// The GTID set that the target already has. A MariaDB GTID is written as `0-1-7`.
    #[schemars(with = "Option<String>", example = &"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-140")]
    #[schemars(extend("x-format" = TextFormat::GtidSet))]
    #[serde(skip_serializing_if = "Option::is_none")]
    gtid: Option<TransactionSet>,
    /// The name of a binary log file.
    #[schemars(length(min = 1), example = &"binlog.000003")]
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    /// The offset in `file`.
    #[schemars(range(min = 4), example = 157)]
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    /// A time in whole seconds with its time zone, in quotes. The job starts at the first transaction that was committed in or
    /// after that second.
    #[schemars(example = &"2026-12-01T08:00:00Z", extend("x-format" = TextFormat::Timestamp))]
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
}

impl From<StartPoint> for StartKeys {
    fn from(start: StartPoint) -> Self {
        match start {
            StartPoint::Snapshot => Self::Keyword(StartKeyword::Snapshot),
            StartPoint::SnapshotOnly => Self::Keyword(StartKeyword::SnapshotOnly),
            StartPoint::Now => Self::Keyword(StartKeyword::Now),
            StartPoint::Gtid(set) => Self::Position(PositionTable {
                gtid: Some(set),
                ..PositionTable::default()
            }),
            StartPoint::File(position) => Self::Position(PositionTable {
                file: Some(position.file),
                position: Some(position.offset),
                ..PositionTable::default()
            }),
            StartPoint::Time(seconds) => Self::Position(PositionTable {
                time: Some(format!("{:.19}Z", rfc3339(seconds * 1000))),
                ..PositionTable::default()
            }),
        }
    }
}

impl TryFrom<StartKeys> for StartPoint {
    type Error = &'static str;

    fn try_from(keys: StartKeys) -> Result<Self, Self::Error> {
        match keys {
            StartKeys::Keyword(StartKeyword::Snapshot) => Ok(Self::Snapshot),
            StartKeys::Keyword(StartKeyword::SnapshotOnly) => Ok(Self::SnapshotOnly),
            StartKeys::Keyword(StartKeyword::Now) => Ok(Self::Now),
            StartKeys::Position(table) => match (table.gtid, table.file, table.position, table.time) {
                (Some(set), None, None, None) => Ok(Self::Gtid(set)),
                (None, Some(file), Some(offset), None) => Ok(Self::File(BinlogPosition::new(file, offset))),
                (None, None, None, Some(time)) => parse_with_zone(&time).map(Self::Time).ok_or("invalid start time"),
                _ => Err("incomplete or conflicting start options"),
            },
        }
    }
}
