//! Compiled table names and patterns, and renaming with their capture groups.
//!
//! Used by `scope::selection` for each rule and exclude, and by `check::overlap` for rules of other jobs.

use peer_schema::sql::name::TableName;
use regex::{Captures, Regex};

use crate::scope::pattern::{NamePattern, Renaming, TablePattern};

pub(crate) struct BadPattern {
    pub pattern: String,
    pub reason: String,
}

/// A compiled `TablePattern`.
pub(crate) struct Matcher<'p> {
    schema: Name<'p>,
    table: Option<Name<'p>>,
}

enum Name<'p> {
    Exact(&'p str),
    Regex(&'p Regex),
}

impl<'p> Name<'p> {
    fn of(pattern: &'p NamePattern) -> Result<Self, BadPattern> {
        match pattern {
            NamePattern::Exact(name) => Ok(Self::Exact(name)),
            NamePattern::Regex(regex) => regex.regex().map(Self::Regex).map_err(|reason| BadPattern {
                pattern: regex.text().to_owned(),
                reason: reason.to_owned(),
            }),
        }
    }

    fn is_match(&self, name: &str) -> bool {
        match self {
            Self::Exact(exact) => *exact == name,
            Self::Regex(regex) => regex.is_match(name),
        }
    }

    fn captures<'a>(&self, name: &'a str) -> Option<Captures<'a>> {
        match self {
            Self::Exact(_) => None,
            Self::Regex(regex) => regex.captures(name),
        }
    }
}

impl<'p> Matcher<'p> {
    pub(crate) fn new(pattern: &'p TablePattern) -> Result<Self, BadPattern> {
        Ok(Self {
            schema: Name::of(&pattern.schema)?,
            table: pattern.table.as_ref().map(Name::of).transpose()?,
        })
    }

    /// Returns the table if both its schema and its name are exact rather than patterns.
    pub(crate) fn exact(&self) -> Option<TableName> {
        match (&self.schema, &self.table) {
            (Name::Exact(schema), Some(Name::Exact(table))) => Some(TableName::new(*schema, *table)),
            _ => None,
        }
    }

    pub(crate) fn matches_schema(&self, schema: &str) -> bool {
        self.schema.is_match(schema)
    }

    pub(crate) fn captures<'a>(&self, name: &'a TableName) -> Option<Groups<'a>> {
        let is_match = self.schema.is_match(&name.schema) && self.table.as_ref().is_none_or(|table| table.is_match(&name.table));
        let schema = self.schema.captures(&name.schema);
        let table = self.table.as_ref().and_then(|table| table.captures(&name.table));
        is_match.then_some(Groups { schema, table })
    }
}

/// The capture groups from matching one table name.
pub(crate) struct Groups<'a> {
    schema: Option<Captures<'a>>,
    table: Option<Captures<'a>>,
}

impl Groups<'_> {
    /// Returns the table's name on the target. Group references in the schema template refer to the schema pattern, and those in
    /// the table template refer to the table pattern. If that pattern is not a regular expression, the other pattern is used.
    pub(crate) fn renamed(&self, name: &TableName, to: &Renaming) -> TableName {
        let schema = self.schema.as_ref();
        let table = self.table.as_ref();
        let part = |template: &Option<String>, old: &str, groups: Option<&Captures<'_>>| match (template, groups) {
            (None, _) => old.to_owned(),
            (Some(text), None) => text.clone(),
            (Some(text), Some(groups)) => {
                let mut filled = String::new();
                groups.expand(&braced(text), &mut filled);
                filled
            }
        };
        TableName::new(
            part(&to.schema, &name.schema, schema.or(table)),
            part(&to.table, &name.table, table.or(schema)),
        )
    }
}

/// Whether a table that matches `which` could be renamed to `name`. Capture groups are assumed to match anything.
pub(crate) fn may_map_to(which: &TablePattern, to: &Renaming, name: &TableName) -> bool {
    let fits = |template: &Option<String>, pattern: Option<&NamePattern>, name: &str| match (template, pattern) {
        (Some(template), _) => Regex::new(&template_regex(template)).is_ok_and(|regex| regex.is_match(name)),
        (None, Some(pattern)) => Name::of(pattern).is_ok_and(|pattern| pattern.is_match(name)),
        (None, None) => true,
    };
    fits(&to.schema, Some(&which.schema), &name.schema) && fits(&to.table, which.table.as_ref(), &name.table)
}

/// Returns a regular expression that matches every name that the template can expand to.
fn template_regex(template: &str) -> String {
    let mut parts = template.split('$');
    let mut text = regex::escape(parts.next().unwrap_or_default());
    for part in parts {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_digit());
        text.push_str(if rest.len() < part.len() { ".*" } else { "\\$" });
        text.push_str(&regex::escape(rest));
    }
    format!("(?i)^{text}$")
}

/// Adds braces to group references, so that `$1_old` means group 1 followed by `_old`. The regex crate would otherwise look for a
/// group named `1_old`.
fn braced(template: &str) -> String {
    let mut text = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('$') {
        let digits = after.len() - after.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        text.push_str(before);
        if digits == 0 {
            text.push_str("$$");
        } else {
            text.push_str(&format!("${{{}}}", &after[..digits]));
        }
        rest = &after[digits..];
    }
    text.push_str(rest);
    text
}
