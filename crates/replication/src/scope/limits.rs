//! The most that may leave the source's site: tables, columns, rows and masks (docs/decisions/0018-source-policy.md).
//!
//! A job's rules imply such limits, and a secret can have its own. `scope::source_policy` enforces both.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_schema::definition::PRIMARY;
use peer_schema::definition::compare::{Likeness, column_likeness};
use peer_schema::filter::parse::parse;
use peer_schema::sql::name::{TableName, has_name, is_helper_table, is_same_name};
use peer_schema::table::{Column, ColumnKind, Mask, SourceTable, add_inputs, is_computable};
use serde::{Deserialize, Serialize};

use crate::scope::job_scope::JobScope;
use crate::scope::online_tool::base_tables;
use crate::scope::pattern::{NamePattern, TablePattern};
use crate::scope::rule::TableRule;
use crate::scope::selection::{SYSTEM_SCHEMAS, needs_exact_name, rules_of};

/// As in a job, the first entry that matches a table applies. Unlike in a job, an empty list allows no table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableLimits {
    tables: Vec<TableLimit>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    exclude: Vec<TablePattern>,
}

/// The keys of a `[[tables]]` entry that determine what it reveals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TableLimit {
    schema: NamePattern,
    #[serde(skip_serializing_if = "Option::is_none")]
    table: Option<NamePattern>,
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    filter: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    columns: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    mask: BTreeMap<String, Mask>,
}

impl TableLimits {
    /// Returns the limits that allow exactly what the scope's rules send.
    pub fn of(scope: &JobScope) -> Self {
        Self {
            tables: rules_of(scope.tables(), scope.selection())
                .iter()
                .map(TableLimit::of)
                .collect(),
            exclude: scope.selection().excludes.clone(),
        }
    }

    /// Whether the source could rename a masked table or column to an unused name that is allowed without a mask.
    pub fn allows_unused_names(&self) -> bool {
        let is_open = |limit: &TableLimit| limit.columns.is_empty() && (!limit.is_exact() || !limit.mask.is_empty());
        self.tables.iter().any(|limit| !limit.mask.is_empty()) && self.tables.iter().any(is_open)
    }

    /// Whether at least a part of the table may be sent.
    pub fn allows_table(&self, name: &TableName) -> bool {
        self.find(name).is_some()
    }

    /// Returns a table's limit; `None` if the table is not allowed, or if an invalid pattern leaves that open.
    pub(super) fn find(&self, name: &TableName) -> Option<&TableLimit> {
        self.first_match(name, |limit| {
            matches!(limit.table, Some(NamePattern::Exact(_))) || !needs_exact_name(name) || self.covers_base_tables(limit, name)
        })
    }

    /// Whether a table that is named like a working table reveals no more under `limit` than its base table may.
    fn covers_base_tables(&self, limit: &TableLimit, name: &TableName) -> bool {
        let has_masks = self.tables.iter().any(|other| !other.mask.is_empty());
        let bases = base_tables(name);
        !has_masks && !bases.is_empty() && bases.iter().all(|base| self.first_match(base, |_| true) == Some(limit))
    }

    fn first_match(&self, name: &TableName, applies: impl Fn(&TableLimit) -> bool) -> Option<&TableLimit> {
        // MySQL 5.7 and MariaDB ignore this prefix.
        let is_alias = [&name.schema, &name.table].iter().any(|part| part.starts_with("#mysql50#"));
        let may_exclude = |which: &TablePattern| matches_table(&which.schema, which.table.as_ref(), name) != Some(false);
        // Every server ignores the lettercase of information_schema.
        let is_system = SYSTEM_SCHEMAS.contains(&name.schema.as_str()) || is_same_name(&name.schema, "information_schema");
        if is_alias || is_system || self.exclude.iter().any(may_exclude) {
            return None;
        }
        for limit in &self.tables {
            if matches_table(&limit.schema, limit.table.as_ref(), name)? && applies(limit) {
                return Some(limit);
            }
        }
        None
    }

    /// Describes each way in which `next` may reveal more of a column than one of these masks does.
    pub fn masks_weakened_by(&self, next: &Self) -> BTreeSet<String> {
        let mut weakened = BTreeSet::new();
        for old in self.tables.iter().filter(|old| !old.mask.is_empty()) {
            for new in next.applicable_to(old) {
                for (column, mask) in &old.mask {
                    let subject = format!("`{column}` of {}", old.pattern());
                    weakened.extend(match new.mask_of(column) {
                        _ if !new.lists(column) => None,
                        None => Some(format!("{subject} may be sent without its mask")),
                        Some(other) if other == mask || other.is_constant() => None,
                        Some(_) => Some(format!("{subject} may get another mask")),
                    });
                }
                // An omitted column may be computed from a masked one.
                let probed = new.filter_columns().into_iter().filter(|column| old.hides(column));
                weakened.extend(probed.map(|column| format!("`{column}` of {} is tested by `where`", old.pattern())));
                if !old.columns.is_empty() && (new.columns.is_empty() || !new.columns.iter().all(|column| old.lists(column))) {
                    weakened.insert(format!("omitted columns of {} may be sent", old.pattern()));
                }
            }
        }
        weakened
    }

    /// Describes the tables, rows and columns that `next` may send, and that these limits do not allow.
    pub fn additions(&self, next: &Self) -> Vec<String> {
        let describe = |which: &TablePattern| {
            let noun = if which.is_exact() { "table" } else { "tables that match" };
            format!("{noun} {which}")
        };
        let mut added = Vec::new();
        for new in next.tables.iter().filter(|new| !self.tables.contains(new)) {
            let is_working_name = matches!(&new.table, Some(NamePattern::Exact(name)) if is_helper_table(name));
            let may_skip = |old: &TableLimit| is_working_name && old.table != new.table;
            if !(self.tables.iter()).any(|old| covers(&old.pattern(), &new.pattern()) && !may_skip(old)) {
                added.push(describe(&new.pattern()));
            }
        }
        for excluded in &self.exclude {
            if !next
                .applicable_to(&TableLimit::of(&TableRule::plain(excluded.clone())))
                .is_empty()
            {
                added.push(format!("{}, which was excluded", describe(excluded)));
            }
        }
        for (index, old) in self.tables.iter().enumerate().filter(|(_, old)| old.is_partial()) {
            // An entry that preceded `old` has applied to their common tables all along.
            let preceding = &self.tables[..index];
            for new in next.applicable_to(old).into_iter().filter(|new| !preceding.contains(new)) {
                added.extend(old.additions(new));
            }
        }
        added.into_iter().unique().collect()
    }

    /// Returns the entries that may apply to a table that `other` matches.
    fn applicable_to(&self, other: &TableLimit) -> Vec<&TableLimit> {
        let pattern = other.pattern();
        if self.exclude.iter().any(|which| covers(which, &pattern)) {
            return Vec::new();
        }
        let last = self.tables.iter().position(|own| covers(&own.pattern(), &pattern));
        let reachable = self.tables.iter().take(last.map_or(usize::MAX, |at| at + 1));
        let overlaps = |own: &&TableLimit| {
            let tables = own.table.as_ref().zip(other.table.as_ref());
            may_overlap(&own.schema, &other.schema) && tables.is_none_or(|(own, other)| may_overlap(own, other))
        };
        reachable.filter(overlaps).collect()
    }
}

impl TableLimit {
    fn of(rule: &TableRule) -> Self {
        Self {
            schema: rule.which.schema.clone(),
            table: rule.which.table.clone(),
            filter: rule.filter.clone(),
            columns: rule.columns.clone(),
            mask: rule.transforms.mask.clone(),
        }
    }

    fn pattern(&self) -> TablePattern {
        TablePattern {
            schema: self.schema.clone(),
            table: self.table.clone(),
        }
    }

    /// Describes the rows and columns of this entry's tables that only `new` allows.
    fn additions(&self, new: &Self) -> Vec<String> {
        let pattern = self.pattern();
        let mut added = Vec::new();
        if let Some(filter) = self.filter.as_ref().filter(|_| new.filter != self.filter) {
            added.push(format!("rows of {pattern} for which `{filter}` is not true"));
        }
        if !self.columns.is_empty() && new.columns.is_empty() {
            added.push(format!("all columns of {pattern}"));
        }
        for column in new.columns.iter().filter(|column| !self.lists(column)) {
            added.push(format!("column `{column}` of {pattern}"));
        }
        for (column, mask) in self.mask.iter().filter(|(column, _)| new.lists(column)) {
            if !new.mask_of(column).is_some_and(|other| other == mask || other.is_constant()) {
                added.push(format!("column `{column}` of {pattern} without its present mask"));
            }
        }
        added
    }

    pub(super) fn is_exact(&self) -> bool {
        self.pattern().is_exact()
    }

    /// Whether some rows or columns of the table must not be sent.
    pub(super) fn is_partial(&self) -> bool {
        self.filter.is_some() || !self.columns.is_empty() || !self.mask.is_empty()
    }

    pub(super) fn has_masks(&self) -> bool {
        !self.mask.is_empty()
    }

    pub(super) fn mask_of(&self, column: &str) -> Option<&Mask> {
        self.mask
            .iter()
            .find(|(name, _)| is_same_name(name, column))
            .map(|(_, mask)| mask)
    }

    fn lists(&self, column: &str) -> bool {
        self.columns.is_empty() || has_name(&self.columns, column)
    }

    fn hides(&self, column: &str) -> bool {
        !self.lists(column) || self.mask_of(column).is_some()
    }

    fn filter_columns(&self) -> Vec<String> {
        let parsed = self.filter.as_deref().and_then(|text| parse(text).ok());
        parsed.map(|parsed| parsed.names).unwrap_or_default()
    }

    /// Returns a masked column that the table lacks, and whose values may therefore be in a column that is allowed.
    pub(super) fn missing_mask(&self, table: &SourceTable) -> Option<&String> {
        let missing = self.mask.keys().find(|name| column_of(table, name).is_none());
        missing.filter(|_| self.columns.is_empty())
    }

    /// Returns a column whose mask is neither this limit's nor a constant. Even a stronger mask reveals something else: a smaller
    /// `keep_last` shows parts of the short values that a greater one hides entirely.
    pub(super) fn substituted_mask(&self, table: &SourceTable) -> Option<&String> {
        let is_substituted = |name: &&String| {
            table
                .transforms()
                .mask_of(name)
                .is_some_and(|mask| !mask.is_constant() && *mask != self.mask[*name])
        };
        self.mask.keys().find(is_substituted)
    }

    /// Returns a column that the table hashes although this limit sends it in clear. Both forms together would be a dictionary for the
    /// other hashes with the same key.
    pub(super) fn added_hash<'a>(&self, table: &'a SourceTable) -> Option<&'a String> {
        let hashed = table
            .transforms()
            .mask
            .iter()
            .filter(|(_, mask)| matches!(mask, Mask::Hash { .. }));
        hashed.map(|(name, _)| name).find(|name| self.mask_of(name).is_none())
    }

    /// Returns an `ENUM` or `SET` column that the filter tests. A row event has only the numbers of its members.
    pub(super) fn labeled_filter_column(&self, table: &SourceTable) -> Option<String> {
        let is_labeled = |column: &Column| matches!(column.kind, ColumnKind::Enum { .. } | ColumnKind::Set { .. });
        let mut tested = self.filter_columns().into_iter();
        tested.find(|name| column_of(table, name).is_some_and(is_labeled))
    }

    /// Describes what the table's mapping reveals beyond this limit, if the table has the columns that it claims.
    pub(super) fn excess(&self, table: &SourceTable) -> Option<String> {
        if !self.is_partial() {
            return None;
        }
        if Column::all(&table.definition) != table.columns {
            return Some("two different lists of columns".to_owned());
        }
        if !table.columns.iter().map(|column| column.name.to_lowercase()).all_unique() {
            return Some("two columns of the same name".to_owned());
        }
        if table.map.as_ref().and_then(|map| map.filter.as_ref()) != self.filter.as_ref() {
            return Some("another `where`".to_owned());
        }

        for Column { name, .. } in &table.columns {
            let is_key = key_columns(table).any(|own| own == name);
            if !is_key && !table.is_replicated(name) {
                continue;
            }
            if !self.lists(name) {
                return Some(format!("the unlisted column `{name}`"));
            }
            // Key values travel without their mask.
            let actual = table.transforms().mask_of(name).filter(|_| !is_key);
            if let Some(required) = self.mask_of(name)
                && !actual.is_some_and(|actual| actual.hides_as_much_as(required))
            {
                return Some(format!("column `{name}` without its mask"));
            }
        }
        let derived = self.derived_column(table, table)?;
        Some(format!("column `{derived}`, which is computed from a masked column"))
    }

    /// Returns a column that `table` reveals, that `actual` computes from a masked column, and that has no mask in this limit.
    fn derived_column<'a>(&self, table: &SourceTable, actual: &'a SourceTable) -> Option<&'a str> {
        let is_revealed = |name: &str| {
            let is_constant = table.transforms().mask_of(name).is_some_and(Mask::is_constant);
            key_columns(table).any(|own| is_same_name(own, name))
                || column_of(table, name).is_some() && table.is_replicated(name) && !is_constant
        };
        let mut derived = self.mask.keys().flat_map(|name| actual.definition.derived_columns(name));
        derived.find(|name| self.mask_of(name).is_none() && is_revealed(name))
    }

    /// Whether `stored` may give the filter or the masks another effect than they have now, in a way that column names do not show.
    pub(super) fn may_misstate_columns(&self, stored: &SourceTable, actual: &SourceTable) -> bool {
        let is_recoded = |name: &String| {
            column_of(stored, name)
                .zip(column_of(actual, name))
                .is_some_and(|(own, now)| own.charset != now.charset)
        };
        self.mask.keys().any(is_recoded)
            || !self.filter_columns().iter().all(|name| has_same_type(stored, actual, name))
            || self.derived_column(stored, actual).is_some()
    }

    /// Whether the limit holds for a query that is built from `stored`, and runs on a table that is defined as `actual`.
    pub(super) fn holds_for_queries(&self, stored: &SourceTable, actual: &SourceTable) -> bool {
        // The server may resolve an unknown name to a hidden column, for example by ignoring accents.
        let position = |own: &Column| actual.columns.iter().position(|other| is_same_name(&own.name, &other.name));
        let positions: Option<Vec<usize>> = stored.columns.iter().map(position).collect();
        // Rows that are read through an index reveal the order of its values, and the bounds of chunks reveal their keys.
        let index = stored.key.as_ref().and_then(|key| actual.definition.index(&key.index));
        positions.is_some_and(|positions| positions.is_sorted())
            // Under another type, `keep_last` could keep another part of the value.
            && self.mask.keys().all(|name| has_same_type(stored, actual, name))
            && (stored.key.is_none() || index.is_some_and(|index| index.is_unique() && index.columns().eq(key_columns(stored))))
            // Those bounds include rows that the filter excludes, so the choice of the key must not be left to another site.
            && (self.filter.is_none() || stored.key.is_none() || key_columns(stored).eq(key_columns(actual)))
            && self.has_same_meaning(stored, actual)
    }

    /// Whether the limit holds for row events that are logged under `actual`, and decoded as `stored`.
    pub(super) fn holds_for_events(&self, stored: &SourceTable, actual: &SourceTable) -> bool {
        // The reader refuses an event with another number of columns.
        if logged_columns_max(stored) < actual.columns.len() || logged_columns_max(actual) < stored.columns.len() {
            return true;
        }
        let tested = self.filter_columns();
        let masked = self.mask.keys();
        let derived: Vec<&str> = masked.flat_map(|name| actual.definition.derived_columns(name)).collect();
        let is_protected = |name: &str| self.hides(name) || has_name(&tested, name) || derived.contains(&name);
        let mut pairs = stored.columns.iter().zip(&actual.columns);
        pairs.all(|(own, other)| is_same_name(&own.name, &other.name) || !is_protected(&other.name))
            && self.has_same_meaning(stored, actual)
    }

    /// Whether the masks and the filter have the same effect under both definitions.
    fn has_same_meaning(&self, stored: &SourceTable, actual: &SourceTable) -> bool {
        self.missing_mask(actual).is_none()
            && self.derived_column(stored, actual).is_none()
            && self.filter_columns().iter().all(|name| has_same_type(stored, actual, name))
    }
}

/// Counts the columns of a row event, including those that a server may hide: the hash of each long unique key, and the key of a table
/// without a primary key.
fn logged_columns_max(table: &SourceTable) -> usize {
    let indexes = table.definition.indexes.iter();
    let hashes = indexes.filter(|index| index.is_unique() && index.is_hash()).count();
    table.columns.len() + hashes + usize::from(table.definition.index(PRIMARY).is_none())
}

fn key_columns(table: &SourceTable) -> impl Iterator<Item = &str> {
    let ordinals = table.key.iter().flat_map(|key| &key.columns);
    ordinals.filter_map(|at| Some(table.columns.get(*at)?.name.as_str()))
}

fn column_of<'a>(table: &'a SourceTable, name: &str) -> Option<&'a Column> {
    table.columns.iter().find(|column| is_same_name(&column.name, name))
}

fn has_same_type(stored: &SourceTable, actual: &SourceTable, column: &str) -> bool {
    let [own, other] = [stored, actual].map(|table| column_of(table, column).map(|column| (&column.kind, &column.collation)));
    own == other
}

/// `None` if the pattern is invalid.
fn matches_name(pattern: &NamePattern, name: &str) -> Option<bool> {
    match pattern {
        NamePattern::Exact(exact) => Some(exact == name),
        NamePattern::Regex(regex) => Some(regex.regex().ok()?.is_match(name)),
    }
}

fn matches_table(schema: &NamePattern, table: Option<&NamePattern>, name: &TableName) -> Option<bool> {
    Some(matches_name(schema, &name.schema)? && table.map_or(Some(true), |table| matches_name(table, &name.table))?)
}

/// Whether `outer` is known to match every table that `inner` matches.
fn covers(outer: &TablePattern, inner: &TablePattern) -> bool {
    let includes = |outer: &NamePattern, inner: &NamePattern| {
        outer == inner
            || matches!(outer, NamePattern::Regex(regex) if regex.text() == ".*")
            || matches!(inner, NamePattern::Exact(name) if matches_name(outer, name) == Some(true))
    };
    let includes_table = |outer| inner.table.as_ref().is_some_and(|inner| includes(outer, inner));
    includes(&outer.schema, &inner.schema) && outer.table.as_ref().is_none_or(includes_table)
}

/// Whether both patterns may match the same table, even on a server that ignores lettercase.
fn may_overlap(one: &NamePattern, other: &NamePattern) -> bool {
    match (one, other) {
        (NamePattern::Exact(one), NamePattern::Exact(other)) => is_same_name(one, other),
        (NamePattern::Exact(name), pattern) | (pattern, NamePattern::Exact(name)) => {
            matches_name(pattern, name) != Some(false) || matches_name(pattern, &name.to_lowercase()) != Some(false)
        }
        (NamePattern::Regex(_), NamePattern::Regex(_)) => true,
    }
}

/// Whether the source task would compute a column of `stored` from any definition other than the server's.
pub(super) fn invents_expression(stored: &SourceTable, actual: Option<&SourceTable>) -> bool {
    let mut inputs = BTreeSet::new();
    for at in (0..stored.columns.len()).filter(|at| is_computable(stored, *at)) {
        add_inputs(stored, at, &mut inputs);
    }
    let is_authentic = |at: usize, actual: &SourceTable| {
        let own = &stored.definition.columns[at];
        column_of(actual, &own.name) == Some(&stored.columns[at])
            && actual
                .definition
                .column(&own.name)
                .is_some_and(|other| column_likeness(own, other) == Likeness::Same)
    };
    !inputs
        .into_iter()
        .all(|at| actual.is_some_and(|actual| is_authentic(at, actual)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MASKED: &str = "{ schema = 's', table = 't', mask = { e = { keep_last = 2 } } }";

    fn limits(entries: &str) -> TableLimits {
        toml::from_str(&format!("tables = [{entries}]")).unwrap()
    }

    #[test]
    fn pattern_allows_a_helper_table_only_like_its_base_table() {
        let allows = |entries: &str| limits(entries).find(&TableName::new("s", "_t_gho")).is_some();
        assert!(allows("{ schema = 's' }"));
        assert!(!allows("{ schema = 's', table = '/_.*/' }"));
        assert!(!allows("{ schema = 's', table = 't', columns = ['id'] }, { schema = 's' }"));
        assert!(!allows("{ schema = 's', mask = { e = { keep_last = 2 } } }"));
    }

    #[test]
    fn pattern_allows_no_system_or_aliased_table() {
        let all = limits("{ schema = '/.*/' }");
        assert!(all.find(&TableName::new("s", "t")).is_some());
        for (schema, table) in [("mysql", "user"), ("INFORMATION_SCHEMA", "t"), ("s", "#mysql50#t")] {
            assert!(all.find(&TableName::new(schema, table)).is_none(), "{table}");
        }
    }

    #[test]
    fn hidden_column_does_not_excuse_a_forged_order() {
        let table = |columns: &str| {
            let definition = peer_schema::fixtures::parsed(&format!("CREATE TABLE t ({columns})"));
            SourceTable::defined(TableName::new("s", "t"), (*definition).clone())
        };
        let actual = table("n TEXT, e TEXT, x BIGINT");
        assert!(!limits(MASKED).tables[0].holds_for_events(&table("e TEXT, n TEXT"), &actual));
        let actual = table("n TEXT, e TEXT");
        assert!(!limits(MASKED).tables[0].holds_for_events(&table("e TEXT, n TEXT, x BIGINT"), &actual));
    }

    #[test]
    fn mistake_in_the_limits_allows_nothing() {
        for entries in ["", "{ schema = '/(/' }, { schema = 's' }"] {
            assert!(limits(entries).find(&TableName::new("s", "t")).is_none());
        }
        assert!(toml::from_str::<TableLimits>("tables = [{ schema = 's', masks = { e = 'null' } }]").is_err());
    }

    #[test]
    fn each_way_to_weaken_a_mask_is_named() {
        for (next, expected) in [
            ("{ schema = 's' }", Some("may be sent without its mask")),
            (
                &format!("{{ schema = 's', table = 'T' }}, {MASKED}"),
                Some("may be sent without its mask"),
            ),
            (&MASKED.replace('2', "3"), Some("may get another mask")),
            (
                "{ schema = 's', columns = ['id'], where = 'e > 1' }",
                Some("is tested by `where`"),
            ),
            (&format!("{MASKED}, {{ schema = 's' }}"), None),
            ("{ schema = 's', mask = { e = 'null' } }", None),
            ("{ schema = 's', table = 'u' }", None),
        ] {
            let expected = expected.map(|words| format!("`e` of s.t {words}"));
            assert_eq!(
                limits(MASKED).masks_weakened_by(&limits(next)),
                BTreeSet::from_iter(expected),
                "{next}"
            );
        }
    }
}
