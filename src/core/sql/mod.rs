//! The text of SQL statements: tokens, names, versioned comments and character sets.

pub(crate) mod charset;
pub(crate) mod client_charset;
pub mod name;
pub mod token;
pub(crate) mod versioned_comment;
