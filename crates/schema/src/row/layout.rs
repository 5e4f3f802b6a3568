//! Splits a row image into its columns without copying. Offsets are derived from the column types and are bounds-checked.
//!
//! Only this module knows how values are delimited in a canonical row. The rows event decoder uses it to find where a row
//! ends, and the chunk reader uses it to build rows. Key extraction and the applier use it too. Values are interpreted in
//! `row::value`.

use bytes::{BufMut, Bytes, BytesMut};

use crate::table::schema::{ColumnKind, Storage, TableSchema};

/// The bytes are not a valid row of this table, or the values cannot form one. Nothing was changed, but a stream that contains
/// such a row cannot be trusted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowError {
    #[error("row is truncated in column {column}: expected {expected} bytes, found {found}")]
    Short {
        /// The column's zero-based ordinal, or the number of columns if the null bitmap itself is truncated.
        column: usize,
        expected: usize,
        found: usize,
    },
    /// The row has extra bytes after its last column.
    #[error("row is longer than its columns: expected {expected} bytes, found {found}")]
    Long {
        /// The number of bytes that the columns occupy.
        expected: usize,
        /// The actual length of the row in bytes.
        found: usize,
    },
    #[error("wrong number of values in row: expected {expected}, found {found}")]
    Count {
        /// Columns of the table.
        expected: usize,
        found: usize,
    },
    /// A value has a length that is invalid for its column.
    #[error(
        "value of column {column} has the wrong length: expected at most {expected} bytes (exactly that many for a fixed-length \
         column), found {found}"
    )]
    Length {
        /// Ordinal from 0.
        column: usize,
        /// The exact length in bytes for a fixed-length column, or else the maximum length.
        expected: usize,
        found: usize,
    },
    /// A key column is NULL, or the key refers to a column that does not exist.
    #[error("key column {column} is NULL or missing")]
    NoKeyValue {
        /// Ordinal from 0.
        column: usize,
    },
}

/// The layout of the values in a table's rows. Built once per table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowLayout {
    columns: Vec<Storage>,
    json: Vec<bool>,
    bitmap_bytes: usize,
}

impl RowLayout {
    pub fn new(table: &TableSchema) -> Self {
        let columns: Vec<_> = table.columns.iter().map(|column| column.kind.storage()).collect();
        let json = table
            .columns
            .iter()
            .map(|column| matches!(column.kind, ColumnKind::Json))
            .collect();
        let bitmap_bytes = columns.len().div_ceil(8);
        Self {
            columns,
            json,
            bitmap_bytes,
        }
    }

    pub fn columns(&self) -> usize {
        self.columns.len()
    }

    /// Returns the length of the row at the start of `bytes`, which may contain more data.
    pub fn row_bytes(&self, bytes: &[u8]) -> Result<usize, RowError> {
        let bitmap = self.bitmap(bytes)?;
        let mut at = self.bitmap_bytes;
        for (column, storage) in self.columns.iter().enumerate() {
            if !is_null(bitmap, column) {
                at = value_range(*storage, bytes, at, column)?.1;
            }
        }
        Ok(at)
    }

    /// Clears `values` and adds one entry per column: `None` for NULL, and otherwise the value without its length prefix.
    pub fn split<'a>(&self, row: &'a [u8], values: &mut Vec<Option<&'a [u8]>>) -> Result<(), RowError> {
        values.clear();
        let bitmap = self.bitmap(row)?;
        let mut at = self.bitmap_bytes;
        for (column, storage) in self.columns.iter().enumerate() {
            if is_null(bitmap, column) {
                values.push(None);
            } else {
                let (start, end) = value_range(*storage, row, at, column)?;
                values.push(Some(&row[start..end]));
                at = end;
            }
        }
        if at == row.len() {
            Ok(())
        } else {
            Err(RowError::Long {
                expected: at,
                found: row.len(),
            })
        }
    }

    /// Like `split`, but returns the values in a new vector.
    ///
    /// # Errors
    /// Same as `split`.
    pub fn values<'a>(&self, row: &'a Row) -> Result<Vec<Option<&'a [u8]>>, RowError> {
        let mut values = Vec::with_capacity(self.columns.len());
        self.split(&row.0, &mut values)?;
        Ok(values)
    }

    pub fn is_json(&self, column: usize) -> bool {
        self.json.get(column).copied().unwrap_or(false)
    }

    /// Reads a partial image from the start of `bytes`, and returns its length. The image contains only the columns in
    /// `present`. Clears `values` and adds one entry per column, which is `None` if the column is NULL or absent.
    pub fn split_partial<'a>(
        &self,
        bytes: &'a [u8],
        present: &[u8],
        values: &mut Vec<Option<&'a [u8]>>,
    ) -> Result<usize, RowError> {
        values.clear();
        let columns = (0..self.columns.len()).filter(|at| is_set(present, *at)).count();
        let mut at = columns.div_ceil(8);
        let nulls = bytes.get(..at).ok_or(RowError::Short {
            column: self.columns.len(),
            expected: at,
            found: bytes.len(),
        })?;
        let mut seen = 0;
        for (column, storage) in self.columns.iter().enumerate() {
            if !is_set(present, column) {
                values.push(None);
                continue;
            }
            if is_null(nulls, seen) {
                values.push(None);
            } else {
                let (start, end) = value_range(*storage, bytes, at, column)?;
                values.push(Some(&bytes[start..end]));
                at = end;
            }
            seen += 1;
        }
        Ok(at)
    }

    /// Appends an image with only the columns in `present`, taken from a whole row. The inverse of `split_partial`.
    pub fn push_partial(&self, row: &[u8], present: &[u8], image: &mut Vec<u8>) -> Result<(), RowError> {
        let bitmap = self.bitmap(row)?;
        let nulls = image.len();
        let columns = (0..self.columns.len()).filter(|at| is_set(present, *at)).count();
        image.resize(nulls + columns.div_ceil(8), 0);
        let mut at = self.bitmap_bytes;
        let mut seen = 0;
        for (column, storage) in self.columns.iter().enumerate() {
            let is_in = is_set(present, column);
            if !is_null(bitmap, column) {
                let end = value_range(*storage, row, at, column)?.1;
                if is_in {
                    image.extend_from_slice(&row[at..end]);
                }
                at = end;
            } else if is_in {
                image[nulls + seen / 8] |= 1 << (seen % 8);
            }
            seen += usize::from(is_in);
        }
        Ok(())
    }

    /// Builds a row from these values. The inverse of `split`.
    pub fn build(&self, values: &[Option<&[u8]>]) -> Result<Row, RowError> {
        if values.len() != self.columns.len() {
            return Err(RowError::Count {
                expected: self.columns.len(),
                found: values.len(),
            });
        }
        let size: usize = values.iter().flatten().map(|value| value.len() + 4).sum();
        let mut row = BytesMut::with_capacity(self.bitmap_bytes + size);
        row.put_bytes(0, self.bitmap_bytes);
        for (column, (storage, value)) in self.columns.iter().zip(values).enumerate() {
            match value {
                None => row[column / 8] |= 1 << (column % 8),
                Some(value) => put_value(&mut row, *storage, value, column)?,
            }
        }
        Ok(Row(row.freeze()))
    }

    fn bitmap<'a>(&self, bytes: &'a [u8]) -> Result<&'a [u8], RowError> {
        let short = RowError::Short {
            column: self.columns.len(),
            expected: self.bitmap_bytes,
            found: bytes.len(),
        };
        bytes.get(..self.bitmap_bytes).ok_or(short)
    }
}

fn is_null(bitmap: &[u8], column: usize) -> bool {
    bitmap[column / 8] & (1 << (column % 8)) != 0
}

/// Returns the start and end of the value at `at`, which points to its length prefix if it has one.
fn value_range(storage: Storage, bytes: &[u8], at: usize, column: usize) -> Result<(usize, usize), RowError> {
    let (start, length) = match storage {
        Storage::Fixed(length) => (at, usize::from(length)),
        Storage::Prefixed(prefix) => {
            let start = at + usize::from(prefix);
            let short = RowError::Short {
                column,
                expected: usize::from(prefix),
                found: bytes.len() - at,
            };
            let prefix = bytes.get(at..start).ok_or(short)?;
            (
                start,
                prefix.iter().rev().fold(0, |length, byte| length << 8 | usize::from(*byte)),
            )
        }
    };
    if length > bytes.len() - start.min(bytes.len()) {
        return Err(RowError::Short {
            column,
            expected: length,
            found: bytes.len().saturating_sub(start),
        });
    }
    Ok((start, start + length))
}

fn put_value(row: &mut BytesMut, storage: Storage, value: &[u8], column: usize) -> Result<(), RowError> {
    let wrong = |expected| RowError::Length {
        column,
        expected,
        found: value.len(),
    };
    match storage {
        Storage::Fixed(length) if value.len() != usize::from(length) => {
            return Err(wrong(usize::from(length)));
        }
        Storage::Fixed(_) => {}
        Storage::Prefixed(prefix) => {
            let longest = (1u64 << (8 * u32::from(prefix))) - 1;
            if value.len() as u64 > longest {
                return Err(wrong(usize::try_from(longest).unwrap_or(usize::MAX)));
            }
            row.put_uint_le(value.len() as u64, usize::from(prefix));
        }
    }
    row.put_slice(value);
    Ok(())
}

/// One row image: null bitmap of all columns, then the binlog encoding of each value that is not NULL, in ordinal order.
///
/// The bytes are the same as in a FULL image of a rows event, without the columns-present bitmap. As in the binlog, CHAR has
/// no trailing spaces and BINARY has no trailing zero bytes. `row::layout` decodes the image.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Row(pub Bytes);

impl Row {
    /// Returns the row's size in memory, in bytes, including an allowance for the collections that hold it.
    pub fn memory_bytes(&self) -> u64 {
        self.0.len() as u64 + 48
    }

    /// Copies the row into its own allocation. A row from the stream is a slice that keeps its whole event in memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }
}

/// Returns a bit of a column bitmap; false past the end of the bitmap.
pub fn is_set(bits: &[u8], column: usize) -> bool {
    bits.get(column / 8).is_some_and(|byte| byte & (1 << (column % 8)) != 0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fixtures::{column_kind, table_of};

    fn any_value(storage: Storage) -> BoxedStrategy<Option<Vec<u8>>> {
        let length = match storage {
            Storage::Fixed(length) => usize::from(length)..=usize::from(length),
            Storage::Prefixed(_) => 0..=200,
        };
        prop::option::of(prop::collection::vec(any::<u8>(), length)).boxed()
    }

    fn any_row() -> impl Strategy<Value = (TableSchema, Vec<Option<Vec<u8>>>)> {
        prop::collection::vec(any::<u64>().prop_map(column_kind), 1..20).prop_flat_map(|kinds| {
            let values: Vec<_> = kinds.iter().map(|kind| any_value(kind.storage())).collect();
            (Just(table_of(kinds, 0)), values)
        })
    }

    fn borrowed(values: &[Option<Vec<u8>>]) -> Vec<Option<&[u8]>> {
        values.iter().map(Option::as_deref).collect()
    }

    proptest! {
        #[test]
        fn build_and_split_round_trip((table, values) in any_row(), tail in prop::collection::vec(any::<u8>(), 0..9)) {
            let layout = RowLayout::new(&table);
            let row = layout.build(&borrowed(&values)).unwrap();
            let mut found = Vec::new();
            layout.split(&row.0, &mut found).unwrap();
            prop_assert_eq!(&found, &borrowed(&values));
            let longer = [&row.0[..], &tail].concat();
            prop_assert_eq!(layout.row_bytes(&longer), Ok(row.0.len()));
            prop_assert_eq!(layout.split(&longer, &mut Vec::new()).is_ok(), tail.is_empty());
        }

        #[test]
        fn corrupt_bytes_never_panic((table, values) in any_row(), at in any::<prop::sample::Index>(), byte in any::<u8>(), cut in any::<prop::sample::Index>()) {
            let layout = RowLayout::new(&table);
            let mut row = layout.build(&borrowed(&values)).unwrap().0.to_vec();
            let at = at.index(row.len());
            row[at] = byte;
            let _ = layout.split(&row, &mut Vec::new());
            row.truncate(cut.index(row.len()));
            if layout.split(&row, &mut Vec::new()).is_ok() {
                prop_assert_eq!(layout.row_bytes(&row), Ok(row.len()));
            }
        }
    }

    #[test]
    fn oversized_value_is_rejected() {
        let layout = RowLayout::new(&table_of(vec![ColumnKind::INT, ColumnKind::VarChar { bytes_max: 10 }], 1));
        assert_eq!(
            layout.build(&[Some(&[1, 2, 3]), None]),
            Err(RowError::Length {
                column: 0,
                expected: 4,
                found: 3
            })
        );
        assert_eq!(
            layout.build(&[None, Some(&[0; 256])]),
            Err(RowError::Length {
                column: 1,
                expected: 255,
                found: 256
            })
        );
        assert_eq!(layout.build(&[None]), Err(RowError::Count { expected: 2, found: 1 }));
    }

    #[test]
    fn partial_image_round_trips() {
        let layout = RowLayout::new(&table_of(vec![ColumnKind::VarBinary { bytes_max: 300 }; 10], 1));
        let mut values: Vec<Option<&[u8]>> = vec![Some(b"value"); 10];
        values[3] = None;
        let row = layout.build(&values).unwrap();
        let present = [0b0000_1011, 0b10];
        let mut image = b"front".to_vec();
        layout.push_partial(&row.0, &present, &mut image).unwrap();
        image.extend_from_slice(b"behind");
        let mut known = Vec::new();
        let some = &image[5..];
        let length = layout.split_partial(some, &present, &mut known).unwrap();
        assert_eq!(&some[length..], b"behind");
        values
            .iter_mut()
            .enumerate()
            .filter(|(at, _)| !is_set(&present, *at))
            .for_each(|(_, value)| *value = None);
        assert_eq!(known, values);
    }
}
