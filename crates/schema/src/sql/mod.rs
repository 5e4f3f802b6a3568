//! The text of SQL statements: tokens, names, versioned comments and character sets.

pub mod charset;
pub mod client_charset;
pub mod name;
pub mod token;
pub mod versioned_comment;
