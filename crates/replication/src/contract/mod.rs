//! What a table's [`Contract`](peer_schema::table::Contract) permits (docs/algorithms/contracts.md).
//!
//! Everything that deletes rows, drops columns or replaces a table asks [`Tenancy::decide`].

mod decision;
mod definition;
#[cfg(test)]
mod definition_tests;
mod gap;
mod rows;

pub use decision::{Occupancy, Reaction, TableEvent, Tenancy};
pub use definition::{ColumnConflict, ExpectedTable, OtherShard, Reconciliation};
pub use gap::{affected_by_gap, enters_by_resync, holds_only_current_rows};
pub use rows::{
    ForeignParts, changed_filter, has_key_of, is_bounded_by_condition, key_event, missed_key_event, owned_rows, owns_rows_by_key,
    protects_outside_rows, repeats_cascades, skipped_writes, surplus_reaction,
};
