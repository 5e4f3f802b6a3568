//! Reconstructs a document from the JSON text of a SELECT and the type of each scalar.
//!
//! Text alone does not distinguish DECIMAL from DOUBLE, DATE from STRING, or 5 from UNSIGNED 5, so
//! `peer_mysql::canonical` also selects one type letter per scalar, in text order. A mismatch between the text and
//! the letters is an error, because it means that the server did not return the types in the expected order.

use crate::json::scalar_order::{PARTS_MARK, in_text_order};
use crate::json::tree::{JsonTree, decimal_value};
use crate::row::error::ValueError;
use crate::row::jsonb::{DEPTH_MAX, TYPE_DATE, TYPE_DATETIME, TYPE_DECIMAL, TYPE_TIME, TYPE_TIMESTAMP};

/// The letter for each scalar `JSON_TYPE`. `BLOB`, `BIT` and all other types use `OPAQUE_CODE`.
pub const TYPE_CODES: [(&str, char); 11] = [
    ("NULL", '0'),
    ("BOOLEAN", 'b'),
    ("INTEGER", 'i'),
    ("UNSIGNED INTEGER", 'u'),
    ("DOUBLE", 'd'),
    ("DECIMAL", 'm'),
    ("STRING", 's'),
    ("DATE", 'D'),
    ("TIME", 'T'),
    ("DATETIME", 'X'),
    ("TIMESTAMP", 'Z'),
];
/// The letter for opaque values, whose text includes their column type, as in `base64:type15:AP8=`.
pub const OPAQUE_CODE: char = 'o';

const TYPE_MISMATCH: ValueError = ValueError::Content("JSON text that matches the types of its values");

/// Parses a document from its text and its type letters, which are in text order or in the format of `json::scalar_order`.
///
/// # Errors
/// The text is not JSON in the server's output format, or the letters do not match its scalars.
pub fn parse(text: &[u8], letters: &[u8]) -> Result<JsonTree, ValueError> {
    let text = std::str::from_utf8(text).map_err(|_| ValueError::Content("JSON text in UTF-8"))?;
    let sorted;
    let letters = if letters.contains(&PARTS_MARK) {
        sorted = in_text_order(text.as_bytes(), letters)?;
        &sorted
    } else {
        letters
    };
    let mut reader = Reader { left: text, letters };
    let tree = reader.value(DEPTH_MAX)?;
    if reader.left.is_empty() && reader.letters.is_empty() {
        Ok(tree)
    } else {
        Err(TYPE_MISMATCH)
    }
}

/// Returns the type letters of a document's scalars.
pub fn type_codes(tree: &JsonTree) -> String {
    let mut letters = String::new();
    push_type_codes(&mut letters, tree);
    letters
}

fn push_type_codes(letters: &mut String, tree: &JsonTree) {
    match tree {
        JsonTree::Array(values) => values.iter().for_each(|value| push_type_codes(letters, value)),
        JsonTree::Object(members) => members.iter().for_each(|(_, value)| push_type_codes(letters, value)),
        JsonTree::Null => letters.push('0'),
        JsonTree::Bool(_) => letters.push('b'),
        JsonTree::Int(_) => letters.push('i'),
        JsonTree::UInt(_) => letters.push('u'),
        JsonTree::Double(_) => letters.push('d'),
        JsonTree::Text(_) => letters.push('s'),
        JsonTree::Opaque { kind, .. } => letters.push(match *kind {
            TYPE_DECIMAL => 'm',
            TYPE_DATE => 'D',
            TYPE_TIME => 'T',
            TYPE_DATETIME => 'X',
            TYPE_TIMESTAMP => 'Z',
            _ => OPAQUE_CODE,
        }),
    }
}

struct Reader<'a> {
    left: &'a str,
    letters: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<JsonTree, ValueError> {
        match self.left.as_bytes().first() {
            Some(b'{') => self.object(depth.checked_sub(1).ok_or(TYPE_MISMATCH)?),
            Some(b'[') => self.array(depth.checked_sub(1).ok_or(TYPE_MISMATCH)?),
            Some(b'"') => {
                let letter = self.type_code()?;
                let text = self.string()?;
                string_value(letter, text)
            }
            Some(_) => {
                let letter = self.type_code()?;
                word_value(letter, self.word())
            }
            None => Err(TYPE_MISMATCH),
        }
    }

    fn type_code(&mut self) -> Result<char, ValueError> {
        let (letter, rest) = self.letters.split_first().ok_or(TYPE_MISMATCH)?;
        self.letters = rest;
        Ok(char::from(*letter))
    }

    fn take(&mut self, what: &str) -> bool {
        let rest = self.left.strip_prefix(what);
        self.left = rest.unwrap_or(self.left);
        rest.is_some()
    }

    fn expect(&mut self, what: &str) -> Result<(), ValueError> {
        if self.take(what) { Ok(()) } else { Err(TYPE_MISMATCH) }
    }

    fn array(&mut self, depth: usize) -> Result<JsonTree, ValueError> {
        self.expect("[")?;
        let mut values = Vec::new();
        while !self.take("]") {
            if !values.is_empty() {
                self.expect(", ")?;
            }
            values.push(self.value(depth)?);
        }
        Ok(JsonTree::Array(values))
    }

    fn object(&mut self, depth: usize) -> Result<JsonTree, ValueError> {
        self.expect("{")?;
        let mut members = Vec::new();
        while !self.take("}") {
            if !members.is_empty() {
                self.expect(", ")?;
            }
            let key = self.string()?;
            self.expect(": ")?;
            members.push((key, self.value(depth)?));
        }
        Ok(JsonTree::Object(members))
    }

    /// Consumes a number or a literal, up to the next `,`, `]` or `}`.
    fn word(&mut self) -> &'a str {
        let end = self.left.find([',', ']', '}']).unwrap_or(self.left.len());
        let (word, rest) = self.left.split_at(end);
        self.left = rest;
        word
    }

    fn string(&mut self) -> Result<String, ValueError> {
        self.expect("\"")?;
        let mut text = String::new();
        loop {
            let plain = self.left.find(['"', '\\']).ok_or(TYPE_MISMATCH)?;
            text.push_str(&self.left[..plain]);
            self.left = &self.left[plain..];
            if self.take("\"") {
                return Ok(text);
            }
            text.push(self.escaped()?);
        }
    }

    fn escaped(&mut self) -> Result<char, ValueError> {
        let letter = *self.left.as_bytes().get(1).ok_or(TYPE_MISMATCH)?;
        let (character, length) = match letter {
            b'"' | b'\\' | b'/' => (char::from(letter), 2),
            b'b' => ('\u{8}', 2),
            b't' => ('\t', 2),
            b'n' => ('\n', 2),
            b'f' => ('\u{c}', 2),
            b'r' => ('\r', 2),
            b'u' => {
                let code = self.left.get(2..6).and_then(|hex| u32::from_str_radix(hex, 16).ok());
                (code.and_then(char::from_u32).ok_or(TYPE_MISMATCH)?, 6)
            }
            _ => return Err(TYPE_MISMATCH),
        };
        self.left = &self.left[length..];
        Ok(character)
    }
}

fn word_value(letter: char, word: &str) -> Result<JsonTree, ValueError> {
    Ok(match (letter, word) {
        (_, "null") => JsonTree::Null,
        ('b', "true") => JsonTree::Bool(true),
        ('b', "false") => JsonTree::Bool(false),
        ('i', _) => JsonTree::Int(word.parse().map_err(|_| TYPE_MISMATCH)?),
        ('u', _) => JsonTree::UInt(word.parse().map_err(|_| TYPE_MISMATCH)?),
        ('d', _) => JsonTree::Double(word.parse().map_err(|_| TYPE_MISMATCH)?),
        ('m', _) => decimal_value(word)?,
        _ => return Err(TYPE_MISMATCH),
    })
}

fn string_value(letter: char, text: String) -> Result<JsonTree, ValueError> {
    let (kind, packed) = match letter {
        's' => return Ok(JsonTree::Text(text)),
        OPAQUE_CODE => return opaque(&text).ok_or(TYPE_MISMATCH),
        'D' => (TYPE_DATE, packed_date(&text).map(|date| date << 41)),
        'T' => (TYPE_TIME, packed_time(&text)),
        'X' => (TYPE_DATETIME, packed_date_time(&text)),
        'Z' => (TYPE_TIMESTAMP, packed_date_time(&text)),
        _ => return Err(TYPE_MISMATCH),
    };
    let bytes = packed.ok_or(TYPE_MISMATCH)?.to_le_bytes().to_vec();
    Ok(JsonTree::Opaque { kind, bytes })
}

/// Parses a date such as `2024-02-29` into MySQL's packed form.
fn packed_date(text: &str) -> Option<i64> {
    let mut parts = text.split('-').map(|part| part.parse::<i64>().ok());
    let year = parts.next()??;
    let month = parts.next()??;
    let day = parts.next()??;
    Some((year * 13 + month) << 5 | day)
}

/// Parses a time such as `01:02:03.400000` into MySQL's packed form.
fn packed_clock(text: &str) -> Option<i64> {
    let (clock, micros) = text.split_once('.')?;
    let mut parts = clock.split(':').map(|part| part.parse::<i64>().ok());
    let hours = parts.next()??;
    let minutes = parts.next()??;
    let seconds = parts.next()??;
    Some((hours << 12 | minutes << 6 | seconds) << 24 | micros.parse::<i64>().ok()?)
}

fn packed_date_time(text: &str) -> Option<i64> {
    let (date, clock) = text.split_once(' ')?;
    Some(packed_date(date)? << 41 | packed_clock(clock)?)
}

fn packed_time(text: &str) -> Option<i64> {
    match text.strip_prefix('-') {
        Some(text) => packed_clock(text).map(|packed| -packed),
        None => packed_clock(text),
    }
}

/// Parses an opaque value such as `base64:type15:AP8=`.
fn opaque(text: &str) -> Option<JsonTree> {
    let (kind, text) = text.strip_prefix("base64:type")?.split_once(':')?;
    Some(JsonTree::Opaque {
        kind: kind.parse().ok()?,
        bytes: base64(text)?,
    })
}

fn base64(text: &str) -> Option<Vec<u8>> {
    // The server inserts line breaks into long base64 text.
    data_encoding::BASE64.decode(text.replace('\n', "").as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::jsonb;

    #[test]
    fn text_and_types_reproduce_stored_document() {
        let letters = ["0bbiidddiiuus", "mToXoD"];
        for ((hex, text), letters) in jsonb::tests::FROM_THE_SERVER.iter().zip(letters) {
            let stored = jsonb::tests::bytes(hex);
            let found = parse(text.as_bytes(), letters.as_bytes()).unwrap();
            let expected = crate::json::tree::normal_form(&stored).unwrap();
            assert_eq!(found.encode(), expected, "{text}");
            assert_eq!(super::type_codes(&found), letters);
        }
    }

    #[test]
    fn mismatched_types_are_rejected() {
        for (text, letters) in [
            ("[1]", "s"),
            ("[1]", ""),
            ("[1]", "ii"),
            ("[1, ]", "i"),
            ("\"a\"", "D"),
            ("{", ""),
            ("[1", "i"),
        ] {
            assert!(parse(text.as_bytes(), letters.as_bytes()).is_err(), "{text} {letters}");
        }
    }

    #[test]
    fn decodes_base64_of_any_length() {
        assert_eq!(base64("").unwrap(), b"");
        assert_eq!(base64("AQ==").unwrap(), [1]);
        assert_eq!(base64("AQI=").unwrap(), [1, 2]);
        assert_eq!(base64("AQ\nID").unwrap(), [1, 2, 3]);
    }
}
