//! Access control: roles, callers, tokens and the audit log.

mod audit;
mod caller;
mod eviction;
#[cfg(test)]
mod hostile_member_tests;
pub(crate) mod provenance;
pub(crate) mod revocation;
mod role;
mod row_ownership;
pub(crate) mod token;
mod valid_entries;

pub use audit::{AuditEntry, AuditRecord, AuditSeen, PEER_REQUESTS, REFUSED, admit_records};
pub use caller::Caller;
pub use provenance::{Introducer, Provenance};
pub use revocation::RevocationList;
pub use role::Role;
pub use row_ownership::ExistingRows;
pub use token::{NewToken, TOKEN_PREFIX, TokenError, TokenRecord, TokenRefusal, TokenTable};
