//! How many bytes items take on the wire at most, known before they are encoded: by it they are collected into batches, and cut.
//!
//! `batch` makes the bytes. What a change occupies in memory is `Change::memory_bytes`.

use crate::core::row::change::Change;
use crate::core::stream::item::Item;
use crate::core::stream::log_details::LogDetails;
use crate::wire::batch::{catalog_json, ddl_json, scope_json};
use crate::wire::frame::DATA_BYTES_MAX;

/// Most bytes of an item beside its texts, keys and rows: all varints at their longest.
const ITEM_BYTES: usize = 128;

/// Most bytes of a change, or of a row of a chunk, beside its rows.
const ROW_BYTES: usize = 16;

/// Most bytes of the GTID of a prepared transaction beside its tag.
const GTID_BYTES: usize = 40;

/// Most bytes of the details of a transaction beside its places.
const DETAILS_BYTES: usize = 32;

/// Most bytes of the entry of a table to be copied.
const PLAN_BYTES: usize = 16;

/// An upper bound of the bytes that an item takes in a batch before compression.
pub fn item_bytes(item: &Item) -> usize {
    ITEM_BYTES
        + match item {
            // A set has no cheap length; it is sent once.
            Item::Start {
                fingerprint: _,
                executed,
                source_uuid,
                copy,
                catalog,
            } => catalog_json(catalog).len() + executed.to_string().len() + source_uuid.len() + copy.len() * PLAN_BYTES,
            // Definition text dominates; names and types of columns are counted generously.
            Item::Table { table, .. } => schema_bytes(table),
            Item::Txn(part) => {
                let prepared = part.prepared.as_ref().map_or(0, |gtid| gtid.source.tag.len() + GTID_BYTES);
                part.gtid.source.tag.len()
                    + prepared
                    + part.acknowledged.as_ref().map_or(0, |set| set.to_string().len())
                    + part.details.as_deref().map_or(0, details_bytes)
                    + part.position.file.len()
                    + part.changes.iter().map(change_bytes).sum::<usize>()
            }
            Item::Chunk(chunk) => {
                let keys = [&chunk.low, &chunk.high].into_iter().flatten().flat_map(|key| &key.0);
                keys.map(|value| value.len() + 9).sum::<usize>()
                    + chunk.rows.iter().map(|row| row.0.len() + ROW_BYTES).sum::<usize>()
            }
            Item::Reset { .. } => 0,
            Item::Ddl(ddl) => ddl.statement.len() + ddl_json(ddl).len(),
            Item::Scope(change) => scope_json(change).len(),
        }
}

/// An upper bound of the bytes that a change takes in a batch before compression.
pub fn change_bytes(change: &Change) -> usize {
    let images = match change.plain() {
        Change::Partial { before, after, .. } => {
            before.present.len() + after.as_ref().map_or(0, |after| after.present.len()) + ROW_BYTES
        }
        Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Cascade(_) => 0,
    };
    ROW_BYTES + images + change.rows().map(|row| row.0.len()).sum::<usize>()
}

fn details_bytes(details: &LogDetails) -> usize {
    let statements = details
        .statements()
        .map(|places| places[0].query_bytes() + (1 + places.len()) * ROW_BYTES);
    DETAILS_BYTES + statements.sum::<usize>()
}

fn schema_bytes(table: &crate::core::table::schema::TableSchema) -> usize {
    serde_json::to_string(table).map_or(DATA_BYTES_MAX, |json| json.len())
}
