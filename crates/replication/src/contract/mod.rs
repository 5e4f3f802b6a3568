//! What a job owns in a target table under its [`Contract`](peer_schema::table::Contract) (docs/algorithms/contracts.md).
//!
//! [`planner`](crate::planner) decides what may happen to the table.

mod foreign_parts;
mod gap;
mod row_set;
mod rows;

pub(crate) use foreign_parts::ForeignParts;
pub use gap::enters_by_resync;
pub(crate) use gap::{affected_by_gap, holds_only_current_rows};
pub use row_set::{Filler, RowSet};
pub use rows::{
    SurplusRows, changed_filter, is_bounded_by_condition, owns_rows_by_key, protects_outside_rows, repeats_cascades,
    skipped_writes, surplus_rows,
};
pub(crate) use rows::{keeps_values, owned_rows};
