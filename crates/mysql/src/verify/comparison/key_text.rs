//! Formats the key of a compared row.

use peer_schema::row::{Key, Value};
use peer_schema::table::{Column, TableSchema};

use crate::sink::conflicts::row_display;
use crate::source::chunks::key_literal;

/// Formats a key for display, such as `id=7, name='x'`.
pub fn key_text(table: &TableSchema, key: &Key) -> String {
    let columns = table.key.iter().flat_map(|key| &key.columns).map(|at| &table.columns[*at]);
    let one = |(column, bytes): (&Column, &Vec<u8>)| {
        let text = match Value::decode(&column.kind, bytes) {
            Ok(Value::Text(text)) => row_display::decode_text(column, text)
                .or_else(|| std::str::from_utf8(text).ok().map(Into::into))
                .map(|text| format!("'{text}'")),
            _ => None,
        };
        let literal = || {
            let literal = key_literal::literal(&table.name, column, bytes).unwrap_or_default();
            // Omit the `COLLATE` clause, which only the server needs.
            literal.split(" COLLATE ").next().unwrap_or_default().to_owned()
        };
        format!("{}={}", column.name, text.unwrap_or_else(literal))
    };
    columns.zip(&key.0).map(one).collect::<Vec<_>>().join(", ")
}
