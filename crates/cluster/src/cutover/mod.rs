//! The state machine of a cutover, which any peer can resume (docs/algorithms/cutover.md).

mod machine;
pub mod promotion;
#[cfg(test)]
mod simulation_tests;
pub(crate) mod standby;
pub(crate) mod state;

pub use machine::{CutoverStep, StepOutcome};
pub use standby::{OldSource, StandbyReport, old_source_fault};
pub use state::{
    Cutover, CutoverAbort, CutoverApproval, CutoverOptions, CutoverPhase, TargetSetting, promotion_refused, rejoin_refused,
    switch_refused,
};
