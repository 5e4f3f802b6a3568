//! A cursor over the tokens of a statement, with the primitives that all parsers of table definitions share.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use crate::definition::session::DdlSession;
use crate::definition::{Result, Unsupported, unsupported};
use crate::sql::name::TableName;
use crate::sql::token::{FOREIGN, SqlToken, characters, spanned};

static NUMBER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?").expect("a valid pattern"));

pub struct Cursor<'a> {
    pub session: &'a DdlSession,
    /// Whether a server printed the text. Such a definition states everything, so none of the server's implicit rules apply.
    pub is_printed: bool,
    text: String,
    /// Whether `FOREIGN` stands for characters that could not be decoded.
    is_lossy: bool,
    tokens: Vec<(SqlToken, Range<usize>)>,
    at: usize,
}

impl<'a> Cursor<'a> {
    pub fn new(bytes: &[u8], session: &'a DdlSession) -> Result<Self> {
        let mode = session.parse_mode();
        let Some(text) = characters(bytes, mode.client_collation) else {
            return unsupported("text that is not valid in the client's character set");
        };
        let mut tokens = spanned(&text, mode.escapes());
        while tokens.pop_if(|(token, _)| *token == SqlToken::Other(';')).is_some() {}
        Ok(Self {
            session,
            is_printed: false,
            is_lossy: text.as_bytes() != bytes,
            text,
            tokens,
            at: 0,
        })
    }

    /// Returns the source text of a token, including its quotes; empty past the end.
    pub(crate) fn peek(&self, ahead: usize) -> &str {
        let token = self.tokens.get(self.at + ahead);
        token.map_or("", |(_, span)| &self.text[span.clone()])
    }

    /// Returns the source text from the next token on.
    pub(crate) fn rest(&self) -> &str {
        self.tokens.get(self.at).map_or("", |(_, span)| &self.text[span.start..])
    }

    pub fn is_at_end(&self) -> bool {
        self.at == self.tokens.len()
    }

    /// Whether the next tokens match `pattern`, a space-separated sequence of keywords or punctuation. `|` separates the
    /// alternatives for one token.
    pub fn is_at(&self, pattern: &str) -> bool {
        let mut steps = pattern.split(' ').enumerate();
        steps.all(|(ahead, step)| {
            let token = self.peek(ahead);
            step.split('|').any(|word| word.eq_ignore_ascii_case(token))
        })
    }

    pub fn is_ahead(&self, keyword: &str) -> bool {
        self.tokens[self.at..].iter().any(|(token, _)| token.is_word(keyword))
    }

    /// Whether a word that is ahead names the character set `utf8` or one of its collations.
    pub fn mentions_utf8(&self) -> bool {
        let mut words = self.rest().split(|c: char| !c.is_ascii_alphanumeric());
        words.any(|word| word.eq_ignore_ascii_case("utf8"))
    }

    pub fn eat(&mut self, pattern: &str) -> bool {
        let is_found = self.is_at(pattern);
        if is_found {
            self.at += pattern.split(' ').count();
        }
        is_found
    }

    /// Consumes the first of these patterns that matches, and returns its value.
    pub(crate) fn choice<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(pattern, _)| self.eat(pattern)).map(|(_, value)| *value)
    }

    pub fn expect(&mut self, pattern: &str) -> Result<()> {
        self.eat(pattern).then_some(()).ok_or_else(|| self.unexpected())
    }

    pub fn unexpected(&self) -> Unsupported {
        Unsupported(match self.peek(0) {
            "" => "an unexpected end of the statement".into(),
            _ if self.is_at_string() => "an unexpected string literal".into(),
            token => format!("an unexpected {:?}", token.chars().take(64).collect::<String>()),
        })
    }

    /// Consumes any token, or a whole parenthesized group.
    pub fn skip(&mut self) {
        let mut depth = 0;
        while !self.is_at_end() {
            depth += i64::from(self.is_at("(")) - i64::from(self.is_at(")"));
            self.at += 1;
            if depth <= 0 {
                break;
            }
        }
    }

    pub(crate) fn is_at_word(&self) -> bool {
        matches!(self.tokens.get(self.at), Some((SqlToken::Word(_), _)))
    }

    /// Consumes an identifier, quoted or not.
    pub fn name(&mut self) -> Result<String> {
        let name = self.tokens.get(self.at).and_then(|(token, _)| token.any_name());
        let name = name.filter(|_| !self.is_at_string()).ok_or_else(|| self.unexpected())?;
        let name = self.decoded(name.to_owned())?;
        self.at += 1;
        Ok(name)
    }

    /// Consumes the name of a column. MySQL 5.7 and MariaDB let a statement qualify it with its table.
    pub(crate) fn column_name(&mut self) -> Result<String> {
        self.eat(".");
        let mut name = self.name()?;
        while self.eat(".") {
            name = self.name()?;
        }
        Ok(name)
    }

    /// Consumes `[schema.]table`. An unqualified table belongs to `schema`.
    pub fn table_name(&mut self, schema: &str) -> Result<TableName> {
        let first = self.name()?;
        if self.eat(".") {
            return Ok(TableName::new(first, self.name()?));
        }
        Ok(TableName::new(schema, first))
    }

    /// Consumes MariaDB's `WAIT n` or `NOWAIT`, if present.
    pub fn skip_wait(&mut self) {
        if !self.eat("nowait") && self.eat("wait") {
            self.number();
        }
    }

    /// Consumes MariaDB's `SET STATEMENT … FOR`, if present. The logged session settings already reflect it.
    pub fn skip_statement_settings(&mut self) {
        if self.eat("set statement") {
            while !self.is_at_end() && !self.eat("for") {
                self.skip();
            }
        }
    }

    pub(crate) fn is_at_string(&self) -> bool {
        self.peek(0).starts_with('\'') || self.peek(0).starts_with('"') && !self.session.parse_mode().has_ansi_quotes()
    }

    pub(crate) fn string(&mut self) -> Result<String> {
        if !self.is_at_string() {
            return Err(self.unexpected());
        }
        let text = unescaped(self.peek(0), self.session.parse_mode().escapes().apply_in('\''));
        self.at += 1;
        self.decoded(text)
    }

    fn decoded(&self, text: String) -> Result<String> {
        if self.is_lossy && text.contains(FOREIGN) {
            return unsupported("text that cannot be converted to UTF-8");
        }
        Ok(text)
    }

    /// Consumes an unsigned number, which the lexer splits at the decimal point and at the sign of an exponent.
    pub(crate) fn number(&mut self) -> Option<String> {
        let start = self.tokens.get(self.at)?.1.start;
        let number = NUMBER.find(self.rest())?.as_str().to_ascii_lowercase();
        let end = start + number.len();
        let mut spans = self.tokens[self.at..].iter().take_while(|(_, span)| span.end <= end);
        self.at += spans.position(|(_, span)| span.end == end)? + 1;
        Some(number)
    }

    pub(crate) fn integer<T: std::str::FromStr>(&mut self) -> Result<T> {
        let number = self.peek(0).parse().map_err(|_| self.unexpected())?;
        self.at += 1;
        Ok(number)
    }

    /// Returns the strings and numbers in the rest of the statement that have enough digits to be a date.
    pub fn date_literals(mut self) -> Vec<String> {
        let mut literals = Vec::new();
        while !self.is_at_end() {
            let at = self.at;
            let literal = if self.is_at_string() {
                self.string().ok()
            } else {
                self.number()
            };
            literals.extend(literal.map(|text| text.trim().to_owned()));
            self.at = self.at.max(at + 1);
        }
        literals.retain(|text| text.starts_with(|first: char| first.is_ascii_digit()) && (6..40).contains(&text.len()));
        literals
    }

    /// Parses `[=] value`, where the value is an identifier or a string.
    pub(crate) fn value(&mut self) -> Result<String> {
        self.eat("=");
        if self.is_at_string() { self.string() } else { self.name() }
    }

    /// Parses one or more items that are separated by commas.
    pub fn separated<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses `(item, …)`.
    pub(crate) fn list<T>(&mut self, item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.expect("(")?;
        let items = self.separated(item)?;
        self.expect(")").map(|()| items)
    }

    /// Parses an optional list of integers in parentheses.
    pub(crate) fn arguments(&mut self) -> Result<Vec<u32>> {
        if self.eat("( )") || !self.is_at("(") {
            return Ok(Vec::new());
        }
        self.list(Self::integer)
    }
}

/// Returns the content of a string literal, given with its quotes.
pub fn unescaped(literal: &str, has_escapes: bool) -> String {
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
