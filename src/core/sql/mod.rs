//! The text of SQL statements: tokens, versioned comments, client character sets.

pub(crate) mod client_charset;
pub mod token;
pub(crate) mod versioned_comment;
