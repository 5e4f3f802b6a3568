//! Who may do what with a peer: roles, callers, tokens, and what is kept of what they did.

pub mod audit;
pub mod caller;
pub mod job_pattern;
pub(crate) mod revocation;
pub mod role;
pub mod secret_policy;
pub mod token;
