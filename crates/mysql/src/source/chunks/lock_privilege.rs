//! The privilege without which the copy of a table that does not use InnoDB can miss a row (`chunk_reader::await_logged_inserts`).

use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Side};
use peer_schema::printable::abbreviated_list;
use peer_schema::sql::name::TableName;

use crate::server::grants::Grants;

pub(crate) const LOCKS: Check<'_> = Check::new(ErrorCode::LockTablesPrivilege, "LOCK TABLES on the source");

/// Fails if the account may not lock these tables, which do not use InnoDB.
pub(crate) fn check_engine_locks(tables: &[TableName], grants: &Grants) -> Option<Diagnostic> {
    let fix = grants.missing_grants(&["LOCK TABLES"], tables)?;
    let lacking = tables.iter().filter(|table| !grants.has("LOCK TABLES", &table.schema));
    let names: Vec<String> = lacking.map(ToString::to_string).collect();
    Some(LOCKS.fail(
        format!(
            "not granted for these tables that do not use InnoDB: {}",
            abbreviated_list(&names)
        ),
        "the privilege to lock such a table, because its copy could otherwise miss a row",
        fix.on(Side::Source),
    ))
}
