//! Column details that only the text of `SHOW CREATE TABLE` provides: the spelling of types, defaults and comments.
//!
//! If a column does not appear in that text, its description is derived from its `ColumnKind`.

use std::collections::BTreeMap;

use crate::core::sql::token::{Escapes, SqlToken, spanned};
use crate::core::table::definition::{identifier_bytes, labels, split_definition, unquoted};
use crate::core::table::schema::{Column, TableSchema};

#[derive(Debug)]
pub(super) struct TableDeclaration {
    /// One declaration for each column of the `TableSchema`, in the same order.
    pub columns: Vec<ColumnDeclaration>,
    pub charset: Option<String>,
    pub comment: Option<String>,
}

impl TableDeclaration {
    pub(crate) fn new(table: &TableSchema) -> Self {
        let (lines, options) = split_definition(&table.create_sql).unwrap_or_default();
        let named = lines
            .into_iter()
            .map(str::trim_start)
            .filter_map(|line| line.split_at_checked(identifier_bytes(line)?));
        let texts: BTreeMap<String, &str> = named.map(|(name, text)| (unquoted(name), text)).collect();
        let column = |column: &Column| match texts.get(&column.name) {
            Some(text) => ColumnDeclaration::parse(text),
            None => ColumnDeclaration::parse(&column.kind.to_string()),
        };
        let options = terms(options);
        Self {
            columns: table.columns.iter().map(column).collect(),
            charset: term_after(&options, "CHARSET").map(str::to_owned),
            comment: term_after(&options, "COMMENT").and_then(text_of),
        }
    }
}

#[derive(Debug)]
pub(super) struct ColumnDeclaration {
    /// The name of the type, such as `decimal`.
    pub base_type: String,
    /// The type without its arguments, such as `DECIMAL UNSIGNED`.
    pub type_name: String,
    /// The whole type, such as `decimal(6,2) unsigned`.
    pub full_type: String,
    pub length: Option<usize>,
    pub scale: Option<usize>,
    /// `None` if the default is NULL or an expression.
    pub default: Option<DeclaredDefault>,
    pub comment: Option<String>,
    pub is_auto_increment: bool,
    pub has_on_update: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DeclaredDefault {
    /// The content of `'…'` or `b'…'`.
    Text(String),
    /// The digits of `0x…`.
    Hex(String),
    CurrentTimestamp,
}

impl ColumnDeclaration {
    /// Parses the part of a column definition after the column name.
    fn parse(text: &str) -> Self {
        let terms = terms(text);
        let sized_type = terms.first().copied().unwrap_or_default();
        let (base_type, arguments) = sized_type.split_once('(').unwrap_or((sized_type, ""));
        let mut numbers = arguments.split([',', ')']).map_while(|number| number.parse().ok()).fuse();
        let attributes = [" unsigned", " zerofill"].into_iter();
        let attributes: String = attributes.filter(|word| terms.contains(&word.trim_start())).collect();
        Self {
            base_type: base_type.to_owned(),
            type_name: format!("{base_type}{attributes}").to_uppercase(),
            full_type: format!("{sized_type}{attributes}"),
            length: numbers.next(),
            scale: numbers.next(),
            default: term_after(&terms, "DEFAULT").and_then(DeclaredDefault::parse),
            comment: term_after(&terms, "COMMENT").and_then(text_of),
            is_auto_increment: terms.contains(&"AUTO_INCREMENT"),
            has_on_update: term_after(&terms, "ON") == Some("UPDATE"),
        }
    }
}

impl DeclaredDefault {
    fn parse(term: &str) -> Option<Self> {
        match term.strip_prefix("0x") {
            Some(digits) => Some(Self::Hex(digits.to_owned())),
            None if term.starts_with("CURRENT_TIMESTAMP") => Some(Self::CurrentTimestamp),
            None if term.starts_with('(') => None,
            None => text_of(term).map(Self::Text),
        }
    }
}

/// Splits text at spaces and equals signs, except inside quotes or parentheses.
fn terms(text: &str) -> Vec<&str> {
    let mut terms: Vec<std::ops::Range<usize>> = Vec::new();
    let mut depth = 0usize;
    for (token, span) in spanned(text, Escapes::Strings) {
        match terms.last_mut() {
            _ if token == SqlToken::Other('=') => {}
            Some(term) if depth > 0 || term.end == span.start => term.end = span.end,
            _ => terms.push(span),
        }
        match token {
            SqlToken::Other('(') => depth += 1,
            SqlToken::Other(')') => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    terms.into_iter().map(|span| &text[span]).collect()
}

fn term_after<'a>(terms: &[&'a str], keyword: &str) -> Option<&'a str> {
    terms.iter().skip_while(|term| **term != keyword).nth(1).copied()
}

fn text_of(literal: &str) -> Option<String> {
    labels(literal).pop()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_keywords_in_strings_and_expressions() {
        let found = ColumnDeclaration::parse(" enum('a,1,) unsigned') DEFAULT (cast('1' as unsigned )) COMMENT 'DEFAULT ''x'''");
        assert_eq!(found.full_type, "enum('a,1,) unsigned')");
        assert_eq!((found.length, found.scale, found.default), (None, None, None));
        assert_eq!(found.comment.as_deref(), Some("DEFAULT 'x'"));
    }
}
