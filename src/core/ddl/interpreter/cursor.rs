//! A cursor over the tokens of a statement, with the primitives that the parsers in this folder share.

use std::ops::Range;

use super::literal::quoted_text;
use super::{Result, Unsupported};
use crate::core::sql::token::{FOREIGN, SqlToken, characters, spanned};
use crate::core::stream::schema_change::DdlSession;
use crate::core::table::definition::quoted;

pub(super) struct Cursor<'a> {
    pub session: &'a DdlSession,
    text: String,
    tokens: Vec<(SqlToken, Range<usize>)>,
    at: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(bytes: &[u8], session: &'a DdlSession) -> Result<Self> {
        let reading = session.parse_mode();
        let undecodable = || Unsupported("the statement contains text that is not UTF-8".into());
        let text = characters(bytes, reading.client_collation).ok_or_else(undecodable)?;
        let mut tokens = spanned(&text, reading.escapes());
        if text.as_bytes() != bytes && tokens.iter().any(|(_, span)| text[span.clone()].contains(FOREIGN)) {
            return Err(undecodable());
        }
        while tokens.pop_if(|(token, _)| *token == SqlToken::Other(';')).is_some() {}
        Ok(Self {
            session,
            text,
            tokens,
            at: 0,
        })
    }

    /// Returns the source text of a token, including its quotes; empty past the end.
    pub(super) fn peek(&self, ahead: usize) -> &str {
        self.tokens
            .get(self.at + ahead)
            .map_or("", |(_, span)| &self.text[span.clone()])
    }

    /// Returns the whitespace and comments before the next token.
    pub(super) fn gap(&self) -> &str {
        let start = self.tokens[..self.at].last().map_or(0, |(_, span)| span.end);
        &self.text[start..self.tokens.get(self.at).map_or(self.text.len(), |(_, span)| span.start)]
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.at == self.tokens.len()
    }

    /// Whether the next tokens match `pattern`, a space-separated sequence of keywords or punctuation. `|` separates the
    /// alternatives for one token.
    pub(super) fn is_at(&self, pattern: &str) -> bool {
        let mut steps = pattern.split(' ').enumerate();
        steps.all(|(ahead, step)| step.split('|').any(|word| word.eq_ignore_ascii_case(self.peek(ahead))))
    }

    pub(super) fn is_ahead(&self, keyword: &str) -> bool {
        self.tokens[self.at..].iter().any(|(token, _)| token.is_word(keyword))
    }

    pub(super) fn eat(&mut self, pattern: &str) -> bool {
        let is_found = self.is_at(pattern);
        if is_found {
            self.at += pattern.split(' ').count();
        }
        is_found
    }

    pub(super) fn expect(&mut self, pattern: &str) -> Result<()> {
        self.eat(pattern).then_some(()).ok_or_else(|| self.unexpected())
    }

    pub(super) fn unexpected(&self) -> Unsupported {
        Unsupported(match self.peek(0) {
            "" => "unexpected end of the statement".into(),
            _ if self.is_at_string() => "unexpected string literal".into(),
            token => format!("unexpected {:?}", token.chars().take(64).collect::<String>()),
        })
    }

    /// Consumes any token and returns its source text.
    pub(super) fn token(&mut self) -> Result<String> {
        if self.is_at_end() {
            return Err(self.unexpected());
        }
        let token = self.peek(0).to_owned();
        self.at += 1;
        Ok(token)
    }

    pub(super) fn name(&mut self) -> Result<String> {
        let name = self.tokens.get(self.at).and_then(|(token, _)| token.any_name());
        let name = name
            .filter(|_| !self.is_at_string())
            .ok_or_else(|| self.unexpected())?
            .to_owned();
        self.at += 1;
        Ok(name)
    }

    pub(super) fn skip_table_name(&mut self) -> Result<()> {
        self.name()?;
        if self.eat(".") {
            self.name()?;
        }
        Ok(())
    }

    pub(super) fn is_at_string(&self) -> bool {
        self.peek(0).starts_with('\'') || self.peek(0).starts_with('"') && !self.session.parse_mode().has_ansi_quotes()
    }

    pub(super) fn string(&mut self) -> Result<String> {
        if !self.is_at_string() {
            return Err(self.unexpected());
        }
        let has_escapes = self.session.parse_mode().escapes().apply_in('\'');
        Ok(unescaped(&self.token()?, has_escapes))
    }

    /// Parses `[=] value`, where the value is an identifier or a string.
    pub(super) fn value(&mut self) -> Result<String> {
        self.eat("=");
        if self.is_at_string() { self.string() } else { self.name() }
    }

    pub(super) fn skip_value(&mut self) -> Result<()> {
        self.eat("=");
        if self.is_at("(") { self.group() } else { self.value() }.map(drop)
    }

    /// Parses `(item, …)`.
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.expect("(")?;
        let mut items = vec![item(self)?];
        while self.eat(",") {
            items.push(item(self)?);
        }
        self.expect(")").map(|()| items)
    }

    /// Parses an optional list of numbers in parentheses.
    pub(super) fn numbers(&mut self) -> Result<Vec<u32>> {
        if !self.is_at("(") {
            return Ok(Vec::new());
        }
        self.list(|cursor| {
            let number = cursor.peek(0).parse().map_err(|_| cursor.unexpected())?;
            cursor.token().map(|_| number)
        })
    }

    /// Consumes a parenthesized group and returns its text on one line, with quoting that is valid under the default
    /// `sql_mode`.
    pub(super) fn group(&mut self) -> Result<String> {
        self.expect("(")?;
        let mut text = "(".to_owned();
        let mut depth = 1usize;
        while depth > 0 {
            depth = depth + usize::from(self.is_at("(")) - usize::from(self.is_at(")"));
            // Two minus signs followed by a space would start a comment.
            if !self.gap().is_empty() || self.is_at("-") && text.ends_with('-') {
                text.push(' ');
            }
            text += &match self.peek(0) {
                _ if self.is_at_string() => quoted_text(&self.string()?),
                token if token.starts_with('"') => quoted(&self.name()?),
                _ => self.token()?,
            };
        }
        Ok(text)
    }

    /// Skips the rest of the statement, which cannot affect columns. Fails if it contains a `SELECT`, which could add columns.
    pub(super) fn skip_rest(&mut self) -> Result<()> {
        if self.is_ahead("select") {
            return Err(Unsupported("a query in the table definition".into()));
        }
        self.at = self.tokens.len();
        Ok(())
    }
}

fn unescaped(literal: &str, has_escapes: bool) -> String {
    let mut characters = literal.chars();
    let quote = characters.next();
    let mut text = String::new();
    while let Some(character) = characters.next() {
        match character {
            '\\' if has_escapes => match characters.next() {
                Some('0') => text.push('\0'),
                Some('b') => text.push('\x08'),
                Some('n') => text.push('\n'),
                Some('r') => text.push('\r'),
                Some('t') => text.push('\t'),
                Some('Z') => text.push('\x1a'),
                Some(wildcard @ ('%' | '_')) => text.extend(['\\', wildcard]),
                other => text.extend(other),
            },
            // Either a doubled quote or the closing one.
            _ if Some(character) == quote => text.extend(characters.next()),
            _ => text.push(character),
        }
    }
    text
}
