//! The tables a job asks for, whether they are there or not, and what it does to the rows of one.
//!
//! Made from the job's spec at both ends; asked about every name that a schema change brings.

use std::collections::BTreeMap;

use crate::core::scope::matcher::Matcher;
use crate::core::scope::selection::{Chosen, SYSTEM_SCHEMAS, Selection, TableRule, choose_one, rules_of};
use crate::core::table::schema::TableName;

/// The tables a job asks for, there or not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    pub exact: Vec<TableName>,
    pub selection: Selection,
}

impl Wanted {
    /// What becomes of a table of this name; None: the job does not want it.
    pub fn choice(&self, name: &TableName) -> Option<Chosen> {
        choose_one(&self.exact, &self.selection, name)
    }

    /// Whether a rule can match tables of this schema.
    pub fn has_schema(&self, schema: &str) -> bool {
        let matches = |rule: &TableRule| Matcher::of(&rule.which).is_ok_and(|matcher| matcher.matches_schema(schema));
        !SYSTEM_SCHEMAS.contains(&schema) && rules_of(&self.exact, &self.selection).iter().any(matches)
    }

    /// Returns the table that a foreign key of `child` to `parent` refers to on the target; `None` if the target cannot have the key.
    pub fn parent_on_target(&self, child: &Chosen, parent: &TableName) -> Option<TableName> {
        if !child.has_source_form() {
            return None;
        }
        match self.choice(parent) {
            Some(parent) => parent.way().renamed.is_empty().then_some(parent.to),
            None if parent.schema == child.name.schema => Some(TableName::new(&child.to.schema, &parent.table)),
            None => (child.to == child.name).then(|| parent.clone()),
        }
    }
}

/// What happens to the rows of a table, whatever its name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Way {
    filter: Option<String>,
    columns: Vec<String>,
    renamed: BTreeMap<String, String>,
    merge: bool,
}

impl Chosen {
    /// Whether the table keeps its own name and all its columns on the target, possibly in another schema.
    pub fn has_source_form(&self) -> bool {
        let has_all_columns = |rule: &TableRule| rule.columns.is_empty() && rule.to.columns.is_empty();
        self.to.table == self.name.table && self.rule.as_ref().is_none_or(has_all_columns)
    }

    pub fn way(&self) -> Way {
        self.rule.as_ref().map_or_else(Way::default, |rule| Way {
            filter: rule.filter.clone(),
            columns: rule.columns.clone(),
            renamed: rule.to.columns.clone(),
            merge: rule.merge,
        })
    }
}
