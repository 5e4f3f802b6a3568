//! A row, its key, and a change of one row.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::core::row::image::PartialRow;
use crate::core::table::schema::SchemaId;

/// One row image: null bitmap of all columns, then the binlog encoding of each value that is not NULL, in ordinal order.
///
/// The same bytes a FULL image of a rows event holds (the columns-present bitmap left out): CHAR without trailing
/// spaces, BINARY without trailing zero bytes. `core::row::layout` reads it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Row(pub Bytes);

impl Row {
    /// Bytes the row occupies in memory, with its share of the collections around it.
    pub fn memory_bytes(&self) -> u64 {
        self.0.len() as u64 + 48
    }

    /// Copies the row into memory of its own: a row of the stream is a slice that keeps its whole event.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// A row changed or went, and its images lack columns. `before` has the key, or every column of a table without a key.
    Partial {
        table: SchemaId,
        /// What is known of the row as it was.
        before: PartialRow,
        /// What is known of the row as it is: other columns are unchanged. `None` if the row went.
        after: Option<PartialRow>,
    },
    /// An update or delete by which the engine of the source changed rows of other tables, for their foreign keys. The binlog does not have
    /// those changes: the engine of the target makes them again.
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

    /// Its rows, whole or not, the one before first.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        let (first, second) = self.first_and_second();
        std::iter::once(first).chain(second)
    }

    /// Returns the row before and after the change, whole or not.
    pub fn images(&self) -> (Option<&Row>, Option<&Row>) {
        match (self.plain(), self.first_and_second()) {
            (Self::Insert { .. }, (after, _)) => (None, Some(after)),
            (_, (before, after)) => (Some(before), after),
        }
    }

    fn first_and_second(&self) -> (&Row, Option<&Row>) {
        match self {
            Self::Insert { after: row, .. } | Self::Delete { before: row, .. } => (row, None),
            Self::Update { before, after, .. } => (before, Some(after)),
            Self::Partial { before, after, .. } => (&before.row, after.as_ref().map(|after| &after.row)),
            Self::Cascade(change) => change.first_and_second(),
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        let (first, second) = self.first_and_second();
        first.memory_bytes() + second.map_or(0, Row::memory_bytes)
    }

    /// The change of the row alone.
    pub fn plain(&self) -> &Self {
        match self {
            Self::Cascade(change) => change.plain(),
            plain => plain,
        }
    }

    /// Copies the change into memory of its own.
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

/// Bytes that changes occupy in memory: what they count in queues and where a large transaction is cut.
pub fn memory_bytes(changes: &[Change]) -> u64 {
    changes.iter().map(Change::memory_bytes).sum()
}

/// The values of a row key, each the canonical column bytes; compared by `core::row::key`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key(pub Vec<Vec<u8>>);

impl Key {
    /// Bytes the key occupies in memory, with its share of the collections around it.
    pub fn memory_bytes(&self) -> u64 {
        self.0.iter().map(|value| value.len() as u64 + 24).sum::<u64>() + 48
    }
}
