//! Which peers are eligible to run a task, in which order, and why the others are not.

mod attribute_name;
pub mod constraint;
mod explanation;
mod preference;
pub mod ranking;
pub mod reach;
pub(crate) mod summary;
mod version_constraint;

pub use explanation::{Explanation, Explanations};
pub use summary::{JobRankings, VerdictTotals, explain_choice};
