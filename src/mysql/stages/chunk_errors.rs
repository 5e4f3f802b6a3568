//! Why the copy of a table cannot go on: errors for an operator, each with both ways out.
//!
//! Asked by `merger` whenever it discarded a chunk.

use crate::core::copy::row_bag::KEYLESS_READ_MAX;
use crate::core::copy::table_copy::{CopyTable, DiscardReason};
use crate::core::table::schema::TableSchema;
use crate::mysql::error::Error;
use crate::mysql::suggested_sql::add_key;

/// Consecutive discarded reads of a table after which an operator must act. In the second half of these tries, the writers of a
/// keyless table are locked out for a moment (docs/algorithms/copy.md#no-key).
pub(super) const RETRIES_MAX: u32 = 40;

/// Whether the table may be read again after its chunk was discarded.
///
/// # Errors
/// Another read would be of no use either.
pub(crate) fn check(table: &CopyTable, reason: DiscardReason) -> Result<(), Error> {
    let schema = table.schema();
    match reason {
        DiscardReason::TooLarge if schema.key.is_none() => Err(too_large(schema)),
        DiscardReason::TooLarge => Ok(()),
        _ if table.retries() < RETRIES_MAX => Ok(()),
        DiscardReason::Stale => Err(always_changed(schema)),
        DiscardReason::Invalid => Err(always_invalid(schema)),
        DiscardReason::Cascaded => Err(always_cascaded(schema)),
    }
}

/// A table without a key is copied as a whole, in memory.
fn too_large(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: table.name.to_string(),
        found: format!(
            "a table without a key and with more than {} MiB of rows",
            KEYLESS_READ_MAX >> 20
        )
        .into(),
        expected: "a primary key, or a unique key of NOT NULL columns".into(),
        fix: add_key(&table.name, &table.columns),
    }
}

/// A table without a key was never the same before and after it was read.
fn always_changed(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: table.name.to_string(),
        found: format!("a table without a key that was changed during each of {RETRIES_MAX} reads").into(),
        expected: "a primary key, a unique key of NOT NULL columns, or a moment without writes".into(),
        fix: format!(
            "{}, or stop its writers until it is copied",
            add_key(&table.name, &table.columns)
        ),
    }
}

/// Rows of the chunk were changed each time in a way that their images do not show.
fn always_invalid(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: table.name.to_string(),
        found: format!("rows that were changed during each of {RETRIES_MAX} reads, in images without all columns").into(),
        expected: "whole row images while a table is copied that is written this often".into(),
        fix: "set binlog_row_value_options = '' and binlog_row_image = FULL on the source until the table is copied".into(),
    }
}

/// Each time the engine of the source changed rows of the table for a foreign key, which it does not log.
fn always_cascaded(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: table.name.to_string(),
        found: format!("foreign keys that changed rows during each of {RETRIES_MAX} reads, which this server does not log")
            .into(),
        expected: "a moment in which no row that this table refers to is deleted or renumbered".into(),
        fix: "stop those writers until the table is copied, or start from a backup by `start` with its GTID set".into(),
    }
}
