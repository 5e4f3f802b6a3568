//! A row, its key, and a change of one row.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::row::image::PartialRow;
use crate::row::layout::Row;
use crate::table::schema::SchemaId;

// The decoder in `encoding` reads these variants by their position.
#[derive(Clone, Debug, PartialEq, Eq, Encode)]
pub enum Change {
    Insert {
        table: SchemaId,
        after: Row,
    },
    Update {
        table: SchemaId,
        before: Row,
        after: Row,
    },
    Delete {
        table: SchemaId,
        before: Row,
    },
    /// An update or delete whose images lack some columns. `before` contains the key columns, or all columns if the table is
    /// keyless.
    Partial {
        table: SchemaId,
        /// The known columns of the row before the change.
        before: PartialRow,
        /// The known columns of the row after the change; other columns are unchanged. `None` if the row was deleted.
        after: Option<PartialRow>,
    },
    /// An update or delete that cascaded to other rows on the source through foreign keys. The cascaded changes are not in the
    /// binlog, so the sink repeats them.
    Cascade(Box<Change>),
}

impl Change {
    pub fn table(&self) -> SchemaId {
        match self {
            Self::Insert { table, .. }
            | Self::Update { table, .. }
            | Self::Delete { table, .. }
            | Self::Partial { table, .. } => *table,
            Self::Cascade(change) => change.table(),
        }
    }

    /// Returns the change's images, whole or partial, with the before image first.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        let (first, second) = self.row_images();
        std::iter::once(first).chain(second)
    }

    /// Returns the before and after images of the change, which may be partial.
    pub fn images(&self) -> (Option<&Row>, Option<&Row>) {
        match (self.plain(), self.row_images()) {
            (Self::Insert { .. }, (after, _)) => (None, Some(after)),
            (_, (before, after)) => (Some(before), after),
        }
    }

    /// Returns the number of rows that the change adds to its table: 1, 0 or -1.
    pub fn growth(&self) -> i64 {
        let (before, after) = self.images();
        i64::from(after.is_some()) - i64::from(before.is_some())
    }

    fn row_images(&self) -> (&Row, Option<&Row>) {
        match self {
            Self::Insert { after: row, .. } | Self::Delete { before: row, .. } => (row, None),
            Self::Update { before, after, .. } => (before, Some(after)),
            Self::Partial { before, after, .. } => (&before.row, after.as_ref().map(|after| &after.row)),
            Self::Cascade(change) => change.row_images(),
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        let (first, second) = self.row_images();
        first.memory_bytes() + second.map_or(0, Row::memory_bytes)
    }

    /// Returns the row change itself, without the cascade marker.
    pub fn plain(&self) -> &Self {
        match self {
            Self::Cascade(change) => change.plain(),
            plain => plain,
        }
    }

    /// Copies the change into its own allocation.
    #[must_use]
    pub fn detached(self) -> Self {
        match self {
            Self::Insert { table, after } => Self::Insert {
                table,
                after: after.detached(),
            },
            Self::Update { table, before, after } => Self::Update {
                table,
                before: before.detached(),
                after: after.detached(),
            },
            Self::Delete { table, before } => Self::Delete {
                table,
                before: before.detached(),
            },
            Self::Partial { table, before, after } => Self::Partial {
                table,
                before: before.detached(),
                after: after.as_ref().map(PartialRow::detached),
            },
            Self::Cascade(change) => Self::Cascade(Box::new(change.detached())),
        }
    }
}

/// Returns the memory size of changes, which is used for queue limits and for splitting large transactions.
pub fn memory_bytes(changes: &[Change]) -> u64 {
    changes.iter().map(Change::memory_bytes).sum()
}

/// A row's key, as the canonical bytes of each key column. `row::key` compares keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
pub struct Key(pub Vec<Vec<u8>>);

impl Key {
    /// Returns the key's size in memory, in bytes, including an allowance for the collections that hold it.
    pub fn memory_bytes(&self) -> u64 {
        self.0.iter().map(|value| value.len() as u64 + 24).sum::<u64>() + 48
    }
}
