//! Reads the headers that `SHOW CREATE` and `SHOW GRANTS` print, one token at a time.

use std::ops::Range;

use peer_schema::definition::unescaped;
use peer_schema::sql::token::{Escapes, SqlToken, spanned};

use crate::objects::name::AccountName;

/// A method that returns `None` or false has consumed nothing, unless it reads several tokens of a value.
pub(super) struct TokenReader<'a> {
    text: &'a str,
    tokens: Vec<(SqlToken, Range<usize>)>,
    next: usize,
}

impl<'a> TokenReader<'a> {
    /// Servers print strings in single quotes, and names in backticks or, under `ANSI_QUOTES`, in double quotes.
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            text,
            tokens: spanned(text, Escapes::SingleQuoted),
            next: 0,
        }
    }

    fn peek(&self) -> Option<&SqlToken> {
        self.tokens.get(self.next).map(|(token, _)| token)
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.peek().is_none()
    }

    /// Consumes these keywords, which are separated by spaces, if all of them follow.
    pub(super) fn accept(&mut self, keywords: &str) -> bool {
        let count = keywords.split(' ').count();
        let Some(following) = self.tokens.get(self.next..self.next + count) else {
            return false;
        };
        let mut pairs = following.iter().zip(keywords.split(' '));
        let is_match = pairs.all(|((token, _), keyword)| token.is_word(keyword));
        if is_match {
            self.next += count;
        }
        is_match
    }

    pub(super) fn expect(&mut self, keywords: &str) -> Option<()> {
        self.accept(keywords).then_some(())
    }

    pub(super) fn accept_symbol(&mut self, symbol: char) -> bool {
        let is_match = self.peek() == Some(&SqlToken::Other(symbol));
        self.next += usize::from(is_match);
        is_match
    }

    pub(super) fn expect_symbol(&mut self, symbol: char) -> Option<()> {
        self.accept_symbol(symbol).then_some(())
    }

    /// Returns an unquoted word or number in upper case.
    pub(super) fn word(&mut self) -> Option<String> {
        let SqlToken::Word(word) = self.peek()? else { return None };
        let word = word.to_uppercase();
        self.next += 1;
        Some(word)
    }

    pub(super) fn name(&mut self) -> Option<String> {
        let name = self.peek()?.any_name()?.to_owned();
        self.next += 1;
        Some(name)
    }

    /// Returns the last part of `name` or `schema.name`.
    pub(super) fn qualified_name(&mut self) -> Option<String> {
        let first = self.name()?;
        if self.accept_symbol('.') { self.name() } else { Some(first) }
    }

    /// Reads `(a, b)`; returns an empty list if no parenthesis follows.
    pub(super) fn column_list(&mut self) -> Option<Vec<String>> {
        let mut columns = Vec::new();
        if self.accept_symbol('(') {
            columns.push(self.name()?);
            while self.accept_symbol(',') {
                columns.push(self.name()?);
            }
            self.expect_symbol(')')?;
        }
        Some(columns)
    }

    pub(super) fn string(&mut self) -> Option<String> {
        let (SqlToken::Text, span) = self.tokens.get(self.next)? else {
            return None;
        };
        let content = unescaped(&self.text[span.clone()], true);
        self.next += 1;
        Some(content)
    }

    pub(super) fn name_or_string(&mut self) -> Option<String> {
        self.name().or_else(|| self.string())
    }

    pub(super) fn account(&mut self) -> Option<AccountName> {
        let user = self.name_or_string()?;
        let host = if self.accept_symbol('@') {
            self.name_or_string()?
        } else {
            String::new()
        };
        Some(AccountName { user, host })
    }

    pub(super) fn account_list(&mut self) -> Option<Vec<AccountName>> {
        let mut accounts = vec![self.account()?];
        while self.accept_symbol(',') {
            accounts.push(self.account()?);
        }
        Some(accounts)
    }

    /// Consumes everything up to and including a keyword, and returns the text before the keyword.
    pub(super) fn text_before(&mut self, keyword: &str) -> Option<&'a str> {
        let offset = self.tokens[self.next..]
            .iter()
            .position(|(token, _)| token.is_word(keyword))?;
        let text = &self.text[self.consumed_bytes()..self.tokens[self.next + offset].1.start];
        self.next += offset + 1;
        Some(text.trim())
    }

    /// Returns the text after the last token that was consumed.
    pub(super) fn rest(&self) -> &'a str {
        self.text[self.consumed_bytes()..].trim()
    }

    fn consumed_bytes(&self) -> usize {
        self.next.checked_sub(1).map_or(0, |last| self.tokens[last].1.end)
    }
}

/// Returns a string literal for a place in a statement that does not accept a hexadecimal one.
pub(super) fn string_literal(text: &str, has_backslash_escapes: bool) -> String {
    let text = text.replace('\'', "''");
    if has_backslash_escapes {
        format!("'{}'", text.replace('\\', "\\\\"))
    } else {
        format!("'{text}'")
    }
}
