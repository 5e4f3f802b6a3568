//! What a reader of rows needs to know about a table, on either side.

use std::ops::Deref;
use std::sync::Arc;

use crate::table::mapping::TableMap;
use crate::table::{OwnedPart, SourceTable, TableSchema, TargetTable};

pub trait ReadTable: Sync {
    fn schema(&self) -> &TableSchema;

    /// Returns the condition for the rows to read; `None` for all rows.
    fn row_filter(&self) -> Option<&str> {
        self.mapping()?.filter.as_deref()
    }

    fn mapping(&self) -> Option<&TableMap> {
        None
    }

    /// Whether the target needs the values of this generated column.
    fn is_plain(&self, _column: &str) -> bool {
        false
    }
}

impl Deref for dyn ReadTable + '_ {
    type Target = TableSchema;

    fn deref(&self) -> &TableSchema {
        self.schema()
    }
}

impl ReadTable for SourceTable {
    fn schema(&self) -> &TableSchema {
        self
    }

    fn mapping(&self) -> Option<&TableMap> {
        self.map.as_deref()
    }

    fn is_plain(&self, column: &str) -> bool {
        self.is_plain(column)
    }
}

impl ReadTable for TargetTable {
    fn schema(&self) -> &TableSchema {
        self
    }
}

impl ReadTable for OwnedPart {
    fn schema(&self) -> &TableSchema {
        self
    }

    fn row_filter(&self) -> Option<&str> {
        self.filter.as_deref()
    }
}

impl<T: ReadTable + Send> ReadTable for Arc<T> {
    fn schema(&self) -> &TableSchema {
        T::schema(self)
    }

    fn row_filter(&self) -> Option<&str> {
        T::row_filter(self)
    }

    fn mapping(&self) -> Option<&TableMap> {
        T::mapping(self)
    }

    fn is_plain(&self, column: &str) -> bool {
        T::is_plain(self, column)
    }
}
