//! The partial JSON updates that `PARTIAL_JSON` logs instead of a document: a list of changes, each with a path.
//!
//! The list is read from a value that begins with `image::JSON_CHANGES`, and `peer_mysql::sink::rows::statement` turns it into SQL.
//! All lengths are checked, so corrupt bytes produce an error. The format is the server's `Json_diff_vector` (sql/json_diff.cc).

use crate::json::tree::JsonTree;
use crate::row::error::ValueError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonOperation {
    /// Replaces the value at the path.
    Replace,
    /// Adds an object member, or inserts an array element before the one at the path.
    Insert,
    Remove,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonDiff<'a> {
    pub operation: JsonOperation,
    /// The path in MySQL's syntax, such as `$.a[0]`.
    pub path: &'a str,
    /// The new value as a binary document; empty for a removal.
    pub value: &'a [u8],
}

impl JsonDiff<'_> {
    /// Whether the path refers to an array element rather than an object member.
    pub fn is_element(&self) -> bool {
        self.path.ends_with(']')
    }
}

/// Parses the list of changes from the `bytes` after the `image::JSON_CHANGES` marker.
///
/// # Errors
/// The bytes are malformed.
pub fn read(mut bytes: &[u8]) -> Result<Vec<JsonDiff<'_>>, ValueError> {
    let mut diffs = Vec::new();
    while !bytes.is_empty() {
        diffs.push(next(&mut bytes).ok_or(ValueError::Content("a partial JSON update"))?);
    }
    Ok(diffs)
}

/// Returns the binary document that results from applying `changes`, as for `read`, to `document`.
///
/// # Errors
/// The bytes are malformed, or a path does not fit the document.
pub fn apply(document: &[u8], changes: &[u8]) -> Result<Vec<u8>, ValueError> {
    let mut tree = JsonTree::decode(document)?;
    for diff in read(changes)? {
        let value = JsonTree::decode(diff.value)?;
        let applied = diff
            .path
            .strip_prefix('$')
            .and_then(|path| apply_at(&mut tree, path, diff.operation, value));
        applied.ok_or(ValueError::Content("a partial JSON update that fits the document"))?;
    }
    Ok(tree.encode())
}

/// Applies one change at `path`, which is relative to `tree`.
fn apply_at(mut tree: &mut JsonTree, mut path: &str, operation: JsonOperation, value: JsonTree) -> Option<()> {
    while !path.is_empty() {
        if let Some(element) = path.strip_prefix('[') {
            let index;
            (index, path) = element.split_once(']')?;
            let JsonTree::Array(elements) = tree else {
                // Any other value counts as an array that contains itself.
                element_index(index, 1).filter(|at| *at == 0)?;
                continue;
            };
            let at = element_index(index, elements.len())?;
            match (operation, path) {
                (JsonOperation::Insert, "") => elements.insert(at.min(elements.len()), value),
                (JsonOperation::Remove, "") if at < elements.len() => drop(elements.remove(at)),
                _ => {
                    tree = elements.get_mut(at)?;
                    continue;
                }
            }
        } else {
            let name;
            (name, path) = member_name(path.strip_prefix('.')?)?;
            let JsonTree::Object(members) = tree else { return None };
            let found = members.binary_search_by(|(key, _)| (key.len(), key).cmp(&(name.len(), &name)));
            match (operation, path) {
                (JsonOperation::Insert, "") => members.insert(found.err()?, (name, value)),
                (JsonOperation::Remove, "") => drop(members.remove(found.ok()?)),
                _ => {
                    tree = &mut members[found.ok()?].1;
                    continue;
                }
            }
        }
        return Some(());
    }
    (operation == JsonOperation::Replace).then(|| *tree = value)
}

/// Resolves an index such as `2`, `last` or `last-1` in an array of `length` elements.
fn element_index(index: &str, length: usize) -> Option<usize> {
    match index.strip_prefix("last") {
        None => index.parse().ok(),
        Some("") => length.checked_sub(1),
        Some(offset) => length.checked_sub(1)?.checked_sub(offset.strip_prefix('-')?.parse().ok()?),
    }
}

/// Splits a path into its leading member name, which may be a JSON string, and the rest.
fn member_name(path: &str) -> Option<(String, &str)> {
    if path.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(path).into_iter::<String>();
        let name = strings.next()?.ok()?;
        return Some((name, &path[strings.byte_offset()..]));
    }
    let (name, rest) = path.split_at(path.find(['.', '[']).unwrap_or(path.len()));
    Some((name.to_owned(), rest))
}

fn next<'a>(bytes: &mut &'a [u8]) -> Option<JsonDiff<'a>> {
    let operation = match bytes.split_off(..1)?[0] {
        0 => JsonOperation::Replace,
        1 => JsonOperation::Insert,
        2 => JsonOperation::Remove,
        _ => return None,
    };
    let path = std::str::from_utf8(length_prefixed(bytes)?).ok()?;
    let value = if operation == JsonOperation::Remove {
        &[]
    } else {
        length_prefixed(bytes)?
    };
    Some(JsonDiff { operation, path, value })
}

/// Consumes a byte string with a length-encoded size prefix.
fn length_prefixed<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let width = match bytes.split_off(..1)?[0] {
        0xfb | 0xff => return None,
        0xfc => 2,
        0xfd => 3,
        0xfe => 8,
        small => return bytes.split_off(..usize::from(small)),
    };
    let length = bytes
        .split_off(..width)?
        .iter()
        .rev()
        .fold(0, |length: u64, byte| length << 8 | u64::from(*byte));
    bytes.split_off(..usize::try_from(length).ok()?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_path_and_value_of_each_change() {
        let bytes = [&[0, 3][..], b"$.a", &[2, 4, 1], &[2, 4], b"$[0]", &[1, 3], b"$.b", &[1, 4]].concat();
        assert!(read(&bytes[..bytes.len() - 1]).is_err(), "a value is cut");
        let found = read(&bytes).unwrap();
        let diff = |operation, path, value| JsonDiff { operation, path, value };
        assert_eq!(found[0], diff(JsonOperation::Replace, "$.a", &[4, 1][..]));
        assert_eq!(found[1], diff(JsonOperation::Remove, "$[0]", &[][..]));
        assert_eq!(found[2], diff(JsonOperation::Insert, "$.b", &[4][..]));
        assert!(found[1].is_element() && !found[0].is_element());
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(0u8..6, 0..40)) {
            let _ = read(&bytes);
        }
    }
}
