//! Rows of a table without a key: a multiset.
//!
//! Used by `core::copy::table_copy`. The whole bag is held in memory; the caller tracks its size and gives up above the
//! budget. Rows are compared byte by byte, except that JSON is normalized first: a document from the stream may contain
//! unused space, while a copied document does not.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::core::json::tree;
use crate::core::row::change::{Change, Row};
use crate::core::row::layout::RowLayout;
use crate::core::stream::item::Chunk;
use crate::core::table::schema::{Column, ColumnKind, SchemaId, TableSchema};

/// Size in bytes of one piece of a keyless table: far below the frame limit of 16 MiB, but large enough to be worth a commit.
const KEYLESS_PIECE_BYTES: u64 = 4 << 20;

/// Maximum bytes of rows in a keyless table, which is copied as a whole, in memory (docs/algorithms/copy.md).
pub(crate) const KEYLESS_READ_MAX: u64 = 64 << 20;

/// A multiset of rows that preserves insertion order where possible.
#[derive(Debug)]
pub(crate) struct RowBag {
    layout: RowLayout,
    /// Columns that hold JSON.
    json: Vec<usize>,
    rows: Vec<Option<Row>>,
    at: BTreeMap<Bytes, Vec<usize>>,
}

impl RowBag {
    pub(crate) fn new(table: &TableSchema, rows: Vec<Row>) -> Self {
        let is_json = |(at, column): (usize, &Column)| (column.kind == ColumnKind::Json).then_some(at);
        let mut bag = Self {
            layout: RowLayout::new(table),
            json: table.columns.iter().enumerate().filter_map(is_json).collect(),
            rows: Vec::with_capacity(rows.len()),
            at: BTreeMap::new(),
        };
        rows.into_iter().for_each(|row| bag.insert(row));
        bag
    }

    fn insert(&mut self, row: Row) {
        self.at.entry(self.identity(&row)).or_default().push(self.rows.len());
        self.rows.push(Some(row));
    }

    /// Returns the key that is used to compare rows. If a row cannot be decoded, its raw bytes are the key, so the lookup fails
    /// and the table is read again.
    fn identity(&self, row: &Row) -> Bytes {
        if self.json.is_empty() {
            return row.0.clone();
        }
        self.normalized(row).unwrap_or_else(|| row.0.clone())
    }

    fn normalized(&self, row: &Row) -> Option<Bytes> {
        let mut values = self.layout.values(row).ok()?;
        let document = |at: &usize| values[*at].map(tree::normal_form).transpose().ok();
        let documents = self.json.iter().map(document).collect::<Option<Vec<_>>>()?;
        for (at, document) in self.json.iter().zip(&documents) {
            values[*at] = document.as_deref();
        }
        self.layout.build(&values).ok().map(|row| row.0)
    }

    fn remove(&mut self, row: &Row) -> bool {
        let identity = self.identity(row);
        let Some(at) = self.at.get_mut(&identity).and_then(Vec::pop) else {
            return false;
        };
        self.rows[at] = None;
        true
    }

    /// Applies one change. Returns false if the row to remove is missing, after which the bag must not be used.
    #[must_use]
    pub(crate) fn apply(&mut self, change: Change) -> bool {
        match change {
            Change::Insert { after, .. } => {
                self.insert(after);
                true
            }
            Change::Delete { before, .. } => self.remove(&before),
            Change::Update { before, after, .. } => {
                let exists = self.remove(&before);
                self.insert(after);
                exists
            }
            // For a keyless table, a partial image can only be a partial JSON update, and the resulting document is unknown.
            Change::Partial { .. } => false,
            Change::Cascade(change) => self.apply(*change),
        }
    }

    pub(crate) fn into_rows(self) -> impl Iterator<Item = Row> {
        self.rows.into_iter().flatten()
    }
}

/// Splits a keyless table into chunks without key bounds. Only the last chunk completes the copy, so a crash between chunks
/// restarts it.
pub(crate) fn split_chunks(table: SchemaId, rows: impl Iterator<Item = Row>) -> Vec<Chunk> {
    let piece = |rows, is_last| Chunk {
        table,
        low: None,
        high: None,
        rows,
        is_last,
    };
    let mut done = Vec::new();
    let mut rest = Vec::new();
    let mut bytes = 0;
    for row in rows {
        if bytes >= KEYLESS_PIECE_BYTES {
            done.push(piece(std::mem::take(&mut rest), false));
            bytes = 0;
        }
        bytes += row.memory_bytes();
        rest.push(row);
    }
    done.push(piece(rest, true));
    done
}
