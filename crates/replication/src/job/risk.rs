//! The risks that a job must accept by name, in `accept`. docs/reference/checks.md describes each one.

use std::fmt;
use std::str::FromStr;

use itertools::Itertools;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::diagnostic::Action;
use crate::serialization::choice::choice;

choice! {
    /// A condition under which a job can give a wrong result, lose data or leak it.
    pub enum Risk {
        /// The source's binary log has no checksums.
        NoChecksums = "no-checksums",
        /// A MERGE table on the source may change a table of the job under its own name.
        MergeTables = "merge-tables",
        /// The source may have printed `?` for a character of a definition.
        MisprintedDefinitions = "misprinted-definitions",
        /// A parent row can be deleted on the target while it has children that the job does not know.
        OrphanedRows = "orphaned-rows",
        /// Two writable sites can generate one key for different rows, and a conflict policy would keep only one of them.
        KeyCollisions = "key-collisions",
        /// Two writable sites can resolve a conflict differently.
        DivergingRows = "diverging-rows",
        /// A server on another machine offers no TLS.
        #[default]
        PlainText = "plain-text",
        /// The source has a binary log filter, which can omit statements on the job's tables.
        BinlogFilter = "binlog-filter",
        /// The source account cannot see every table that the job's patterns may match.
        HiddenTables = "hidden-tables",
        /// The target has enabled events in the job's schemas, or the account cannot see them.
        TargetEvents = "target-events",
        /// The target computes other values for a stored generated column than the source has.
        GeneratedValues = "generated-values",
        /// A foreign key changes rows that the source does not log, so Kafka gets no records of them.
        UnloggedCascades = "unlogged-cascades",
        /// A Kafka record's encoding cannot hold a value, or a schema change alters the meaning of a field.
        LossyValues = "lossy-values",
        /// Different rows can have the same Kafka record key.
        SharedKeys = "shared-keys",
        /// The records of one Kafka key can be in two partitions, as after partitions were added.
        MovedKeys = "moved-keys",
    }
}

impl Risk {
    /// Adds the way to accept this risk to `fix`, which removes its cause.
    pub fn or_accept(self, fix: impl Into<Action>) -> Action {
        fix.into().note(format!(
            "Or accept the risk: add \"{self}\" to `accept`, or use --accept {self}."
        ))
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The value of `--accept`: risks, separated by commas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RiskList(pub Vec<Risk>);

impl FromStr for RiskList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |word: &str| {
            let found = Risk::VARIANTS.iter().find(|risk| risk.as_str() == word.trim());
            found
                .copied()
                .ok_or_else(|| format!("valid risks are {}", Risk::VARIANTS.iter().join(", ")))
        };
        text.split(',').map(parse).collect::<Result<_, _>>().map(Self)
    }
}

impl TryFrom<String> for RiskList {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<RiskList> for String {
    fn from(list: RiskList) -> Self {
        list.0.iter().join(",")
    }
}
