//! JSON documents on a server that stores them as text, as MariaDB does.
//!
//! A document is written as the text that MySQL prints for it, so equal documents normally have equal bytes on both servers.
//! Text that is read back is kept verbatim, because another writer may have formatted it differently or left it invalid.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::row::error::ValueError;
use crate::row::jsonb::{self, DEPTH_MAX};
use crate::table::schema::{Column, ColumnKind};

/// First byte of a JSON value whose remaining bytes are text read from such a server. No binary document begins with it.
pub const VERBATIM: u8 = 0xFC;

/// Returns the text that the server stores for the value of a JSON column.
///
/// # Errors
/// The binary document is damaged.
pub fn of(raw: &[u8]) -> Result<String, ValueError> {
    match raw {
        [VERBATIM, text @ ..] => String::from_utf8(text.to_vec()).map_err(|_| ValueError::Content("JSON text in UTF-8")),
        document => jsonb::to_text(document),
    }
}

/// Whether the target's value of any column is the source's. Only JSON that the target stores as text may have other bytes.
pub fn is_same_in(column: &Column, source: Option<&[u8]>, target: Option<&[u8]>) -> bool {
    match (&column.kind, source, target) {
        (ColumnKind::Json, Some(source), Some(target @ [VERBATIM, ..])) => is_same_value(source, target),
        _ => source == target,
    }
}

/// Whether two values of a JSON column differ at most in spacing, key order, escapes and the notation of numbers.
fn is_same_value(one: &[u8], other: &[u8]) -> bool {
    let (Ok(one), Ok(other)) = (of(one), of(other)) else {
        return false;
    };
    // Parsing drops a duplicate key, although MariaDB would return its value. Such a member still leaves a colon in the text.
    let has_same_members = one.matches(':').count() == other.matches(':').count();
    has_same_members && normalized(&one, DEPTH_MAX).is_some_and(|one| Some(one) == normalized(&other, DEPTH_MAX))
}

/// Returns a text that is identical for equal documents; `None` for invalid JSON. Numbers are not parsed, so that no digit is
/// lost.
fn normalized(text: &str, depth: usize) -> Option<String> {
    let text = serde_json::from_str::<&RawValue>(text).ok()?.get();
    let nested = |value: &RawValue| normalized(value.get(), depth.checked_sub(1)?);
    match text.bytes().next()? {
        b'{' => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            let member = |(key, value): (String, &RawValue)| Some(format!("{key:?}:{},", nested(value)?));
            let members: Option<String> = members.into_iter().map(member).collect();
            Some(format!("{{{}}}", members?))
        }
        b'[' => {
            let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let elements: Option<String> = elements.into_iter().map(|value| Some(nested(value)? + ",")).collect();
            Some(format!("[{}]", elements?))
        }
        b'"' => Some(format!("{:?}", serde_json::from_str::<String>(text).ok()?)),
        b't' | b'f' | b'n' => Some(text.to_owned()),
        _ => normalized_number(text),
    }
}

/// Returns a number as its significant digits and a power of ten.
fn normalized_number(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let sign = if whole.starts_with('-') { "-" } else { "" };
    let digits = format!("{whole}{fraction}");
    let digits = digits.trim_start_matches(['-', '0']);
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some(format!("{sign}0"));
    }
    let shift = i64::try_from(digits.len() - significant.len()).ok()? - i64::try_from(fraction.len()).ok()?;
    Some(format!(
        "{sign}{significant}e{}",
        exponent.parse::<i64>().ok()?.checked_add(shift)?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spelling_is_ignored() {
        let verbatim = |text: &str| [&[VERBATIM], text.as_bytes()].concat();
        for (one, other, is_same) in [
            (r#"{"a": 1.50, "b": ["é", 100]}"#, r#" {"b":["\u00e9",1e2],"a":15E-1}"#, true),
            ("[1, 2]", "[2, 1]", false),
            ("1", "\"1\"", false),
            ("1", "-1", false),
            ("10", "1", false),
            ("0.12345678901234567890123", "0.12345678901234567890124", false),
            (r#"{"a": 1}"#, r#"{"a": 2, "a": 1}"#, false),
            ("null", "", false),
            ("[1]", "[1]]", false),
        ] {
            assert_eq!(is_same_value(&verbatim(one), &verbatim(other)), is_same, "{one} and {other}");
        }
    }
}
