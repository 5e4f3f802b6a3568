//! schema

#![warn(unreachable_pub)]

pub mod definition;
pub mod filter;
#[doc(hidden)]
pub mod fixtures;
pub mod json;
pub mod printable;
pub mod quote;
pub mod row;
pub mod sql;
pub mod stable_hash;
pub mod table;
