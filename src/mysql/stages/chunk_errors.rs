//! Errors that explain to an operator why the copy of a table cannot continue, and how to fix it.
//!
//! `interleaver` calls this module whenever it discards a chunk.

use crate::core::copy::row_bag::KEYLESS_READ_MAX;
use crate::core::copy::table_copy::{CopyTable, DiscardReason};
use crate::core::table::schema::TableSchema;
use crate::mysql::error::Error;
use crate::mysql::suggested_sql::{ADD_KEY_NOTE, add_key};

/// Number of consecutive discarded reads of a table after which an operator must act. During the second half of these attempts,
/// writes to a keyless table are briefly blocked (docs/algorithms/copy.md#no-key).
pub(super) const RETRIES_MAX: u32 = 40;

/// Checks whether the table may be read again after its chunk was discarded.
///
/// # Errors
/// Reading the table again is pointless: it is too large, or too many reads have been discarded.
pub(crate) fn check(table: &CopyTable, reason: DiscardReason) -> Result<(), Error> {
    let schema = table.schema();
    match reason {
        DiscardReason::TooLarge if schema.key.is_none() => Err(too_large(schema)),
        DiscardReason::TooLarge => Ok(()),
        _ if table.retries() < RETRIES_MAX => Ok(()),
        DiscardReason::Stale => Err(table_busy_error(schema)),
        DiscardReason::Invalid => Err(invalid_chunk_error(schema)),
        DiscardReason::Cascaded => Err(cascade_retry_error(schema)),
    }
}

/// Returns the error for a keyless table that is too large, because such a table is copied in memory as one chunk.
fn too_large(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: table.name.to_string(),
        found: format!(
            "a table that has no key and contains more than {} MiB of rows",
            KEYLESS_READ_MAX >> 20
        )
        .into(),
        expected: "a primary key, or a unique key of NOT NULL columns".into(),
        fix: format!("{}; -- {ADD_KEY_NOTE}", add_key(&table.name, &table.columns)),
    }
}

/// Returns the error for a keyless table that changed during every read.
fn table_busy_error(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: table.name.to_string(),
        found: format!("a table that has no key and was modified during each of {RETRIES_MAX} reads").into(),
        expected: "a primary key or a unique key of NOT NULL columns; a table without a key can be copied only while no writes \
            occur"
            .into(),
        fix: format!(
            "{}; -- or stop writes to the table until it is copied; {ADD_KEY_NOTE}",
            add_key(&table.name, &table.columns)
        ),
    }
}

/// Returns the error for a chunk that was invalidated on every read, because concurrent changes to its rows had incomplete row
/// images.
fn invalid_chunk_error(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: table.name.to_string(),
        found: format!(
            "rows that were changed during each of {RETRIES_MAX} reads, and the changes were logged with incomplete \
            row images"
        )
        .into(),
        expected: "full row images while a frequently written table is being copied".into(),
        fix: "set binlog_row_value_options = '' and binlog_row_image = FULL on the source until the table is copied".into(),
    }
}

/// Returns the error for a table that an unlogged foreign key cascade changed during every read.
fn cascade_retry_error(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: table.name.to_string(),
        found: format!(
            "foreign key cascades changed the table during each of {RETRIES_MAX} reads, and this server does not log \
            cascaded changes"
        )
        .into(),
        expected: "no deletes or key updates in the parent tables while this table is being read".into(),
        fix: "stop deletes and key updates in the parent tables until this table is copied. Alternatively, restore a backup on \
            the target and set `start` to the backup's GTID set"
            .into(),
    }
}
