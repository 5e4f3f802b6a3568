//! MySQL and MariaDB tables and rows as typed values. This crate does no I/O, and needs no server.
//!
//! Text from a server is parsed once, and everything that is sent to another server is printed from the result:
//!
//! ```
//! use peer_schema::definition::{TableDefinition, compare};
//! use peer_schema::sql::name::TableName;
//!
//! let source = TableDefinition::parse("CREATE TABLE t (id int NOT NULL, total int, PRIMARY KEY (id))", "shop")?;
//! let target = TableDefinition::parse("CREATE TABLE t (id int NOT NULL, PRIMARY KEY (id))", "shop")?;
//! assert_eq!(compare::differences(&source, &target).len(), 1);
//!
//! let statement = source.create_statement(&TableName::new("standby", "orders"));
//! assert!(statement.starts_with("CREATE TABLE `standby`.`orders`"));
//! # Ok::<(), peer_schema::definition::Unsupported>(())
//! ```
//!
//! Each of these modules builds on those before it:
//!
//! 1. [`sql`] splits statements into tokens, and knows names and character sets.
//! 2. [`definition`] applies `CREATE TABLE` and `ALTER TABLE`, compares definitions, and translates them for another server.
//! 3. [`table`] describes how a table's rows are laid out, and how a [`table::SourceTable`] is mapped to a
//!    [`table::TargetTable`].
//! 4. [`row`] reads rows in their binary log encoding, without copying them.
//! 5. [`json`] reads and changes MySQL's binary JSON.
//! 6. [`filter`] evaluates a `WHERE` condition on a row, or reports that only the server can.

#![warn(unreachable_pub)]

pub mod definition;
mod encoding;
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
