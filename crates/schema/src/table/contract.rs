//! What a job owns in a target table (docs/algorithms/contracts.md).
//!
//! A sink records the contract with the table's definition. `peer_replication::planner` decides what it permits.

use serde::{Deserialize, Serialize};

/// The name of a combination of `TableAttributes`, which users see.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::Display, strum::VariantArray,
)]
#[serde(rename_all = "snake_case")]
pub enum TableKind {
    #[strum(to_string = "mirror")]
    Mirror,
    #[strum(to_string = "partial mirror")]
    PartialMirror,
    #[strum(to_string = "slice by condition")]
    ConditionSlice,
    #[strum(to_string = "slice by origin")]
    OriginSlice,
    #[strum(to_string = "archive")]
    Archive,
    #[strum(to_string = "soft-delete archive")]
    SoftDeleteArchive,
    #[strum(to_string = "shared table")]
    Shared,
    #[strum(to_string = "shared archive")]
    SharedArchive,
    #[strum(to_string = "two-way table")]
    TwoWay,
    #[strum(to_string = "two-way slice")]
    TwoWaySlice,
    #[strum(to_string = "topic")]
    Topic,
}

/// What a job's target is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetRole {
    Replica,
    /// Applications write to it too, and another job replicates their changes back.
    Active,
    Kafka,
}

/// Whose rows are within a table's boundary. Later variants permit less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowProvenance {
    /// The job found no rows there, or an operator has declared them to be the job's.
    #[default]
    Own,
    /// The job found rows there, and nobody has said whose they are.
    Unconfirmed,
    /// Some belong to others, and cannot be told from the job's.
    Mixed,
}

/// The facts of a contract that do not follow from the job's definition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowHistory {
    pub provenance: RowProvenance,
    /// Whether the table has rows that a skipped `TRUNCATE` has saved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_truncated_rows: bool,
    /// Whether the job skips `TRUNCATE`, and has not seen a part of the table's history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_missed_truncate: bool,
    /// The boundaries of earlier rules, whose rows the current resynchronization has yet to remove. `None` stands for all rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_conditions: Vec<Option<String>>,
    /// The columns that the source table no longer has, and that the target has kept for the values of other rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired_columns: Vec<String>,
}

impl RowHistory {
    /// Records a `peer resync`, which declares the rows within the boundary to be the job's. A missed `TRUNCATE`
    /// is assumed only while the job skips that statement.
    pub fn confirm(&mut self, skips_truncate: bool) {
        if self.provenance == RowProvenance::Unconfirmed {
            self.provenance = RowProvenance::Own;
        }
        self.may_have_missed_truncate &= skips_truncate;
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contract {
    pub(super) kind: TableKind,
    pub(super) target: TargetRole,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) boundary: Option<String>,
    #[serde(flatten)]
    pub(super) history: RowHistory,
}

impl Contract {
    pub fn kind(&self) -> TableKind {
        self.kind
    }

    pub fn target(&self) -> TargetRole {
        self.target
    }

    /// Returns the row filter, on the target's columns, outside which the job writes no row; `None` if it may write any row.
    pub fn boundary(&self) -> Option<&str> {
        self.boundary.as_deref()
    }

    /// Like `boundary`, including the rows of earlier rules.
    pub fn widest_boundary(&self) -> Option<String> {
        let all = self.history.former_conditions.iter().chain([&self.boundary]);
        let conditions: Option<Vec<String>> = all.map(|condition| Some(format!("({})", condition.as_ref()?))).collect();
        Some(conditions?.join(" OR "))
    }

    pub fn history(&self) -> &RowHistory {
        &self.history
    }
}
