//! Sequences of events on a source and its target, an operator who follows each stop's fix, and an oracle.
//!
//! Nothing here uses the planner. `tests/contracts/sequences.rs` includes this module to run the same sequences on real servers.

mod actions;
mod oracle;
mod run;
mod setup;
mod testbed;

pub use actions::{Action, Change, Method, random_sequence, selected_seeds};
pub use run::run;
pub use setup::{Deletes, Ownership, Setup, Shard};
pub use testbed::{Row, Snapshot, Statement, Stop, Testbed, short_name};
