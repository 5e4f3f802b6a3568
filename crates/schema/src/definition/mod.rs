//! The typed definition of a table (docs/algorithms/ddl.md#model).
//!
//! Text from a server is parsed once, into a [`TableDefinition`]. Everything that is sent to a target is printed from that value, so
//! syntax that this module does not understand never reaches a target. There are three operations:
//!
//! - **apply** a statement: [`TableDefinition::create`] and [`TableDefinition::alter`];
//! - **compare** two definitions: [`compare::differences`];
//! - **print** a definition ([`TableDefinition::create_statement`]) or a change ([`change::TableChange::statement`]), after
//!   [`translate::for_target`] has adapted it to the target's flavor.
//!
//! [`safety::row_risk`] decides whether a change gives the same rows on two servers.

pub mod additions;
mod alter;
pub mod change;
pub mod collation;
pub mod column;
pub mod column_clause;
pub mod compare;
pub mod constraint;
pub mod cursor;
pub mod data_type;
pub mod expression;
pub mod index;
pub mod intent;
pub mod literal;
pub mod options;
pub mod partition;
pub mod printed;
pub mod safety;
pub mod server;
pub mod session;
pub mod stored_value;
mod table;
#[cfg(test)]
mod tests;
pub mod translate;

pub use table::{StatementContext, TableDefinition};

/// Describes what was not understood. The text may quote a token of the statement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unsupported(pub String);

type Result<T> = std::result::Result<T, Unsupported>;

fn unsupported<T>(what: impl Into<String>) -> Result<T> {
    Err(Unsupported(what.into()))
}
