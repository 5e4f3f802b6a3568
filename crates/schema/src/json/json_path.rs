//! A path into a JSON document, as MySQL's `->>` accepts it, and the text of the value at that path.
//!
//! Used by row filters (`filter::row_filter`). Only member names and array indexes are supported; wildcards, ranges and
//! `last` are not.

use crate::definition::server::ServerVersion;
use crate::row::error::ValueError;
use crate::row::jsonb::{self, Container, DEPTH_MAX, kinds};

/// Maximum size of a number in a binary JSON document, in bytes.
const NUMBER_BYTES_MAX: usize = 8;

/// A JSON path such as `$.a."b c"[0]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonPath {
    text: String,
    legs: Vec<Leg>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Leg {
    Member(String),
    Cell(usize),
}

impl JsonPath {
    /// Parses a path. Returns `None` unless it consists only of member names and array indexes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut rest = text.strip_prefix('$')?;
        let mut legs = Vec::new();
        while !rest.is_empty() {
            let leg;
            (leg, rest) = match rest.strip_prefix('[') {
                Some(cell) => {
                    let (number, behind) = cell.split_once(']')?;
                    let is_plain = (1..=9).contains(&number.len()) && number.bytes().all(|byte| byte.is_ascii_digit());
                    (Leg::Cell(number.parse().ok().filter(|_| is_plain)?), behind)
                }
                None => member(rest.strip_prefix('.')?)?,
            };
            legs.push(leg);
        }
        (legs.len() <= DEPTH_MAX).then(|| Self {
            text: text.to_owned(),
            legs,
        })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the value at this path as `->>` does: a string without quotes, and anything else as JSON text. Returns `None` if
    /// the path does not exist.
    ///
    /// # Errors
    /// The bytes are not a valid binary JSON document.
    pub(crate) fn extract_text(&self, server: ServerVersion, document: &[u8]) -> Result<Option<Vec<u8>>, ValueError> {
        // The server treats an empty value as JSON `null`.
        let (mut kind, mut value) = document
            .split_first()
            .map_or((kinds::LITERAL, &[0][..]), |(kind, value)| (*kind, value));
        for leg in &self.legs {
            let found = match leg {
                Leg::Member(name) => find_member(kind, value, name.as_bytes())?,
                Leg::Cell(at) => find_element(kind, value, *at)?,
            };
            let Some(next) = found else { return Ok(None) };
            (kind, value) = next;
        }
        if kind == kinds::STRING {
            return Ok(Some(jsonb::length_prefixed(value)?.to_vec()));
        }
        // The slice extends to the end of the document, so limit it to the size of a number.
        let is_number = (kinds::LITERAL..=kinds::DOUBLE).contains(&kind);
        let value = if is_number {
            &value[..value.len().min(NUMBER_BYTES_MAX)]
        } else {
            value
        };
        let text = jsonb::to_text_of(server, &[&[kind], value].concat())?;
        // Dates and binary values are quoted in JSON text but contain no escapes, so removing the quotes is enough.
        let bare = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
        Ok(Some(bare.unwrap_or(&text).as_bytes().to_vec()))
    }
}

/// Parses the member name after a dot, which is either alphanumeric or quoted.
fn member(rest: &str) -> Option<(Leg, &str)> {
    if let Some(quoted) = rest.strip_prefix('"') {
        let (name, behind) = quoted.split_once('"')?;
        return (!name.contains('\\')).then(|| (Leg::Member(name.to_owned()), behind));
    }
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '$';
    let length = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
    let (name, behind) = rest.split_at(length);
    let is_name = name.starts_with(|c: char| !c.is_ascii_digit());
    is_name.then(|| (Leg::Member(name.to_owned()), behind))
}

const fn is_container(kind: u8) -> bool {
    matches!(
        kind,
        kinds::SMALL_OBJECT | kinds::LARGE_OBJECT | kinds::SMALL_ARRAY | kinds::LARGE_ARRAY
    )
}

type Found<'a> = Result<Option<(u8, &'a [u8])>, ValueError>;

fn find_member<'a>(kind: u8, value: &'a [u8], name: &[u8]) -> Found<'a> {
    if !is_container(kind) {
        return Ok(None);
    }
    let object = Container::open(kind, value)?;
    if !object.is_object {
        return Ok(None);
    }
    for at in 0..object.count {
        if object.key(at)? == name {
            return object.element(at).map(Some);
        }
    }
    Ok(None)
}

/// Returns the array element at index `at`. As in MySQL, a non-array value acts as an array that contains only that value.
fn find_element(kind: u8, value: &[u8], at: usize) -> Found<'_> {
    if is_container(kind) {
        let array = Container::open(kind, value)?;
        if !array.is_object {
            return if at < array.count {
                array.element(at).map(Some)
            } else {
                Ok(None)
            };
        }
    }
    Ok((at == 0).then_some((kind, value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::text;

    #[test]
    fn path_lookup_matches_server() {
        let text = br#"{"a": {"b c": [1, "x\"y", null, true, {"k": 2}]}, "s": "", "n": 1.5}"#;
        let document = text::parse(text, b"is0bisd").unwrap().encode();
        let at = |path: &str| {
            let found = JsonPath::parse(path)
                .unwrap()
                .extract_text(ServerVersion::default(), &document)
                .unwrap();
            found.map(|text| String::from_utf8(text).unwrap())
        };
        for (path, found) in [
            ("$.a.\"b c\"[0]", Some("1")),
            ("$.a.\"b c\"[1]", Some("x\"y")),
            ("$.a.\"b c\"[2]", Some("null")),
            ("$.a.\"b c\"[3]", Some("true")),
            ("$.a.\"b c\"[4]", Some("{\"k\": 2}")),
            ("$.a.\"b c\"[4][0].k[0]", Some("2")),
            ("$.a.\"b c\"[5]", None),
            ("$.a.\"b c\".k", None),
            ("$.n[1]", None),
            ("$.n.x", None),
            ("$.s", Some("")),
            ("$.S", None),
            ("$.n", Some("1.5")),
        ] {
            assert_eq!(at(path).as_deref(), found, "{path}");
        }
        for text in [
            "",
            "a",
            "$.",
            "$.*",
            "$**.a",
            "$[*]",
            "$[last]",
            "$[0 to 1]",
            "$.1a",
            "$ .a",
            "$.\"a",
            "$[]",
            "$.a\\",
        ] {
            assert_eq!(JsonPath::parse(text), None, "{text}");
        }
    }

    #[test]
    fn corrupt_documents_are_errors() {
        let document = text::parse(b"{\"a\": [1, 2]}", b"ii").unwrap().encode();
        let path = JsonPath::parse("$.a[1]").unwrap();
        for length in 1..document.len() {
            let _ = path.extract_text(ServerVersion::default(), &document[..length]);
        }
        assert!(path.extract_text(ServerVersion::default(), &document[..4]).is_err());
    }
}
