//! The rows that the target has where a chunk belongs, when a table is copied again.
//!
//! Used by `writer`. Until the chunk is committed they are what the table had before; nobody else writes there, since the stream changes copied
//! ranges only. Knows statements and runs none.

use std::sync::Arc;

use crate::core::apply::group::GroupTable;
use crate::core::stream::item::Chunk;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::sink::statement::{ANY_COUNT, CheckedStatement, TableSql};
use crate::mysql::source::chunks::key_range;

/// The range of one chunk.
#[derive(Debug)]
pub(super) struct OldRange {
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
    pub fn of(sql: &TableSql, chunk: &Chunk) -> Result<Self, Error> {
        let table = Arc::clone(sql.table());
        let Some(key) = &table.schema.key else {
            return Err(Error::BadRow {
                table: table.schema.name.to_string(),
                reason: "expected a key by which rows take the place of others, found none".into(),
            });
        };
        Ok(Self {
            condition: key_range::condition(&table.schema, key, chunk.low.as_ref(), chunk.high.as_ref())?,
            index: quote::identifier(&key.index),
            name: sql.quoted_name().to_owned(),
            table,
        })
    }

    /// Counts the rows, as far as one more than this.
    pub fn count(&self, rows: u64) -> String {
        format!(
            "SELECT COUNT(*) FROM (SELECT 1 FROM {} FORCE INDEX ({}) WHERE {} LIMIT {}) AS old",
            self.name,
            self.index,
            self.condition,
            rows + 1
        )
    }

    /// Deletes all rows.
    pub fn delete(&self) -> CheckedStatement {
        let Self {
            name, index, condition, ..
        } = self;
        self.checked(format!(
            "DELETE FROM {name} USING {name} FORCE INDEX ({index}) WHERE {condition}"
        ))
    }

    /// Deletes so many rows at most.
    pub fn delete_some(&self, rows: u64) -> CheckedStatement {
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
