//! Decides whether several source tables may be merged into one target table. They may if an operator allows it, or if their
//! keys cannot collide.
//!
//! Used by `selection` for the tables of one job, and for the tables of several jobs by `check::overlap` (before a job
//! starts) and `peer_mysql::sink::tables::shared` (when it starts). Keys are known not to collide in only two cases: the tables have
//! different values in the same origin columns, or their `where` filters restrict the same key column to disjoint numeric ranges.

use std::collections::BTreeMap;

use itertools::Itertools;
use peer_schema::filter::parse::parse;
use peer_schema::filter::{Comparison, Expr};
use peer_schema::table::{Constant, SourceTable, Transforms};
use serde::{Deserialize, Serialize};

use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Action, Diagnostic};
use crate::scope::rule::SelectedTable;

/// The maximum number of collisions to report. Merging a thousand tables would produce half a million colliding pairs,
/// although the operator only needs to fix one pattern.
const CLASHES_MAX: usize = 20;

/// Whether a row can pass both of two filters, judging only by their text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Overlap {
    No,
    /// The filters are too complex to decide.
    Unknown,
    /// Some rows would pass both filters, if the table contains such rows.
    Yes,
}

/// The rows of a table that are replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowSubset {
    #[serde(default, rename = "where", skip_serializing_if = "Option::is_none")]
    filter: Option<String>,
    /// Maps lowercase source column names to target column names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    renamed: BTreeMap<String, String>,
    /// The names and values of the origin columns, in lowercase because an existing target table may ignore case.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    origin: BTreeMap<String, String>,
}

/// The advice for tables whose keys may collide.
pub const ORIGIN_FIX: &str = "give each table its own origin, as in add = { shard = { from = \"schema\", origin = true } }";

/// The fix for source tables whose keys may collide in one target table.
pub(crate) fn separate_origins() -> Action {
    Action::edit_job(ORIGIN_FIX).note("Disjoint keys allow merge = true.")
}

fn origin_of(transforms: &Transforms) -> BTreeMap<String, String> {
    let lowercase = |(name, value): (&str, &Constant)| (name.to_lowercase(), value.to_string().to_lowercase());
    transforms.origin().map(lowercase).collect()
}

impl RowSubset {
    /// Returns the replicated rows of a table that a job has selected.
    pub(crate) fn from_selected(chosen: &SelectedTable) -> Self {
        let Some(rule) = &chosen.rule else { return Self::default() };
        let renamed = rule.to.columns.iter().map(|(old, new)| (old.to_lowercase(), new.clone()));
        Self {
            filter: rule.filter.clone(),
            renamed: renamed.collect(),
            origin: origin_of(&rule.transforms.for_table(&chosen.name)),
        }
    }

    /// Returns the replicated rows of a table according to its `TableMap`.
    pub fn from_table(table: &SourceTable) -> Self {
        let Some(map) = &table.map else { return Self::default() };
        let renamed = map
            .columns
            .iter()
            .map(|mapped| (table.columns[mapped.at].name.to_lowercase(), mapped.name.clone()));
        Self {
            filter: map.filter.clone(),
            renamed: renamed.collect(),
            origin: origin_of(&map.transforms),
        }
    }

    pub fn has_origin(&self) -> bool {
        !self.origin.is_empty()
    }

    /// Whether origin columns keep the two tables' rows apart; `None` if neither has an origin. An origin alone defines the rows that
    /// a table owns, so filters do not count then.
    fn has_other_origin(&self, other: &Self) -> Option<bool> {
        (self.has_origin() || other.has_origin())
            .then(|| self.origin.keys().eq(other.origin.keys()) && self.origin != other.origin)
    }

    /// Whether rows that pass this filter can also pass `next`, the filter of a job that reads this job's target table.
    pub(crate) fn overlaps(&self, next: &Self) -> Overlap {
        let on_its_source = Self {
            filter: next.filter.clone(),
            ..Self::default()
        };
        if disjoint_column(self, &on_its_source).is_some() {
            Overlap::No
        } else if (self.filter.is_none() || next.filter.is_none()) || (self.is_integer_range() && next.is_integer_range()) {
            Overlap::Yes
        } else {
            Overlap::Unknown
        }
    }

    /// Whether the filter is absent or consists only of integer bounds.
    fn is_integer_range(&self) -> bool {
        let parsed = self.filter.as_deref().map(parse);
        parsed.is_none_or(|parsed| parsed.is_ok_and(|parsed| collect(&parsed.expr, &mut |_, _| ())))
    }

    /// Returns the numeric range that the filter allows for each column, keyed by lowercase target column name.
    fn ranges(&self) -> BTreeMap<String, Range> {
        let mut ranges = BTreeMap::new();
        let Some(parsed) = self.filter.as_deref().and_then(|text| parse(text).ok()) else {
            return ranges;
        };
        let mut narrow = |column: usize, range: Range| {
            let name = parsed.names[column].to_lowercase();
            let name = self.renamed.get(&name).map_or(name, |new| new.to_lowercase());
            let known: &mut Range = ranges.entry(name).or_default();
            *known = known.and(range);
        };
        collect(&parsed.expr, &mut narrow); // Other conditions can only exclude more rows, so ignoring them is safe.
        ranges
    }
}

/// Returns the lowercase name of a target column for which the two filters allow disjoint ranges. This rules out collisions only
/// if the column is part of the key.
pub(crate) fn disjoint_column(one: &RowSubset, other: &RowSubset) -> Option<String> {
    disjoint_range_column(&one.ranges(), &other.ranges())
}

fn disjoint_range_column(one: &BTreeMap<String, Range>, other: &BTreeMap<String, Range>) -> Option<String> {
    let is_apart = |(name, range): &(&String, &Range)| other.get(*name).is_some_and(|other| range.and(*other).is_empty());
    one.iter().find(is_apart).map(|(name, _)| name.clone())
}

/// Whether two tables that share a target table could write rows with the same key. Always false if `is_merged` is set. `key`
/// holds the first table's key columns as lowercase target names, or is `None` if they are unknown.
pub(crate) fn may_collide(is_merged: bool, rows: &RowSubset, key: Option<&[String]>, other: &RowSubset) -> bool {
    let is_of_key = |column: String| key.is_none_or(|key| key.contains(&column));
    let is_apart = rows.has_other_origin(other);
    !is_merged && !is_apart.unwrap_or_else(|| disjoint_column(rows, other).is_some_and(is_of_key))
}

/// Returns a fault for each pair of tables that map to the same target table without `merge = true`. If the two tables'
/// filters restrict a column to disjoint ranges, there is no fault. Instead, the column is added to each table's `apart`
/// list, and must be part of the key. Names are compared case-sensitively, because only the target knows whether it folds
/// case; preflight and the sink check that.
pub(crate) fn collisions(chosen: &mut [SelectedTable]) -> Vec<Diagnostic> {
    let together = (0..chosen.len()).into_group_map_by(|at| chosen[*at].to.to_string());
    let subsets: Vec<_> = chosen.iter().map(RowSubset::from_selected).collect();
    let ranges: Vec<_> = subsets.iter().map(RowSubset::ranges).collect();
    let mut faults = Vec::new();
    let pairs = together.values().flat_map(|group| group.iter().copied().array_combinations());
    for [first, second] in pairs.sorted() {
        let one = &chosen[first];
        let other = &chosen[second];
        let is_wanted = |table: &SelectedTable| table.rule.as_ref().is_some_and(|rule| rule.merge);
        let has_other_origin = subsets[first].has_other_origin(&subsets[second]);
        if is_wanted(one) && is_wanted(other) || has_other_origin == Some(true) {
            continue;
        }
        if faults.len() == CLASHES_MAX {
            break;
        }
        match disjoint_range_column(&ranges[first], &ranges[second]).filter(|_| has_other_origin.is_none()) {
            Some(column) => [first, second]
                .map(|at| chosen[at].apart.push(column.clone()))
                .into_iter()
                .collect(),
            None => faults.push(Diagnostic::new(
                ErrorCode::TargetTableCollision,
                format!("table {} on the target", one.to),
                format!("two source tables, {} and {}", one.name, other.name),
                "one source table per target table, because the keys of different source tables could collide",
                separate_origins(),
            )),
        }
    }
    faults
}

/// A numeric range. Each bound is a value and whether it is inclusive; `None` means unbounded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Range {
    low: Option<(i128, bool)>,
    high: Option<(i128, bool)>,
}

impl Range {
    fn and(self, other: Self) -> Self {
        let tighter = |one: Option<(i128, bool)>, other: Option<(i128, bool)>, is_low: bool| match (one, other) {
            (Some((a, a_in)), Some((b, _))) if (a == b && !a_in) || a != b && (a > b) == is_low => Some((a, a_in)),
            (_, Some(other)) => Some(other),
            (one, None) => one,
        };
        Self {
            low: tighter(self.low, other.low, true),
            high: tighter(self.high, other.high, false),
        }
    }

    fn is_empty(self) -> bool {
        match (self.low, self.high) {
            (Some((low, low_in)), Some((high, high_in))) => low > high || (low == high && !(low_in && high_in)),
            _ => false,
        }
    }
}

/// Calls `narrow` for each bound that the filter places on a column. Returns true if the filter consists of nothing but these
/// bounds.
fn collect(expr: &Expr, narrow: &mut impl FnMut(usize, Range)) -> bool {
    match expr {
        Expr::And(parts) => {
            let mut is_all = true;
            for part in parts {
                is_all &= collect(part, narrow);
            }
            is_all
        }
        Expr::Compare(op, a, b) => {
            let (column, bound, op) = match (&**a, integer(b), &**b, integer(a)) {
                (Expr::Column(at), Some(bound), _, _) => (*at, bound, *op),
                (_, _, Expr::Column(at), Some(bound)) => (*at, bound, swap_operands(*op)),
                _ => return false,
            };
            let (low, high) = match op {
                Comparison::Equal | Comparison::NullSafeEqual => (Some((bound, true)), Some((bound, true))),
                Comparison::Less => (None, Some((bound, false))),
                Comparison::LessOrEqual => (None, Some((bound, true))),
                Comparison::Greater => (Some((bound, false)), None),
                Comparison::GreaterOrEqual => (Some((bound, true)), None),
                Comparison::NotEqual => return false,
            };
            narrow(column, Range { low, high });
            true
        }
        Expr::Between(part, low, high) => {
            let (Expr::Column(at), Some(low), Some(high)) = (&**part, integer(low), integer(high)) else {
                return false;
            };
            let low = Some((low, true));
            let high = Some((high, true));
            narrow(*at, Range { low, high });
            true
        }
        Expr::In(part, items) => {
            let numbers: Option<Vec<i128>> = items.iter().map(integer).collect();
            let (Expr::Column(at), Some(numbers)) = (&**part, numbers) else {
                return false;
            };
            let low = numbers.iter().min().map(|low| (*low, true));
            let high = numbers.iter().max().map(|high| (*high, true));
            narrow(*at, Range { low, high });
            numbers.len() == 1
        }
        _ => false,
    }
}

fn swap_operands(op: Comparison) -> Comparison {
    match op {
        Comparison::Less => Comparison::Greater,
        Comparison::LessOrEqual => Comparison::GreaterOrEqual,
        Comparison::Greater => Comparison::Less,
        Comparison::GreaterOrEqual => Comparison::LessOrEqual,
        same => same,
    }
}

fn integer(expr: &Expr) -> Option<i128> {
    match expr {
        Expr::Number(number) if number.scale == 0 => Some(number.mantissa),
        Expr::Negative(part) => integer(part).and_then(i128::checked_neg),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(filter: &str) -> RowSubset {
        RowSubset {
            filter: Some(filter.into()),
            renamed: BTreeMap::from([("old".to_owned(), "ID".to_owned())]),
            ..RowSubset::default()
        }
    }

    #[test]
    fn detects_disjoint_ranges() {
        for (one, other) in [
            ("id < 10", "id >= 10"),
            ("id <= 10 AND v = 'a'", "10 < id"),
            ("id BETWEEN -5 AND 5", "id IN (6, 7)"),
            ("old = 1", "id = 2"),
            ("id > 3 AND id < 5", "id = 5"),
        ] {
            assert_eq!(
                disjoint_column(&rows(one), &rows(other)).as_deref(),
                Some("id"),
                "{one} | {other}"
            );
            assert_eq!(
                disjoint_column(&rows(other), &rows(one)).as_deref(),
                Some("id"),
                "{other} | {one}"
            );
        }
    }

    #[test]
    fn possibly_overlapping_ranges_are_not_disjoint() {
        for (one, other) in [
            ("id <= 10", "id >= 10"),
            ("id < 10", "n >= 10"),
            ("id < 10 OR n = 1", "id >= 10"),
            ("id < 9.5", "id > 9"),
            ("NOT id < 10", "id < 10"),
            ("id <> 1", "id = 1"),
            ("v = 'a'", "v = 'b'"),
        ] {
            assert_eq!(disjoint_column(&rows(one), &rows(other)), None, "{one} | {other}");
        }
        assert_eq!(disjoint_column(&RowSubset::default(), &rows("id < 10")), None);
    }

    #[test]
    fn non_numeric_filters_give_unknown_overlap() {
        let way = |filter: &str| RowSubset {
            filter: (!filter.is_empty()).then(|| filter.to_owned()),
            ..RowSubset::default()
        };
        for (one, next, answer) in [
            ("site = 1", "site = 2", Overlap::No),
            ("site = 1", "site >= 1", Overlap::Yes),
            ("region = 'cn'", "", Overlap::Yes),
            ("region = 'cn'", "region = 'us'", Overlap::Unknown),
            ("id % 2 = 0", "id % 2 = 1", Overlap::Unknown),
            ("id > 0 AND region = 'cn'", "id > 0", Overlap::Unknown),
        ] {
            assert_eq!(way(one).overlaps(&way(next)), answer, "{one} | {next}");
        }
    }
}
