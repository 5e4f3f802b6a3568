//! The state machine of a cutover, which any peer can resume (docs/algorithms/cutover.md).

pub mod machine;
#[cfg(test)]
mod simulation_tests;
pub mod state;
