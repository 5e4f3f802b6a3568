//! Which peers are eligible to run a task, in which order, and why the others are not.

mod approved_sites;
mod attribute_name;
pub mod constraint;
mod database_peers;
mod explanation;
mod preference;
pub mod ranking;
pub mod reach;
pub(crate) mod summary;
mod version_constraint;

pub use approved_sites::stays_in_approved_sites;
pub use database_peers::{Candidates, PEERS_TO_ASK_MAX, database_peers};
pub use explanation::{Explanation, Explanations};
pub use summary::{JobRankings, VerdictTotals, explain_choice};
