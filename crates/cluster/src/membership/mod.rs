//! The members of a cluster, and how well this peer reaches each of them.

pub mod member;
mod path;
mod seed_contacts;
mod silence;

pub use path::LinkPath;
pub use seed_contacts::{SeedContacts, UnreachedSeed};
pub use silence::LinkSilence;
