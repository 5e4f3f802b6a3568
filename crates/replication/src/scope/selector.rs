//! The tables that a job selects, whether or not they exist, and how their rows are mapped.
//!
//! The source task and the sink task each build this from the job's spec, and consult it for every name that a schema change
//! introduces.

use std::collections::BTreeMap;

use peer_schema::definition::ForeignKey;
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::{OnDelete, RowKind, Transforms};

use crate::scope::matcher::Matcher;
use crate::scope::pattern::NamePattern;
use crate::scope::rule::{SelectedTable, TableRule};
use crate::scope::selection::{SYSTEM_SCHEMAS, Selection, choose_one, matches_working_name, rules_of};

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

    /// Whether a table with this name would be an archive on the target.
    pub(crate) fn keeps_deleted_rows(&self, name: &TableName) -> bool {
        let rule = self.choice(name).and_then(|chosen| chosen.rule);
        self.selection.skip.contains(&RowKind::Delete) || rule.is_some_and(|rule| rule.transforms.on_delete != OnDelete::Apply)
    }

    /// Whether a rule can match tables of this schema.
    pub fn has_schema(&self, schema: &str) -> bool {
        let matches = |rule: &TableRule| Matcher::new(&rule.which).is_ok_and(|matcher| matcher.matches_schema(schema));
        !SYSTEM_SCHEMAS.contains(&schema) && rules_of(&self.exact, &self.selection).iter().any(matches)
    }

    /// Whether an exclude covers every table of this schema.
    pub fn excludes_schema(&self, schema: &str) -> bool {
        let mut whole = self.selection.excludes.iter().filter(|exclude| exclude.table.is_none());
        whole.any(|exclude| Matcher::new(exclude).is_ok_and(|matcher| matcher.matches_schema(schema)))
    }

    /// See `selection::matches_working_name`.
    pub fn matches_working_name(&self, name: &TableName) -> bool {
        matches_working_name(&self.exact, &self.selection, name)
    }

    /// Whether a rule may match tables that it does not name.
    pub fn has_table_patterns(&self) -> bool {
        let rules = rules_of(&self.exact, &self.selection);
        !rules
            .iter()
            .all(|rule| matches!(rule.which.table, Some(NamePattern::Exact(_))))
    }

    /// Returns the target name of the parent of `key`, a foreign key of `child`. Returns `None` if that foreign key cannot exist on
    /// the target.
    pub(crate) fn parent_on_target(&self, child: &SelectedTable, key: &ForeignKey) -> Option<TableName> {
        if child.to.table != child.name.table || !child.keeps_key(&key.columns) {
            return None;
        }
        let parent = &key.parent;
        match self.choice(parent) {
            Some(parent) => parent.keeps_key(&key.parent_columns).then_some(parent.to),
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
    transforms: Transforms,
}

impl SelectedTable {
    /// Whether these columns have the same names and values on the target, and still identify the same rows.
    fn keeps_key(&self, columns: &[String]) -> bool {
        self.rule.as_ref().is_none_or(|rule| {
            let is_kept = |name: &String| {
                (rule.columns.is_empty() || has_name(&rule.columns, name)) && rule.transforms.mask_of(name).is_none()
            };
            rule.to.columns.is_empty()
                && rule.transforms.for_table(&self.name).part_filter().is_none()
                && columns.iter().all(is_kept)
        })
    }

    pub fn mapping(&self) -> RowMapping {
        self.rule.as_ref().map_or_else(RowMapping::default, |rule| RowMapping {
            filter: rule.filter.clone(),
            columns: rule.columns.clone(),
            renamed: rule.to.columns.clone(),
            merge: rule.merge,
            transforms: rule.transforms.for_table(&self.name),
        })
    }
}
