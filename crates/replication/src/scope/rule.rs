//! One `[[tables]]` rule of a job, and a table that it selects.

use peer_schema::sql::name::TableName;
use peer_schema::table::Transforms;
use serde::{Deserialize, Serialize};

use crate::scope::pattern::{Renaming, TablePattern};

/// One `[[tables]]` entry of a job file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRule {
    #[serde(flatten)]
    pub which: TablePattern,
    /// SQL condition that selects the replicated rows; `None` selects all rows.
    #[serde(default, rename = "where", skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The replicated columns in target order; empty selects all columns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// Names that differ on the target.
    #[serde(default, skip_serializing_if = "Renaming::is_empty")]
    pub to: Renaming,
    /// Declares that other tables are merged into the same target table, and that their keys never overlap.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub merge: bool,
    #[serde(flatten)]
    pub transforms: Transforms,
}

impl TableRule {
    /// Returns a rule that replicates all rows and columns of the matching tables without renaming them.
    pub(crate) fn plain(which: TablePattern) -> Self {
        Self {
            which,
            filter: None,
            columns: Vec::new(),
            to: Renaming::default(),
            merge: false,
            transforms: Transforms::default(),
        }
    }

    /// Whether the rule replicates its tables unchanged.
    pub fn is_plain(&self) -> bool {
        *self == Self::plain(self.which.clone())
    }
}

/// A table of the source that is replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectedTable {
    pub name: TableName,
    pub to: TableName,
    /// The rule that selected the table; `None` if no rule was needed.
    pub rule: Option<TableRule>,
    /// The columns that keep this table's rows distinct from those of other tables merged into the same target table, because
    /// the tables' filters allow disjoint ranges. The names are lowercase target column names.
    pub apart: Vec<String>,
}
