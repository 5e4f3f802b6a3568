//! What a job knows about its tables at the binlog position of a schema change.

use peer_schema::definition::DdlSession;
use peer_schema::sql::name::TableName;

use crate::stream::catalog::Catalog;

/// How a table name relates to the job at the time of the statement's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableRole {
    /// Not selected by the job.
    Outside,
    /// Selected by the job, and being replicated.
    Known,
    /// Selected by the job, but the table has not existed on the source so far.
    Missing,
    /// Selected by the job, but the job's definition of the table is newer than this transaction and already includes its effect.
    /// The transaction is therefore ignored for this table.
    Covered,
}

/// What is known about a statement and its surroundings at its position in the log.
pub struct DdlPosition<'a> {
    pub text: &'a [u8],
    pub session: &'a DdlSession,
    pub catalog: &'a Catalog,
    pub role: &'a dyn Fn(&TableName) -> TableRole,
    /// Returns whether a replicated table has a foreign key that references the given table.
    pub is_parent: &'a dyn Fn(&TableName) -> bool,
    /// Returns the tables that the job replicates from a schema; `None` if its rules cannot match that schema.
    pub tables_in: &'a dyn Fn(&str) -> Option<Vec<TableName>>,
}
