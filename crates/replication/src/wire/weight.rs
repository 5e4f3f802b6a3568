//! Upper bounds on the wire size of items, computed before encoding. They are used to fill batches and to split items.
//!
//! `batch` does the encoding. For the size of a change in memory, see `Change::memory_bytes`.

use peer_schema::row::{Change, Key, Row};
use serde::Serialize;

use crate::stream::item::Item;
use crate::stream::log_details::LogDetails;
use crate::stream::resync_step::StepContent;
use crate::wire::frame::DATA_BYTES_MAX;

/// Maximum overhead of an item, excluding its texts, keys and rows: all varints at their longest.
const ITEM_BYTES: usize = 128;

/// Maximum overhead of a change or of a chunk's row, excluding the row data.
const ROW_BYTES: usize = 16;

/// Maximum size of a 64-bit number.
const VARINT_BYTES: usize = 9;

/// Maximum size of a prepared transaction's GTID, excluding its tag.
const GTID_BYTES: usize = 40;

/// Maximum size of a transaction's details, excluding its binlog positions.
const DETAILS_BYTES: usize = 32;

/// Maximum size of the entry for a table to be copied.
const PLAN_BYTES: usize = 16;

/// Returns an upper bound on an item's size in a batch, in bytes before compression.
pub fn item_bytes(item: &Item) -> usize {
    ITEM_BYTES
        + match item {
            // The GTID set must be formatted to find its length. That cost is acceptable, because this item is sent only once.
            Item::Start {
                fingerprint: _,
                executed,
                source_uuid,
                copy,
                catalog,
            } => json_bytes(catalog) + executed.to_string().len() + source_uuid.len() + copy.len() * PLAN_BYTES,
            Item::Table { table, .. } => json_bytes(table),
            Item::Txn(part) => {
                let prepared = part.prepared.as_ref().map_or(0, |gtid| gtid.source.heap_bytes() + GTID_BYTES);
                part.gtid.source.heap_bytes()
                    + prepared
                    + part.acknowledged.as_ref().map_or(0, |set| set.to_string().len())
                    + part.details.as_deref().map_or(0, details_bytes)
                    + part.position.file.len()
                    + part.changes.iter().map(change_bytes).sum::<usize>()
            }
            Item::Chunk(chunk) => range_bytes([&chunk.low, &chunk.high]) + rows_bytes(&chunk.rows),
            Item::Resync(step) => {
                let content = match &step.content {
                    StepContent::Summary(sums) => sums.len() * VARINT_BYTES,
                    StepContent::Listing { differing, rows } => differing.len() + rows.len() * 2 * VARINT_BYTES,
                    StepContent::Rows { rows, .. } => rows_bytes(rows),
                };
                let acknowledged = step.acknowledged.as_ref().map_or(0, |set| set.to_string().len());
                range_bytes([&step.chunk.low, &step.chunk.high]) + acknowledged + content
            }
            Item::Reset { .. } => 0,
            Item::ReversePosition(applied) => applied.to_string().len(),
            Item::Ddl(ddl) => ddl.statement.len() + json_bytes(ddl),
            Item::Scope(change) => json_bytes(change),
        }
}

/// Returns an upper bound on a change's size in a batch, in bytes before compression.
pub fn change_bytes(change: &Change) -> usize {
    let images = match change.plain() {
        Change::Partial { before, after, .. } => {
            before.present.len() + after.as_ref().map_or(0, |after| after.present.len()) + ROW_BYTES
        }
        Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Cascade(_) => 0,
    };
    let cascade_tag = usize::from(matches!(change, Change::Cascade(_)));
    ROW_BYTES + cascade_tag + images + change.rows().map(|row| row.0.len()).sum::<usize>()
}

fn range_bytes(bounds: [&Option<Key>; 2]) -> usize {
    let values = bounds.into_iter().flatten().flat_map(|key| &key.0);
    values.map(|value| value.len() + VARINT_BYTES).sum()
}

fn rows_bytes(rows: &[Row]) -> usize {
    rows.iter().map(|row| row.0.len() + ROW_BYTES).sum()
}

fn details_bytes(details: &LogDetails) -> usize {
    let statements = details
        .statements()
        .map(|places| places[0].query_bytes() + (1 + places.len()) * ROW_BYTES);
    DETAILS_BYTES + statements.sum::<usize>()
}

fn json_bytes(value: &impl Serialize) -> usize {
    serde_json::to_string(value).map_or(DATA_BYTES_MAX, |json| json.len())
}
