//! Evaluates the row filters of the sequences, and the planner's sets of rows.

use std::iter::Peekable;

use peer_replication::contract::{Filler, RowSet};

use super::super::scenario::Row;
use super::database::{Table, default_value};

pub fn contains(rows: &RowSet, table: &Table, row: &Row) -> bool {
    let known = |column: &str| {
        table
            .definition
            .column(column)
            .unwrap_or_else(|| panic!("no column {column} for {rows:?}"))
    };
    match rows {
        RowSet::All => true,
        RowSet::Empty => false,
        RowSet::Filter { text, .. } => matches_filter(text, row),
        RowSet::IsNull(column) => !row.contains_key(&known(column).name),
        RowSet::Unwritten { column, filler } => {
            let value = match filler {
                Filler::Null => None,
                Filler::Default => default_value(known(column)),
                Filler::EmptyText => panic!("the model has no text"),
                Filler::Implicit(sql) => Some(sql.trim_matches('\'').parse().unwrap()),
                Filler::Common { rows, .. } => table
                    .rows
                    .iter()
                    .find(|row| contains(rows, table, row))
                    .and_then(|row| row.get(column).copied()),
            };
            row.get(&known(column).name).copied() == value
        }
        RowSet::Complement(rows) => !contains(rows, table, row),
        RowSet::Intersection(sets) => sets.iter().all(|rows| contains(rows, table, row)),
        RowSet::Union(sets) => sets.iter().any(|rows| contains(rows, table, row)),
    }
}

/// Understands comparisons of a column with a number, `IS NULL`, `AND`, `OR` and parentheses.
pub fn matches_filter(text: &str, row: &Row) -> bool {
    let spaced = text.replace('(', " ( ").replace(')', " ) ").replace('`', "");
    disjunction(&mut spaced.split_whitespace().peekable(), row)
}

fn disjunction<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>, row: &Row) -> bool {
    let mut has_true_term = false;
    let mut is_term_true = true;
    loop {
        is_term_true &= comparison(words, row);
        match words.next_if(|word| ["AND", "OR"].contains(word)) {
            Some("OR") => has_true_term |= std::mem::replace(&mut is_term_true, true),
            Some(_) => {}
            None => return has_true_term || is_term_true,
        }
    }
}

fn comparison<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>, row: &Row) -> bool {
    let first = words.next().unwrap();
    if first == "(" {
        let is_true = disjunction(words, row);
        assert_eq!(words.next(), Some(")"));
        return is_true;
    }
    let (operator, operand) = (words.next().unwrap(), words.next().unwrap());
    let Some(value) = row.get(first) else {
        return operator == "IS";
    };
    let number = || operand.parse::<i64>().unwrap();
    match operator {
        "IS" => false,
        "=" => *value == number(),
        "<" => *value < number(),
        ">" => *value > number(),
        ">=" => *value >= number(),
        _ => panic!("unknown operator {operator}"),
    }
}
