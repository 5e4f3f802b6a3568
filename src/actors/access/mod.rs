//! Who may ask the peers of this cluster, and who did: tokens, revoked peers and the audit, equal on all peers after a moment.

pub(crate) mod audit_log;
pub(crate) mod exchange;
pub(crate) mod revocations;
pub(crate) mod tokens;
