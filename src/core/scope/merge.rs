//! Whether several tables of the source may become one table of the target: when an operator says so, or when their keys cannot clash.
//!
//! Used by `selection` for the tables of one job, by `core::check::overlap` (before a job starts) and `mysql::sink::tables::shared` (when it does) for
//! those of several. Proves only what is plain: two `where` that bound the same column of the key by numbers, without a number in common.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::filter::expr::{Comparison, Expr};
use crate::core::filter::parse::parse;
use crate::core::scope::selection::Chosen;
use crate::core::table::schema::TableSchema;

/// Clashes that are told. A thousand tables that would become one make half a million pairs, and an operator mends the pattern, not the pairs.
const CLASHES_MAX: usize = 20;

/// What the texts of two filters tell about the rows that pass both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    No,
    /// The texts do not tell: there may be none.
    Unknown,
    /// There are some, as soon as the table has such rows.
    Yes,
}

/// Which rows of a table travel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rows {
    #[serde(default, rename = "where", skip_serializing_if = "Option::is_none")]
    filter: Option<String>,
    /// Names of columns, on the source in lower case and on the target.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    renamed: BTreeMap<String, String>,
}

impl Rows {
    /// Those of a table as a job chooses it.
    pub fn of_chosen(chosen: &Chosen) -> Self {
        let Some(rule) = &chosen.rule else { return Self::default() };
        let renamed = rule.to.columns.iter().map(|(old, new)| (old.to_lowercase(), new.clone()));
        Self {
            filter: rule.filter.clone(),
            renamed: renamed.collect(),
        }
    }

    /// Those of a table with its way.
    pub fn of_table(table: &TableSchema) -> Self {
        let Some(map) = &table.map else { return Self::default() };
        let renamed = map
            .columns
            .iter()
            .map(|mapped| (table.columns[mapped.at].name.to_lowercase(), mapped.name.clone()));
        Self {
            filter: map.filter.clone(),
            renamed: renamed.collect(),
        }
    }

    /// Whether rows that travel by this way travel on by the next one, from where they arrived.
    pub fn travel_on(&self, next: &Self) -> Answer {
        let on_its_source = Self {
            filter: next.filter.clone(),
            renamed: BTreeMap::new(),
        };
        if apart_by(self, &on_its_source).is_some() {
            Answer::No
        } else if (self.filter.is_none() || next.filter.is_none()) || (self.says_only_numbers() && next.says_only_numbers()) {
            Answer::Yes
        } else {
            Answer::Unknown
        }
    }

    /// Its filter, if it has one, consists of nothing but bounds of whole numbers.
    fn says_only_numbers(&self) -> bool {
        let parsed = self.filter.as_deref().map(parse);
        parsed.is_none_or(|parsed| parsed.is_ok_and(|parsed| collect(&parsed.expr, &mut |_, _| ())))
    }

    /// Between which numbers its columns lie, by their names on the target in lower case.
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
        collect(&parsed.expr, &mut narrow); // What else the filter says makes the rows fewer.
        ranges
    }
}

/// A column of the target that no row of both has the same number in, in lower case. Only of use when it is part of the key.
pub(crate) fn apart_by(one: &Rows, other: &Rows) -> Option<String> {
    apart_in(&one.ranges(), &other.ranges())
}

fn apart_in(one: &BTreeMap<String, Range>, other: &BTreeMap<String, Range>) -> Option<String> {
    let is_apart = |(name, range): &(&String, &Range)| other.get(*name).is_some_and(|other| range.and(*other).is_empty());
    one.iter().find(is_apart).map(|(name, _)| name.clone())
}

/// A table and another one that go into one table of the target: a key may come from both, and nobody says that none does. `key` are the
/// columns of the first one's key on the target, in lower case; None: not known.
pub(crate) fn may_clash(is_merged: bool, rows: &Rows, key: Option<&[String]>, other: &Rows) -> bool {
    let is_of_key = |column: String| key.is_none_or(|key| key.contains(&column));
    !is_merged && !apart_by(rows, other).is_some_and(is_of_key)
}

/// Every two tables that would be one on the target without anybody saying so. Names that differ in case are different here: only the
/// target knows whether it folds them, so preflight and the sink check that.
/// Tables that are apart by a column are told which: it must be part of their key.
pub(crate) fn clashes(chosen: &mut [Chosen]) -> Vec<Fault> {
    let mut together: HashMap<String, Vec<usize>> = HashMap::new();
    for (at, table) in chosen.iter().enumerate() {
        together.entry(table.to.to_string()).or_default().push(at);
    }
    let ranges: Vec<_> = chosen.iter().map(|table| Rows::of_chosen(table).ranges()).collect();
    let mut faults = Vec::new();
    let mut pairs: Vec<(usize, usize)> = together
        .values()
        .flat_map(|group| {
            group
                .iter()
                .enumerate()
                .flat_map(|(n, one)| group[..n].iter().map(|other| (*other, *one)))
        })
        .collect();
    pairs.sort_unstable();
    for (first, second) in pairs {
        let (one, other) = (&chosen[first], &chosen[second]);
        let is_wanted = |table: &Chosen| table.rule.as_ref().is_some_and(|rule| rule.merge);
        if is_wanted(one) && is_wanted(other) {
            continue;
        }
        if faults.len() == CLASHES_MAX {
            break;
        }
        match apart_in(&ranges[first], &ranges[second]) {
            Some(column) => [first, second].map(|at| chosen[at].apart.push(column.clone())).into_iter().collect(),
            None => faults.push(Fault::new(
                ErrorCode::TargetTableCollision,
                format!("table {} of the target", one.to),
                format!("two sources, {} and {}", one.name, other.name),
                "one table of the source for each table of the target: their keys could clash",
                "give one of them another name with `to`, leave one out with [[exclude]], bound the key of both by `where`, or write \
                 merge = true in the [[tables]] of both when you know that no key is in both",
            )),
        }
    }
    faults
}

/// Numbers between two bounds; None: no bound. With a bound goes whether it belongs to them.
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

/// The bounds that every row of the filter keeps. True if a row that keeps them passes the filter, so that they are all it says.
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
            let (column, bound, op) = match (&**a, whole(b), &**b, whole(a)) {
                (Expr::Column(at), Some(bound), _, _) => (*at, bound, *op),
                (_, _, Expr::Column(at), Some(bound)) => (*at, bound, turned(*op)),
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
            let (Expr::Column(at), Some(low), Some(high)) = (&**part, whole(low), whole(high)) else {
                return false;
            };
            let (low, high) = (Some((low, true)), Some((high, true)));
            narrow(*at, Range { low, high });
            true
        }
        Expr::In(part, items) => {
            let numbers: Option<Vec<i128>> = items.iter().map(whole).collect();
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

fn turned(op: Comparison) -> Comparison {
    match op {
        Comparison::Less => Comparison::Greater,
        Comparison::LessOrEqual => Comparison::GreaterOrEqual,
        Comparison::Greater => Comparison::Less,
        Comparison::GreaterOrEqual => Comparison::LessOrEqual,
        same => same,
    }
}

fn whole(expr: &Expr) -> Option<i128> {
    match expr {
        Expr::Number(number) if number.scale == 0 => Some(number.mantissa),
        Expr::Negative(part) => whole(part).and_then(i128::checked_neg),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(filter: &str) -> Rows {
        Rows {
            filter: Some(filter.into()),
            renamed: BTreeMap::from([("old".to_owned(), "ID".to_owned())]),
        }
    }

    #[test]
    fn ranges_without_a_number_in_common_are_apart() {
        for (one, other) in [
            ("id < 10", "id >= 10"),
            ("id <= 10 AND v = 'a'", "10 < id"),
            ("id BETWEEN -5 AND 5", "id IN (6, 7)"),
            ("old = 1", "id = 2"),
            ("id > 3 AND id < 5", "id = 5"),
        ] {
            assert_eq!(apart_by(&rows(one), &rows(other)).as_deref(), Some("id"), "{one} | {other}");
            assert_eq!(apart_by(&rows(other), &rows(one)).as_deref(), Some("id"), "{other} | {one}");
        }
    }

    #[test]
    fn what_may_have_a_number_in_common_is_not_apart() {
        for (one, other) in [
            ("id <= 10", "id >= 10"),
            ("id < 10", "n >= 10"),
            ("id < 10 OR n = 1", "id >= 10"),
            ("id < 9.5", "id > 9"),
            ("NOT id < 10", "id < 10"),
            ("id <> 1", "id = 1"),
            ("v = 'a'", "v = 'b'"),
        ] {
            assert_eq!(apart_by(&rows(one), &rows(other)), None, "{one} | {other}");
        }
        assert_eq!(apart_by(&Rows::default(), &rows("id < 10")), None);
    }

    #[test]
    fn filters_that_are_no_bounds_of_numbers_leave_it_open_whether_rows_travel_on() {
        let way = |filter: &str| Rows {
            filter: (!filter.is_empty()).then(|| filter.to_owned()),
            renamed: BTreeMap::new(),
        };
        for (one, next, answer) in [
            ("site = 1", "site = 2", Answer::No),
            ("site = 1", "site >= 1", Answer::Yes),
            ("region = 'cn'", "", Answer::Yes),
            ("region = 'cn'", "region = 'us'", Answer::Unknown),
            ("id % 2 = 0", "id % 2 = 1", Answer::Unknown),
            ("id > 0 AND region = 'cn'", "id > 0", Answer::Unknown),
        ] {
            assert_eq!(way(one).travel_on(&way(next)), answer, "{one} | {next}");
        }
    }
}
