//! Writes copied rows as `LOAD DATA LOCAL INFILE` text that the server stores as exactly the same values.
//!
//! Used by `chunk_rows` if the server allows it. The text is read as bytes (`CHARACTER SET binary`), so strings arrive unchanged
//! in any character set. A table uses INSERT instead if it has a column whose text the server could misread (ENUM by label or
//! number, binary JSON, BIT, floats). With LOCAL the server continues after a rejected row, so the caller must check the row and warning
//! counts.

use std::io::Write as _;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use mysql_async::prelude::Queryable;
use peer_schema::row::{Row, Value, ValueError};
use peer_schema::table::{Column, ColumnKind};

use crate::error::Error;
use crate::session::Session;
use crate::sink::rows::literal;
use crate::sink::rows::packet::ROWS_TIMEOUT;
use crate::sink::rows::statement::TableSql;

/// Bytes of data per LOAD DATA statement, estimated to hold about as many rows as ten INSERT statements. Two such buffers are in
/// memory at once.
pub(super) const LOAD_BYTES: usize = 2 << 20;
/// Bytes passed to the connection at once, each as one protocol packet.
const PACKET_BYTES: usize = 256 << 10;

/// What the server did with the rows of one statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LoadResult {
    pub rows: u64,
    /// The number of warnings. Each rejected row causes a warning.
    pub warnings: u16,
}

/// Returns the LOAD DATA statement for a table; `None` if the server could misread the text form of one of its columns.
pub(crate) fn statement(table: &TableSql) -> Option<String> {
    let columns = &table.table().schema.columns;
    if table.written().is_empty()
        || !table
            .written()
            .iter()
            .all(|at| is_exact(&columns[*at].kind) || table.is_json_text(*at))
    {
        return None;
    }
    let names: Vec<&str> = table.written().iter().map(|at| table.quoted_column(*at)).collect();
    Some(format!(
        "LOAD DATA LOCAL INFILE 'peer' INTO TABLE {} CHARACTER SET binary FIELDS TERMINATED BY '\\t' ESCAPED BY '\\\\' \
         LINES TERMINATED BY '\\n' ({})",
        table.quoted_name(),
        names.join(",")
    ))
}

fn is_exact(kind: &ColumnKind) -> bool {
    match kind {
        ColumnKind::Int { .. }
        | ColumnKind::Decimal { .. }
        | ColumnKind::Year
        | ColumnKind::Date
        | ColumnKind::Time { .. }
        | ColumnKind::DateTime { .. }
        | ColumnKind::Timestamp { .. }
        | ColumnKind::Char { .. }
        | ColumnKind::VarChar { .. }
        | ColumnKind::Text { .. }
        | ColumnKind::Binary { .. }
        | ColumnKind::VarBinary { .. }
        | ColumnKind::Blob { .. } => true,
        ColumnKind::Float
        | ColumnKind::Double
        | ColumnKind::Bit { .. }
        | ColumnKind::Enum { .. }
        | ColumnKind::Set { .. }
        | ColumnKind::Json
        | ColumnKind::Geometry
        | ColumnKind::Vector => false,
    }
}

/// Appends one row as a line of LOAD DATA text. Use it only for tables for which `statement` returns `Some`.
///
/// # Errors
/// The row does not match the table's definition.
pub(crate) fn push_row<'a>(
    text: &mut Vec<u8>,
    table: &TableSql,
    row: &'a Row,
    values: &mut Vec<Option<&'a [u8]>>,
) -> Result<(), Error> {
    let split = table.table().layout.split(&row.0, values);
    split.map_err(|error| table.bad_row(error.to_string()))?;
    for (number, at) in table.written().iter().enumerate() {
        if number > 0 {
            text.push(b'\t');
        }
        let pushed = push(text, &table.table().schema.columns[*at], values[*at]);
        pushed.map_err(|error| table.bad_row(format!("column {}: {error}", table.quoted_column(*at))))?;
    }
    text.push(b'\n');
    Ok(())
}

fn push(text: &mut Vec<u8>, column: &Column, raw: Option<&[u8]>) -> Result<(), ValueError> {
    let Some(raw) = raw else {
        text.extend_from_slice(b"\\N");
        return Ok(());
    };
    // Writing to a Vec cannot fail.
    let _ = match Value::decode(&column.kind, raw)? {
        Value::Text(bytes) => {
            push_escaped(text, bytes);
            Ok(())
        }
        Value::Bytes(bytes) => {
            push_escaped(text, &bytes);
            Ok(())
        }
        Value::Json(document) => {
            push_escaped(text, document.as_bytes());
            Ok(())
        }
        Value::Int(value) => write!(text, "{value}"),
        Value::UInt(value) => write!(text, "{value}"),
        // Pad the year to four digits, because the server would read the text `0` as the year 2000.
        Value::Year(value) => write!(text, "{value:04}"),
        Value::Decimal(value) => text.write_all(value.as_bytes()),
        _ => {
            let mut sql = String::new();
            literal::push(&mut sql, column, Some(raw))?;
            text.write_all(sql.trim_matches('\'').as_bytes())
        }
    };
    Ok(())
}

fn push_escaped(text: &mut Vec<u8>, bytes: &[u8]) {
    let mut rest = bytes;
    while let Some(at) = rest.iter().position(|byte| matches!(byte, b'\\' | b'\t' | b'\n' | 0)) {
        text.extend_from_slice(&rest[..at]);
        text.push(b'\\');
        // A zero byte is escaped as the digit 0; the other bytes follow the backslash unchanged.
        text.push(if rest[at] == 0 { b'0' } else { rest[at] });
        rest = &rest[at + 1..];
    }
    text.extend_from_slice(rest);
}

/// Returns whether the server allows `LOAD DATA LOCAL`.
pub(crate) async fn is_allowed(session: &mut Session) -> Result<bool, Error> {
    Ok(session.first::<u64>("SELECT @@local_infile").await? == Some(1))
}

/// Runs the LOAD DATA statement, sending `text` as the file's content.
///
/// # Errors
/// The server refuses it (nothing was written), or the connection is gone.
pub(crate) async fn load(session: &mut Session, statement: &str, text: Vec<u8>) -> Result<LoadResult, Error> {
    let loading = session.with_timeout(ROWS_TIMEOUT, "rows of the copy", async |conn| {
        let mut rest = Bytes::from(text);
        let mut packets = Vec::with_capacity(rest.len().div_ceil(PACKET_BYTES));
        while !rest.is_empty() {
            packets.push(Ok(rest.split_to(PACKET_BYTES.min(rest.len()))));
        }
        conn.set_infile_handler(async move { Ok(stream::iter(packets).boxed()) });
        conn.query_drop(statement).await?;
        Ok(LoadResult {
            rows: conn.affected_rows(),
            warnings: conn.get_warnings(),
        })
    });
    loading.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_delimiters_and_backslashes() {
        let mut text = Vec::new();
        push_escaped(&mut text, b"a\tb\nc\\d\0e\r'\"N");
        assert_eq!(text, b"a\\\tb\\\nc\\\\d\\0e\r'\"N");
    }

    #[test]
    fn null_differs_from_literal_n() {
        let column = Column {
            charset: Some("utf8mb4".into()),
            ..Column::new("c", ColumnKind::VarChar { bytes_max: 10 })
        };
        let mut text = Vec::new();
        push(&mut text, &column, None).unwrap();
        push(&mut text, &column, Some(b"\\N")).unwrap();
        push(&mut text, &column, Some(b"")).unwrap();
        assert_eq!(text, b"\\N\\\\N");
    }

    #[test]
    fn year_zero_has_four_digits() {
        let column = Column::new("c", ColumnKind::Year);
        let mut text = Vec::new();
        push(&mut text, &column, Some(&[0])).unwrap();
        assert_eq!(text, b"0000");
    }
}
