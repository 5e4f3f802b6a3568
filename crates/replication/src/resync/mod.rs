//! The decisions of a resynchronization in place, on both sides of the link (docs/algorithms/resync.md).

pub mod definition;
mod held_chunks;
mod keyless_pass;
mod row_hasher;
mod target_range;

#[cfg(test)]
mod simulation_tests;

pub use held_chunks::{HeldChunks, ResyncAction};
pub use row_hasher::RowHasher;
pub use target_range::{ListingMatch, SummaryMatch};
