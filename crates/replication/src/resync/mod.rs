//! The decisions of a resynchronization in place, on both sides of the link (docs/algorithms/resync.md).

pub mod definition;
pub mod held_chunks;
mod keyless_pass;
pub mod ownership;
pub mod row_hasher;
pub mod target_range;

#[cfg(test)]
mod simulation_tests;
