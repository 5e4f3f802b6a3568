//! Determines the default values of columns that an INSERT omits, as canonical bytes.
//!
//! `inspect` uses this for every table, because with `binlog_row_image` MINIMAL the binlog omits such columns too, unless an
//! expression or the clock supplied the value. Literal defaults are in the definition. A NOT NULL column without a default gets
//! the implicit default of its type, which sessions without strict mode may use.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use mysql_async::{Row, Value};
use peer_schema::definition::literal::Literal;
use peer_schema::filter::{date_time_fields, time_fields};
use peer_schema::quote;
use peer_schema::sql::Charset;
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, ColumnKind, SourceTable};

use crate::error::Error;
use crate::schema::canonical;
use crate::session::Session;

/// Placeholder for a default value that cannot be determined. A row image that needs this default is refused.
const UNKNOWN: &str = "?";
/// The binary JSON encoding of `null`, in hex.
const JSON_NULL: &str = "0400";
/// Number of digits with which the server prints a FLOAT. The stored value may be more precise.
const FLOAT_DIGITS: usize = 6;

/// Returns the default values by column ordinal, in hex. A column without an entry either defaults to NULL or is never omitted.
///
/// The defaults are taken from the definition where possible, because selecting `DEFAULT()` from the table has three drawbacks.
/// The query waits for concurrent DDL. It returns no value for a NOT NULL column of an empty table. As a prepared statement, it
/// can crash MySQL 8.0.33.
pub(crate) async fn read(session: &mut Session, table: &SourceTable) -> Result<BTreeMap<usize, String>, Error> {
    let mut values = literals(session, table).await?;
    for (at, column) in table.definition.columns.iter().enumerate() {
        let digits = column
            .literal_default()
            .map_or(0, |literal| literal.text().bytes().filter(u8::is_ascii_digit).count());
        if table.columns[at].kind == ColumnKind::Float && digits >= FLOAT_DIGITS {
            values.insert(at, Value::NULL);
        }
    }
    query_floats(session, &table.name, &table.columns, &mut values).await?;
    Ok(encoded(&table.columns, &values))
}

/// Like `read`, for a definition that comes from a statement. The table is not queried, because it may have changed since.
pub(crate) async fn of_statement(session: &mut Session, table: &SourceTable) -> Result<BTreeMap<usize, String>, Error> {
    Ok(encoded(&table.columns, &literals(session, table).await?))
}

/// Returns the literal defaults. Texts are converted to the character sets of their columns by the server, with a query that uses
/// constants and reads no table.
async fn literals(session: &mut Session, table: &SourceTable) -> Result<BTreeMap<usize, Value>, Error> {
    let mut values = BTreeMap::new();
    let mut places = Vec::new();
    let mut list = Vec::new();
    for (at, (column, declared)) in table.columns.iter().zip(&table.definition.columns).enumerate() {
        let Some(literal) = declared.literal_default() else { continue };
        values.insert(at, value(column, literal));
        let is_string = matches!(column.kind, ColumnKind::Char { .. } | ColumnKind::VarChar { .. });
        if let (Literal::Text(text), Some(collation)) = (literal, &declared.collation)
            && is_string
            && !collation.is_binary()
            && !collation.is_utf8()
            && (collation.is_wide() || !text.is_ascii())
        {
            places.push(at);
            list.push(format!(
                "CAST(CONVERT(_utf8mb4 x'{}' USING {}) AS BINARY)",
                HEXLOWER.encode(text.as_bytes()),
                collation.charset()
            ));
        }
    }
    if !list.is_empty() {
        let row: Option<Row> = session.first(format!("SELECT {}", list.join(", "))).await?;
        values.extend(places.into_iter().zip(row.map(Row::unwrap).unwrap_or_default()));
    }
    Ok(values)
}

fn encoded(columns: &[Column], values: &BTreeMap<usize, Value>) -> BTreeMap<usize, String> {
    let mut defaults = BTreeMap::new();
    let text = |at: usize, value: &Value| {
        let mut bytes = Vec::new();
        let encoded = canonical::encode_value(&columns[at].kind, value, &mut bytes);
        if encoded.is_ok() {
            HEXLOWER.encode(&bytes)
        } else {
            UNKNOWN.to_owned()
        }
    };
    for (at, column) in columns.iter().enumerate() {
        if let Some(value) = values.get(&at) {
            defaults.insert(at, text(at, value));
        } else if !column.is_nullable && column.kind == ColumnKind::Json {
            defaults.insert(at, JSON_NULL.to_owned());
        } else if !column.is_nullable && !column.is_generated {
            defaults.insert(at, text(at, &implicit_default(&column.kind)));
        }
    }
    defaults
}

/// Queries the exact FLOAT defaults, because the table definition shows too few digits. The server returns all digits only if the
/// column is nullable.
async fn query_floats(
    session: &mut Session,
    name: &TableName,
    columns: &[Column],
    values: &mut BTreeMap<usize, Value>,
) -> Result<(), Error> {
    let is_short = |(at, value): &(&usize, &Value)| {
        let column = &columns[**at];
        **value == Value::NULL && column.is_nullable && column.kind == ColumnKind::Float
    };
    let places: Vec<usize> = values.iter().filter(is_short).map(|(at, _)| *at).collect();
    if places.is_empty() {
        return Ok(());
    }
    let list = places
        .iter()
        .map(|at| format!("DEFAULT({}) + 0e0", quote::identifier(&columns[*at].name)));
    let list = list.collect::<Vec<_>>().join(", ");
    // COUNT guarantees a result row, and the condition prevents reading any table rows.
    let sql = format!("SELECT {list}, COUNT(*) FROM {} WHERE FALSE", quote::base_table(name));
    let row: Option<Row> = session.first(sql).await?;
    for (at, value) in places.into_iter().zip(row.map(Row::unwrap).unwrap_or_default()) {
        if let Value::Bytes(text) = value {
            values.insert(at, typed(&ColumnKind::Float, text));
        }
    }
    Ok(())
}

/// Returns the value of a literal in the table's definition. Returns NULL if the exact value is unknown, so that a row image that
/// needs this default is refused.
fn value(column: &Column, literal: &Literal) -> Value {
    use ColumnKind as K;
    let text = || match (literal, column.charset.as_deref().and_then(Charset::named)) {
        (Literal::Bytes(bytes), Some(charset)) => charset.decode(bytes).into_owned(),
        _ => literal.text(),
    };
    match &column.kind {
        K::Bit { .. } | K::Binary { .. } | K::VarBinary { .. } | K::Char { .. } | K::VarChar { .. } => {
            literal.bytes().map_or(Value::NULL, |bytes| Value::Bytes(bytes.into()))
        }
        K::Enum { members } => {
            let at = members.iter().position(|member| *member == text());
            at.map_or(Value::NULL, |at| Value::UInt(at as u64 + 1))
        }
        K::Set { members } => {
            let text = text();
            let chosen = |member: &String| text.split(',').any(|one| one == member);
            let bits = members.iter().enumerate().filter(|(_, member)| chosen(member));
            Value::UInt(bits.fold(0, |all, (at, _)| all | 1 << at))
        }
        kind => typed(kind, text().into_bytes()),
    }
}

/// Converts a value to its column's type. A value that cannot be parsed is left as text, so that a row image that needs this
/// default is refused.
fn typed(kind: &ColumnKind, text: Vec<u8>) -> Value {
    use ColumnKind as K;
    let Ok(shown) = std::str::from_utf8(&text) else {
        return Value::Bytes(text);
    };
    let value = match kind {
        K::Int { .. } | K::Year => {
            let signed = shown.parse().map(Value::Int);
            signed.or_else(|_| shown.parse().map(Value::UInt)).ok()
        }
        #[expect(clippy::cast_possible_truncation, reason = "it was an f32 and became longer on its way")]
        K::Float => shown.parse::<f64>().ok().map(|value| Value::Float(value as f32)),
        K::Double => shown.parse().ok().map(Value::Double),
        K::Date | K::DateTime { .. } | K::Timestamp { .. } => date_time(shown),
        K::Time { .. } => time(shown),
        _ => None,
    };
    value.unwrap_or(Value::Bytes(text))
}

fn date_time(text: &str) -> Option<Value> {
    let at = date_time_fields(text)?;
    Some(Value::Date(
        at.year, at.month, at.day, at.hours, at.minutes, at.seconds, at.micros,
    ))
}

fn time(text: &str) -> Option<Value> {
    let at = time_fields(text)?;
    let days = u32::from(at.hours / 24);
    let hour = u8::try_from(at.hours % 24).ok()?;
    Some(Value::Time(at.is_negative, days, hour, at.minutes, at.seconds, at.micros))
}

/// The implicit default of a NOT NULL column without a DEFAULT clause.
fn implicit_default(kind: &ColumnKind) -> Value {
    use ColumnKind as K;
    match kind {
        K::Int { .. } | K::Year | K::Set { .. } => Value::Int(0),
        K::Enum { .. } => Value::Int(1),
        K::Decimal { .. } => Value::Bytes(b"0".to_vec()),
        K::Float => Value::Float(0.0),
        K::Double => Value::Double(0.0),
        K::Bit { bits } => Value::Bytes(vec![0; usize::from(bits.div_ceil(8))]),
        K::Date | K::DateTime { .. } | K::Timestamp { .. } => Value::Date(0, 0, 0, 0, 0, 0, 0),
        K::Time { .. } => Value::Time(false, 0, 0, 0, 0, 0),
        K::Char { .. } | K::VarChar { .. } | K::Binary { .. } | K::VarBinary { .. } | K::Blob { .. } | K::Text { .. } => {
            Value::Bytes(Vec::new())
        }
        // JSON defaults use `JSON_NULL` instead, and the other types are never omitted from a row image.
        K::Json | K::Geometry | K::Vector => Value::NULL,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_defaults_by_column_type() {
        let kind = |text: &str, kind: &ColumnKind| typed(kind, text.as_bytes().to_vec());
        assert_eq!(kind("2000-00-00", &ColumnKind::Date), Value::Date(2000, 0, 0, 0, 0, 0, 0));
        assert_eq!(
            kind("2026-12-22 01:02:03.05", &ColumnKind::DateTime { fsp: 2 }),
            Value::Date(2026, 12, 22, 1, 2, 3, 50_000)
        );
        assert_eq!(
            kind("-838:59:59.000001", &ColumnKind::Time { fsp: 6 }),
            Value::Time(true, 34, 22, 59, 59, 1)
        );
        assert_eq!(kind("0000", &ColumnKind::Year), Value::Int(0));
        assert_eq!(kind("0.1", &ColumnKind::Float), Value::Float(0.1));
        assert_eq!(kind("x", &ColumnKind::Double), Value::Bytes(b"x".to_vec()));
    }
}
