//! Who may ask the peers of this cluster, and who did: tokens, revoked peers and the audit, equal on all peers after a moment.

pub mod audit_log;
pub mod exchange;
pub mod revocations;
pub mod tokens;
