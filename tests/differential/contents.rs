//! The definitions and rows of a trial's tables on one server, and the first difference between two servers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use crate::differential::outline::{self, Column, Outline};
use crate::differential::session::{Session, TextRow};
use crate::support::servers::Dialect;

#[derive(Debug)]
struct TableContents {
    definition: Vec<String>,
    outline: Outline,
    rows: Vec<TextRow>,
}

/// Tables by their names in the script, such as `{a}.t`.
#[derive(Debug)]
pub struct Contents(BTreeMap<String, TableContents>);

impl Contents {
    /// `schemas` pairs each placeholder with the name of its schema on this server.
    pub fn read(session: &mut Session, schemas: &[(&str, String)]) -> Self {
        let mut tables = BTreeMap::new();
        for (placeholder, schema) in schemas {
            let mut outlines = outline::read(session, schema, schemas);
            for table in session.tables(schema) {
                let name = format!("{schema}.`{table}`");
                let outline = outlines.remove(&table).unwrap_or_default();
                let contents = TableContents {
                    definition: read_definition(session, &name, schemas),
                    rows: read_rows(session, &name, &outline.columns),
                    outline,
                };
                tables.insert(format!("{placeholder}.{table}"), contents);
            }
        }
        Self(tables)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Describes how the tables, outlines or rows of `actual` differ. It may be on a server of any family.
    ///
    /// The description starts with its class: `tables`, `outline` or `rows`.
    pub fn difference(&self, actual: &Self) -> Option<String> {
        let names = |contents: &Self| contents.0.keys().cloned().collect::<Vec<_>>();
        if let Some(difference) = list_difference(&names(self), &names(actual)) {
            return Some(format!("tables: {difference}"));
        }
        self.0.iter().zip(actual.0.values()).find_map(|((name, expected), actual)| {
            if let Some(difference) = list_difference(&expected.outline.lines, &actual.outline.lines) {
                return Some(format!("outline of {name}: {difference}"));
            }
            let difference = list_difference(&expected.comparable_rows(actual), &actual.comparable_rows(expected))?;
            Some(format!("rows of {name}: {difference}"))
        })
    }

    /// Describes how the full definitions of `actual` differ. It must have the same tables, on a server of the same dialect.
    pub fn definition_difference(&self, actual: &Self) -> Option<String> {
        self.0.iter().zip(actual.0.values()).find_map(|((name, expected), actual)| {
            let difference = list_difference(&expected.definition, &actual.definition)?;
            Some(format!("definition of {name}: {difference}"))
        })
    }
}

impl TableContents {
    /// Returns the sorted rows. A column that has the type JSON on either server is compared by value.
    fn comparable_rows(&self, other: &Self) -> Vec<TextRow> {
        let mut rows = self.rows.clone();
        for (at, (ours, theirs)) in self.outline.columns.iter().zip(&other.outline.columns).enumerate() {
            if ours.data_type != "json" && theirs.data_type != "json" {
                continue;
            }
            for text in rows.iter_mut().filter_map(|row| row.get_mut(at)?.as_mut()) {
                if let Ok(document) = serde_json::from_str(text) {
                    *text = canonical_json(&document);
                }
            }
        }
        rows.sort();
        rows
    }
}

/// Sorts the members of objects, and prints `1.0` as `1`, like MySQL 5.7.
fn canonical_json(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", items.iter().map(canonical_json).collect::<Vec<_>>().join(",")),
        Value::Object(members) => {
            let member = |(key, value)| format!("{key:?}:{}", canonical_json(value));
            let mut members: Vec<_> = members.iter().map(member).collect();
            members.sort();
            format!("{{{}}}", members.join(","))
        }
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap().to_string(),
        _ => value.to_string(),
    }
}

/// Reads every column, including invisible ones, in a form that does not depend on the server. The session is in UTC.
fn read_rows(session: &mut Session, table: &str, columns: &[Column]) -> Vec<TextRow> {
    let expression = |Column { name, data_type }: &Column| match data_type.as_str() {
        "uuid" | "inet6" => format!("CAST(`{name}` AS BINARY(16))"),
        "inet4" => format!("CAST(`{name}` AS BINARY(4))"),
        // The text of a FLOAT has only six digits. That of a DOUBLE is exact.
        "float" | "double" => format!("`{name}` * 1e0"),
        _ => format!("`{name}`"),
    };
    let expressions: Vec<_> = columns.iter().map(expression).collect();
    let rows = session.try_rows(&format!("SELECT {} FROM {table}", expressions.join(", ")));
    rows.unwrap_or_else(|error| vec![vec![Some(error.to_string())]])
}

fn read_definition(session: &mut Session, table: &str, schemas: &[(&str, String)]) -> Vec<String> {
    // A conversion of the result would replace the 4-byte characters in expressions.
    session.run("SET character_set_results = binary");
    let mut definition = session.definition(table).unwrap_or_else(|error| error.to_string());
    session.run("SET character_set_results = utf8mb4");
    for (placeholder, schema) in schemas {
        definition = definition.replace(&format!("`{schema}`"), placeholder);
    }
    normalized(&definition, session.dialect())
}

/// Returns the lines of a definition, without the AUTO_INCREMENT counter and without redundant character sets and collations.
///
/// MySQL prints those depending on whether a statement spelled them out, so even its own output does not survive a round trip.
/// Earlier servers print NO ACTION, which is the default, for a foreign key that was added in place.
fn normalized(definition: &str, dialect: Dialect) -> Vec<String> {
    static NOISE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r" AUTO_INCREMENT=\d+| CHARACTER SET \w+( COLLATE)").unwrap());
    static DEFAULT: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"DEFAULT CHARSET=(\w+)(?: COLLATE=(\w+))?").unwrap());
    let mut text = NOISE.replace_all(definition, "$1").into_owned();
    if dialect != Dialect::MySql {
        text = text.replace(" ON DELETE NO ACTION", "").replace(" ON UPDATE NO ACTION", "");
    }
    if dialect == Dialect::MySql57 {
        // It prints an expression in the character set of the client that wrote it.
        text = text.replace("\\xdf", "ß").replace("0x67726fdf", "'groß'");
    }
    for (charset, collation) in [("latin1", "latin1_swedish_ci"), ("utf8mb3", "utf8mb3_general_ci")] {
        text = text.replace(&format!(" COLLATE {collation}"), &format!(" CHARACTER SET {charset}"));
    }
    if let Some(default) = DEFAULT.captures(definition) {
        text = match default.get(2) {
            Some(collation) => text.replace(&format!(" COLLATE {}", collation.as_str()), ""),
            None => text.replace(&format!(" CHARACTER SET {}", &default[1]), ""),
        };
    }
    text.lines()
        .map(|line| line.trim().trim_end_matches(',').to_owned())
        .collect()
}

fn list_difference<T: PartialEq + std::fmt::Debug>(expected: &[T], actual: &[T]) -> Option<String> {
    let only_in = |list: &[T], other: &[T]| {
        let items: Vec<_> = list.iter().filter(|item| !other.contains(item)).collect();
        format!("{} {:?}", items.len(), &items[..items.len().min(2)]).replace("Some", "")
    };
    if expected == actual {
        None
    } else if expected.len() == actual.len() && expected.iter().all(|item| actual.contains(item)) {
        let (expected, actual) = expected.iter().zip(actual).find(|(expected, actual)| expected != actual)?;
        Some(format!("the order differs: expected {expected:?}, found {actual:?}"))
    } else {
        let (missing, extra) = (only_in(expected, actual), only_in(actual, expected));
        let (expected, actual) = (expected.len(), actual.len());
        Some(format!(
            "expected {expected}, found {actual}\n  missing {missing}\n  extra {extra}"
        ))
    }
}
