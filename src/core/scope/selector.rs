//! The tables that a job selects, whether or not they exist, and how their rows are mapped.
//!
//! The source task and the sink task each build this from the job's spec, and consult it for every name that a schema change
//! introduces.

use std::collections::BTreeMap;

use crate::core::scope::matcher::Matcher;
use crate::core::scope::selection::{SYSTEM_SCHEMAS, SelectedTable, Selection, TableRule, choose_one, rules_of};
use crate::core::table::schema::TableName;

/// The tables that a job selects, whether or not they exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableSelector {
    pub exact: Vec<TableName>,
    pub selection: Selection,
}

impl TableSelector {
    /// Returns how a table with this name is replicated; `None` if the job does not select it.
    pub fn choice(&self, name: &TableName) -> Option<SelectedTable> {
        choose_one(&self.exact, &self.selection, name)
    }

    /// Whether a rule can match tables of this schema.
    pub fn has_schema(&self, schema: &str) -> bool {
        let matches = |rule: &TableRule| Matcher::new(&rule.which).is_ok_and(|matcher| matcher.matches_schema(schema));
        !SYSTEM_SCHEMAS.contains(&schema) && rules_of(&self.exact, &self.selection).iter().any(matches)
    }

    /// Returns the target name of `parent`, for use in a foreign key of `child`. Returns `None` if that foreign key cannot
    /// exist on the target.
    pub fn parent_on_target(&self, child: &SelectedTable, parent: &TableName) -> Option<TableName> {
        if !child.has_source_layout() {
            return None;
        }
        match self.choice(parent) {
            Some(parent) => parent.mapping().renamed.is_empty().then_some(parent.to),
            None if parent.schema == child.name.schema => Some(TableName::new(&child.to.schema, &parent.table)),
            None => (child.to == child.name).then(|| parent.clone()),
        }
    }
}

/// How a table's rows and columns are mapped, independently of the table's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowMapping {
    filter: Option<String>,
    columns: Vec<String>,
    renamed: BTreeMap<String, String>,
    merge: bool,
}

impl SelectedTable {
    /// Whether the table keeps its own name and all its columns on the target, possibly in another schema.
    pub fn has_source_layout(&self) -> bool {
        let has_all_columns = |rule: &TableRule| rule.columns.is_empty() && rule.to.columns.is_empty();
        self.to.table == self.name.table && self.rule.as_ref().is_none_or(has_all_columns)
    }

    pub fn mapping(&self) -> RowMapping {
        self.rule.as_ref().map_or_else(RowMapping::default, |rule| RowMapping {
            filter: rule.filter.clone(),
            columns: rule.columns.clone(),
            renamed: rule.to.columns.clone(),
            merge: rule.merge,
        })
    }
}
