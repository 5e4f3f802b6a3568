//! Handles row images that lack columns (`binlog_row_image` MINIMAL, NOBLOB) or contain partial JSON updates (PARTIAL_JSON).
//!
//! Called by `rows_event`. An INSERT is completed from the column defaults. That is sufficient, because MySQL always logs values
//! that come from expressions. An UPDATE is completed from its before image if that image is full. Other changes are passed on as
//! `Change::Partial`, which needs the row's key. If a change cannot be determined without the missing columns, the error names
//! those columns.

use peer_schema::row::image::{JSON_CHANGES, PartialRow, bitmap};
use peer_schema::row::{Change, RowError, is_set};

use crate::source::binlog::byte_cursor::ByteCursor;
use crate::source::binlog::event::{CorruptEvent, kind};
use crate::source::binlog::rows_head::{RowsError, RowsHead};
use crate::source::binlog::scope::{OmittedValue, ScopeTable};

/// Option bit before an image: JSON values may be partial updates.
const PARTIAL_JSON_UPDATES: usize = 1;

pub(crate) fn changes(event_kind: u8, head: &RowsHead<'_>, table: &ScopeTable) -> Result<Vec<Change>, RowsError> {
    let mut images = Images { rest: head.rows, table };
    let mut changes = Vec::new();
    while !images.rest.is_empty() {
        let left = images.rest.len();
        let first = images.next(head.present)?;
        // An image without columns has zero length, so the loop would never end.
        if images.rest.len() == left {
            return Err(CorruptEvent("rows event").into());
        }
        changes.push(match event_kind {
            kind::WRITE_ROWS | kind::WRITE_ROWS_V1 => images.inserted(first)?,
            kind::DELETE_ROWS | kind::DELETE_ROWS_V1 => images.deleted(first)?,
            _ if head.is_partial_json => {
                let after = images.next_with_json(head.present_after)?;
                images.updated(first, after)?
            }
            _ => {
                let after = images.next(head.present_after)?;
                images.updated(first, after)?
            }
        });
    }
    Ok(changes)
}

/// Reads the row images of an event and converts them to changes.
struct Images<'a> {
    rest: &'a [u8],
    table: &'a ScopeTable,
}

impl Images<'_> {
    fn next(&mut self, present: &[u8]) -> Result<PartialRow, RowError> {
        let layout = &self.table.layout;
        let mut values = Vec::new();
        let length = layout.split_partial(self.rest, present, &mut values)?;
        self.rest = &self.rest[length..];
        // A value that the target stores can be computed later only if the image has all other columns.
        let is_whole = (0..layout.columns()).all(|at| is_set(present, at) || self.table.optional.contains(&at));
        Ok(PartialRow {
            row: layout.build(&values)?,
            present: bitmap(layout.columns(), |at| {
                is_set(present, at) || self.table.optional.contains(&at) && (is_whole || !self.is_plain(at))
            }),
        })
    }

    /// Reads a row image that is preceded by a value options field. An empty list of JSON changes means that the document is
    /// unchanged, so the column counts as absent.
    fn next_with_json(&mut self, present: &[u8]) -> Result<PartialRow, RowsError> {
        const WRONG: CorruptEvent = CorruptEvent("options of a partial update");
        let layout = &self.table.layout;
        let mut cursor = ByteCursor::new(self.rest);
        let options = cursor.packed().ok_or(WRONG)?;
        let documents: Vec<usize> = (0..layout.columns()).filter(|at| layout.is_json(*at)).collect();
        let bits = if options & PARTIAL_JSON_UPDATES == 0 {
            &[]
        } else {
            cursor.take(documents.len().div_ceil(8)).ok_or(WRONG)?
        };
        let is_changes = |at: usize| {
            documents
                .iter()
                .position(|json| *json == at)
                .is_some_and(|nth| is_set(bits, nth))
        };
        self.rest = cursor.rest();
        let mut values = Vec::new();
        let length = layout.split_partial(self.rest, present, &mut values)?;
        self.rest = &self.rest[length..];
        let exists = |at: usize| is_set(present, at) && !(is_changes(at) && values[at].is_some_and(<[u8]>::is_empty));
        let present = bitmap(layout.columns(), exists);
        let mark = |(at, value): (usize, &Option<&[u8]>)| {
            let value = value.filter(|_| is_set(&present, at))?;
            let marker: &[u8] = if is_changes(at) { &[JSON_CHANGES] } else { &[] };
            Some([marker, value].concat())
        };
        let values: Vec<Option<Vec<u8>>> = values.iter().enumerate().map(mark).collect();
        let values: Vec<Option<&[u8]>> = values.iter().map(Option::as_deref).collect();
        Ok(PartialRow {
            row: layout.build(&values)?,
            present,
        })
    }

    fn is_full(&self, image: &PartialRow) -> bool {
        (0..self.table.layout.columns()).all(|at| image.has(at))
    }

    fn inserted(&self, image: PartialRow) -> Result<Change, RowsError> {
        let mut values = self.table.layout.values(&image.row)?;
        for (at, left_out) in self.table.left_out.iter().enumerate().filter(|(at, _)| !image.has(*at)) {
            values[at] = match left_out {
                OmittedValue::Null => None,
                OmittedValue::Value(bytes) => Some(bytes),
                OmittedValue::Unknown => return Err(self.missing_column(at, "an INSERT")),
            };
            // The server computes this value, so it cannot be filled in from a default. It is needed if the table has a filter,
            // or if the target stores it in an ordinary column.
            if self.table.schema.columns[at].is_generated && self.has_filter() || self.is_plain(at) {
                return Err(self.missing_column(at, "an INSERT"));
            }
        }
        Ok(Change::Insert {
            table: self.table.id,
            after: self.table.layout.build(&values)?,
        })
    }

    fn deleted(&self, image: PartialRow) -> Result<Change, RowsError> {
        if self.is_full(&image) {
            return Ok(Change::Delete {
                table: self.table.id,
                before: image.row,
            });
        }
        self.check_key(&image, "a DELETE")?;
        Ok(Change::Partial {
            table: self.table.id,
            before: image,
            after: None,
        })
    }

    fn updated(&self, before: PartialRow, after: PartialRow) -> Result<Change, RowsError> {
        // Some generated values must be in the after image. They cannot be taken from the before image, because the update may
        // have changed them.
        let is_needed = |at: usize| {
            self.is_plain(at) || self.table.schema.columns[at].is_generated && self.table.left_out[at] == OmittedValue::Unknown
        };
        if let Some(at) = (0..self.table.layout.columns()).find(|at| !after.has(*at) && is_needed(*at)) {
            return Err(self.missing_column(at, "an UPDATE"));
        }
        if self.is_full(&before) && !after.has_json_changes(&self.table.layout)? {
            return Ok(Change::Update {
                table: self.table.id,
                after: after.overlay(&before.row, &self.table.layout)?,
                before: before.row,
            });
        }
        self.check_key(&before, "an UPDATE")?;
        Ok(Change::Partial {
            table: self.table.id,
            before,
            after: Some(after),
        })
    }

    /// Checks that the before image identifies the row.
    fn check_key(&self, image: &PartialRow, operation: &str) -> Result<(), RowsError> {
        let missing = match &self.table.schema.key {
            Some(key) => key.columns.iter().copied().find(|at| !image.has(*at)),
            None => (0..self.table.layout.columns()).find(|at| !image.has(*at)),
        };
        missing.map_or(Ok(()), |at| Err(self.missing_column(at, operation)))
    }

    /// Whether the column is generated on the source but an ordinary column on the target.
    fn is_plain(&self, at: usize) -> bool {
        self.table.schema.is_plain(&self.table.schema.columns[at].name)
    }

    fn has_filter(&self) -> bool {
        self.table.schema.map.as_ref().is_some_and(|map| map.filter.is_some())
    }

    fn missing_column(&self, at: usize, operation: &str) -> RowsError {
        let column = &self.table.schema.columns[at];
        let kind = if column.is_generated {
            "the generated column"
        } else {
            "column"
        };
        RowsError::Incomplete(format!("the row image of {operation} without {kind} `{}`", column.name))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use peer_schema::fixtures::table_of;
    use peer_schema::row::Row;
    use peer_schema::table::{ColumnKind, SchemaId, SourceTable, TableMap};

    use super::*;
    use crate::source::binlog::rows_event;

    /// `c0 TINYINT KEY, c1 TINYINT, c2 JSON, c3 JSON`, all but the first with a default.
    fn table(key: usize) -> ScopeTable {
        let int = || ColumnKind::TINYINT_UNSIGNED;
        let mut table = SourceTable::from(table_of(vec![int(), int(), ColumnKind::Json, ColumnKind::Json], key));
        table.columns[0].is_nullable = false;
        table.defaults = Some(BTreeMap::from([(1, "07".into())]));
        ScopeTable::new(SchemaId(5), table, Default::default())
    }

    const HEAD: [u8; 11] = [7, 0, 0, 0, 0, 0, 1, 0, 2, 0, 4];

    fn read(event_kind: u8, body: &[&[u8]], key: usize) -> Result<Vec<Change>, RowsError> {
        rows_event::changes(event_kind, &[&HEAD[..], &body.concat()].concat(), &table(key))
    }

    fn row(values: [Option<&[u8]>; 4]) -> Row {
        table(1).layout.build(&values).unwrap()
    }

    fn image(present: u8, values: [Option<&[u8]>; 4]) -> PartialRow {
        PartialRow {
            row: row(values),
            present: vec![present].into(),
        }
    }

    #[test]
    fn insert_fills_omitted_columns_with_defaults() {
        let found = read(kind::WRITE_ROWS, &[&[0b0001], &[0, 9]], 1).unwrap();
        let after = row([Some(&[9]), Some(&[7]), None, None]);
        assert_eq!(
            found,
            [Change::Insert {
                table: SchemaId(5),
                after
            }]
        );
        let error = read(kind::WRITE_ROWS, &[&[0b0010], &[0, 9]], 1).unwrap_err();
        assert!(error.to_string().contains("an INSERT without column `c0`"), "{error}");
    }

    #[test]
    fn plain_column_must_be_in_image() {
        let mut plain = table(1);
        plain.schema.map = Some(Box::new(TableMap {
            plain_columns: vec!["c1".into()],
            ..TableMap::plain(plain.schema.name.clone())
        }));
        let read = |event_kind: u8, body: &[&[u8]]| {
            rows_event::changes(event_kind, &[&HEAD[..], &body.concat()].concat(), &plain).map_err(|error| error.to_string())
        };
        let refused = |operation: &str| Err(format!("the row image of {operation} without column `c1`"));
        assert_eq!(read(kind::WRITE_ROWS, &[&[0b0001], &[0, 9]]), refused("an INSERT"));
        assert_eq!(
            read(kind::UPDATE_ROWS, &[&[0b0001, 0b0100], &[0, 9], &[1]]),
            refused("an UPDATE")
        );
        assert!(read(kind::UPDATE_ROWS, &[&[0b0001, 0b0010], &[0, 9], &[0, 3]]).is_ok());
    }

    #[test]
    fn decodes_minimal_update_and_delete() {
        let found = read(kind::UPDATE_ROWS, &[&[0b0001, 0b0110], &[0, 9], &[0b10, 3]], 1).unwrap();
        let before = || image(0b0001, [Some(&[9]), None, None, None]);
        let after = Some(image(0b0110, [None, Some(&[3]), None, None]));
        let change = |after| Change::Partial {
            table: SchemaId(5),
            before: before(),
            after,
        };
        assert_eq!(found, [change(after)]);
        assert_eq!(read(kind::DELETE_ROWS, &[&[0b0001], &[0, 9]], 1).unwrap(), [change(None)]);
    }

    #[test]
    fn full_before_image_completes_after_image() {
        let found = read(kind::UPDATE_ROWS, &[&[0b1111, 0b0010], &[0b1100, 9, 1], &[0, 3]], 0).unwrap();
        let expected = Change::Update {
            table: SchemaId(5),
            before: row([Some(&[9]), Some(&[1]), None, None]),
            after: row([Some(&[9]), Some(&[3]), None, None]),
        };
        assert_eq!(found, [expected]);
    }

    #[test]
    fn missing_key_column_is_reported() {
        let error = read(kind::DELETE_ROWS, &[&[0b0010], &[0, 9]], 1).unwrap_err();
        assert_eq!(error.to_string(), "the row image of a DELETE without column `c0`");
        assert!(
            read(kind::DELETE_ROWS, &[&[0b0001], &[0, 9]], 0).is_err(),
            "a table without a key needs all"
        );
    }

    #[test]
    fn json_diffs_are_marked_unless_empty() {
        let list: &[u8] = &[2, 3, b'$', b'.', b'a'];
        let after = [&[1, 0b11, 0][..], &[5, 0, 0, 0], list, &[0, 0, 0, 0]].concat();
        let found = read(kind::PARTIAL_UPDATE_ROWS, &[&[0b0001, 0b1100], &[0, 9], &after], 1).unwrap();
        let expected = Change::Partial {
            table: SchemaId(5),
            before: image(0b0001, [Some(&[9]), None, None, None]),
            after: Some(image(0b0100, [None, None, Some(&[&[JSON_CHANGES], list].concat()), None])),
        };
        assert_eq!(found, [expected]);
    }
}
