//! The decisions of a resynchronization in place, on both sides of the link (docs/algorithms/resync.md).

pub(crate) mod definition;
pub mod held_chunks;
mod keyless_pass;
pub(crate) mod ownership;
pub(crate) mod row_hasher;
pub(crate) mod target_range;

#[cfg(test)]
mod simulation_tests;
