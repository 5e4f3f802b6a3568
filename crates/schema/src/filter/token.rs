//! The tokens of a row filter: names, numbers, strings and symbols.
//!
//! Used by `filter::parse`. Strings are read as MySQL reads them with an empty sql_mode: both kinds of quotes, doubled
//! quotes and backslashes. Comments are rejected, because servers differ in where a comment ends.

use data_encoding::HEXLOWER_PERMISSIVE;

use crate::definition::cursor::unescaped;
use crate::filter::expr::Exact;

/// Maximum number of digits in an exact number. This fits in 128 bits with headroom for arithmetic.
const DIGITS_MAX: usize = 36;

#[derive(Clone, Debug, PartialEq, strum::Display)]
pub(crate) enum FilterToken {
    #[strum(to_string = "`{0}`")]
    Word(String),
    /// A name in backquotes.
    #[strum(to_string = "the name `{0}`")]
    Quoted(String),
    #[strum(to_string = "the number {0}")]
    Number(Exact),
    /// A number with an exponent.
    #[strum(to_string = "the number {0}")]
    Double(String),
    #[strum(to_string = "a string")]
    Text(String),
    /// `x'…'`.
    #[strum(to_string = "a string")]
    Bytes(Vec<u8>),
    /// An operator or bracket.
    #[strum(to_string = "`{0}`")]
    Symbol(&'static str),
}

/// Sorted longest first, so that the longest symbol matches.
const SYMBOLS: [&str; 20] = [
    "<=>", "->>", "<=", ">=", "<>", "!=", "&&", "||", "->", "=", "<", ">", "(", ")", ",", "+", "-", "*", "/", "%",
];

/// Splits a filter into tokens, each with its 1-based character position.
pub(crate) fn tokens(text: &str) -> Result<Vec<(usize, FilterToken)>, ParseError> {
    let characters: Vec<char> = text.chars().collect();
    let mut reader = Reader { characters, at: 0 };
    let mut tokens = Vec::new();
    loop {
        while reader.peek().is_some_and(char::is_whitespace) {
            reader.at += 1;
        }
        let begin = reader.at + 1;
        let Some(first) = reader.peek() else {
            return Ok(tokens);
        };
        tokens.push((begin, reader.token(first)?));
    }
}

struct Reader {
    characters: Vec<char>,
    at: usize,
}

impl Reader {
    fn peek(&self) -> Option<char> {
        self.characters.get(self.at).copied()
    }

    fn peek_second(&self) -> Option<char> {
        self.characters.get(self.at + 1).copied()
    }

    fn token(&mut self, first: char) -> Result<FilterToken, ParseError> {
        match first {
            'x' | 'X' if self.peek_second() == Some('\'') => self.bytes(),
            '\'' | '"' => self.text(first).map(FilterToken::Text),
            '`' => self.text(first).map(FilterToken::Quoted),
            '0'..='9' => self.number(),
            '.' if self.peek_second().is_some_and(|c| c.is_ascii_digit()) => self.number(),
            _ if is_name(first) => Ok(FilterToken::Word(self.run(is_name))),
            _ => self.sign(first),
        }
    }

    fn sign(&mut self, first: char) -> Result<FilterToken, ParseError> {
        let rest: String = self.characters[self.at..].iter().take(3).collect();
        let is_line = rest.starts_with("--") && rest.chars().nth(2).is_none_or(char::is_whitespace);
        let is_comment = is_line || rest.starts_with("/*");
        let found = SYMBOLS.into_iter().find(|symbol| rest.starts_with(symbol));
        match found {
            Some(symbol) if !is_comment => {
                self.at += symbol.len();
                Ok(FilterToken::Symbol(symbol))
            }
            _ => Err(self.error(self.at, format!("`{first}`"), "a column, a value or an operator")),
        }
    }

    fn run(&mut self, is_part: impl Fn(char) -> bool) -> String {
        let mut text = String::new();
        while let Some(next) = self.peek().filter(|c| is_part(*c)) {
            text.push(next);
            self.at += 1;
        }
        text
    }

    fn number(&mut self) -> Result<FilterToken, ParseError> {
        let begin = self.at;
        let whole = self.run(|c| c.is_ascii_digit());
        let mut fraction = String::new();
        if self.peek() == Some('.') {
            self.at += 1;
            fraction = self.run(|c| c.is_ascii_digit());
        }
        if matches!(self.peek(), Some('e' | 'E')) {
            self.at += 1;
            let sign = if matches!(self.peek(), Some('-' | '+')) {
                self.at += 1;
                self.characters[self.at - 1].to_string()
            } else {
                String::new()
            };
            let exponent = self.run(|c| c.is_ascii_digit());
            let whole = if whole.is_empty() { "0" } else { &whole };
            let point = if fraction.is_empty() { "" } else { "." };
            let text = format!("{whole}{point}{fraction}e{sign}{exponent}");
            let is_finite = text.parse::<f64>().is_ok_and(f64::is_finite);
            if exponent.is_empty() || !is_finite {
                return Err(self.error(begin, format!("`{text}`"), "a number"));
            }
            return Ok(FilterToken::Double(text));
        }
        let digits = format!("{whole}{fraction}");
        let is_glued = self.peek().is_some_and(is_name);
        match digits.parse::<i128>() {
            Ok(mantissa) if digits.trim_start_matches('0').len() <= DIGITS_MAX && fraction.len() <= 30 && !is_glued => {
                Ok(FilterToken::Number(Exact {
                    mantissa,
                    scale: u8::try_from(fraction.len()).expect("at most 30"),
                    is_unsigned: fraction.is_empty() && mantissa > i128::from(i64::MAX),
                }))
            }
            _ => Err(self.error(begin, format!("`{digits}`"), "a number of at most 36 digits")),
        }
    }

    fn bytes(&mut self) -> Result<FilterToken, ParseError> {
        let begin = self.at;
        self.at += 1;
        let digits = self.text('\'')?;
        let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes());
        bytes
            .map(FilterToken::Bytes)
            .map_err(|_| self.error(begin, "a string".into(), "pairs of hexadecimal digits"))
    }

    /// Reads up to the closing quote. A backslash is an escape character in strings, but not in identifiers.
    fn text(&mut self, quote: char) -> Result<String, ParseError> {
        let begin = self.at;
        self.at += 1;
        let has_escapes = quote != '`';
        loop {
            let Some(next) = self.peek() else {
                return Err(self.error(begin, "an unterminated quote".into(), &format!("a closing {quote}")));
            };
            self.at += 1;
            if next == quote && self.peek() != Some(quote) {
                let literal: String = self.characters[begin..self.at].iter().collect();
                return Ok(unescaped(&literal, has_escapes));
            }
            if next == quote || next == '\\' && has_escapes {
                self.at += 1;
            }
        }
    }

    fn error(&self, at: usize, found: String, expected: &str) -> ParseError {
        ParseError {
            at: at + 1,
            found,
            expected: expected.to_owned(),
        }
    }
}

fn is_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_' || character == '$'
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{found} at character {at}, expected {expected}")]
pub struct ParseError {
    /// The 1-based character position of the error.
    pub at: usize,
    pub found: String,
    pub expected: String,
}
