//! One side of a comparison.

use std::ops::Deref;
use std::sync::Arc;

use peer_schema::table::{OwnedPart, ReadTable, SourceTable, TableMap, TableSchema, TargetTable};

#[derive(Clone, Debug)]
pub(crate) enum ComparedTable {
    Source(Arc<SourceTable>),
    Target(OwnedPart),
}

impl ComparedTable {
    pub(super) fn source(&self) -> Option<&SourceTable> {
        match self {
            Self::Source(table) => Some(table),
            Self::Target(_) => None,
        }
    }

    /// Returns the form in which both sides digest their rows.
    pub(super) fn on_target(&self) -> TargetTable {
        match self {
            Self::Source(table) => table.on_target(),
            Self::Target(part) => part.table.clone(),
        }
    }

    fn side(&self) -> &dyn ReadTable {
        match self {
            Self::Source(table) => table,
            Self::Target(part) => part,
        }
    }
}

impl Deref for ComparedTable {
    type Target = TableSchema;

    fn deref(&self) -> &TableSchema {
        self.side().schema()
    }
}

impl ReadTable for ComparedTable {
    fn schema(&self) -> &TableSchema {
        self
    }

    fn row_filter(&self) -> Option<&str> {
        self.side().row_filter()
    }

    fn mapping(&self) -> Option<&TableMap> {
        self.side().mapping()
    }

    fn is_plain(&self, column: &str) -> bool {
        self.side().is_plain(column)
    }
}
