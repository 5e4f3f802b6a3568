//! Commands that manage tokens and revoked peers, and that read the audit log.

pub mod audit;
pub(crate) mod revoke;
pub mod token;
