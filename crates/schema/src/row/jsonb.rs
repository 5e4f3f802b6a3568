//! Converts MySQL's binary JSON to text exactly as the server prints it, including key order, spacing, numbers and opaque
//! values.
//!
//! Used by `row::value`. An opaque DECIMAL becomes a number, and temporal and binary values become strings, so the text
//! loses their types; `json::tree` preserves them. Nesting depth and output size are limited, so a corrupt document
//! produces an error.

use std::fmt::Write as _;

use crate::definition::server::ServerVersion;
use crate::row::decimal;
use crate::row::error::ValueError;
use crate::row::temporal::{DateTimeValue, TimeValue, packed_date_time, packed_time};

/// The server's own limit of nesting.
pub(crate) const DEPTH_MAX: usize = 100;
/// Maximum bytes of text per byte of binary JSON, in addition to `TEXT_BYTES_BASE`. Valid documents stay below this limit: their
/// worst case is a control character, which expands from 1 byte to 6. Only a damaged document that references its parts many
/// times reaches the limit.
const TEXT_TIMES_MAX: usize = 16;
const TEXT_BYTES_BASE: usize = 4096;
/// The server breaks base64 text into lines of 76 characters, which encode this many bytes.
const BASE64_LINE_BYTES: usize = 57;

/// The type codes that appear in the first byte of a value.
pub(crate) mod kinds {
    pub(crate) const SMALL_OBJECT: u8 = 0;
    pub(crate) const LARGE_OBJECT: u8 = 1;
    pub(crate) const SMALL_ARRAY: u8 = 2;
    pub(crate) const LARGE_ARRAY: u8 = 3;
    pub(crate) const LITERAL: u8 = 4;
    pub(crate) const INT16: u8 = 5;
    pub(crate) const UINT16: u8 = 6;
    pub(crate) const INT32: u8 = 7;
    pub(crate) const UINT32: u8 = 8;
    pub(crate) const INT64: u8 = 9;
    pub(crate) const UINT64: u8 = 10;
    pub(crate) const DOUBLE: u8 = 11;
    pub(crate) const STRING: u8 = 12;
    pub(crate) const OPAQUE: u8 = 15;
}
use kinds::{
    DOUBLE, INT16, INT32, INT64, LARGE_ARRAY, LARGE_OBJECT, LITERAL, OPAQUE, SMALL_ARRAY, SMALL_OBJECT, STRING, UINT16, UINT32,
    UINT64,
};

pub(crate) const TYPE_TIMESTAMP: u8 = 7;
pub(crate) const TYPE_DATE: u8 = 10;
pub(crate) const TYPE_TIME: u8 = 11;
pub(crate) const TYPE_DATETIME: u8 = 12;
pub(crate) const TYPE_DECIMAL: u8 = 246;

/// Returns the text of a binary document. As on the server, an empty value is the JSON null.
pub(crate) fn to_text(bytes: &[u8]) -> Result<String, ValueError> {
    to_text_of(ServerVersion::default(), bytes)
}

/// Like `to_text`, exactly as this server prints the document.
pub(crate) fn to_text_of(server: ServerVersion, bytes: &[u8]) -> Result<String, ValueError> {
    let Some((kind, value)) = bytes.split_first() else {
        return Ok("null".into());
    };
    let limit = bytes.len() * TEXT_TIMES_MAX + TEXT_BYTES_BASE;
    let mut walker = Walker {
        text: String::with_capacity(bytes.len() * 2),
        limit,
        server,
    };
    walker.value(*kind, value, DEPTH_MAX)?;
    Ok(walker.text)
}

const fn corrupt(expected: &'static str) -> ValueError {
    ValueError::Content(expected)
}

/// Offsets and counts take two bytes in small containers, four in large ones.
#[derive(Clone, Copy)]
pub(crate) struct Container<'a> {
    /// The container's bytes, starting at its element count and limited to its declared size.
    bytes: &'a [u8],
    width: usize,
    pub count: usize,
    pub is_object: bool,
}

impl<'a> Container<'a> {
    pub(crate) fn open(kind: u8, bytes: &'a [u8]) -> Result<Self, ValueError> {
        let width = if matches!(kind, SMALL_OBJECT | SMALL_ARRAY) { 2 } else { 4 };
        let count = number(bytes, 0, width)?;
        let size = number(bytes, width, width)?;
        let bytes = bytes.get(..size).ok_or(corrupt("a JSON container within its bounds"))?;
        Ok(Self {
            bytes,
            width,
            count,
            is_object: matches!(kind, SMALL_OBJECT | LARGE_OBJECT),
        })
    }

    pub(crate) fn key(&self, at: usize) -> Result<&'a [u8], ValueError> {
        let entry = 2 * self.width + at * (self.width + 2);
        let offset = number(self.bytes, entry, self.width)?;
        let length = number(self.bytes, entry + self.width, 2)?;
        offset
            .checked_add(length)
            .and_then(|end| self.bytes.get(offset..end))
            .ok_or(corrupt("a JSON key within its object"))
    }

    /// Returns the type and bytes of an element. Small values are inlined in the entry.
    pub(crate) fn element(&self, at: usize) -> Result<(u8, &'a [u8]), ValueError> {
        let keys = if self.is_object { self.count * (self.width + 2) } else { 0 };
        let entry = 2 * self.width + keys + at * (self.width + 1);
        let kind = *self.bytes.get(entry).ok_or(corrupt("a JSON entry within its container"))?;
        let start = if is_inline(kind, self.width) {
            entry + 1
        } else {
            number(self.bytes, entry + 1, self.width)?
        };
        self.bytes
            .get(start..)
            .map(|value| (kind, value))
            .ok_or(corrupt("a JSON value within its container"))
    }
}

/// Whether the value is inlined in its entry.
pub(crate) fn is_inline(kind: u8, width: usize) -> bool {
    matches!(kind, LITERAL | INT16 | UINT16) || (width == 4 && matches!(kind, INT32 | UINT32))
}

fn number(bytes: &[u8], at: usize, width: usize) -> Result<usize, ValueError> {
    let raw = bytes
        .get(at..at + width)
        .ok_or(corrupt("a JSON offset within the document"))?;
    Ok(raw.iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte)))
}

pub(crate) fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], ValueError> {
    bytes
        .first_chunk()
        .copied()
        .ok_or(corrupt("a JSON number within the document"))
}

/// Reads a length (seven bits per byte, least significant first, at most five bytes), followed by that many bytes.
pub(crate) fn length_prefixed(bytes: &[u8]) -> Result<&[u8], ValueError> {
    let mut length = 0;
    for (at, byte) in bytes.iter().take(5).enumerate() {
        length |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return bytes[at + 1..]
                .get(..length)
                .ok_or(corrupt("a JSON string within the document"));
        }
    }
    Err(corrupt("the length of a JSON string"))
}

struct Walker {
    text: String,
    limit: usize,
    server: ServerVersion,
}

impl Walker {
    fn value(&mut self, kind: u8, bytes: &[u8], depth: usize) -> Result<(), ValueError> {
        if self.text.len() > self.limit {
            return Err(corrupt("a JSON document whose parts do not overlap"));
        }
        match kind {
            SMALL_OBJECT..=LARGE_ARRAY => self.container(Container::open(kind, bytes)?, depth)?,
            LITERAL => self.text.push_str(match bytes.first() {
                Some(0) => "null",
                Some(1) => "true",
                Some(2) => "false",
                _ => return Err(corrupt("a JSON literal")),
            }),
            INT16 => self.print(i16::from_le_bytes(fixed(bytes)?)),
            UINT16 => self.print(u16::from_le_bytes(fixed(bytes)?)),
            INT32 => self.print(i32::from_le_bytes(fixed(bytes)?)),
            UINT32 => self.print(u32::from_le_bytes(fixed(bytes)?)),
            INT64 => self.print(i64::from_le_bytes(fixed(bytes)?)),
            UINT64 => self.print(u64::from_le_bytes(fixed(bytes)?)),
            DOUBLE => {
                let double = f64::from_le_bytes(fixed(bytes)?);
                if !double.is_finite() {
                    return Err(corrupt("a finite JSON number"));
                }
                let text = double_text(double);
                let whole = text.strip_suffix(".0").filter(|_| self.server.omits_zero_fractions());
                self.text.push_str(whole.unwrap_or(&text));
            }
            STRING => self.string(length_prefixed(bytes)?)?,
            OPAQUE => self.opaque(bytes)?,
            _ => return Err(corrupt("a JSON type")),
        }
        Ok(())
    }

    fn print(&mut self, value: impl std::fmt::Display) {
        write!(self.text, "{value}").expect("writing to a String cannot fail");
    }

    fn container(&mut self, container: Container<'_>, depth: usize) -> Result<(), ValueError> {
        let depth = depth.checked_sub(1).ok_or(corrupt("JSON nested at most 100 levels deep"))?;
        self.text.push(if container.is_object { '{' } else { '[' });
        for at in 0..container.count {
            if at > 0 {
                self.text.push_str(", ");
            }
            if container.is_object {
                self.string(container.key(at)?)?;
                self.text.push_str(": ");
            }
            let (kind, bytes) = container.element(at)?;
            self.value(kind, bytes, depth)?;
        }
        self.text.push(if container.is_object { '}' } else { ']' });
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<(), ValueError> {
        let string = std::str::from_utf8(bytes).map_err(|_| corrupt("a JSON string in UTF-8"))?;
        self.text.push('"');
        for c in string.chars() {
            match c {
                '"' => self.text.push_str("\\\""),
                '\\' => self.text.push_str("\\\\"),
                '\u{8}' => self.text.push_str("\\b"),
                '\t' => self.text.push_str("\\t"),
                '\n' => self.text.push_str("\\n"),
                '\u{c}' => self.text.push_str("\\f"),
                '\r' => self.text.push_str("\\r"),
                c if c < ' ' => write!(self.text, "\\u{:04x}", u32::from(c)).expect("writing to a String cannot fail"),
                c => self.text.push(c),
            }
        }
        self.text.push('"');
        Ok(())
    }

    /// Writes an opaque value, which is a value of a MySQL type that has no JSON equivalent.
    fn opaque(&mut self, bytes: &[u8]) -> Result<(), ValueError> {
        let (kind, sized_bytes) = bytes.split_first().ok_or(corrupt("the type of an opaque JSON value"))?;
        let value = length_prefixed(sized_bytes)?;
        match *kind {
            TYPE_DECIMAL => self.text.push_str(&decimal(value)?),
            TYPE_DATE | TYPE_DATETIME | TYPE_TIMESTAMP => {
                self.date_time(date_time(value)?, *kind != TYPE_DATE);
            }
            TYPE_TIME => self.time(time(value)?),
            kind => {
                write!(self.text, "\"base64:type{kind}:").expect("writing to a String cannot fail");
                let lines = value.chunks(BASE64_LINE_BYTES).map(|line| data_encoding::BASE64.encode(line));
                self.text.push_str(&lines.collect::<Vec<_>>().join("\\n"));
                self.text.push('"');
            }
        }
        Ok(())
    }

    fn date_time(&mut self, v: DateTimeValue, has_time: bool) {
        write!(self.text, "\"{:04}-{:02}-{:02}", v.year, v.month, v.day).expect("writing to a String cannot fail");
        if has_time {
            write!(self.text, " {:02}:{:02}:{:02}.{:06}", v.hours, v.minutes, v.seconds, v.micros)
                .expect("writing to a String cannot fail");
        }
        self.text.push('"');
    }

    fn time(&mut self, v: TimeValue) {
        let sign = if v.is_negative { "-" } else { "" };
        write!(
            self.text,
            "\"{sign}{:02}:{:02}:{:02}.{:06}\"",
            v.hours, v.minutes, v.seconds, v.micros
        )
        .expect("writing to a String cannot fail");
    }
}

/// The text of an opaque DECIMAL.
pub(crate) fn decimal(bytes: &[u8]) -> Result<String, ValueError> {
    match bytes {
        [precision, scale, digits @ ..] => decimal::to_text(*precision, *scale, digits),
        _ => Err(corrupt("a JSON decimal")),
    }
}

/// An opaque DATE, DATETIME or TIMESTAMP.
pub(crate) fn date_time(bytes: &[u8]) -> Result<DateTimeValue, ValueError> {
    let packed = u64::from_le_bytes(fixed(bytes)?);
    Ok(packed_date_time(packed >> 24, micros(packed)))
}

pub(crate) fn time(bytes: &[u8]) -> Result<TimeValue, ValueError> {
    let packed = i64::from_le_bytes(fixed(bytes)?);
    let size = packed.unsigned_abs();
    Ok(packed_time(packed < 0, size >> 24, micros(size)))
}

/// Returns the shortest text that parses back to this number. Like the server's `my_gcvt`, it uses an exponent if there would be
/// at least 16 digits before the decimal point and none after it, or at least 15 leading zeros after it.
fn double_text(double: f64) -> String {
    let shortest = format!("{double:e}");
    let precision = shortest
        .bytes()
        .take_while(|byte| *byte != b'e')
        .filter(u8::is_ascii_digit)
        .count()
        - 1;
    // If two shortest texts are equally close, the server chooses the even one. Rust does that only when given a precision.
    let even = format!("{double:.precision$e}");
    let text = if even.parse() == Ok(double) { even } else { shortest };
    let Some((mantissa, exponent)) = text.split_once('e') else {
        return text;
    };
    let sign = if double.is_sign_negative() { "-" } else { "" };
    let digits = mantissa.replace(['-', '.'], "");
    let exponent: isize = exponent.parse().unwrap_or_default();
    let places = exponent.unsigned_abs();
    match exponent {
        -15..0 => format!("{sign}0.{}{digits}", "0".repeat(places - 1)),
        0.. if places < precision => format!("{sign}{}.{}", &digits[..=places], &digits[places + 1..]),
        0..=14 => format!("{sign}{digits}{}.0", "0".repeat(places - precision)),
        _ => text,
    }
}

fn micros(packed: u64) -> u32 {
    (packed & 0xff_ffff) as u32
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_output_matches_server() {
        let text = |bytes: &[u8]| to_text(bytes).unwrap();
        assert_eq!(text(b""), "null");
        assert_eq!(text(&[LITERAL, 1]), "true");
        assert_eq!(text(&[INT16, 0xff, 0xff]), "-1");
        assert_eq!(text(&[STRING, 4, b'a', b'"', 1, b'\n']), "\"a\\\"\\u0001\\n\"");
        // {"a": 1, "bc": [null, "x"]}: two keys, the second value an array at offset 21.
        let array: &[u8] = &[2, 0, 12, 0, LITERAL, 0, 0, STRING, 10, 0, 1, b'x'];
        let head: &[u8] = &[
            SMALL_OBJECT,
            2,
            0,
            33,
            0,
            18,
            0,
            1,
            0,
            19,
            0,
            2,
            0,
            INT16,
            1,
            0,
            SMALL_ARRAY,
            21,
            0,
            b'a',
            b'b',
            b'c',
        ];
        assert_eq!(text(&[head, array].concat()), "{\"a\": 1, \"bc\": [null, \"x\"]}");
    }

    /// Documents that MySQL 9.7.4 wrote to its binlog, each with the text that `SELECT` returned for it.
    pub(crate) const FROM_THE_SERVER: &[(&str, &str)] = &[
        (
            "0003009400190001001a0001001b000100001c000239000c880061627303001d0019000000190001001a00030004000004010004020078226b0a09004f0005010005feff0b1f000b27000b2f00073700073b000a3f000a47000000000000000c407dc39425ad49b254000000000000f03f7011010090eefeff00f2052a01000000ffffffffffffffff0b71225c200109f09f98802f",
            r#"{"a": {"": null, "x": true, "\"k\n": false}, "b": [1, -2, 3.5, 1e100, 1.0, 70000, -70000, 5000000000, 18446744073709551615], "s": "q\"\\ \u0001\t😀/"}"#,
        ),
        (
            "00060069002e0001002f000100300001003100020033000300360003000f39000f42000f4c000f4f000f59000f5f00647479647462696e646179f6070b027ffffffef50b08a051f54737ffffff0f01050c08801a068310bab2190f04616263640a080000000000bab219",
            r#"{"d": -1.10, "t": "-12:34:56.700000", "y": "base64:type15:BQ==", "dt": "2024-02-29 01:02:03.400000", "bin": "base64:type15:YWJjZA==", "day": "2024-02-29"}"#,
        ),
    ];

    pub(crate) fn bytes(hex: &str) -> Vec<u8> {
        data_encoding::HEXLOWER.decode(hex.as_bytes()).unwrap()
    }

    #[test]
    fn decodes_values_captured_from_server() {
        for (hex, text) in FROM_THE_SERVER {
            let bytes = bytes(hex);
            assert_eq!(&to_text(&bytes).unwrap(), text);
            for cut in 0..bytes.len() {
                // A truncated document must produce an error or a shorter document, never a panic.
                let _ = to_text(&bytes[..cut]);
            }
        }
    }

    #[test]
    fn opaque_bytes_are_base64_with_their_type() {
        assert_eq!(to_text(&[OPAQUE, 252, 4, 1, 2, 3, 4]).unwrap(), "\"base64:type252:AQIDBA==\"");
    }

    #[test]
    fn cyclic_document_is_rejected() {
        // An array whose one element is the array itself.
        let own: &[u8] = &[SMALL_ARRAY, 2, 0, 10, 0, SMALL_ARRAY, 0, 0, SMALL_ARRAY, 0, 0];
        assert!(to_text(own).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(kind in 0u8..=15, bytes in prop::collection::vec(0u8..40, 0..120), raw in prop::collection::vec(any::<u8>(), 0..80)) {
            let _ = to_text(&[&[kind], &bytes[..]].concat());
            let _ = to_text(&raw);
        }
    }
}
