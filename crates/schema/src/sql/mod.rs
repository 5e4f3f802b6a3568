//! The text of SQL statements: tokens, names, versioned comments and character sets.

pub(crate) mod charset;
mod client_charset;
pub mod name;
pub mod token;
pub mod versioned_comment;

pub use charset::{Charset, DEVIATIONS};
pub use client_charset::needs_conversion;
