//! Access control: roles, callers, tokens and the audit log.

pub mod audit;
pub mod caller;
#[cfg(test)]
mod hostile_member_tests;
pub mod provenance;
pub(crate) mod revocation;
pub mod role;
pub(crate) mod row_ownership;
pub mod secret_policy;
pub mod token;
mod valid_entries;
