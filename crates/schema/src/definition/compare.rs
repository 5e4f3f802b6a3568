//! Compares two definitions by what applications can store and query. Comments, storage options, display widths and the names of
//! indexes and constraints are ignored. Where two spellings may or may not mean the same, the result says so.

use std::collections::BTreeSet;

use crate::definition::column::{ColumnDefault, ColumnDefinition};
use crate::definition::constraint::CheckConstraint;
use crate::definition::data_type::DataType;
use crate::definition::expression::{Expression, Term};
use crate::definition::index::{Index, KeyPart, KeyValue};
use crate::definition::literal::Literal;
use crate::definition::partition::Partitioning;
use crate::definition::session::DdlSession;
use crate::definition::table::TableDefinition;
use crate::sql::name::is_same_name;

/// The order is such that the likeness of a whole is the maximum of that of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    Same,
    Unknown,
    Different,
}

impl Likeness {
    fn of(is_same: bool) -> Self {
        if is_same { Self::Same } else { Self::Different }
    }

    fn of_all<T>(own: &[T], other: &[T], likeness: impl Fn(&T, &T) -> Self) -> Self {
        let each = own.iter().zip(other).map(|(own, other)| likeness(own, other));
        each.fold(Self::of(own.len() == other.len()), Self::max)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TablePart {
    Column,
    ColumnOrder,
    /// An index that enforces nothing.
    Index,
    UniqueKey,
    ForeignKey,
    Check,
    Partitioning,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discrepancy {
    /// Only the expected table has the part.
    Missing,
    /// Only the found table has the part.
    Extra,
    Changed,
    /// The two are spelled differently, and may or may not mean the same.
    Undecided,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinitionDifference {
    pub part: TablePart,
    pub kind: Discrepancy,
    /// The name of the column, index or constraint.
    pub name: String,
    /// A phrase that calls the found table "the target".
    pub text: String,
}

/// Returns how the table `found` differs from `expected`, which must be translated for the same server.
pub fn differences(expected: &TableDefinition, found: &TableDefinition) -> Vec<DefinitionDifference> {
    let mut all = Vec::new();
    let describe = |column: &ColumnDefinition| {
        let stated = ColumnDefinition {
            states_collation: true,
            check: None,
            ..column.clone()
        };
        (
            TablePart::Column,
            column.name.clone(),
            format!("column {}", stated.sql(&found.collation, found.server.family)),
        )
    };
    let by_name = |own: &ColumnDefinition, others: &[ColumnDefinition]| {
        let at = others.iter().position(|other| is_same_name(&own.name, &other.name))?;
        Some((at, column_likeness(own, &others[at])))
    };
    pair_up(&expected.columns, &found.columns, by_name, describe, &mut all);
    let order = |table: &TableDefinition, other: &TableDefinition| {
        let shared = table.columns.iter().filter(|column| other.column(&column.name).is_some());
        shared.map(|column| column.name.to_lowercase()).collect::<Vec<_>>().join(", ")
    };
    let describe = |order: &String| (TablePart::ColumnOrder, String::new(), format!("the column order {order}"));
    pair_up(
        &[order(expected, found)],
        &[order(found, expected)],
        |own, others| Some((0, Likeness::of(*own == others[0]))),
        describe,
        &mut all,
    );
    let describe = |index: &Index| {
        let part = if index.is_unique() {
            TablePart::UniqueKey
        } else {
            TablePart::Index
        };
        (
            part,
            index.name.clone(),
            format!("{} {}", index.keywords(), index.parts_sql()),
        )
    };
    let by_parts = |own: &Index, others: &[Index]| {
        closest(others, |other| {
            (index_likeness(own, other), !is_same_name(&own.name, &other.name))
        })
    };
    pair_up(&expected.indexes, &found.indexes, by_parts, describe, &mut all);
    pair_up(
        &expected.foreign_keys,
        &found.foreign_keys,
        |own, others| {
            closest(others, |other| {
                (Likeness::of(own.is_equivalent(other)), !is_same_name(&own.name, &other.name))
            })
        },
        |key| (TablePart::ForeignKey, key.name.clone(), key.body_sql("")),
        &mut all,
    );
    let describe = |check: &CheckConstraint| {
        let enforcement = if check.is_enforced { "" } else { " NOT ENFORCED" };
        (
            TablePart::Check,
            check.name.clone(),
            format!("CHECK ({}){enforcement}", check.expression),
        )
    };
    pair_up(&all_checks(expected), &all_checks(found), matching_check, describe, &mut all);
    pair_up(
        expected.partitioning.as_slice(),
        found.partitioning.as_slice(),
        |own, others| Some((0, partition_likeness(own, others.first()?))),
        |own| {
            (
                TablePart::Partitioning,
                String::new(),
                own.sql().split_whitespace().take(40).collect::<Vec<_>>().join(" "),
            )
        },
        &mut all,
    );
    all
}

/// Whether nothing is known to differ between the two tables.
pub fn is_unchanged(before: &TableDefinition, after: &TableDefinition) -> bool {
    differences(before, after)
        .iter()
        .all(|found| found.kind == Discrepancy::Undecided)
}

/// Matches each expected part with a found one, and appends the differences. Parts that are the same are matched first.
fn pair_up<T: Clone>(
    expected: &[T],
    found: &[T],
    find: impl Fn(&T, &[T]) -> Option<(usize, Likeness)>,
    describe: impl Fn(&T) -> (TablePart, String, String),
    all: &mut Vec<DefinitionDifference>,
) {
    let mut found = found.to_vec();
    let mut unmatched = Vec::new();
    for own in expected {
        match find(own, &found) {
            Some((at, Likeness::Same)) => drop(found.remove(at)),
            _ => unmatched.push(own),
        }
    }
    for own in unmatched {
        let (part, name, text) = describe(own);
        let other = find(own, &found).map(|(at, likeness)| (describe(&found.remove(at)).2, likeness));
        let (kind, text) = match other {
            None => (Discrepancy::Missing, format!("the target lacks {text}")),
            Some((other, Likeness::Different)) => (Discrepancy::Changed, format!("{text}, but the target has {other}")),
            Some((other, _)) => (
                Discrepancy::Undecided,
                format!("not compared: {text}, which the target spells {other}"),
            ),
        };
        all.push(DefinitionDifference { part, kind, name, text });
    }
    all.extend(found.iter().map(describe).map(|(part, name, text)| DefinitionDifference {
        part,
        kind: Discrepancy::Extra,
        name,
        text: format!("only the target has {text}"),
    }));
}

/// Returns the position and likeness of the candidate with the lowest rank, unless all are different.
fn closest<T>(candidates: &[T], rank: impl Fn(&T) -> (Likeness, bool)) -> Option<(usize, Likeness)> {
    let (at, (likeness, _)) = candidates.iter().map(rank).enumerate().min_by_key(|(_, rank)| *rank)?;
    (likeness != Likeness::Different).then_some((at, likeness))
}

/// Returns the table's checks, including those that belong to a column.
fn all_checks(table: &TableDefinition) -> Vec<CheckConstraint> {
    let of_column = |column: &ColumnDefinition| {
        Some(CheckConstraint {
            name: column.name.clone(),
            expression: column.check.clone()?,
            is_enforced: true,
        })
    };
    table
        .columns
        .iter()
        .filter_map(of_column)
        .chain(table.checks.iter().cloned())
        .collect()
}

/// Finds the check that corresponds to `check`, by its meaning or else by its name.
pub fn matching_check(check: &CheckConstraint, others: &[CheckConstraint]) -> Option<(usize, Likeness)> {
    let rank = |other: &CheckConstraint| {
        (
            expression_likeness(&check.expression, &other.expression),
            !is_same_name(&check.name, &other.name),
        )
    };
    let by_name = || {
        Some((
            others.iter().position(|other| is_same_name(&check.name, &other.name))?,
            Likeness::Different,
        ))
    };
    let (at, likeness) = closest(others, rank).or_else(by_name)?;
    Some((at, likeness.max(Likeness::of(check.is_enforced == others[at].is_enforced))))
}

pub fn index_likeness(own: &Index, other: &Index) -> Likeness {
    let of_part = |own: &KeyPart, other: &KeyPart| {
        let of_key = match (&own.key, &other.key) {
            (KeyValue::Column(own), KeyValue::Column(other)) | (KeyValue::Period(own), KeyValue::Period(other)) => {
                Likeness::of(is_same_name(own, other))
            }
            (KeyValue::Expression(own), KeyValue::Expression(other)) => expression_likeness(own, other),
            _ => Likeness::Different,
        };
        of_key.max(Likeness::of(
            (own.prefix, own.is_descending) == (other.prefix, other.is_descending),
        ))
    };
    Likeness::of_all(&own.parts, &other.parts, of_part).max(Likeness::of(own.kind == other.kind))
}

/// Compares two columns, except for their names and checks.
pub fn column_likeness(own: &ColumnDefinition, other: &ColumnDefinition) -> Likeness {
    let of_type = match (&own.data_type, &other.data_type) {
        (DataType::Enum(labels), DataType::Enum(others)) | (DataType::Set(labels), DataType::Set(others)) => {
            Likeness::of_all(labels, others, |label, other| literal_likeness(label, other, &own.data_type))
        }
        (own, other) => Likeness::of(own.without_width() == other.without_width()),
    };
    let flags = |column: &ColumnDefinition| {
        let is_stored = column.generated.as_ref().map(|generated| generated.is_stored);
        (
            column.is_nullable,
            column.has_on_update,
            column.is_auto_increment,
            column.is_invisible,
            column.srid,
            is_stored,
        )
    };
    let of_generated = own
        .generated
        .iter()
        .zip(&other.generated)
        .map(|(own, other)| expression_likeness(&own.expression, &other.expression));
    let of_default = match (plain_default(own), plain_default(other)) {
        (ColumnDefault::Literal(value), ColumnDefault::Literal(other)) => literal_likeness(&value, &other, &own.data_type),
        (ColumnDefault::Expression(own), ColumnDefault::Expression(other)) => expression_likeness(&own, &other),
        (ColumnDefault::Expression(_), ColumnDefault::Clock | ColumnDefault::Literal(_))
        | (ColumnDefault::Clock | ColumnDefault::Literal(_), ColumnDefault::Expression(_)) => Likeness::Unknown,
        (own, other) => Likeness::of(own == other),
    };
    let of_rest = Likeness::of(own.collation == other.collation && flags(own) == flags(other));
    of_generated.chain([of_type, of_default]).fold(of_rest, Likeness::max)
}

/// Returns the column's default, with a constant expression as the value that it gives. No default counts as NULL.
pub(crate) fn plain_default(column: &ColumnDefinition) -> ColumnDefault {
    let default = column.default.clone().unwrap_or(ColumnDefault::Null);
    let ColumnDefault::Expression(expression) = &default else {
        return default;
    };
    if expression.normal_form() == [Term::Word("null".into())] {
        return ColumnDefault::Null;
    }
    let stored = |literal: Literal| literal.stored(&column.data_type, column.collation.as_ref(), &DdlSession::default());
    expression
        .as_literal()
        .and_then(stored)
        .map_or(default, ColumnDefault::Literal)
}

fn literal_likeness(own: &Literal, other: &Literal, data_type: &DataType) -> Likeness {
    match (own, other, data_type) {
        _ if own == other => Likeness::Same,
        // Servers print only the digits that the type is certain to hold.
        (_, _, DataType::Float { is_double, .. }) => {
            let digits = if *is_double { 14 } else { 5 };
            let rounded = |value: &Literal| value.text().parse::<f64>().ok().map(|value| format!("{value:.digits$e}"));
            Likeness::of(rounded(own) == rounded(other))
        }
        // A server prints `?` for characters and bytes that it cannot show.
        (Literal::Text(own), Literal::Text(other), _) if !own.contains('?') && !other.contains('?') => Likeness::Different,
        (Literal::Bytes(_), Literal::Bytes(_), _) => Likeness::Different,
        _ => Likeness::Unknown,
    }
}

/// Whether `found` may compute a stored column by another expression than `wanted`. Unlike servers spell the same one differently.
pub fn has_other_expression(wanted: &TableDefinition, found: &TableDefinition, column: &str) -> bool {
    let [own, other] = [wanted, found].map(|table| {
        table
            .column(column)?
            .generated
            .as_ref()
            .filter(|generated| generated.is_stored)
    });
    own.zip(other)
        .is_some_and(|(own, other)| match expression_likeness(&own.expression, &other.expression) {
            Likeness::Same => false,
            Likeness::Unknown => wanted.server.is_like(found.server),
            Likeness::Different => true,
        })
}

/// Two expressions are certainly different if they use other columns, or have the same shape with other constants or operators.
pub(crate) fn expression_likeness(own: &Expression, other: &Expression) -> Likeness {
    let columns = |expression: &Expression| expression.columns().map(str::to_lowercase).collect::<BTreeSet<_>>();
    let (own_form, other_form) = (own.normal_form(), other.normal_form());
    if columns(own) != columns(other) {
        return Likeness::Different;
    }
    let mut likeness = Likeness::Same;
    for pair in own_form.iter().zip(&other_form).filter(|(own, other)| own != other) {
        let is_operator = |symbol: &str| !matches!(symbol, "(" | ")" | ",");
        likeness = likeness.max(match pair {
            (Term::Value(_, Literal::Number(own)), Term::Value(_, Literal::Number(other)))
                if own.parse::<f64>() == other.parse() =>
            {
                Likeness::Unknown
            }
            (Term::Value(_, Literal::Number(_)), Term::Value(_, Literal::Number(_))) => Likeness::Different,
            (Term::Value(_, own), Term::Value(_, other)) => literal_likeness(own, other, &DataType::Json),
            (Term::Symbol(own), Term::Symbol(other)) if is_operator(own) && is_operator(other) => Likeness::Different,
            _ => return Likeness::Unknown,
        });
    }
    if own_form.len() == other_form.len() {
        likeness
    } else {
        Likeness::Unknown
    }
}

/// A server evaluates and reorders the bounds of partitions, so other bounds are never certainly different unless both are numbers.
fn partition_likeness(own: &Partitioning, other: &Partitioning) -> Likeness {
    let of_method = if own.has_method_of(other) {
        Likeness::Same
    } else {
        Likeness::Unknown
    };
    let of_partitions = Likeness::of_all(&own.partitions, &other.partitions, |own, other| {
        let values = [own, other].map(|partition| partition.bound.as_ref().and_then(|(_, values)| values.as_ref()));
        let of_bound = match values.map(|values| values.map(|values| (values.as_literal(), values.normal_form()))) {
            [own, other] if own == other => Likeness::Same,
            [Some((Some(Literal::Number(own)), _)), Some((Some(Literal::Number(other)), _))] => {
                Likeness::of(own.parse::<f64>() == other.parse())
            }
            _ => Likeness::Unknown,
        };
        of_bound.max(Likeness::of(is_same_name(&own.name, &other.name)))
    });
    of_method
        .max(of_partitions)
        .max(Likeness::of(own.method.kind == other.method.kind))
}

/// Whether both tables have the same partitions, as far as their definitions show.
pub fn have_same_partitions(left: &TableDefinition, right: &TableDefinition) -> bool {
    let mut found = differences(left, right).into_iter();
    !found.any(|found| found.part == TablePart::Partitioning && found.kind != Discrepancy::Undecided)
}
