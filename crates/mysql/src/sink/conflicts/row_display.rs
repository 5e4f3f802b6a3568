//! Formats rows for conflict records, as columns and values. Long values are truncated.
//!
//! Used by `row_conflict` and by `peer verify`, which names the columns that differ. The text is for display only and is never
//! parsed or applied.

use std::borrow::Cow;
use std::fmt::Write as _;

use data_encoding::HEXLOWER;
use peer_replication::apply::{GroupTable, RowDisplay};
use peer_replication::verify::ColumnDifference;
use peer_schema::json::stored_text::{self, VERBATIM};
use peer_schema::row::{Row, Value};
use peer_schema::sql::{Charset, DEVIATIONS};
use peer_schema::table::{Column, ColumnKind};
use serde_json::Value as Json;

use crate::sink::rows::literal;

/// Maximum number of characters shown per value (bytes, for binary values). Estimated to be enough to recognize the value.
const VALUE_CHARS_MAX: usize = 120;
/// Maximum size of a displayed row, in bytes. Columns beyond the limit are omitted. At this size, 100 records of five rows each
/// take 8 MB on the target. The limit is an estimate.
const ROW_BYTES_MAX: usize = 16 << 10;
/// Maximum number of differing columns reported per row.
const COLUMNS_MAX: usize = 10;
/// Character sets whose bytes are UTF-8.
const UTF8: [&str; 3] = ["utf8mb4", "utf8mb3", "ascii"];

/// Formats a row for display, or the reason why it cannot be decoded.
pub(crate) fn display(table: &GroupTable, row: &Row) -> RowDisplay {
    let mut values = Vec::with_capacity(table.schema.columns.len());
    if let Err(error) = table.layout.split(&row.0, &mut values) {
        return unreadable(&error.to_string());
    }
    let mut image = RowDisplay::default();
    let mut bytes = 0;
    for (column, raw) in table.schema.columns.iter().zip(values) {
        let shown = raw.map_or(Json::Null, |raw| value(column, raw, VALUE_CHARS_MAX));
        bytes += column.name.len() + shown.as_str().map_or(20, str::len);
        if bytes > ROW_BYTES_MAX {
            image.0.push(("…".into(), "more columns, not shown".into()));
            break;
        }
        image.0.push((column.name.clone(), shown));
    }
    image
}

/// Formats enough of a row to recognize it.
pub(crate) fn excerpt(table: &GroupTable, row: &Row) -> RowDisplay {
    let mut shown = ordinary_columns(table, row, VALUE_CHARS_MAX);
    shown.0.truncate(COLUMNS_MAX);
    shown
}

/// Formats a row without truncating any value.
pub(crate) fn in_full(table: &GroupTable, row: &Row) -> RowDisplay {
    ordinary_columns(table, row, usize::MAX)
}

/// Generated columns are omitted, because a comparison does not read them.
fn ordinary_columns(table: &GroupTable, row: &Row, chars_max: usize) -> RowDisplay {
    let values = match table.layout.values(row) {
        Ok(values) => values,
        Err(error) => return unreadable(&error.to_string()),
    };
    let columns = table
        .schema
        .columns
        .iter()
        .zip(values)
        .filter(|(column, _)| !column.is_generated);
    let shown = columns.map(|(column, raw)| {
        (
            column.name.clone(),
            raw.map_or(Json::Null, |raw| value(column, raw, chars_max)),
        )
    });
    RowDisplay(shown.collect())
}

/// Returns the columns whose values differ between two rows of a table. Generated columns are skipped.
pub(crate) fn differences(table: &GroupTable, source: &Row, target: &Row) -> Vec<ColumnDifference> {
    let (Ok(ours), Ok(theirs)) = (table.layout.values(source), table.layout.values(target)) else {
        return Vec::new();
    };
    let columns = table.schema.columns.iter().zip(ours.into_iter().zip(theirs));
    let columns = (0..)
        .zip(columns)
        .filter(|(at, _)| table.schema.is_compared(*at))
        .map(|(_, column)| column);
    let different =
        columns.filter(|(column, (source, target))| !column.is_generated && !stored_text::is_same_in(column, *source, *target));
    let shown = |column: &Column, raw: Option<&[u8]>| raw.map_or(Json::Null, |raw| value(column, raw, VALUE_CHARS_MAX));
    different
        .map(|(column, (source, target))| ColumnDifference {
            column: column.name.clone(),
            source: shown(column, source),
            target: shown(column, target),
        })
        .take(COLUMNS_MAX)
        .collect()
}

pub(crate) fn unreadable(reason: &str) -> RowDisplay {
    RowDisplay(vec![("…".into(), format!("not readable: {reason}").into())])
}

fn value(column: &Column, raw: &[u8], chars_max: usize) -> Json {
    if let (ColumnKind::Json, [VERBATIM, text @ ..]) = (&column.kind, raw) {
        return truncate(&String::from_utf8_lossy(text), chars_max).into();
    }
    let Ok(decoded) = Value::decode(&column.kind, raw) else {
        return hex(raw, chars_max).into();
    };
    match decoded {
        Value::Int(value) => value.into(),
        Value::UInt(value) | Value::Bit(value) => value.into(),
        Value::Year(value) => value.into(),
        // Convert through text to keep the FLOAT's shortest representation. A direct conversion to DOUBLE would add spurious
        // digits.
        Value::Float(value) => value.to_string().parse::<f64>().unwrap_or_default().into(),
        Value::Double(value) => value.into(),
        Value::Enum(number) => label(column, number).into(),
        Value::Text(bytes) => text(column, bytes, chars_max).into(),
        Value::Json(text) => truncate(&text, chars_max).into(),
        Value::Bytes(bytes) => hex(&bytes, chars_max).into(),
        Value::Set(_) | Value::Decimal(_) | Value::Date(_) | Value::Time(_) | Value::DateTime(_) | Value::Timestamp { .. } => {
            let mut sql = String::new();
            match literal::push(&mut sql, column, Some(raw)) {
                Ok(()) => sql.trim_matches('\'').into(),
                Err(_) => hex(raw, chars_max).into(),
            }
        }
    }
}

/// Returns the label of an ENUM value, or its number if it has no label.
fn label(column: &Column, number: u16) -> String {
    let members = match &column.kind {
        ColumnKind::Enum { members } => members.as_slice(),
        _ => &[],
    };
    let at = usize::from(number).checked_sub(1);
    let label = at.and_then(|at| members.get(at));
    label.map_or_else(|| format!("#{number}"), Clone::clone)
}

/// Formats a string as text, or else as hex bytes labelled with the character set.
fn text(column: &Column, bytes: &[u8], chars_max: usize) -> String {
    match decode_text(column, bytes) {
        Some(text) => truncate(&text, chars_max),
        None => format!("_{} {}", column.charset.as_deref().unwrap_or("binary"), hex(bytes, chars_max)),
    }
}

/// Converts a column's text to UTF-8; `None` if the bytes are invalid, or if MySQL might convert them differently.
pub(crate) fn decode_text<'a>(column: &Column, bytes: &'a [u8]) -> Option<Cow<'a, str>> {
    let charset = column.charset.as_deref()?;
    if UTF8.contains(&charset) {
        return std::str::from_utf8(bytes).ok().map(Cow::Borrowed);
    }
    let text = Charset::named(charset)?.decode(bytes);
    let may_deviate = !bytes.is_ascii() && DEVIATIONS.iter().any(|(name, _)| *name == charset);
    (!may_deviate && !text.contains(char::REPLACEMENT_CHARACTER)).then_some(text)
}

fn truncate(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()),
    }
}

fn hex(bytes: &[u8], chars_max: usize) -> String {
    let mut text = format!("0x{}", HEXLOWER.encode(&bytes[..bytes.len().min(chars_max)]));
    if bytes.len() > chars_max {
        let _ = write!(text, "… ({} bytes)", bytes.len());
    }
    text
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::{row, table_with_key};

    use super::*;

    fn column(kind: ColumnKind, charset: Option<&str>) -> Column {
        Column {
            kind,
            charset: charset.map(Into::into),
            ..table_with_key().columns[0].clone()
        }
    }

    #[test]
    fn row_keeps_column_order() {
        let image = display(&GroupTable::new(table_with_key().into()), &row(7, -1));
        assert_eq!(image.0, [("id".to_owned(), 7.into()), ("v".to_owned(), (-1).into())]);
    }

    #[test]
    fn only_binary_and_invalid_text_are_hex() {
        let char_kind = ColumnKind::VarChar { bytes_max: 40 };
        let shown = |charset: &str, bytes: &[u8]| text(&column(char_kind.clone(), Some(charset)), bytes, VALUE_CHARS_MAX);
        assert_eq!(shown("utf8mb4", "größe".as_bytes()), "größe");
        assert_eq!(shown("latin1", b"plain"), "plain");
        assert_eq!(shown("latin1", b"gr\xf6\xdfe"), "größe");
        assert_eq!(shown("gbk", "é".as_bytes()), "茅", "bytes that are UTF-8 by chance");
        assert_eq!(shown("gbk", b"\xd6"), "_gbk 0xd6");
        assert_eq!(hex(b"\0A", VALUE_CHARS_MAX), "0x0041");
    }

    #[test]
    fn long_value_is_truncated_with_length() {
        assert!(truncate(&"é".repeat(500), VALUE_CHARS_MAX).ends_with("é… (1000 bytes)"));
        assert!(hex(&[0; 5000], VALUE_CHARS_MAX).ends_with("00… (5000 bytes)"));
        assert!(hex(&[0; 5000], VALUE_CHARS_MAX).len() < 300);
    }

    #[test]
    fn formats_floats_and_enum_labels() {
        assert_eq!(
            value(&column(ColumnKind::Float, None), &0.1f32.to_le_bytes(), VALUE_CHARS_MAX).to_string(),
            "0.1"
        );
        let members = vec!["a".to_owned(), "b".to_owned()];
        let kind = ColumnKind::Enum { members };
        assert_eq!(value(&column(kind.clone(), None), &[2], VALUE_CHARS_MAX), Json::from("b"));
        assert_eq!(value(&column(kind, None), &[0], VALUE_CHARS_MAX), Json::from("#0"));
    }
}
