//! What the stream did to each key of an open chunk, to be laid over the rows that are read for it (docs/algorithms/copy.md steps 7, 8, 10).
//!
//! Part of `core::copy::table_copy`. Holds one change per key; its bytes are counted. A change whose effect on the row is not known from its
//! images invalidates the fold: the chunk is then read again, and shows the effect itself.

use std::collections::BTreeMap;

use crate::core::row::change::{Key, Row};
use crate::core::row::image::PartialRow;
use crate::core::row::layout::{RowError, RowLayout};
use crate::core::table::schema::TableName;

/// A change that cannot be placed. Nothing of its transaction may be emitted: an operator must act.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// A row does not fit its table.
    #[error(transparent)]
    Row(#[from] RowError),
    /// A row got a key whose range is on the target already, from one that is not, and its image lacks columns.
    #[error("{table}: a key was changed while the table is copied, in a row image without all columns")]
    Moved { table: TableName },
    /// The engine of the source changed children of a row whose range is not on the target; children are.
    #[error(
        "{table}: a row with children was deleted or renumbered while the table is copied, and what its foreign keys did is not logged"
    )]
    Cascade { table: TableName },
}

/// What the stream did last to a key.
#[derive(Debug)]
enum KeyChange {
    /// The last image. It decides: a view shows a prefix of the key's history.
    Row(Row),
    Gone,
    /// Columns that were set on whatever row the view shows.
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

    /// A change came whose effect is not known: the fold cannot be laid over any rows.
    pub(crate) fn is_invalid(&self) -> bool {
        self.is_invalid
    }

    pub(crate) fn invalidate(&mut self) {
        self.is_invalid = true;
        self.changes.clear();
        self.bytes = 0;
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.changes.keys()
    }

    /// The row with this key is this one now, or gone.
    pub(crate) fn set(&mut self, key: Key, row: Option<&Row>) {
        self.put(key, row.map_or(KeyChange::Gone, |row| KeyChange::Row(row.detached())));
    }

    /// Some columns of the row with this key are these now.
    ///
    /// # Errors
    /// A row does not fit the layout.
    pub(crate) fn patch(&mut self, key: Key, image: &PartialRow, layout: &RowLayout) -> Result<(), RowError> {
        let change = match self.changes.get(&key) {
            _ if image.has_json_changes(layout)? => {
                self.invalidate();
                return Ok(());
            }
            None => KeyChange::Patch(image.detached()),
            Some(KeyChange::Patch(below)) => KeyChange::Patch(image.joined(below, layout)?),
            Some(KeyChange::Row(row)) => KeyChange::Row(image.over(row, layout)?),
            // A row that went cannot change before it comes again.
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

    /// Lays the changes over the rows, whose keys `key_of` takes. Replaced rows keep their place, new ones follow at the end.
    ///
    /// # Errors
    /// A row does not fit the layout.
    pub(crate) fn replay(
        mut self,
        rows: Vec<Row>,
        layout: &RowLayout,
        key_of: impl Fn(&Row) -> Result<Key, RowError>,
    ) -> Result<Vec<Row>, RowError> {
        let mut kept = Vec::with_capacity(rows.len());
        for row in rows {
            match self.changes.remove(&key_of(&row)?) {
                None => kept.push(row),
                Some(KeyChange::Row(image)) => kept.push(image),
                Some(KeyChange::Gone) => {}
                Some(KeyChange::Patch(image)) => kept.push(image.over(&row, layout)?),
            }
        }
        // A patch without its row: the view is later than the row's end, which the stream would have shown by now. None is left.
        kept.extend(self.changes.into_values().filter_map(|change| match change {
            KeyChange::Row(row) => Some(row),
            KeyChange::Gone | KeyChange::Patch(_) => None,
        }));
        Ok(kept)
    }
}
