//! Reconstructs a document from the JSON text of a SELECT and the type of each scalar.
//!
//! Text alone does not distinguish DECIMAL from DOUBLE, DATE from STRING, or 5 from UNSIGNED 5, so
//! `peer_mysql::schema::canonical` also selects one type letter per scalar, in text order. A mismatch between the text and
//! the letters is an error, because it means that the server did not return the types in the expected order.

use crate::json::scalar_order::{PARTS_MARK, in_text_order};
use crate::json::scalar_paths::{ScalarPaths, is_ambiguous, push_index, push_key};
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

const UNKNOWN_PATH: ValueError = ValueError::Content("the type of each ambiguous JSON value");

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
    let (tree, rest) = Reader::read(text, letters)?;
    if rest.is_empty() { Ok(tree) } else { Err(TYPE_MISMATCH) }
}

/// Like `parse`, but `names` holds only the `JSON_TYPE` at each of `paths`, separated by commas. Returns `None` if the document has an
/// ambiguous scalar at another path.
///
/// # Errors
/// Same as `parse`.
pub fn parse_at_paths(text: &[u8], paths: &ScalarPaths, names: &[u8]) -> Result<Option<JsonTree>, ValueError> {
    let text = std::str::from_utf8(text).map_err(|_| ValueError::Content("JSON text in UTF-8"))?;
    let types = PathTypes {
        paths: paths.as_slice(),
        names,
        path: String::from("$"),
        unusual_key_at: None,
    };
    match Reader::read(text, types) {
        Err(error) if error == UNKNOWN_PATH => Ok(None),
        outcome => outcome.map(|(tree, _)| Some(tree)),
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

/// Supplies the type letter of each scalar while a document is read.
trait ScalarTypes {
    /// `evident` is the letter that the scalar's text implies, if any.
    fn next(&mut self, evident: impl FnOnce() -> Option<char>) -> Result<char, ValueError>;

    /// Descends into a member or an element, and returns the argument for `leave`.
    fn enter(&mut self, _: PathStep<'_>) -> usize {
        0
    }

    fn leave(&mut self, _: usize) {}
}

#[derive(Clone, Copy)]
enum PathStep<'a> {
    Key(&'a str),
    Index(usize),
}

/// The letters of all remaining scalars.
impl ScalarTypes for &[u8] {
    fn next(&mut self, _: impl FnOnce() -> Option<char>) -> Result<char, ValueError> {
        self.split_off_first().map(|letter| char::from(*letter)).ok_or(TYPE_MISMATCH)
    }
}

struct PathTypes<'a> {
    paths: &'a [String],
    names: &'a [u8],
    /// The path of the value that is being read.
    path: String,
    /// The offset in `path` of the first key that is not escaped correctly, and could therefore imitate another path.
    unusual_key_at: Option<usize>,
}

impl ScalarTypes for PathTypes<'_> {
    fn next(&mut self, evident: impl FnOnce() -> Option<char>) -> Result<char, ValueError> {
        if let Some(letter) = evident() {
            return Ok(letter);
        }
        let at = self.paths.iter().position(|path| *path == self.path);
        let at = at.filter(|_| self.unusual_key_at.is_none()).ok_or(UNKNOWN_PATH)?;
        let name = self.names.split(|byte| *byte == b',').nth(at).ok_or(TYPE_MISMATCH)?;
        let known = TYPE_CODES.iter().find(|(known, _)| known.as_bytes() == name);
        Ok(known.map_or(OPAQUE_CODE, |(_, letter)| *letter))
    }

    fn enter(&mut self, step: PathStep<'_>) -> usize {
        let length = self.path.len();
        match step {
            PathStep::Index(index) => push_index(&mut self.path, index),
            PathStep::Key(key) => {
                if !push_key(&mut self.path, key) {
                    self.unusual_key_at.get_or_insert(length);
                }
            }
        }
        length
    }

    fn leave(&mut self, length: usize) {
        self.path.truncate(length);
        self.unusual_key_at.take_if(|at| *at == length);
    }
}

struct Reader<'a, T> {
    left: &'a str,
    types: T,
}

impl<'a, T: ScalarTypes> Reader<'a, T> {
    fn read(text: &'a str, types: T) -> Result<(JsonTree, T), ValueError> {
        let mut reader = Self { left: text, types };
        let tree = reader.value(DEPTH_MAX)?;
        if reader.left.is_empty() {
            Ok((tree, reader.types))
        } else {
            Err(TYPE_MISMATCH)
        }
    }

    fn value(&mut self, depth: usize) -> Result<JsonTree, ValueError> {
        match self.left.as_bytes().first() {
            Some(b'{') => self.object(depth.checked_sub(1).ok_or(TYPE_MISMATCH)?),
            Some(b'[') => self.array(depth.checked_sub(1).ok_or(TYPE_MISMATCH)?),
            Some(b'"') => {
                let text = self.string()?;
                let letter = self.types.next(|| (!is_ambiguous(&text)).then_some('s'))?;
                string_value(letter, text)
            }
            Some(_) => {
                let word = self.word();
                let letter = self.types.next(|| match word {
                    "null" => Some('0'),
                    "true" | "false" => Some('b'),
                    _ => None,
                })?;
                word_value(letter, word)
            }
            None => Err(TYPE_MISMATCH),
        }
    }

    fn value_at(&mut self, step: PathStep<'_>, depth: usize) -> Result<JsonTree, ValueError> {
        let outer = self.types.enter(step);
        let value = self.value(depth)?;
        self.types.leave(outer);
        Ok(value)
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
            values.push(self.value_at(PathStep::Index(values.len()), depth)?);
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
            let value = self.value_at(PathStep::Key(&key), depth)?;
            members.push((key, value));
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
