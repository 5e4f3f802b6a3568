//! The definitions and rows of a trial's tables on one server, and the first difference between two servers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

use crate::differential::session::{Session, TextRow};
use crate::support::compare::outline;
use crate::support::servers::Dialect;

#[derive(Debug, PartialEq, Eq)]
struct TableContents {
    definition: Vec<String>,
    outline: Vec<String>,
    /// Sorted.
    rows: Vec<TextRow>,
}

/// Tables by their names in the script, such as `{a}.t`.
#[derive(Debug, PartialEq, Eq)]
pub struct Contents(BTreeMap<String, TableContents>, Dialect);

impl Contents {
    /// `schemas` pairs each placeholder with the name of its schema on this server.
    pub fn read(session: &mut Session, schemas: &[(&str, String)]) -> Self {
        let (mut tables, dialect) = (BTreeMap::new(), session.dialect());
        for (placeholder, schema) in schemas {
            for table in session.tables(schema) {
                let name = format!("{schema}.`{table}`");
                // A conversion of the result would replace the 4-byte characters in expressions.
                session.run("SET character_set_results = binary");
                let mut definition = session.definition(&name).unwrap_or_else(|error| error.to_string());
                session.run("SET character_set_results = utf8mb4");
                for (placeholder, schema) in schemas {
                    definition = definition.replace(&format!("`{schema}`"), placeholder);
                }
                let rows = session.try_rows(&format!("SELECT * FROM {name}"));
                let mut rows = rows.unwrap_or_else(|error| vec![vec![Some(error.to_string())]]);
                rows.sort();
                let (definition, outline) = (normalized(&definition, dialect), outline(&definition));
                tables.insert(
                    format!("{placeholder}.{table}"),
                    TableContents {
                        definition,
                        outline,
                        rows,
                    },
                );
            }
        }
        Self(tables, dialect)
    }

    /// Describes how `actual` differs. The description starts with its class: `tables`, `rows` or `definition`.
    pub fn difference(&self, actual: &Self) -> Option<String> {
        let names = |contents: &Self| contents.0.keys().cloned().collect::<Vec<_>>();
        if let Some(difference) = list_difference(&names(self), &names(actual)) {
            return Some(format!("tables: {difference}"));
        }
        let is_same_dialect = self.1 == actual.1;
        let pairs = || self.0.iter().zip(actual.0.values());
        let rows = pairs().find_map(|((name, expected), actual)| {
            Some(format!("rows of {name}: {}", list_difference(&expected.rows, &actual.rows)?))
        });
        rows.or_else(|| {
            pairs().find_map(|((name, expected), actual)| {
                let difference = if is_same_dialect {
                    list_difference(&expected.definition, &actual.definition)?
                } else {
                    list_difference(&expected.outline, &actual.outline)?
                };
                Some(format!("definition of {name}: {difference}"))
            })
        })
    }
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
