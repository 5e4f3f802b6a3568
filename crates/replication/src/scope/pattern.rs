//! The patterns with which a rule names and renames tables.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::scope::name_regex::NameRegex;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePattern {
    pub schema: NamePattern,
    /// The table name or pattern; `None` matches every table in the schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<NamePattern>,
}

impl TablePattern {
    /// Whether the pattern names exactly one table.
    pub fn is_exact(&self) -> bool {
        matches!(self.schema, NamePattern::Exact(_)) && matches!(self.table, Some(NamePattern::Exact(_)))
    }
}

/// An exact name, or a regular expression that must match the whole name. Serialized as a string, with slashes around a regular
/// expression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum NamePattern {
    Exact(String),
    /// Matches a name only if the expression matches all of it.
    Regex(NameRegex),
}

impl From<String> for NamePattern {
    fn from(text: String) -> Self {
        let inner = text.strip_prefix('/').and_then(|rest| rest.strip_suffix('/'));
        match inner {
            Some(inner) if text.len() > 1 => Self::Regex(NameRegex::new(inner)),
            _ => Self::Exact(text),
        }
    }
}

impl From<NamePattern> for String {
    fn from(pattern: NamePattern) -> Self {
        match pattern {
            NamePattern::Exact(name) => name,
            NamePattern::Regex(regex) => format!("/{}/", regex.text()),
        }
    }
}

impl std::fmt::Display for NamePattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&String::from(self.clone()))
    }
}

impl std::fmt::Display for TablePattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.table {
            Some(table) => write!(f, "{}.{table}", self.schema),
            None => write!(f, "{}.*", self.schema),
        }
    }
}

/// How a table's names differ on the target. `$1` refers to a capture group: of the schema pattern in `schema`, and of the table
/// pattern in `table`. If that pattern is not a regular expression, the other pattern's groups are used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renaming {
    /// The target schema; `None` keeps the source's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    /// The target table name; `None` keeps the source's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// Target column names, keyed by source column name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<String, String>,
    /// Generated source columns that are ordinary columns on the target. Their values are replicated instead of recomputed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plain_columns: Vec<String>,
}

impl Renaming {
    /// Whether nothing differs on the target.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
