//! What a job replicates, kept beside its progress in the target, and what another scope means for each table.
//!
//! Made from the job's text (`core::job::spec`). The target has the scope that its tables and its copy were made with; when the job asks for
//! another one, only the tables for which the two differ are copied or let go (docs/algorithms/copy.md#scope).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::scope::selection::{Chosen, Selection, choose_one};
use crate::core::scope::wanted::Wanted;
use crate::core::stable_hash::hash64;
use crate::core::table::schema::TableName;

/// The tables a job asks for, what becomes of each, and how often each was to be copied again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobScope {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tables: Vec<TableName>,
    #[serde(default, skip_serializing_if = "Selection::is_empty")]
    selection: Selection,
    /// The last order to copy a table again, by `schema.table`: the version of the job that gave it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    resyncs: BTreeMap<String, u64>,
}

/// What another scope means for a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScopeEffect {
    Stays,
    /// It was not replicated before: it is copied.
    Comes,
    /// It has other rows or columns on the target from now on, or an operator asked for it: it is copied again.
    CopiedAgain,
    /// It is not replicated any more. Its rows on the target stay.
    Leaves,
}

impl JobScope {
    pub fn new(tables: Vec<TableName>, selection: Selection, resyncs: BTreeMap<String, u64>) -> Self {
        Self {
            tables,
            selection,
            resyncs,
        }
    }

    /// Tells it from others in a few letters.
    pub fn digest(&self) -> String {
        let text = serde_json::to_string(self).expect("a scope has only text keys");
        format!("{:016x}", hash64(&[text.as_bytes()]))
    }

    /// Exact tables, as a job has them.
    pub fn tables(&self) -> &[TableName] {
        &self.tables
    }

    /// The rules for all others.
    pub fn selection(&self) -> &Selection {
        &self.selection
    }

    pub fn wanted(&self) -> Wanted {
        Wanted {
            exact: self.tables.clone(),
            selection: self.selection.clone(),
        }
    }

    /// Orders to copy tables again.
    pub fn resyncs(&self) -> &BTreeMap<String, u64> {
        &self.resyncs
    }

    /// What it means for a table that `next` takes the place of this scope. `None` if neither has the table.
    pub fn effect(&self, next: &Self, table: &TableName) -> Option<ScopeEffect> {
        let (before, after) = (self.choice(table), next.choice(table));
        let Some(after) = after else {
            return before.map(|_| ScopeEffect::Leaves);
        };
        let Some(before) = before else {
            return Some(ScopeEffect::Comes);
        };
        let is_same = is_same_way(&before, &after) && self.selection.skip == next.selection.skip;
        Some(match is_same && !self.is_older(next, table) {
            true => ScopeEffect::Stays,
            false => ScopeEffect::CopiedAgain,
        })
    }

    /// `next` has an order for the table that this scope has not.
    fn is_older(&self, next: &Self, table: &TableName) -> bool {
        let name = table.to_string();
        next.resyncs.get(&name) > self.resyncs.get(&name)
    }

    fn choice(&self, table: &TableName) -> Option<Chosen> {
        choose_one(&self.tables, &self.selection, table)
    }
}

/// The table has the same name, rows and columns on the target.
fn is_same_way(a: &Chosen, b: &Chosen) -> bool {
    let plain = |chosen: &Chosen| {
        chosen
            .rule
            .as_ref()
            .map(|rule| rule.to.plain_columns.clone())
            .unwrap_or_default()
    };
    a.to == b.to && a.way() == b.way() && plain(a) == plain(b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::scope::selection::{NamePattern, TablePattern, TableRule};
    use crate::core::table::mapping::RowKind;

    fn rule(table: &str) -> TableRule {
        TableRule::plain(TablePattern {
            schema: NamePattern::from("s".to_owned()),
            table: Some(NamePattern::from(table.to_owned())),
        })
    }

    fn scope(rules: Vec<TableRule>) -> JobScope {
        let selection = Selection {
            rules,
            ..Selection::default()
        };
        JobScope::new(Vec::new(), selection, BTreeMap::new())
    }

    fn exact(tables: &[&str]) -> JobScope {
        let tables = tables.iter().map(|table| TableName::new("s", *table)).collect();
        JobScope::new(tables, Selection::default(), BTreeMap::new())
    }

    fn effect(before: &JobScope, after: &JobScope, table: &str) -> Option<ScopeEffect> {
        before.effect(after, &TableName::new("s", table))
    }

    #[test]
    fn only_tables_that_come_or_change_are_copied() {
        use ScopeEffect::{Comes, CopiedAgain, Leaves, Stays};
        let (before, after) = (exact(&["a", "b"]), exact(&["b", "c"]));
        let found = ["a", "b", "c", "d"].map(|table| effect(&before, &after, table));
        assert_eq!(found, [Some(Leaves), Some(Stays), Some(Comes), None]);
        // The same tables, written as rules.
        let rules = scope(vec![rule("a"), rule("/b|c/")]);
        assert_eq!(effect(&exact(&["a", "b", "c"]), &rules, "b"), Some(Stays));
        for change in [
            |rule: &mut TableRule| rule.filter = Some("id < 10".into()),
            |rule: &mut TableRule| rule.columns = vec!["id".into()],
            |rule: &mut TableRule| rule.to.table = Some("x".into()),
            |rule: &mut TableRule| rule.to.schema = Some("x".into()),
            |rule: &mut TableRule| drop(rule.to.columns.insert("v".into(), "w".into())),
            |rule: &mut TableRule| rule.to.plain_columns = vec!["v".into()],
        ] {
            let mut changed = rules.clone();
            change(&mut changed.selection.rules[0]);
            assert_eq!(effect(&rules, &changed, "a"), Some(CopiedAgain), "{changed:?}");
            assert_eq!(effect(&rules, &changed, "b"), Some(Stays));
        }
    }

    #[test]
    fn an_exclude_lets_go_and_other_kinds_of_change_concern_all() {
        let before = scope(vec![rule("/.*/")]);
        let mut after = before.clone();
        after.selection.excludes.push(rule("tmp").which);
        assert_eq!(effect(&before, &after, "tmp"), Some(ScopeEffect::Leaves));
        assert_eq!(effect(&after, &before, "tmp"), Some(ScopeEffect::Comes));
        after.selection.skip.push(RowKind::Delete);
        assert_eq!(effect(&before, &after, "a"), Some(ScopeEffect::CopiedAgain));
    }

    #[test]
    fn an_order_counts_once_and_going_back_before_it_copies_nothing() {
        let before = exact(&["a", "b"]);
        let mut after = before.clone();
        after.resyncs.insert("s.a".into(), 3);
        assert_eq!(effect(&before, &after, "a"), Some(ScopeEffect::CopiedAgain));
        assert_eq!(effect(&before, &after, "b"), Some(ScopeEffect::Stays));
        assert_eq!(effect(&after, &after, "a"), Some(ScopeEffect::Stays));
        assert_eq!(effect(&after, &before, "a"), Some(ScopeEffect::Stays));
    }
}
