//! Access control: roles, callers, tokens and the audit log.

pub mod audit;
pub mod caller;
#[cfg(test)]
mod hostile_member_tests;
pub mod provenance;
pub mod revocation;
pub mod role;
pub mod row_ownership;
pub mod token;
mod valid_entries;
