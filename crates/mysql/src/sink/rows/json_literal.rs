//! Writes a JSON document as SQL that reproduces the document exactly, including the types of its values.
//!
//! Used by `literal`. The server parses null, booleans, integers, strings and short doubles correctly from text. Any value that
//! it would parse as a different type or value is written as a typed expression inside JSON_ARRAY or JSON_OBJECT.

use std::fmt::Write as _;

use peer_schema::json::text::type_codes;
use peer_schema::json::tree::JsonTree;
use peer_schema::quote::push_hex;
use peer_schema::row::ValueError;

use crate::flavor::Flavor;
use crate::schema::canonical::json_types;
use crate::sink::rows::text_literal::push_text;

/// Maximum number of digits that every server parses exactly from JSON text. An integer with this many digits fits in a double
/// without loss.
const EXACT_DIGITS_MAX: usize = 15;
/// The largest power of ten that a double holds exactly.
const EXACT_POWER_MAX: i32 = 22;
/// The limits of the DECIMAL type.
const DECIMAL_PRECISION_MAX: u8 = 65;
const DECIMAL_SCALE_MAX: u8 = 30;

/// The column types that occur in JSON (`enum_field_types`).
mod column_type {
    pub(crate) const TIMESTAMP: u8 = 7;
    pub(crate) const DATE: u8 = 10;
    pub(crate) const TIME: u8 = 11;
    pub(crate) const DATETIME: u8 = 12;
    pub(crate) const VARCHAR: u8 = 15;
    pub(crate) const BIT: u8 = 16;
    pub(crate) const DECIMAL: u8 = 246;
    pub(super) const TINY_BLOB: u8 = 249;
    pub(super) const MEDIUM_BLOB: u8 = 250;
    pub(super) const LONG_BLOB: u8 = 251;
    pub(crate) const BLOB: u8 = 252;
    pub(crate) const STRING: u8 = 254;
}

/// Appends an expression whose value is this document (JSONB).
pub(crate) fn push(sql: &mut String, raw: &[u8]) -> Result<(), ValueError> {
    let tree = JsonTree::decode(raw)?;
    match &tree {
        JsonTree::Array(_) | JsonTree::Object(_) => push_value(sql, &tree),
        _ if is_plain(&tree) => push_value(sql, &tree),
        _ => {
            sql.push_str("JSON_EXTRACT(JSON_ARRAY(");
            push_value(sql, &tree)?;
            sql.push_str("), '$[0]')");
            Ok(())
        }
    }
}

/// Appends a condition that matches exactly this document. A JSON comparison is not enough, because it treats 1 and 1.0 as equal.
/// A text comparison is not enough either, because signed and unsigned 1 have the same text. The condition therefore compares
/// both the text and the value types. Comparing types is more expensive, so it is done only if the text matches.
pub(super) fn push_exact_match(sql: &mut String, quoted_name: &str, raw: &[u8], flavor: Flavor) -> Result<(), ValueError> {
    let _ = write!(sql, "(CAST(CAST({quoted_name} AS CHAR) AS BINARY) <=> CAST(CAST(");
    push(sql, raw)?;
    let letters = type_codes(&JsonTree::decode(raw)?);
    let types = json_types(quoted_name, flavor);
    let _ = write!(sql, " AS CHAR) AS BINARY) AND COALESCE(({types}), '') = '{letters}')");
    Ok(())
}

/// Returns false only if the server is certain to compare two documents (JSONB) as different.
pub(super) fn may_be_equal(one: &[u8], other: &[u8]) -> bool {
    match (JsonTree::decode(one), JsonTree::decode(other)) {
        (Ok(one), Ok(other)) => trees_may_be_equal(&one, &other),
        _ => true,
    }
}

fn trees_may_be_equal(one: &JsonTree, other: &JsonTree) -> bool {
    use JsonTree::{Array, Object, Opaque};
    let number = |tree: &JsonTree| tree.to_text().ok()?.parse::<f64>().ok();
    match (one, other) {
        (Array(one), Array(other)) => one.len() == other.len() && one.iter().zip(other).all(|(a, b)| trees_may_be_equal(a, b)),
        (Object(one), Object(other)) => {
            one.len() == other.len()
                && one
                    .iter()
                    .zip(other)
                    .all(|(a, b)| a.0 == b.0 && trees_may_be_equal(&a.1, &b.1))
        }
        (Array(_) | Object(_), _) | (_, Array(_) | Object(_)) => false,
        // A DATE is equal to a DATETIME at midnight of the same day.
        (Opaque { kind: a, .. }, Opaque { kind: b, .. }) if a != b => true,
        _ => match (number(one), number(other)) {
            (Some(one), Some(other)) => one.partial_cmp(&other).is_none_or(std::cmp::Ordering::is_eq),
            _ => one == other,
        },
    }
}

/// Whether the server parses the document's JSON text back to the same types and values. It reads integers up to `u32::MAX` as
/// INTEGER, and larger ones as UNSIGNED INTEGER.
fn is_plain(tree: &JsonTree) -> bool {
    match tree {
        JsonTree::Null | JsonTree::Bool(_) | JsonTree::Text(_) => true,
        JsonTree::Double(_) => tree.to_text().is_ok_and(|text| is_read_exactly(&text)),
        JsonTree::Int(value) => *value <= i64::from(u32::MAX),
        JsonTree::UInt(value) => *value > u64::from(u32::MAX),
        JsonTree::Opaque { .. } => false,
        JsonTree::Array(values) => values.iter().all(is_plain),
        JsonTree::Object(members) => members.iter().all(|(_, value)| is_plain(value)),
    }
}

/// Returns whether every server parses this JSON number back to the original double. Servers before 9.0 convert the digits to a
/// double and multiply or divide by a power of ten, which is exact only if both operands are exact. In a test, one in nine
/// 17-digit numbers was parsed as an adjacent double (tried on 8.0.33, 2026-12-19). SQL literals are exact on those servers.
fn is_read_exactly(text: &str) -> bool {
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let fraction = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let digits = mantissa
        .trim_start_matches(['-', '0', '.'])
        .bytes()
        .filter(u8::is_ascii_digit)
        .count();
    let power = exponent.parse::<i32>().ok().zip(i32::try_from(fraction).ok());
    digits <= EXACT_DIGITS_MAX && power.is_some_and(|(exponent, fraction)| (exponent - fraction).abs() <= EXACT_POWER_MAX)
}

fn push_value(sql: &mut String, tree: &JsonTree) -> Result<(), ValueError> {
    match tree {
        tree if is_plain(tree) => {
            sql.push_str("CAST(");
            push_text(sql, Some("utf8mb4"), tree.to_text()?.as_bytes());
            sql.push_str(" AS JSON)");
        }
        JsonTree::Array(values) => {
            sql.push_str("JSON_ARRAY(");
            for (at, value) in values.iter().enumerate() {
                sql.push_str(if at > 0 { ", " } else { "" });
                push_value(sql, value)?;
            }
            sql.push(')');
        }
        JsonTree::Object(members) => {
            sql.push_str("JSON_OBJECT(");
            for (at, (key, value)) in members.iter().enumerate() {
                sql.push_str(if at > 0 { ", " } else { "" });
                push_text(sql, Some("utf8mb4"), key.as_bytes());
                sql.push_str(", ");
                push_value(sql, value)?;
            }
            sql.push(')');
        }
        JsonTree::Opaque { kind, bytes } => push_opaque(sql, tree, *kind, bytes)?,
        JsonTree::UInt(value) => {
            let _ = write!(sql, "CAST({value} AS UNSIGNED)");
        }
        JsonTree::Int(value) => {
            let _ = write!(sql, "CAST({value} AS SIGNED)");
        }
        JsonTree::Double(value) => {
            let _ = write!(sql, "{value:e}");
        }
        JsonTree::Null | JsonTree::Bool(_) | JsonTree::Text(_) => {
            unreachable!("these are plain")
        }
    }
    Ok(())
}

fn push_opaque(sql: &mut String, tree: &JsonTree, kind: u8, bytes: &[u8]) -> Result<(), ValueError> {
    let text = tree.to_text()?;
    let text = text.trim_matches('"');
    // Writing to a String cannot fail.
    let _ = match kind {
        column_type::DECIMAL => {
            write!(sql, "{}", decimal(text, bytes[0], bytes[1]))
        }
        column_type::DATE => write!(sql, "DATE'{text}'"),
        column_type::TIME => write!(sql, "{}", time(text)),
        column_type::DATETIME => write!(sql, "TIMESTAMP'{text}'"),
        column_type::TIMESTAMP => write!(sql, "{}", from_column("TIMESTAMP(6)", &format!("JSON_ARRAY('{text}')"))),
        column_type::VARCHAR => {
            push_hex(sql, bytes);
            Ok(())
        }
        column_type::BIT if (1..=8).contains(&bytes.len()) => {
            let number = bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
            let column = format!("BIT({})", bytes.len() * 8);
            write!(sql, "{}", from_column(&column, &format!("JSON_ARRAY({number})")))
        }
        column_type::TINY_BLOB => write!(sql, "{}", from_bytes("TINYBLOB", bytes)),
        column_type::BLOB => write!(sql, "{}", from_bytes("BLOB", bytes)),
        column_type::MEDIUM_BLOB => write!(sql, "{}", from_bytes("MEDIUMBLOB", bytes)),
        column_type::LONG_BLOB => write!(sql, "{}", from_bytes("LONGBLOB", bytes)),
        column_type::STRING => write!(sql, "{}", from_bytes(&format!("BINARY({})", bytes.len()), bytes)),
        _ => {
            return Err(ValueError::Content("json with column types that SQL can express"));
        }
    };
    Ok(())
}

/// Returns the SQL for a decimal inside JSON. Arithmetic can yield up to 81 digits, which is too many for any DECIMAL type but
/// fits in a bare literal. The literal is written without a leading zero, because the server stores digits in groups of nine and
/// that zero would occupy a whole group.
fn decimal(text: &str, precision: u8, scale: u8) -> String {
    let (sign, digits) = text.strip_prefix('-').map_or(("", text), |digits| ("-", digits));
    let digits = digits.trim_start_matches('0');
    if scale <= DECIMAL_SCALE_MAX && digits.bytes().filter(u8::is_ascii_digit).count() <= usize::from(DECIMAL_PRECISION_MAX) {
        return format!("CAST('{text}' AS DECIMAL({},{scale}))", precision.min(DECIMAL_PRECISION_MAX));
    }
    format!("{sign}{digits}")
}

/// Returns the TIME literal that produces this value when stored in JSON. During that conversion, MySQL 8.0 divides the hours
/// into days of 32 hours but then counts only 24 hours per day (tried on 8.0.33). The literal compensates for this bug. If no
/// literal can produce the value, the result is invalid JSON, which makes the statement fail.
fn time(text: &str) -> String {
    let (sign, rest) = text.strip_prefix('-').map_or(("", text), |rest| ("-", rest));
    let parts = rest
        .split_once(':')
        .and_then(|(hours, rest)| Some((hours.parse::<u32>().ok()?, rest)));
    let Some((hours, rest)) = parts.filter(|(hours, _)| *hours >= 32) else {
        return format!("TIME'{text}'");
    };
    let given = match hours / 24 * 32 + hours % 24 {
        given @ ..=838 => format!("TIME'{sign}{given}:{rest}'"),
        _ => "CAST(CAST('a TIME that this server cannot store in JSON' AS JSON) AS TIME(6))".to_owned(),
    };
    format!("IF(CAST(CAST(TIME'32:00:00' AS JSON) AS CHAR) = '\"32:00:00.000000\"', TIME'{text}', {given})")
}

fn from_bytes(column: &str, bytes: &[u8]) -> String {
    let mut array = String::from("JSON_ARRAY(");
    push_hex(&mut array, bytes);
    array.push(')');
    from_column(column, &array)
}

/// Returns an expression that reads the only value of an array as a column of this type.
fn from_column(column: &str, array: &str) -> String {
    format!("JSON_EXTRACT((SELECT JSON_ARRAY(v) FROM JSON_TABLE({array}, '$[*]' COLUMNS (v {column} PATH '$')) one), '$[0]')")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sql(tree: &JsonTree) -> String {
        let mut sql = String::new();
        push(&mut sql, &tree.encode()).unwrap();
        sql
    }

    #[test]
    fn plain_documents_are_text() {
        let tree = JsonTree::Array(vec![JsonTree::Int(-5), JsonTree::Double(1.0), JsonTree::UInt(u64::MAX)]);
        assert_eq!(sql(&tree), "CAST('[-5, 1.0, 18446744073709551615]' AS JSON)");
    }

    #[test]
    fn typed_scalars_become_sql_expressions() {
        let date = JsonTree::Opaque {
            kind: column_type::DATE,
            bytes: ((2024_i64 * 13 + 2) << 5 | 29).wrapping_shl(41).to_le_bytes().to_vec(),
        };
        let tree = JsonTree::Object(vec![
            ("a".into(), JsonTree::UInt(5)),
            ("b".into(), JsonTree::Text("x".into())),
        ]);
        assert_eq!(
            sql(&tree),
            "JSON_OBJECT('a', CAST(5 AS UNSIGNED), 'b', CAST('\"x\"' AS JSON))"
        );
        assert_eq!(sql(&date), "JSON_EXTRACT(JSON_ARRAY(DATE'2024-02-29'), '$[0]')");
    }

    #[test]
    fn inexact_double_is_written_as_sql() {
        let array = |double| sql(&JsonTree::Array(vec![JsonTree::Double(double)]));
        assert_eq!(array(0.424_519_189_142_513_96), "JSON_ARRAY(4.2451918914251396e-1)");
        assert_eq!(array(7.547_717_122_080_9e15), "CAST('[7.5477171220809e15]' AS JSON)");
        assert_eq!(array(1e23), "JSON_ARRAY(1e23)");
        assert_eq!(array(-0.0), "CAST('[-0.0]' AS JSON)");
        assert_eq!(sql(&JsonTree::Double(1e-23)), "JSON_EXTRACT(JSON_ARRAY(1e-23), '$[0]')");
    }

    #[test]
    fn long_time_supports_both_storage_formats() {
        assert_eq!(time("-31:59:59.000000"), "TIME'-31:59:59.000000'");
        assert!(time("-50:01:02.000003").ends_with("TIME'-50:01:02.000003', TIME'-66:01:02.000003')"));
        assert!(time("631:00:00.000000").contains("cannot store"));
    }

    #[test]
    fn unsupported_opaque_type_is_error() {
        let tree = JsonTree::Opaque {
            kind: 242,
            bytes: vec![0; 4],
        };
        assert!(push(&mut String::new(), &tree.encode()).is_err());
    }
}
