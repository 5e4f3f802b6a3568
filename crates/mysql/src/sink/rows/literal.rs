//! Writes column values as SQL literals that an apply session reads as exactly the same value in any sql_mode.
//!
//! `statement` supplies canonical bytes. FLOAT and DOUBLE are written as their exact DOUBLE value, so that neither storing nor
//! comparing rounds them. Strings carry their character set, and ENUM and SET are written as numbers. Temporal values have
//! exactly the fractional digits of their column, so that they also compare equal as text.

use std::fmt::Write as _;

use peer_schema::json::stored_text;
use peer_schema::quote::{date, date_time, push_hex, time};
use peer_schema::row::{DateTimeValue, Value, ValueError};
use peer_schema::table::{Column, ColumnKind};

use crate::flavor::Flavor;
use crate::sink::rows::json_literal;
use crate::sink::rows::text_literal::push_text;

/// Appends the literal of a value; `None` is NULL.
pub(crate) fn push(sql: &mut String, column: &Column, raw: Option<&[u8]>) -> Result<(), ValueError> {
    let Some(raw) = raw else {
        sql.push_str("NULL");
        return Ok(());
    };
    if column.kind == ColumnKind::Json {
        return json_literal::push(sql, raw);
    }
    // Writing to a String cannot fail.
    let _ = match Value::decode(&column.kind, raw)? {
        Value::Int(value) => write!(sql, "{value}"),
        Value::UInt(value) | Value::Bit(value) | Value::Set(value) => write!(sql, "{value}"),
        Value::Year(value) => write!(sql, "{value}"),
        Value::Enum(value) => write!(sql, "{value}"),
        Value::Decimal(text) => write!(sql, "{text}"),
        Value::Float(value) => write!(sql, "{:e}", f64::from(value)),
        Value::Double(value) => write!(sql, "{value:e}"),
        Value::Date(value) => write!(sql, "'{}'", date(value)),
        Value::Time(value) => write!(sql, "'{}'", time(value, fsp(&column.kind))),
        Value::DateTime(value) => write!(sql, "'{}'", date_time(value, fsp(&column.kind))),
        Value::Timestamp { seconds, micros } => {
            let value = DateTimeValue::from_timestamp(seconds, micros);
            write!(sql, "'{}'", date_time(value, fsp(&column.kind)))
        }
        Value::Text(bytes) => {
            push_text(sql, column.charset.as_deref(), bytes);
            Ok(())
        }
        Value::Bytes(bytes) => {
            push_hex(sql, &bytes);
            Ok(())
        }
        Value::Json(_) => unreachable!("JSON is written by `json_literal`"),
    };
    Ok(())
}

/// Appends a condition that matches exactly this value. Strings are compared by bytes, and NULL matches NULL.
pub(super) fn push_exact_match(
    sql: &mut String,
    column: &Column,
    quoted_name: &str,
    raw: Option<&[u8]>,
    flavor: Flavor,
) -> Result<(), ValueError> {
    let Some(bytes) = raw else {
        let _ = write!(sql, "{quoted_name} IS NULL");
        return Ok(());
    };
    match &column.kind {
        ColumnKind::Char { .. }
        | ColumnKind::VarChar { .. }
        | ColumnKind::Text { .. }
        | ColumnKind::Vector
        | ColumnKind::Geometry => {
            let _ = write!(sql, "CAST({quoted_name} AS BINARY) <=> ");
            push_hex(sql, bytes);
        }
        ColumnKind::Json if !flavor.has_json_type() => {
            let _ = write!(sql, "CAST({quoted_name} AS BINARY) <=> ");
            push_hex(sql, stored_text::of(bytes)?.as_bytes());
        }
        ColumnKind::Json => json_literal::push_exact_match(sql, quoted_name, bytes, flavor)?,
        ColumnKind::Timestamp { fsp } if column.is_legacy_value(bytes) => {
            let _ = write!(sql, "CAST({quoted_name} AS DATETIME({fsp})) <=> ");
            push(sql, column, raw)?;
        }
        kind => {
            let _ = write!(sql, "{} <=> ", comparand(kind, quoted_name));
            push(sql, column, raw)?;
            if let Some(is_negative) = sign_of_zero(&Value::decode(kind, bytes)?) {
                let is = if is_negative { "=" } else { "<>" };
                let _ = write!(sql, " AND LEFT(CAST({quoted_name} AS CHAR), 1) {is} '-'");
            }
        }
    }
    Ok(())
}

/// Returns whether the value is -0, which equals 0 but is not identical to it; `None` if it is not a floating-point zero.
fn sign_of_zero(value: &Value<'_>) -> Option<bool> {
    match value {
        Value::Float(value) if *value == 0.0 => Some(value.is_sign_negative()),
        Value::Double(value) if *value == 0.0 => Some(value.is_sign_negative()),
        _ => None,
    }
}

/// Returns the expression to compare with a literal. The server compares a 64-member SET as a signed number, so without this
/// expression a value that includes the last member would never match a literal.
pub(super) fn comparand(kind: &ColumnKind, quoted_name: &str) -> String {
    match kind {
        ColumnKind::Set { members } if members.len() > 63 => format!("CAST({quoted_name} AS UNSIGNED)"),
        _ => quoted_name.to_owned(),
    }
}

fn fsp(kind: &ColumnKind) -> u8 {
    match kind {
        ColumnKind::Time { fsp } | ColumnKind::DateTime { fsp } | ColumnKind::Timestamp { fsp } => *fsp,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(kind: ColumnKind, charset: Option<&str>) -> Column {
        Column {
            charset: charset.map(Into::into),
            ..Column::new("c", kind)
        }
    }

    fn literal(kind: ColumnKind, charset: Option<&str>, raw: &[u8]) -> String {
        let mut sql = String::new();
        push(&mut sql, &column(kind, charset), Some(raw)).unwrap();
        sql
    }

    #[test]
    fn float_is_written_as_exact_double() {
        assert_eq!(
            literal(ColumnKind::Float, None, &0.1f32.to_le_bytes()),
            "1.0000000149011612e-1"
        );
        assert_eq!(literal(ColumnKind::Double, None, &(-0.0f64).to_le_bytes()), "-0e0");
    }

    #[test]
    fn exact_match_distinguishes_negative_zero() {
        let exact = |raw: &[u8]| {
            let mut sql = String::new();
            push_exact_match(
                &mut sql,
                &column(ColumnKind::Double, None),
                "`c`",
                Some(raw),
                Flavor::default(),
            )
            .unwrap();
            sql
        };
        assert_eq!(
            exact(&0f64.to_le_bytes()),
            "`c` <=> 0e0 AND LEFT(CAST(`c` AS CHAR), 1) <> '-'"
        );
        assert_eq!(
            exact(&(-0f64).to_le_bytes()),
            "`c` <=> -0e0 AND LEFT(CAST(`c` AS CHAR), 1) = '-'"
        );
        assert_eq!(exact(&1f64.to_le_bytes()), "`c` <=> 1e0");
    }

    #[test]
    fn text_with_quote_or_backslash_becomes_hex() {
        let kind = || ColumnKind::VarChar { bytes_max: 40 };
        assert_eq!(literal(kind(), Some("utf8mb4"), b"plain"), "'plain'");
        assert_eq!(literal(kind(), Some("utf8mb4"), b"it's"), "_utf8mb4 x'69742773'");
        assert_eq!(literal(kind(), Some("utf8mb4"), b"a\\"), "_utf8mb4 x'615c'");
        assert_eq!(literal(kind(), Some("gbk"), b"ab"), "_gbk x'6162'");
    }

    #[test]
    fn formats_timestamp_as_date() {
        let text = |seconds| date_time(DateTimeValue::from_timestamp(seconds, 0), 0);
        assert_eq!(text(0), "0000-00-00 00:00:00");
        assert_eq!(text(1), "1970-01-01 00:00:01");
        assert_eq!(text(951_827_696), "2000-02-29 12:34:56");
        assert_eq!(text(2_147_483_647), "2038-01-19 03:14:07");
        assert_eq!(text(u32::MAX), "2106-02-07 06:28:15");
    }
}
