//! Membership and the exchange of the job table.

pub(crate) mod attributes;
pub(crate) mod error;
pub mod keys;
pub(crate) mod lateness;
pub mod membership;
mod runner;
pub(crate) mod seeds;
pub(crate) mod socket;
pub mod table_exchange;
pub mod table_sync;
pub(crate) mod view;

pub use error::GossipError;
pub use keys::{Departure, Fact, TaskFact};
pub use membership::{Membership, MembershipConfig};
pub use view::PeerFacts;
