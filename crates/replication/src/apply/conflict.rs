//! Conflicting rows: how they are handled, and what is recorded and shown (docs/algorithms/fenced-commit.md#counts).
//!
//! `config` reads the policy, `peer_mysql::sink::conflicts::row_conflict` detects and resolves conflicts,
//! `peer_mysql::sink::ownership::conflict_store` stores the records on the target, and `commands::inspect::conflicts` shows them. This
//! module does not decode rows: images arrive as readable values.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::serialization::choice::choice;
use crate::serialization::object_entries::read_entries;
use crate::stream::transaction_set::TransactionSet;

/// The number of conflict records kept per job; older conflicts are only counted. The value is a guess: enough to show a
/// pattern, while limiting storage for a job that resolves thousands of conflicts automatically.
pub const CONFLICTS_KEPT: u64 = 100;
/// The number of conflict records kept for a job with a `reverse_job` (a guess; about 50 MB). The limit is high because these
/// records are the only trace of the changes that lost a conflict.
pub const PAIR_CONFLICTS_KEPT: u64 = 100_000;

choice! {
    /// `[sink] on_conflict`.
    pub enum OnConflict {
        /// The job pauses until an operator acts. No part of the transaction is applied.
        #[default]
        Pause = "pause",
        /// The source's row replaces any conflicting rows.
        SourceWins = "source-wins",
        /// The change is skipped.
        TargetWins = "target-wins",
        /// If both sites of a two-way pair change a row concurrently, the newer change wins.
        Newest = "newest",
    }
}

impl OnConflict {
    /// Returns the policy that the reverse job needs in order to keep the same rows.
    #[must_use]
    pub(crate) fn mirrored(self) -> Self {
        match self {
            Self::SourceWins => Self::TargetWins,
            Self::TargetWins => Self::SourceWins,
            Self::Pause | Self::Newest => self,
        }
    }

    /// Returns the policy's name as a conflict record's `decision`. It equals the name in job.toml, except that `pause` is
    /// recorded as `paused`.
    pub fn decision(self) -> &'static str {
        match self {
            Self::Pause => "paused",
            other => other.as_str(),
        }
    }
}

choice! {
    /// `[apply] check`: which parts of the target's row are compared with the source's before image.
    pub enum RowCheck {
        #[default]
        Key = "key",
        /// Every column, byte by byte.
        Image = "image",
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConflictPolicy {
    pub on_conflict: OnConflict,
    pub check: RowCheck,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ConflictKind {
    /// The row to update or delete does not exist.
    Missing,
    /// An existing row has the same key or unique value as the new row.
    Duplicate,
    /// The row to update or delete differs from the source's before image (`check = "image"`).
    Different,
    /// The row was also changed on the target, and the source had not yet received that change (`reverse_job`).
    Concurrent,
}

impl ConflictKind {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A row for display, with its columns in order. NULL is null, integers are numbers, binary values are `0x…`, and everything else
/// is text. Long values are truncated and marked as such.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowDisplay(pub Vec<(String, Value)>);

impl Serialize for RowDisplay {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for RowDisplay {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read_entries(deserializer, "a row as an object").map(Self)
    }
}

/// The source change that caused the conflict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SourceChange {
    /// `insert`, `update` or `delete`; empty for a transaction that was skipped.
    pub operation: String,
    /// The source's row before the change; `None` for an insert.
    pub before: Option<RowDisplay>,
    /// The source's row after the change; `None` for a delete.
    pub after: Option<RowDisplay>,
}

/// One conflict as it is recorded and shown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Conflict {
    /// The sequence number of the conflict within the job's incarnation, from 1.
    pub number: u64,
    /// When the conflict was decided, according to the target's clock (RFC 3339, UTC).
    pub at: String,
    /// The table's name on the target; empty for a transaction that was skipped as a whole.
    pub schema: String,
    pub table: String,
    /// `missing`, `duplicate`, `different` or `concurrent`; `skip` for a transaction that was skipped without a prior conflict.
    pub kind: String,
    /// The key of the row, as SQL.
    pub key: String,
    /// The source transaction; empty for a row of the copy.
    pub gtid: String,
    /// Where the transaction ends in the source's binlog.
    pub binlog_file: String,
    pub binlog_pos: u64,
    #[serde(flatten)]
    pub incoming: SourceChange,
    /// The conflicting rows on the target; empty if none were found.
    pub found: Vec<RowDisplay>,
    /// The outcome: `paused`, `source-wins`, `target-wins`, `skipped` or `resolved`. `resolved` means that the change paused the
    /// job and then succeeded on retry.
    pub decision: String,
    pub author: String,
    pub reason: String,
}

/// What `peer conflicts` shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ConflictList {
    /// The total number of conflicts.
    pub total: u64,
    /// The number of conflicts whose records have been pruned.
    pub pruned: u64,
    /// The retained records, newest first.
    pub conflicts: Vec<Conflict>,
}

/// The state that a target stores for a job, for the commands that show it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TargetInspection {
    /// All GTIDs that are applied or skipped.
    pub executed: TransactionSet,
    /// The job's conflicts.
    pub list: ConflictList,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_preserves_column_order() {
        let image = RowDisplay(vec![
            ("z".into(), Value::Null),
            ("a".into(), 1.into()),
            ("m".into(), "0x41".into()),
        ]);
        let text = serde_json::to_string(&image).expect("writes");
        assert_eq!(text, r#"{"z":null,"a":1,"m":"0x41"}"#);
        assert_eq!(serde_json::from_str::<RowDisplay>(&text).expect("reads"), image);
    }

    #[test]
    fn change_is_flattened_in_json() {
        let conflict = Conflict {
            number: 3,
            incoming: SourceChange {
                operation: "delete".into(),
                before: Some(RowDisplay(vec![("id".into(), 1.into())])),
                after: None,
            },
            ..Conflict::default()
        };
        let value = serde_json::to_value(&conflict).expect("writes");
        assert_eq!((&value["operation"], &value["before"]["id"]), (&"delete".into(), &1.into()));
        assert!(value["after"].is_null());
        assert_eq!(serde_json::from_value::<Conflict>(value).expect("reads"), conflict);
    }
}
