//! Queries a server for the storage engine of a table. The job's stored definition cannot be used, because it may describe
//! the target's InnoDB table.

use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::session::Session;

/// Returns the table's storage engine; `None` if the engine is InnoDB or the table does not exist.
pub(crate) async fn non_innodb_engine(session: &mut Session, name: &TableName) -> Result<Option<String>, Error> {
    let sql = format!(
        "SELECT ENGINE FROM information_schema.TABLES WHERE {} AND ENGINE <> 'InnoDB'",
        quote::table_condition(name)
    );
    session.first(sql).await
}
