//! The old rows that the target has in the range of a chunk when a table is copied again.
//!
//! `writer` runs the statements that are built here. Nothing else writes to the range until the chunk is committed, since the
//! stream changes only ranges that are copied.

use std::sync::Arc;

use crate::core::apply::group::GroupTable;
use crate::core::stream::item::Chunk;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::sink::rows::statement::{ANY_COUNT, CheckedStatement, TableSql};
use crate::mysql::source::chunks::key_range;

#[derive(Debug)]
pub(crate) struct OldRange {
    table: Arc<GroupTable>,
    name: String,
    index: String,
    condition: String,
}

impl OldRange {
    /// The range of this chunk.
    ///
    /// # Errors
    /// A border of the chunk does not fit the table.
    pub(crate) fn of(sql: &TableSql, chunk: &Chunk) -> Result<Self, Error> {
        let table = Arc::clone(sql.table());
        let Some(key) = &table.schema.key else {
            return Err(Error::bad_row(
                &table.schema.name,
                "expected a key by which rows take the place of others, found none",
            ));
        };
        Ok(Self {
            condition: key_range::condition(&table.schema, key, chunk.low.as_ref(), chunk.high.as_ref())?,
            index: quote::identifier(&key.index),
            name: sql.quoted_name().to_owned(),
            table,
        })
    }

    /// Returns the query that counts the rows in the range, up to `rows` + 1.
    pub(crate) fn count(&self, rows: u64) -> String {
        format!(
            "SELECT COUNT(*) FROM (SELECT 1 FROM {} FORCE INDEX ({}) WHERE {} LIMIT {}) AS old",
            self.name,
            self.index,
            self.condition,
            rows + 1
        )
    }

    /// Deletes all rows.
    pub(crate) fn delete(&self) -> CheckedStatement {
        let Self {
            name, index, condition, ..
        } = self;
        self.checked(format!(
            "DELETE FROM {name} USING {name} FORCE INDEX ({index}) WHERE {condition}"
        ))
    }

    /// Deletes so many rows at most.
    pub(crate) fn delete_some(&self, rows: u64) -> CheckedStatement {
        self.checked(format!("DELETE FROM {} WHERE {} LIMIT {rows}", self.name, self.condition))
    }

    fn checked(&self, sql: String) -> CheckedStatement {
        CheckedStatement {
            sql,
            expected: ANY_COUNT,
            table: Arc::clone(&self.table),
            operation: "delete",
            key: None,
        }
    }
}
