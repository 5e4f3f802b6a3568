//! The values of keys as SQL constants that compare exactly as their columns do.
//!
//! `key_range` compares these constants with indexed columns, and `key_oracle` compares them with each other. The session must be
//! in UTC and allow zero dates. To write rows, use `sink::rows::literal` instead.

use peer_schema::quote;
use peer_schema::row::Value;
use peer_schema::sql::name::TableName;
use peer_schema::table::Column;

use crate::error::Error;

/// Formats one value of a key as an SQL constant.
///
/// # Errors
/// The bytes are not a valid value of the column, or its type cannot be part of a key.
pub(crate) fn literal(table: &TableName, column: &Column, bytes: &[u8]) -> Result<String, Error> {
    let bad = |reason: String| Error::bad_row(table, format!("key column `{}`: {reason}", column.name));
    let value = Value::decode(&column.kind, bytes).map_err(|error| bad(error.to_string()))?;
    Ok(match value {
        Value::Int(value) => value.to_string(),
        Value::UInt(value) | Value::Bit(value) | Value::Set(value) => value.to_string(),
        Value::Enum(index) => index.to_string(),
        Value::Decimal(text) => text,
        // Use the shortest text that parses back to the same double. The server widens a FLOAT to a double before comparing it.
        Value::Float(value) => format!("{:e}", f64::from(value)),
        Value::Double(value) => format!("{value:e}"),
        // Use four digits, because the server would read a number below 100 as a two-digit year.
        Value::Year(year) => format!("'{year:04}'"),
        Value::Date(date) => format!("'{}'", quote::date(date)),
        Value::DateTime(at) => format!("'{}'", quote::date_time(at, 6)),
        // Zero is the zero date, not 1970.
        Value::Timestamp { seconds: 0, .. } => "'0000-00-00 00:00:00'".into(),
        Value::Timestamp { seconds, micros } => format!("FROM_UNIXTIME({seconds}.{micros:06})"),
        Value::Time(time) => format!("TIME'{}'", quote::time(time, 6)),
        // Omit the collation, because it may have a different name on this server. The constant takes the collation of the column
        // that it is compared with.
        Value::Text(bytes) => column
            .charset
            .iter()
            .fold(quote::hex(bytes), |hex, charset| format!("_{charset} {hex}")),
        Value::Bytes(bytes) => quote::hex(&bytes),
        Value::Json(_) => return Err(bad("JSON cannot be part of a key".into())),
    })
}

/// Returns a string literal with the column's character set and collation, independent of the connection's.
pub(super) fn text(column: &Column, bytes: &[u8]) -> String {
    match (&column.charset, &column.collation) {
        (Some(charset), Some(collation)) => format!("_{charset} {} COLLATE {collation}", quote::hex(bytes)),
        _ => quote::hex(bytes),
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::table::ColumnKind;

    use super::*;

    fn of(kind: ColumnKind, bytes: &[u8]) -> String {
        let is_text = matches!(kind, ColumnKind::VarChar { .. });
        let column = Column {
            charset: is_text.then(|| "latin1".into()),
            collation: is_text.then(|| "latin1_swedish_ci".into()),
            ..Column::new("c", kind)
        };
        let table = TableName::new("s", "t");
        literal(&table, &column, bytes).expect("a literal")
    }

    #[test]
    fn text_keeps_its_bytes_and_its_character_set() {
        assert_eq!(of(ColumnKind::VarChar { bytes_max: 9 }, b"\xe4b"), "_latin1 x'e462'");
    }

    #[test]
    fn binary_is_padded_to_its_length() {
        assert_eq!(of(ColumnKind::Binary { bytes: 3 }, b"a"), "x'610000'");
    }

    #[test]
    fn numbers_and_temporals_are_exact() {
        assert_eq!(
            of(
                ColumnKind::Int {
                    bytes: 3,
                    unsigned: false
                },
                &[0xFF, 0xFF, 0xFF]
            ),
            "-1"
        );
        assert_eq!(of(ColumnKind::Double, &0.1_f64.to_le_bytes()), "1e-1");
        assert_eq!(of(ColumnKind::Year, &[0]), "'0000'");
        assert_eq!(of(ColumnKind::Timestamp { fsp: 0 }, &[0, 0, 0, 0]), "'0000-00-00 00:00:00'");
        assert_eq!(
            of(ColumnKind::Timestamp { fsp: 0 }, &[0, 0, 1, 0]),
            "FROM_UNIXTIME(256.000000)"
        );
    }
}
