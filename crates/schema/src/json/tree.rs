//! A JSON document with the type of every value, and MySQL's binary form of it.
//!
//! `decode` reads the binlog's JSONB, and `json::text` reads the result of a SELECT. `encode` produces exactly the same
//! bytes as the server. Documents must be normalized before they are compared, because the server leaves unused space after
//! in-place updates and stores decimals with more digits than they need.

use crate::row::decimal;
use crate::row::error::ValueError;
use crate::row::jsonb::{self, Container, DEPTH_MAX, TYPE_DECIMAL, kinds};

/// Maximum size in bytes of a container that uses two-byte offsets.
const SMALL_MAX: usize = u16::MAX as usize;

#[derive(Clone, Debug, PartialEq)]
pub enum JsonTree {
    Null,
    Bool(bool),
    Int(i64),
    /// An `UNSIGNED INTEGER`, even if the value would fit in a signed one.
    UInt(u64),
    Double(f64),
    Text(String),
    /// A value of a MySQL type that has no JSON equivalent: `DECIMAL`, dates and times, `BIT` or `BLOB`.
    Opaque {
        /// The column type, as in `enum_field_types`.
        kind: u8,
        /// The value's bytes, in the server's storage format.
        bytes: Vec<u8>,
    },
    Array(Vec<Self>),
    /// An object, with members sorted by key length and then by key bytes.
    Object(Vec<(String, Self)>),
}

impl JsonTree {
    /// Decodes MySQL's binary JSON. Like the server, treats empty input as JSON `null`.
    ///
    /// # Errors
    /// Damaged bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, ValueError> {
        let Some((kind, value)) = bytes.split_first() else {
            return Ok(Self::Null);
        };
        // Every value in a valid document occupies at least one byte, so a document cannot have more values than bytes. This
        // limit stops the decoding of a malformed document whose offsets point to the same data repeatedly.
        let mut values_left = bytes.len();
        decode(*kind, value, DEPTH_MAX, &mut values_left)
    }

    /// The document as the server prints it.
    ///
    /// # Errors
    /// An opaque value is damaged.
    pub fn to_text(&self) -> Result<String, ValueError> {
        jsonb::to_text(&self.encode())
    }

    pub fn encode(&self) -> Vec<u8> {
        let (kind, mut body) = encode(self);
        body.insert(0, kind);
        body
    }
}

/// Returns the document's normal form, which is identical for equal documents.
///
/// # Errors
/// Damaged bytes.
pub fn normal_form(bytes: &[u8]) -> Result<Vec<u8>, ValueError> {
    let mut tree = JsonTree::decode(bytes)?;
    normalize(&mut tree)?;
    Ok(tree.encode())
}

fn normalize(tree: &mut JsonTree) -> Result<(), ValueError> {
    match tree {
        JsonTree::Opaque {
            kind: TYPE_DECIMAL,
            bytes,
        } => *tree = decimal_value(&jsonb::decimal(bytes)?)?,
        JsonTree::Array(values) => values.iter_mut().try_for_each(normalize)?,
        JsonTree::Object(members) => members.iter_mut().try_for_each(|(_, value)| normalize(value))?,
        _ => {}
    }
    Ok(())
}

/// Encodes a decimal with the smallest precision and scale that hold its digits.
pub(crate) fn decimal_value(text: &str) -> Result<JsonTree, ValueError> {
    let (precision, scale) = decimal::precision_of(text).ok_or(corrupt("a JSON decimal"))?;
    let mut bytes = vec![precision, scale];
    decimal::push(&mut bytes, text.as_bytes(), precision, scale)?;
    Ok(JsonTree::Opaque {
        kind: TYPE_DECIMAL,
        bytes,
    })
}

const fn corrupt(expected: &'static str) -> ValueError {
    ValueError::Content(expected)
}

fn decode(kind: u8, bytes: &[u8], depth: usize, values_left: &mut usize) -> Result<JsonTree, ValueError> {
    *values_left = values_left
        .checked_sub(1)
        .ok_or(corrupt("a JSON document whose parts do not overlap"))?;
    Ok(match kind {
        kinds::SMALL_OBJECT..=kinds::LARGE_ARRAY => {
            let depth = depth.checked_sub(1).ok_or(corrupt("JSON nested at most 100 levels deep"))?;
            let container = Container::open(kind, bytes)?;
            let mut value = |at| {
                let (kind, bytes) = container.element(at)?;
                decode(kind, bytes, depth, values_left)
            };
            if container.is_object {
                let member = |at| Ok((utf8(container.key(at)?)?, value(at)?));
                JsonTree::Object((0..container.count).map(member).collect::<Result<_, ValueError>>()?)
            } else {
                JsonTree::Array((0..container.count).map(value).collect::<Result<_, ValueError>>()?)
            }
        }
        kinds::LITERAL => match bytes.first() {
            Some(0) => JsonTree::Null,
            Some(1) => JsonTree::Bool(true),
            Some(2) => JsonTree::Bool(false),
            _ => return Err(corrupt("a JSON literal")),
        },
        kinds::INT16 => JsonTree::Int(i16::from_le_bytes(jsonb::fixed(bytes)?).into()),
        kinds::UINT16 => JsonTree::UInt(u16::from_le_bytes(jsonb::fixed(bytes)?).into()),
        kinds::INT32 => JsonTree::Int(i32::from_le_bytes(jsonb::fixed(bytes)?).into()),
        kinds::UINT32 => JsonTree::UInt(u32::from_le_bytes(jsonb::fixed(bytes)?).into()),
        kinds::INT64 => JsonTree::Int(i64::from_le_bytes(jsonb::fixed(bytes)?)),
        kinds::UINT64 => JsonTree::UInt(u64::from_le_bytes(jsonb::fixed(bytes)?)),
        kinds::DOUBLE => JsonTree::Double(f64::from_le_bytes(jsonb::fixed(bytes)?)),
        kinds::STRING => JsonTree::Text(utf8(jsonb::length_prefixed(bytes)?)?),
        kinds::OPAQUE => {
            let (kind, sized) = bytes.split_first().ok_or(corrupt("the type of an opaque JSON value"))?;
            JsonTree::Opaque {
                kind: *kind,
                bytes: jsonb::length_prefixed(sized)?.to_vec(),
            }
        }
        _ => return Err(corrupt("a JSON type")),
    })
}

fn utf8(bytes: &[u8]) -> Result<String, ValueError> {
    String::from_utf8(bytes.to_vec()).map_err(|_| corrupt("a JSON string in UTF-8"))
}

/// Returns a value's type code and bytes, without inlining small values into a container's entry.
fn encode(tree: &JsonTree) -> (u8, Vec<u8>) {
    match tree {
        JsonTree::Null => (kinds::LITERAL, vec![0]),
        JsonTree::Bool(value) => (kinds::LITERAL, vec![if *value { 1 } else { 2 }]),
        JsonTree::Int(value) => {
            if let Ok(short) = i16::try_from(*value) {
                (kinds::INT16, short.to_le_bytes().to_vec())
            } else if let Ok(int) = i32::try_from(*value) {
                (kinds::INT32, int.to_le_bytes().to_vec())
            } else {
                (kinds::INT64, value.to_le_bytes().to_vec())
            }
        }
        JsonTree::UInt(value) => {
            if let Ok(short) = u16::try_from(*value) {
                (kinds::UINT16, short.to_le_bytes().to_vec())
            } else if let Ok(int) = u32::try_from(*value) {
                (kinds::UINT32, int.to_le_bytes().to_vec())
            } else {
                (kinds::UINT64, value.to_le_bytes().to_vec())
            }
        }
        JsonTree::Double(value) => (kinds::DOUBLE, value.to_le_bytes().to_vec()),
        JsonTree::Text(text) => (kinds::STRING, length_prefixed(Vec::new(), text.as_bytes())),
        JsonTree::Opaque { kind, bytes } => (kinds::OPAQUE, length_prefixed(vec![*kind], bytes)),
        JsonTree::Array(values) => encode_container(None, &values.iter().map(encode).collect::<Vec<_>>()),
        JsonTree::Object(members) => {
            let keys: Vec<&[u8]> = members.iter().map(|(key, _)| key.as_bytes()).collect();
            encode_container(
                Some(&keys),
                &members.iter().map(|(_, value)| encode(value)).collect::<Vec<_>>(),
            )
        }
    }
}

/// Appends the length of `bytes` as a varint (seven bits per byte, least significant first), and then the bytes.
fn length_prefixed(mut out: Vec<u8>, bytes: &[u8]) -> Vec<u8> {
    let mut length = bytes.len();
    out.reserve(length + 5);
    while length >= 0x80 {
        out.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    out.push((length & 0x7f) as u8);
    out.extend_from_slice(bytes);
    out
}

/// Encodes an object, or an array if `keys` is `None`. Like the server, uses two-byte offsets if the container is small enough.
fn encode_container(keys: Option<&[&[u8]]>, values: &[(u8, Vec<u8>)]) -> (u8, Vec<u8>) {
    let is_object = keys.is_some();
    let keys = keys.unwrap_or_default();
    for width in [2, 4] {
        let entries = 2 * width + keys.len() * (width + 2) + values.len() * (width + 1);
        let kept = values.iter().filter(|(kind, _)| !jsonb::is_inline(*kind, width));
        let size = entries + keys.iter().map(|key| key.len()).sum::<usize>() + kept.map(|(_, body)| body.len()).sum::<usize>();
        if width == 4 || size <= SMALL_MAX {
            let kind = match (is_object, width) {
                (true, 2) => kinds::SMALL_OBJECT,
                (true, _) => kinds::LARGE_OBJECT,
                (false, 2) => kinds::SMALL_ARRAY,
                (false, _) => kinds::LARGE_ARRAY,
            };
            return (kind, write_container(keys, values, width, entries, size));
        }
    }
    unreachable!("the second width holds every size")
}

/// Writes a container: element count, size, key entries, value entries, keys and values.
fn write_container(keys: &[&[u8]], values: &[(u8, Vec<u8>)], width: usize, entries: usize, size: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(size);
    let number = |out: &mut Vec<u8>, value: usize| out.extend_from_slice(&value.to_le_bytes()[..width]);
    number(&mut out, values.len());
    number(&mut out, size);
    let mut offset = entries;
    for key in keys {
        number(&mut out, offset);
        out.extend_from_slice(&key.len().to_le_bytes()[..2]);
        offset += key.len();
    }
    for (kind, body) in values {
        out.push(*kind);
        if jsonb::is_inline(*kind, width) {
            let is_negative = matches!(*kind, kinds::INT16 | kinds::INT32) && body.last().is_some_and(|byte| byte & 0x80 != 0);
            let mut inline = body.clone();
            inline.resize(width, if is_negative { 0xff } else { 0 });
            out.extend_from_slice(&inline);
        } else {
            number(&mut out, offset);
            offset += body.len();
        }
    }
    keys.iter().for_each(|key| out.extend_from_slice(key));
    let kept = values.iter().filter(|(kind, _)| !jsonb::is_inline(*kind, width));
    kept.for_each(|(_, body)| out.extend_from_slice(body));
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_tree() -> impl Strategy<Value = JsonTree> {
        let text = || prop::collection::vec(any::<char>(), 0..20).prop_map(String::from_iter);
        let leaf = prop_oneof![
            Just(JsonTree::Null),
            any::<bool>().prop_map(JsonTree::Bool),
            any::<i64>().prop_map(JsonTree::Int),
            (-40_000i64..40_000).prop_map(JsonTree::Int),
            any::<u64>().prop_map(JsonTree::UInt),
            (0u64..70_000).prop_map(JsonTree::UInt),
            any::<f64>()
                .prop_filter("finite", |f| f.is_finite())
                .prop_map(JsonTree::Double),
            text().prop_map(JsonTree::Text),
            (0usize..40_000).prop_map(|length| JsonTree::Text("x".repeat(length))),
            (any::<u8>(), prop::collection::vec(any::<u8>(), 0..200)).prop_map(|(kind, bytes)| JsonTree::Opaque { kind, bytes }),
        ];
        leaf.prop_recursive(4, 40, 6, move |inner| {
            let members = prop::collection::vec((text(), inner.clone()), 0..6);
            prop_oneof![
                prop::collection::vec(inner, 0..6).prop_map(JsonTree::Array),
                members.prop_map(JsonTree::Object),
            ]
        })
    }

    proptest! {
        #[test]
        fn binary_form_round_trips(tree in any_tree()) {
            prop_assert_eq!(JsonTree::decode(&tree.encode()).unwrap(), tree);
        }

        #[test]
        fn arbitrary_bytes_never_panic(kind in 0u8..=15, bytes in prop::collection::vec(0u8..40, 0..120), raw in prop::collection::vec(any::<u8>(), 0..80)) {
            let _ = JsonTree::decode(&[&[kind], &bytes[..]].concat());
            let _ = normal_form(&raw);
        }
    }

    #[test]
    fn binary_layout_matches_server() {
        for (hex, _) in jsonb::tests::FROM_THE_SERVER {
            let bytes = jsonb::tests::bytes(hex);
            let tree = JsonTree::decode(&bytes).unwrap();
            assert_eq!(tree.encode(), bytes);
        }
        assert_eq!(JsonTree::Object(vec![]).encode(), [kinds::SMALL_OBJECT, 0, 0, 4, 0]);
    }

    #[test]
    fn normal_form_ignores_decimal_precision() {
        // 1.5 as DECIMAL(10,1) and as DECIMAL(2,1).
        let wide = JsonTree::Opaque {
            kind: TYPE_DECIMAL,
            bytes: vec![10, 1, 0x80, 0, 0, 1, 5],
        };
        let narrow = decimal_value("1.5").unwrap();
        assert_ne!(wide, narrow);
        assert_eq!(normal_form(&wide.encode()).unwrap(), narrow.encode());
    }

    #[test]
    fn cyclic_document_is_rejected() {
        let own: &[u8] = &[2, 2, 0, 10, 0, 2, 0, 0, 2, 0, 0];
        assert!(JsonTree::decode(own).is_err());
    }
}
