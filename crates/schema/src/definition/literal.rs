//! SQL literals. `stored_value` converts them to the value that a column stores.

use std::fmt;

use data_encoding::{HEXUPPER, HEXUPPER_PERMISSIVE};

use crate::definition::collation::SqlCollation;
use crate::definition::cursor::Cursor;
use crate::definition::session::DdlSession;
use crate::definition::{Result, unsupported};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Literal {
    /// Digits, with an optional sign, decimal point and exponent.
    Number(String),
    Text(String),
    /// A hexadecimal or bit-value literal. In a string column, these bytes are in the column's character set.
    Bytes(Vec<u8>),
}

/// The literal as SQL, for the default `sql_mode`.
impl fmt::Display for Literal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => f.write_str(number),
            Self::Text(text) => f.write_str(&quoted_text(text)),
            Self::Bytes(bytes) if bytes.is_empty() => f.write_str("x''"),
            Self::Bytes(bytes) => write!(f, "0x{}", HEXUPPER.encode(bytes)),
        }
    }
}

impl Literal {
    /// Parses a literal, and resolves its character set introducer.
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Result<Self> {
        if let Some(number) = cursor.choice(&[("true", "1"), ("false", "0")]) {
            return Ok(Self::Number(number.into()));
        }
        if let Some(sign) = cursor.choice(&[("-", "-"), ("+", "")]) {
            let number = cursor.number().ok_or_else(|| cursor.unexpected())?;
            return Ok(Self::Number(format!("{sign}{number}")));
        }
        cursor.eat("date|time|timestamp");
        let (introducer, literal) = Self::parse_introduced(cursor)?.ok_or_else(|| cursor.unexpected())?;
        let (Some(charset), Some(bytes)) = (introducer, literal.bytes()) else {
            return Ok(literal);
        };
        if charset.is_binary() {
            return Ok(Self::Bytes(bytes.into()));
        }
        match charset.decode(bytes) {
            Some(text) => Ok(Self::Text(text)),
            None => unsupported(format!("a literal in the character set {}", charset.charset())),
        }
    }

    /// Parses an unsigned literal and its introducer. Returns `None` if no literal is next.
    pub(crate) fn parse_introduced(cursor: &mut Cursor<'_>) -> Result<Option<(Option<SqlCollation>, Self)>> {
        let word = cursor.peek(0).to_ascii_lowercase();
        let is_prefix = cursor.rest().get(word.len()..).is_some_and(|rest| rest.starts_with('\''));
        let charset = if word == "n" && is_prefix {
            Some("utf8mb3")
        } else {
            word.strip_prefix('_')
        };
        if let Some(introducer) = charset.and_then(|charset| SqlCollation::default_of(charset, &[]).ok()) {
            cursor.skip();
            return Ok(Some((
                Some(introducer),
                Self::parse_plain(cursor)?.ok_or_else(|| cursor.unexpected())?,
            )));
        }
        // In MariaDB, x'31' is always a string, whereas 0x31 can also be a number. MySQL prints only the latter.
        let may_be_mariadb = cursor.session.server.is_mariadb() || cursor.is_printed && !cursor.rest().starts_with("x''");
        let is_binary = word == "x" && is_prefix && may_be_mariadb;
        let literal = Self::parse_plain(cursor)?;
        if let Some(Self::Text(text)) = &literal
            && !text.is_ascii()
            && !SqlCollation::of_connection(cursor.session).is_some_and(|connection| connection.can_encode(text))
        {
            return unsupported("a string that may change in the connection's character set");
        }
        Ok(literal.map(|literal| (SqlCollation::named("binary").ok().filter(|_| is_binary), literal)))
    }

    fn parse_plain(cursor: &mut Cursor<'_>) -> Result<Option<Self>> {
        if cursor.is_at_string() {
            let mut text = String::new();
            while cursor.is_at_string() {
                text += &cursor.string()?;
            }
            return Ok(Some(Self::Text(text)));
        }
        let is_prefix = cursor.rest().get(1..).is_some_and(|rest| rest.starts_with('\''));
        let bytes = if is_prefix && cursor.eat("x") {
            hex_bytes(&cursor.string()?)
        } else if is_prefix && cursor.eat("b") {
            bit_bytes(&cursor.string()?)
        } else {
            let word = cursor.peek(0);
            let bytes = word.strip_prefix("0x").and_then(hex_bytes);
            let Some(bytes) = bytes.or_else(|| word.strip_prefix("0b").and_then(bit_bytes)) else {
                return Ok(cursor.number().map(Self::Number));
            };
            cursor.skip();
            Some(bytes)
        };
        bytes.map(|bytes| Some(Self::Bytes(bytes))).ok_or_else(|| cursor.unexpected())
    }

    /// Returns the bytes of a string, with text in UTF-8; `None` for a number.
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Number(_) => None,
            Self::Text(text) => Some(text.as_bytes()),
            Self::Bytes(bytes) => Some(bytes),
        }
    }

    /// Returns the literal for display, with bytes read as UTF-8.
    pub fn text(&self) -> String {
        match self {
            Self::Number(text) | Self::Text(text) => text.clone(),
            Self::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        }
    }

    /// Converts the literal to a string of this collation; `None` if the result is not known.
    pub(crate) fn to_string_of(&self, collation: &SqlCollation, session: &DdlSession) -> Option<Self> {
        let from_bytes = |bytes: Vec<u8>| collation.decode(&bytes).map_or(Self::Bytes(bytes), Self::Text);
        match self {
            Self::Number(number) if number.contains('e') => None,
            Self::Number(number) => rounded(number, number.split_once('.').map_or(0, |parts| parts.1.len())).map(Self::Text),
            Self::Bytes(bytes) => Some(from_bytes(bytes.clone())),
            // No conversion takes place if either side is binary.
            Self::Text(text) => match SqlCollation::of_connection(session)? {
                connection if connection.is_binary() || collation.is_binary() => connection.encode(text).map(from_bytes),
                _ => Some(self.clone()),
            },
        }
    }
}

pub(crate) fn quoted_text(text: &str) -> String {
    let text = text.replace('\\', "\\\\").replace('\'', "''");
    format!("'{}'", text.replace('\0', "\\0").replace('\n', "\\n").replace('\r', "\\r"))
}

pub(crate) fn hex_bytes(digits: &str) -> Option<Vec<u8>> {
    let digits = format!("{}{digits}", "0".repeat(digits.len() % 2));
    HEXUPPER_PERMISSIVE.decode(digits.as_bytes()).ok()
}

fn bit_bytes(digits: &str) -> Option<Vec<u8>> {
    let byte = |bits: &[u8]| u8::from_str_radix(std::str::from_utf8(bits).ok()?, 2).ok();
    digits.as_bytes().rchunks(8).rev().map(byte).collect()
}

pub fn integer(bytes: &[u8]) -> Option<u64> {
    bytes
        .iter()
        .try_fold(0u64, |value, byte| Some(value.checked_mul(256)? | u64::from(*byte)))
}

/// Rounds half away from zero. Operates on the text, because a DECIMAL can have up to 65 digits.
pub(crate) fn rounded(number: &str, scale: usize) -> Option<String> {
    let value = number.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let plain = if number.contains(['e', 'E']) {
        value.to_string()
    } else {
        number.to_owned()
    };
    let unsigned = plain.trim_start_matches(['+', '-']);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let fraction = fraction.bytes().chain(std::iter::repeat(b'0')).take(scale + 1);
    let mut digits: Vec<u8> = format!("0{whole}").bytes().chain(fraction).collect();
    if digits.pop()? >= b'5' {
        let last = digits.iter().rposition(|digit| *digit != b'9')?;
        digits[last] += 1;
        digits[last + 1..].fill(b'0');
    }
    let sign = if value < 0.0 && digits.iter().any(|digit| *digit != b'0') {
        "-"
    } else {
        ""
    };
    let (whole, fraction) = std::str::from_utf8(&digits).ok()?.split_at_checked(digits.len() - scale)?;
    let point = if scale > 0 { "." } else { "" };
    Some(format!("{sign}{:0>1}{point}{fraction}", whole.trim_start_matches('0')))
}
