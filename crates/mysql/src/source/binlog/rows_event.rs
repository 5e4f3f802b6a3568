//! Decodes rows events into changes, without a copy per row.
//!
//! Fed by the assembler with events of tables in scope. The event's bytes are copied once; each row is a slice of them.
//! Images that lack columns are read by `partial_image`.

use bytes::Bytes;
use peer_schema::row::cascade::is_cascading;
use peer_schema::row::image::bitmap;
use peer_schema::row::{Change, Row, RowError};

use crate::source::binlog::byte_cursor::ByteCursor;
use crate::source::binlog::event::kind;
use crate::source::binlog::partial_image;
use crate::source::binlog::rows_head::{RowsError, RowsHead};
use crate::source::binlog::scope::ScopeTable;

/// Table id of the event that only ends a statement.
pub(crate) const TABLE_ID_NONE: u64 = 0x00ff_ffff;

/// Whether a rows event is the last of its statement. `STMT_END_F` is the lowest bit of the flags, which follow the table ID.
pub(crate) fn ends_statement(body: &[u8]) -> bool {
    body.get(6).is_some_and(|flags| flags & 1 != 0)
}

/// The session had foreign key checks disabled, so the engine did not cascade.
const NO_FOREIGN_KEY_CHECKS: u16 = 0x02;
/// The server enforces foreign keys above the storage engine, and logs cascaded changes (9.6).
const SQL_FOREIGN_KEYS: u16 = 0x10;

/// Whether the storage engine performed the cascades of this rows event, so that they are not in the binary log.
pub(crate) fn omits_cascades(body: &[u8]) -> bool {
    let mut cursor = ByteCursor::new(body);
    let flags = cursor.skip(6).and_then(|()| cursor.uint(2));
    flags.is_some_and(|flags| flags & usize::from(NO_FOREIGN_KEY_CHECKS | SQL_FOREIGN_KEYS) == 0)
}

pub(crate) fn changes(event_kind: u8, body: &[u8], table: &ScopeTable) -> Result<Vec<Change>, RowsError> {
    let head = RowsHead::read(event_kind, body, table)?;
    let changes = if head.is_full(table) {
        decode_full_rows(event_kind, Bytes::copy_from_slice(head.rows), table)?
    } else {
        partial_image::changes(event_kind, &head, table)?
    };
    if table.hidden_columns > 0 && changes.iter().any(|change| matches!(change, Change::Partial { .. })) {
        return Err(RowsError::Incomplete(
            "an incomplete row of a table with hidden columns".into(),
        ));
    }
    match &table.referenced {
        Some(columns) if omits_cascades(body) => {
            let marked = |change: Change| {
                let is_cascading = is_cascading(&change, columns, &table.layout)?;
                let change = without_hidden_columns(change, table)?;
                Ok(if is_cascading {
                    Change::Cascade(Box::new(change))
                } else {
                    change
                })
            };
            changes.into_iter().map(marked).collect()
        }
        Some(_) | None if table.hidden_columns > 0 => changes
            .into_iter()
            .map(|change| without_hidden_columns(change, table))
            .collect(),
        Some(_) | None => Ok(changes),
    }
}

fn without_hidden_columns(mut change: Change, table: &ScopeTable) -> Result<Change, RowsError> {
    let rows = match &mut change {
        _ if table.hidden_columns == 0 => Vec::new(),
        Change::Insert { after: row, .. } | Change::Delete { before: row, .. } => vec![row],
        Change::Update { before, after, .. } => vec![before, after],
        Change::Cascade(_) | Change::Partial { .. } => Vec::new(),
    };
    for row in rows {
        let columns = table.layout.columns();
        let mut image = Vec::new();
        table
            .layout
            .push_partial(&row.0, &bitmap(columns, |at| at < columns - table.hidden_columns), &mut image)?;
        *row = Row(image.into());
    }
    Ok(change)
}

/// Decodes an event whose rows include all columns.
fn decode_full_rows(event_kind: u8, bytes: Bytes, table: &ScopeTable) -> Result<Vec<Change>, RowsError> {
    let mut rows = Rows { bytes, at: 0, table };
    let mut changes = Vec::new();
    while !rows.is_exhausted() {
        let id = table.id;
        let row = rows.next()?;
        changes.push(match event_kind {
            kind::WRITE_ROWS | kind::WRITE_ROWS_V1 => Change::Insert { table: id, after: row },
            kind::DELETE_ROWS | kind::DELETE_ROWS_V1 => Change::Delete { table: id, before: row },
            _ => Change::Update {
                table: id,
                before: row,
                after: rows.next()?,
            },
        });
    }
    Ok(changes)
}

struct Rows<'a> {
    bytes: Bytes,
    at: usize,
    table: &'a ScopeTable,
}

impl Rows<'_> {
    fn is_exhausted(&self) -> bool {
        self.at >= self.bytes.len()
    }

    fn next(&mut self) -> Result<Row, RowError> {
        let length = self.table.layout.row_bytes(&self.bytes[self.at..])?;
        let row = self.bytes.slice(self.at..self.at + length);
        self.at += length;
        // Clear the unused bits of the null bitmap, which MySQL 5.7 and MariaDB set. Equal rows must have identical bytes.
        let columns = self.table.layout.columns();
        let last = (columns - 1) / 8;
        let used = u8::MAX >> (7 - (columns - 1) % 8);
        if row[last] & !used == 0 {
            return Ok(Row(row));
        }
        let mut row = row.to_vec();
        row[last] &= used;
        Ok(Row(row.into()))
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_of;
    use peer_schema::table::{ColumnKind, SchemaId, SourceTable};
    use proptest::prelude::*;

    use super::*;

    fn table() -> ScopeTable {
        let table = SourceTable::from(table_of(
            vec![ColumnKind::TINYINT_UNSIGNED, ColumnKind::VarChar { bytes_max: 9 }],
            1,
        ));
        ScopeTable::new(SchemaId(5), table, Default::default())
    }

    const HEAD: [u8; 11] = [7, 0, 0, 0, 0, 0, 1, 0, 2, 0, 2];

    #[test]
    fn event_flags_mark_cascading_changes() {
        let mut parent = table();
        parent.referenced = Some([0].into());
        let cascades = |flags: u8, event_kind: u8, rows: &[u8]| {
            let update = [3].repeat(usize::from(event_kind == kind::UPDATE_ROWS) + 1);
            let body = [&[7, 0, 0, 0, 0, 0, flags, 0, 2, 0, 2], &update[..], rows].concat();
            let found = changes(event_kind, &body, &parent).unwrap();
            found
                .iter()
                .map(|change| matches!(change, Change::Cascade(_)))
                .collect::<Vec<_>>()
        };
        let renumbered = [0, 1, 1, b'a', 0, 2, 1, b'a'];
        let renamed = [0, 1, 1, b'a', 0, 1, 1, b'b'];
        let both = [renumbered, renamed].concat();
        assert_eq!(cascades(1, kind::UPDATE_ROWS, &both), [true, false]);
        assert_eq!(cascades(1, kind::DELETE_ROWS, &renumbered), [true, true]);
        assert_eq!(cascades(1, kind::WRITE_ROWS, &renumbered), [false, false]);
        assert_eq!(
            cascades(3, kind::DELETE_ROWS, &renumbered),
            [false, false],
            "foreign_key_checks = 0"
        );
        assert_eq!(
            cascades(0x11, kind::DELETE_ROWS, &renumbered),
            [false, false],
            "the server logs it"
        );
    }

    #[test]
    fn each_row_is_a_slice_of_the_event() {
        let insert = [&HEAD[..], &[3], &[0, 1, 1, b'a'], &[2, 9]].concat();
        let row = |bytes: &[u8]| Row(Bytes::copy_from_slice(bytes));
        let id = SchemaId(5);
        let expected = vec![
            Change::Insert {
                table: id,
                after: row(&[0, 1, 1, b'a']),
            },
            Change::Insert {
                table: id,
                after: row(&[2, 9]),
            },
        ];
        assert_eq!(changes(kind::WRITE_ROWS, &insert, &table()), Ok(expected));
        let update = [&HEAD[..], &[3, 3], &[0, 1, 1, b'a'], &[2, 9]].concat();
        let expected = vec![Change::Update {
            table: id,
            before: row(&[0, 1, 1, b'a']),
            after: row(&[2, 9]),
        }];
        assert_eq!(changes(kind::UPDATE_ROWS, &update, &table()), Ok(expected));
        assert_eq!(changes(kind::DELETE_ROWS, &insert, &table()).unwrap().len(), 2);
    }

    #[test]
    fn update_without_after_image_is_error() {
        let cut = [&HEAD[..], &[3, 3], &[2, 9]].concat();
        assert!(changes(kind::UPDATE_ROWS, &cut, &table()).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(tail in prop::collection::vec(0u8..12, 0..60), event_kind in 23u8..40) {
            let _ = changes(event_kind, &tail, &table());
            let _ = changes(event_kind, &[&HEAD[..], &[3, 3], &tail].concat(), &table());
            let _ = changes(event_kind, &[&HEAD[..], &[1, 2], &tail].concat(), &table());
        }
    }
}
