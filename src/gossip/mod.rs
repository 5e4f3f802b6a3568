//! Membership and the exchange of the job table.

pub(crate) mod attributes;
pub mod keys;
pub(crate) mod lateness;
pub(super) mod local_member;
pub mod membership;
pub(super) mod runner;
pub(crate) mod seeds;
pub(crate) mod socket;
pub mod table_exchange;
pub mod table_sync;
pub(crate) mod view;

pub use crate::gossip::local_member::MembershipConfig;
pub use keys::{Departure, Fact, TaskFact};
pub use membership::Membership;
pub use view::PeerFacts;
