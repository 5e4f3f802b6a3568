//! The typed definition of a table (docs/algorithms/ddl.md#model).
//!
//! Text from a server is parsed once, into a [`TableDefinition`]. Everything that is sent to a target is printed from that value, so
//! syntax that this module does not understand never reaches a target. There are three operations:
//!
//! - **apply** a statement: [`TableDefinition::create`] and [`TableDefinition::alter`];
//! - **compare** two definitions: [`compare::differences`];
//! - **print** a definition ([`TableDefinition::create_statement`]) or a change ([`TableChange::statement`]), after
//!   [`for_target`] has adapted it to the target's flavor.
//!
//! [`row_risk`] decides whether a change gives the same rows on two servers.

mod additions;
mod alter;
pub(crate) mod change;
mod collation;
pub(crate) mod column;
mod column_clause;
pub mod compare;
pub(crate) mod constraint;
pub(crate) mod cursor;
pub(crate) mod data_type;
mod expression;
pub(crate) mod index;
pub(crate) mod intent;
pub mod literal;
mod options;
mod partition;
mod printed;
pub(crate) mod safety;
pub(crate) mod server;
mod session;
mod stored_value;
mod table;
#[cfg(test)]
mod tests;
mod translate;

pub use change::TableChange;
pub use collation::{SqlCollation, collation_name, database_collation};
pub use column::{ColumnDefault, ColumnDefinition, Generated};
pub use constraint::{CheckConstraint, ForeignKey, Period, ReferenceAction};
pub use cursor::{Cursor, unescaped};
pub use data_type::{DataType, Sign};
pub use expression::{Expression, Term};
pub use index::{Index, IndexKind, IndexOrigin, PRIMARY};
pub use intent::ChangeIntent;
pub use options::Options;
pub use partition::Partitioning;
pub use printed::escape_non_utf8;
pub use safety::{Circumstances, doubtful_columns, is_doubtful_check, row_risk, unportable_columns, unreliable_columns};
pub use server::{Family, ServerVersion};
pub use session::{DdlSession, sql_mode};
pub use table::{StatementContext, TableDefinition};
pub use translate::for_target;

/// Describes what was not understood. The text may quote a token of the statement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unsupported(pub String);

type Result<T> = std::result::Result<T, Unsupported>;

fn unsupported<T>(what: impl Into<String>) -> Result<T> {
    Err(Unsupported(what.into()))
}
