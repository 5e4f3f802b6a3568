//! The paths at which the documents of a column have scalars whose type their text does not show.
//!
//! Asking a server for the types of all scalars costs several times as much as reading the document. The documents of one column usually
//! have the same shape, so `peer_mysql::schema::canonical` asks only about the paths that earlier documents have had. A document with an
//! ambiguous scalar elsewhere is reported, and must be read again.

use std::fmt::Write as _;

use crate::json::tree::JsonTree;

/// With more paths, asking for all scalars is about as fast.
const PATHS_MAX: usize = 32;

/// Whether the server prints this string for a value of another type too: a date, a time, or an opaque value.
pub(super) fn is_ambiguous(text: &str) -> bool {
    let is_temporal = |byte: u8| byte.is_ascii_digit() || matches!(byte, b'-' | b':' | b'.' | b' ');
    text.starts_with("base64:") || !text.is_empty() && text.bytes().all(is_temporal)
}

/// Appends an object member to a path. Returns false if the key would need an escape sequence.
pub(super) fn push_key(path: &mut String, key: &str) -> bool {
    // Writing to a String cannot fail.
    let _ = write!(path, ".\"{key}\"");
    !key.is_empty()
        && key
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b' ' | b'.' | b'@'))
}

pub(super) fn push_index(path: &mut String, index: usize) {
    let _ = write!(path, "[{index}]");
}

/// Paths such as `$."price"` and `$."sizes"[2]`, in the order in which they were found. They consist of ASCII without backslashes or
/// single quotes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScalarPaths(Vec<String>);

impl ScalarPaths {
    pub fn as_slice(&self) -> &[String] {
        &self.0
    }

    /// Adds the paths of a document's ambiguous scalars. Returns false if one cannot be expressed, or if there are too many.
    pub fn learn(&mut self, document: &JsonTree) -> bool {
        self.visit(document, &mut String::from("$"), true)
    }

    fn visit(&mut self, value: &JsonTree, path: &mut String, is_plain: bool) -> bool {
        let length = path.len();
        match value {
            JsonTree::Null | JsonTree::Bool(_) => true,
            JsonTree::Text(text) if !is_ambiguous(text) => true,
            JsonTree::Array(values) => values.iter().enumerate().all(|(index, value)| {
                path.truncate(length);
                push_index(path, index);
                self.visit(value, path, is_plain)
            }),
            JsonTree::Object(members) => members.iter().all(|(key, value)| {
                path.truncate(length);
                let is_plain = push_key(path, key) && is_plain;
                self.visit(value, path, is_plain)
            }),
            JsonTree::Int(_) | JsonTree::UInt(_) | JsonTree::Double(_) | JsonTree::Text(_) | JsonTree::Opaque { .. } => {
                let is_new = !self.0.contains(path);
                if is_new && is_plain && self.0.len() < PATHS_MAX {
                    self.0.push(path.clone());
                    return true;
                }
                !is_new
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::text::{parse, parse_at_paths};

    const TEXT: &[u8] = br#"{"d": "2024-02-29", "n": "x", "p": 1.5, "t": [true, null, 7]}"#;

    fn learned(text: &[u8], letters: &[u8]) -> Option<ScalarPaths> {
        let mut paths = ScalarPaths::default();
        paths.learn(&parse(text, letters).unwrap()).then_some(paths)
    }

    #[test]
    fn only_ambiguous_scalars_have_paths() {
        let paths = learned(TEXT, b"Dsmb0u").unwrap();
        assert_eq!(paths.as_slice(), [r#"$."d""#, r#"$."p""#, r#"$."t"[2]"#]);
    }

    #[test]
    fn types_at_the_paths_give_the_same_document_as_all_types() {
        let paths = learned(TEXT, b"ssdb0i").unwrap();
        for (names, letters) in [
            ("DATE,DECIMAL,UNSIGNED INTEGER", b"Dsmb0u"),
            ("STRING,DOUBLE,INTEGER", b"ssdb0i"),
        ] {
            assert_eq!(parse_at_paths(TEXT, &paths, names.as_bytes()), parse(TEXT, letters).map(Some));
        }
    }

    #[test]
    fn ambiguous_scalar_at_another_path_is_reported() {
        let paths = learned(br#"{"a": {"b": 1}}"#, b"i").unwrap();
        for text in [
            r#"{"b": 1}"#,
            r#"{"a": {"b": 1, "c": "10:00:00.000000"}}"#,
            r#"{"a\".\"b": 1}"#,
            "1",
        ] {
            assert_eq!(parse_at_paths(text.as_bytes(), &paths, b"INTEGER"), Ok(None), "{text}");
        }
        assert!(parse_at_paths(br#"{"c": "text"}"#, &paths, b"").unwrap().is_some());
    }

    #[test]
    fn unusual_keys_and_long_arrays_cannot_be_learned() {
        assert_eq!(learned(br#"{"it's": 1}"#, b"i"), None);
        assert!(learned(br#"{"it's": "text"}"#, b"s").is_some());
        let long = format!("[{}]", ["1"; PATHS_MAX + 1].join(", "));
        assert_eq!(learned(long.as_bytes(), &[b'i'; PATHS_MAX + 1]), None);
    }
}
