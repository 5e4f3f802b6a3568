//! A job's scope, which is stored with its progress on the target, and what a change of scope means for each table.
//!
//! Derived from the job's definition (`job::spec`). The target stores the scope with which its tables were created and
//! copied. When the job requests a different scope, only the tables that the two scopes treat differently are copied or
//! removed from the job (docs/algorithms/copy.md#scope).

use std::collections::{BTreeMap, BTreeSet};

use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::hash64;
use peer_schema::table::Mask;
use serde::{Deserialize, Serialize};

use crate::scope::pattern::TablePattern;
use crate::scope::rule::SelectedTable;
use crate::scope::selection::{FormerSelection, Selection, choose_one};
use crate::scope::selector::TableSelector;

/// The key in `resyncs` of the request for all tables. No table has this name, or one of the next three.
pub const ALL_TABLES: &str = "*";

/// The key in `resyncs` of the last request for all tables that also gave up the job's position.
pub const NEW_POSITION: &str = "*position";

/// The key in `resyncs` of the last request that was made while the job was not running, which lets it recover from lost progress.
/// Its value is the epoch at that time, not a version, so that the request does not also cover a later loss.
pub const LOST_PROGRESS: &str = "*progress";

/// The key in `resyncs` that shows that the request for all tables has begun, but that the stream has yet to pass its backlog. Only the
/// scope on the target has it.
const IN_BACKLOG: &str = "*backlog";

/// Whether a job may leave its position for the source's current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartPermission {
    Never,
    /// If the source cannot continue from the job's position.
    IfBroken,
    Now,
}

/// The tables that a job selects, how each is mapped to the target, and the resyncs requested for each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobScope {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tables: Vec<TableName>,
    #[serde(default, skip_serializing_if = "Selection::is_empty")]
    selection: Selection,
    /// For each table, keyed by `schema.table`, the job version at which a resync was last requested.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    resyncs: BTreeMap<String, u64>,
}

/// How a change of scope affects a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScopeEffect {
    Stays,
    /// The table is new to the job and is copied.
    Comes,
    /// The table is copied again, either because the new scope maps or filters it differently, or because an operator
    /// requested a resync.
    CopiedAgain,
    /// The table is no longer replicated. Its rows remain on the target.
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

    /// Returns a short hash that identifies this scope.
    pub fn digest(&self) -> String {
        let text = serde_json::to_string(self).expect("a scope has only text keys");
        format!("{:016x}", hash64(&[text.as_bytes()]))
    }

    /// Returns the tables that the job selects by exact name.
    pub(crate) fn tables(&self) -> &[TableName] {
        &self.tables
    }

    /// Returns the rules that select all other tables.
    pub fn selection(&self) -> &Selection {
        &self.selection
    }

    pub fn selector(&self) -> TableSelector {
        TableSelector {
            exact: self.tables.clone(),
            selection: self.selection.clone(),
        }
    }

    /// Returns, for each table, the job version at which a resync was last requested.
    pub fn resyncs(&self) -> &BTreeMap<String, u64> {
        &self.resyncs
    }

    /// Returns the job version of the last resync request; 0 if there was none.
    pub fn resync_version(&self) -> u64 {
        let requests = self.resyncs.iter().filter(|(key, _)| *key != LOST_PROGRESS);
        requests.map(|(_, version)| *version).max().unwrap_or(0)
    }

    /// Whether a resync that covers `schema.table` was requested after this job version.
    pub fn has_resync_after(&self, table: &str, version: u64) -> bool {
        self.resyncs.get(table).max(self.resyncs.get(ALL_TABLES)) > Some(&version)
    }

    /// Returns how replacing this scope with `next` affects a table; `None` if neither scope includes the table.
    pub fn effect(&self, next: &Self, table: &TableName) -> Option<ScopeEffect> {
        let before = self.choice(table);
        let after = next.choice(table);
        let Some(after) = after else {
            return before.map(|_| ScopeEffect::Leaves);
        };
        // A pattern may have skipped a table that the next scope names.
        let Some(before) = before.filter(|before| !before.may_be_working_table() || after.may_be_working_table()) else {
            return Some(ScopeEffect::Comes);
        };
        let is_same = has_same_mapping(&before, &after)
            && self.selection.skip == next.selection.skip
            && self.selection.former_masks(&before) == next.selection.former_masks(&after);
        Some(if is_same && !self.is_older(next, table) {
            ScopeEffect::Stays
        } else {
            ScopeEffect::CopiedAgain
        })
    }

    /// Whether `next` may copy a table again that the job already replicates.
    pub fn may_copy_again(&self, next: &Self, known: &TableName) -> bool {
        // Such a table counts as new if it is named like a working table, and only `next` names it.
        matches!(self.effect(next, known), Some(ScopeEffect::Comes | ScopeEffect::CopiedAgain))
    }

    /// Returns the scope that follows this one on the way to `next`. `known` are the job's tables at its position.
    ///
    /// New masks and the resynchronization of known tables cannot wait for the backlog. What must wait is left to later steps: the end
    /// of the former masks, and requests for tables that the backlog may create (docs/algorithms/resync.md#backlog).
    #[must_use]
    pub fn step_towards(&self, next: &Self, known: &BTreeSet<&TableName>) -> Self {
        let mut own = self.clone();
        let mut former = std::mem::take(&mut own.selection.former);
        let in_backlog = own.resyncs.remove_entry(IN_BACKLOG);
        if own == *next {
            return own;
        }
        let mut step = next.clone();
        if own.masks().ne(next.masks()) {
            // A request would let a table that keeps deleted rows skip its backlog for the sake of the new masks.
            step.postpone_request(self, ALL_TABLES);
            former.push(FormerSelection {
                exact: own.tables,
                selection: own.selection,
            });
        }
        step.selection.former = former;
        step.resyncs.extend(in_backlog);
        if self.lacks_request(&step, ALL_TABLES) {
            step.resyncs.insert(IN_BACKLOG.to_owned(), next.resyncs[ALL_TABLES]);
        } else if self.begins_resync(&step, known) {
            let known: BTreeSet<String> = known.iter().map(ToString::to_string).collect();
            let requested_tables = next.resyncs.keys().filter(|key| key.contains('.'));
            for table in requested_tables.filter(|table| !known.contains(*table)) {
                step.postpone_request(self, table);
            }
        }
        step
    }

    fn postpone_request(&mut self, current: &Self, key: &str) {
        match current.resyncs.get(key) {
            Some(version) => self.resyncs.insert(key.to_owned(), *version),
            None => self.resyncs.remove(key),
        };
    }

    /// Whether `next` has a new request for all tables, or for one of `known`.
    pub fn begins_resync(&self, next: &Self, known: &BTreeSet<&TableName>) -> bool {
        self.lacks_request(next, ALL_TABLES) || known.iter().any(|table| self.is_older(next, table))
    }

    /// Whether replacing this scope with `next` is the last step of a request for all tables.
    pub fn ends_backlog(&self, next: &Self) -> bool {
        self.resyncs.contains_key(IN_BACKLOG) && !next.resyncs.contains_key(IN_BACKLOG)
    }

    /// Returns the version of the request for all tables in `next`, unless the target has passed that request's backlog.
    pub fn open_request(&self, next: &Self) -> Option<u64> {
        let is_open = self.lacks_request(next, ALL_TABLES) || self.ends_backlog(next);
        next.resyncs.get(ALL_TABLES).copied().filter(|_| is_open)
    }

    /// Whether replacing this scope with `next` ends the former masks.
    pub fn ends_former_masks(&self, next: &Self) -> bool {
        !self.selection.former.is_empty() && next.selection.former.is_empty()
    }

    pub fn has_masks(&self) -> bool {
        self.masks().next().is_some() || !self.selection.former.is_empty()
    }

    fn masks(&self) -> impl Iterator<Item = (&TablePattern, &BTreeMap<String, Mask>)> {
        let rules = self.selection.rules.iter().map(|rule| (&rule.which, &rule.transforms.mask));
        rules.filter(|(_, masks)| !masks.is_empty())
    }

    /// Whether `next` has a newer resync request for the table than this scope has.
    pub fn is_older(&self, next: &Self, table: &TableName) -> bool {
        self.lacks_request_by_name(next, table) || self.lacks_request(next, ALL_TABLES)
    }

    /// Like `is_older`, but only for a request that names the table.
    pub(crate) fn lacks_request_by_name(&self, next: &Self, table: &TableName) -> bool {
        self.lacks_request(next, &table.to_string())
    }

    fn lacks_request(&self, next: &Self, key: &str) -> bool {
        next.resyncs.get(key) > self.resyncs.get(key)
    }

    /// Returns what the open requests in `next` allow.
    pub fn restart_permission(&self, next: &Self) -> RestartPermission {
        if self.lacks_request(next, NEW_POSITION) {
            RestartPermission::Now
        } else if self.open_request(next).is_some() {
            RestartPermission::IfBroken
        } else {
            RestartPermission::Never
        }
    }

    fn choice(&self, table: &TableName) -> Option<SelectedTable> {
        choose_one(&self.tables, &self.selection, table)
    }
}

/// Whether `a` and `b` give the table the same name, rows and columns on the target.
pub fn has_same_mapping(a: &SelectedTable, b: &SelectedTable) -> bool {
    let plain = |chosen: &SelectedTable| {
        chosen
            .rule
            .as_ref()
            .map(|rule| rule.to.plain_columns.clone())
            .unwrap_or_default()
    };
    a.to == b.to && a.mapping() == b.mapping() && plain(a) == plain(b)
}

#[cfg(test)]
mod tests {
    use peer_schema::table::RowKind;

    use super::*;
    use crate::scope::pattern::{NamePattern, TablePattern};
    use crate::scope::rule::TableRule;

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
    fn only_new_or_changed_tables_are_copied() {
        use ScopeEffect::{Comes, CopiedAgain, Leaves, Stays};
        let before = exact(&["a", "b"]);
        let after = exact(&["b", "c"]);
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
    fn known_table_with_a_working_name_is_copied_again_under_a_rule_of_its_own() {
        let before = scope(vec![rule("/.*/")]);
        let mut narrowed = rule("_a_old");
        narrowed.columns = vec!["id".into()];
        let after = scope(vec![narrowed, rule("/.*/")]);
        let found = ["_a_old", "_b_old", "c"].map(|table| before.may_copy_again(&after, &TableName::new("s", table)));
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    fn exclude_removes_table_and_skip_affects_all() {
        let before = scope(vec![rule("/.*/")]);
        let mut after = before.clone();
        after.selection.excludes.push(rule("tmp").which);
        assert_eq!(effect(&before, &after, "tmp"), Some(ScopeEffect::Leaves));
        assert_eq!(effect(&after, &before, "tmp"), Some(ScopeEffect::Comes));
        after.selection.skip.push(RowKind::Delete);
        assert_eq!(effect(&before, &after, "a"), Some(ScopeEffect::CopiedAgain));
    }

    #[test]
    fn request_for_all_tables_stays_open_until_its_second_step() {
        let table = TableName::new("s", "a");
        let known = BTreeSet::from([&table]);
        let before = exact(&["a", "new"]);
        let mut wanted = before.clone();
        wanted.resyncs.insert(ALL_TABLES.into(), 3);
        let first = before.step_towards(&wanted, &known);
        assert_eq!(effect(&before, &first, "a"), Some(ScopeEffect::CopiedAgain));
        assert_eq!(first.open_request(&wanted), Some(3));
        assert_eq!(first.step_towards(&wanted, &known), wanted);
        assert_eq!(effect(&first, &wanted, "a"), Some(ScopeEffect::Stays));
        assert_eq!(wanted.restart_permission(&wanted), RestartPermission::Never);

        wanted.resyncs.insert("s.a".into(), 4);
        let second = first.step_towards(&wanted, &known);
        assert!(first.begins_resync(&second, &known) && !first.ends_backlog(&second));
    }

    #[test]
    fn request_for_an_unknown_table_does_not_delay_a_known_one() {
        let table = TableName::new("s", "a");
        let known = BTreeSet::from([&table]);
        let before = exact(&["a", "new"]);
        let mut wanted = before.clone();
        wanted.resyncs.extend([("s.new".into(), 2), ("s.a".into(), 3)]);
        let first = before.step_towards(&wanted, &known);
        assert_eq!(effect(&before, &first, "a"), Some(ScopeEffect::CopiedAgain));
        assert_eq!(effect(&before, &first, "new"), Some(ScopeEffect::Stays));
        assert_eq!(first.step_towards(&wanted, &known), wanted);
    }

    #[test]
    fn resync_applies_once_and_survives_revert() {
        let before = exact(&["a", "b"]);
        let mut after = before.clone();
        after.resyncs.insert("s.a".into(), 3);
        assert_eq!(effect(&before, &after, "a"), Some(ScopeEffect::CopiedAgain));
        assert_eq!(effect(&before, &after, "b"), Some(ScopeEffect::Stays));
        assert_eq!(effect(&after, &after, "a"), Some(ScopeEffect::Stays));
        assert_eq!(effect(&after, &before, "a"), Some(ScopeEffect::Stays));
    }
}
