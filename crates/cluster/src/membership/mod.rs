//! The members of a cluster, and how well this peer reaches each of them.

pub mod member;
pub mod path;
pub mod seed_contacts;
pub mod silence;
