//! The stream's changes to each key of an open chunk, to be applied to the rows that are read for the chunk
//! (docs/algorithms/copy.md steps 7, 8, 10).
//!
//! Part of `copy::table_copy`. Holds one change per key, and tracks its size in bytes. A change whose effect cannot be
//! derived from its images invalidates the fold. The chunk is then read again, and the new read includes that effect.

use std::collections::BTreeMap;

use peer_schema::row::image::PartialRow;
use peer_schema::row::{Key, Row, RowError, RowLayout};
use peer_schema::sql::name::TableName;

/// A change that cannot be routed. No part of its transaction may be emitted, and an operator must act.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// A row does not match its table's layout.
    #[error(transparent)]
    Row(#[from] RowError),
    /// An update moved a row from a range that is not yet copied into a copied range, and its image lacks columns.
    #[error("{table}: a row's key was updated while the table was being copied, and the row image does not contain all columns")]
    Moved { table: TableName },
    /// The source's engine cascaded from a parent row that is not yet copied to a child table that the job does not copy.
    #[error(
        "{table}: a parent row was deleted or its key was updated while the table was being copied, and the cascaded changes to \
         its child rows are not logged"
    )]
    Cascade { table: TableName },
}

/// The stream's last change to a key.
#[derive(Debug)]
enum KeyChange {
    /// The latest row image. It overrides the row that was read, because the read view never shows a newer version.
    Row(Row),
    Gone,
    /// New values for some columns, to be applied on top of the row that is read for the chunk.
    Patch(PartialRow),
}

impl KeyChange {
    fn memory_bytes(&self) -> u64 {
        match self {
            Self::Row(row) => row.memory_bytes(),
            Self::Gone => 0,
            Self::Patch(image) => image.row.memory_bytes() + image.present.len() as u64,
        }
    }
}

/// The last change of each key that the stream touched.
#[derive(Debug, Default)]
pub(crate) struct KeyFold {
    changes: BTreeMap<Key, KeyChange>,
    bytes: u64,
    is_invalid: bool,
}

impl KeyFold {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether a change with an unknown effect has arrived, so that the fold cannot be applied.
    pub(crate) fn is_invalid(&self) -> bool {
        self.is_invalid
    }

    fn invalidate(&mut self) {
        self.is_invalid = true;
        self.changes.clear();
        self.bytes = 0;
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.changes.keys()
    }

    /// Records the current row for this key, or its deletion.
    pub(crate) fn set(&mut self, key: Key, row: Option<&Row>) {
        self.put(key, row.map_or(KeyChange::Gone, |row| KeyChange::Row(row.detached())));
    }

    /// Records new values for some columns of the row with this key.
    ///
    /// # Errors
    /// A row does not match the layout.
    pub(crate) fn patch(&mut self, key: Key, image: &PartialRow, layout: &RowLayout) -> Result<(), RowError> {
        let change = match self.changes.get(&key) {
            _ if image.has_json_changes(layout)? => {
                self.invalidate();
                return Ok(());
            }
            None => KeyChange::Patch(image.detached()),
            Some(KeyChange::Patch(below)) => KeyChange::Patch(image.combine(below, layout)?),
            Some(KeyChange::Row(row)) => KeyChange::Row(image.overlay(row, layout)?),
            // A deleted row cannot be updated before it is inserted again.
            Some(KeyChange::Gone) => {
                self.invalidate();
                return Ok(());
            }
        };
        self.put(key, change);
        Ok(())
    }

    fn put(&mut self, key: Key, change: KeyChange) {
        if self.is_invalid {
            return;
        }
        self.bytes += key.memory_bytes() + change.memory_bytes();
        if let Some(old) = self.changes.insert(key, change) {
            self.bytes -= old.memory_bytes();
        }
    }

    /// Applies the changes to the rows, whose keys `key_of` extracts. Replaced rows keep their position, and new rows are
    /// appended.
    ///
    /// # Errors
    /// A row does not match the layout.
    pub(crate) fn replay(
        mut self,
        rows: Vec<Row>,
        layout: &RowLayout,
        key_of: impl Fn(&Row) -> Result<Key, RowError>,
    ) -> Result<Vec<Row>, RowError> {
        if self.changes.is_empty() {
            return Ok(rows);
        }
        let mut kept = Vec::with_capacity(rows.len());
        for row in rows {
            match self.changes.remove(&key_of(&row)?) {
                None => kept.push(row),
                Some(KeyChange::Row(image)) => kept.push(image),
                Some(KeyChange::Gone) => {}
                Some(KeyChange::Patch(image)) => kept.push(image.overlay(&row, layout)?),
            }
        }
        // The remaining changes are for keys that the read did not return. None of them can be a patch: its row would have been
        // deleted before the read view was taken, and that delete would have replaced the patch by now.
        kept.extend(self.changes.into_values().filter_map(|change| match change {
            KeyChange::Row(row) => Some(row),
            KeyChange::Gone | KeyChange::Patch(_) => None,
        }));
        Ok(kept)
    }
}
