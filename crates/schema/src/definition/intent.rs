//! What an ALTER TABLE says beyond the definition that it produces.

use serde::{Deserialize, Serialize};

use crate::sql::name::{has_name, is_same_name};

/// What a statement does that its two definitions do not show. For example, a renamed column keeps its values, whereas a column that
/// is dropped and added again loses them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeIntent {
    /// Old and new name.
    pub renamed_columns: Vec<(String, String)>,
    pub dropped_columns: Vec<String>,
    /// Old and new name.
    pub renamed_indexes: Vec<(String, String)>,
    pub dropped_indexes: Vec<String>,
    pub dropped_partitions: Vec<String>,
    pub truncated_partitions: Vec<String>,
    /// `PARTITION BY`.
    pub repartitions: bool,
    /// The `AUTO_INCREMENT` option.
    pub counter: Option<u64>,
    /// `ALTER IGNORE`, which truncates values and deletes rows where the statement would otherwise fail.
    pub ignores_errors: bool,
    /// `ORDER BY`.
    pub reorders_rows: bool,
    /// `FORCE` or an equivalent.
    pub rebuilds: bool,
}

impl ChangeIntent {
    pub fn rename_column(&mut self, old: &str, new: &str) {
        if old != new {
            self.renamed_columns.push((old.into(), new.into()));
        }
    }

    /// Returns the name that a column has after the statement, unless the statement drops it.
    pub fn new_column_name<'a>(&'a self, old: &'a str) -> &'a str {
        let renamed = self.renamed_columns.iter().find(|(from, _)| is_same_name(from, old));
        renamed.map_or(old, |(_, new)| new)
    }

    /// Whether the column that was called `old` supplies the values of the column that is now called `new`.
    pub fn supplies(&self, old: &str, new: &str) -> bool {
        !has_name(&self.dropped_columns, old) && is_same_name(self.new_column_name(old), new)
    }

    /// Whether the statement removes rows without logging row events.
    pub fn removes_rows(&self) -> bool {
        !self.dropped_partitions.is_empty() || !self.truncated_partitions.is_empty()
    }
}
