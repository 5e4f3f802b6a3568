//! Unquoted words in the value position of a row filter: constants, functions, CASE and columns.
//!
//! The part of `filter::parse` that resolves names. Synonyms of a MySQL function map to one name, so that the canonical SQL
//! is unique.

use crate::filter::expr::{Exact, Expr};
use crate::filter::parse::{Parse, Parser};
use crate::filter::token::FilterToken;
use crate::filter::type_check::FUNCTIONS;

/// Function synonyms, each with its canonical name in `FUNCTIONS`.
const SYNONYMS: [(&str, &str); 7] = [
    ("CEIL", "CEILING"),
    ("SUBSTR", "SUBSTRING"),
    ("DAY", "DAYOFMONTH"),
    ("LCASE", "LOWER"),
    ("UCASE", "UPPER"),
    ("CHARACTER_LENGTH", "CHAR_LENGTH"),
    ("OCTET_LENGTH", "LENGTH"),
];

/// Reserved words that could appear in a value position. They must be quoted with backticks to be column names.
const RESERVED: [&str; 24] = [
    "AND",
    "OR",
    "NOT",
    "XOR",
    "IN",
    "IS",
    "LIKE",
    "BETWEEN",
    "DIV",
    "MOD",
    "SELECT",
    "EXISTS",
    "CASE",
    "WHEN",
    "THEN",
    "ELSE",
    "INTERVAL",
    "BINARY",
    "COLLATE",
    "REGEXP",
    "RLIKE",
    "DISTINCT",
    "CURRENT_TIMESTAMP",
    "CURRENT_USER",
];

impl Parser {
    /// Parses the value that starts with `word`, an unquoted word that was just consumed.
    pub(crate) fn word_expression(&mut self, word: &str) -> Parse {
        let upper = word.to_ascii_uppercase();
        let truth = |value| Expr::Number(Exact::integer(value, false));
        let next = self.tokens.get(self.at).map(|(_, token)| token);
        let is_call = next == Some(&FilterToken::Symbol("("));
        let is_before_text = matches!(next, Some(FilterToken::Text(_)));
        let synonym = SYNONYMS.iter().find(|(other, _)| *other == upper);
        let name = synonym.map_or(upper.as_str(), |(_, name)| name);
        match upper.as_str() {
            "NULL" => Ok(Expr::Null),
            "TRUE" => Ok(truth(1)),
            "FALSE" => Ok(truth(0)),
            "CASE" => self.case(),
            _ if is_call && FUNCTIONS.iter().any(|function| function.name == name) => {
                self.at += 1;
                let arguments = self.list()?;
                Ok(Expr::Call(name.to_owned(), arguments))
            }
            "DATE" | "TIME" | "TIMESTAMP" if is_before_text => {
                self.at -= 1;
                Err(self.unexpected("a plain string literal, such as '2026-01-31 23:59:59'"))
            }
            _ if is_call || RESERVED.contains(&upper.as_str()) => {
                self.at -= 1;
                Err(self.unexpected("a column, a value, or a function whose result depends only on the row"))
            }
            _ => self.column_value(word.to_owned()),
        }
    }

    fn case(&mut self) -> Parse {
        let is_next_when =
            matches!(self.tokens.get(self.at), Some((_, FilterToken::Word(word))) if word.eq_ignore_ascii_case("WHEN"));
        let subject = if is_next_when { None } else { Some(Box::new(self.or()?)) };
        let mut arms = Vec::new();
        while self.word("WHEN") {
            self.count_operator()?;
            let when = self.or()?;
            if !self.word("THEN") {
                return Err(self.unexpected("THEN"));
            }
            arms.push((when, self.or()?));
        }
        if arms.is_empty() {
            return Err(self.unexpected("WHEN"));
        }
        let otherwise = if self.word("ELSE") { Some(Box::new(self.or()?)) } else { None };
        if !self.word("END") {
            return Err(self.unexpected(if otherwise.is_some() { "END" } else { "WHEN, ELSE or END" }));
        }
        Ok(Expr::Case {
            subject,
            arms,
            otherwise,
        })
    }
}
