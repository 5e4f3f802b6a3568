//! Access control: roles, callers, tokens and the audit log.

pub mod audit;
pub mod caller;
pub mod job_pattern;
pub(crate) mod revocation;
pub mod role;
pub(crate) mod row_ownership;
pub mod secret_policy;
pub mod token;
