//! Recognises peer's own schemas on any server, and extracts the names of target tables from their rows.
//!
//! `sink::ownership::meta` creates these schemas. A source skips them, and `preflight` reads them to learn what
//! other jobs write.

use peer_replication::scope::shadow_schema;
use peer_replication::stream::MARKER_TABLE;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_upgrade::meta_schema::FORMER_TABLES;

use crate::error::Error;
use crate::session::Session;

/// Name of the table that marks the shadow schema. The other tables there can have any name.
pub(crate) const MARK: &str = "peer_meta_mark";

/// SQL expression for the target's `SCHEMA.TABLE` name in a row of `table_definition`.
pub const TARGET_NAME: &str = "CONCAT_WS('.', COALESCE(JSON_UNQUOTE(JSON_EXTRACT(definition, '$.map.to.schema')), schema_name), \
    COALESCE(JSON_UNQUOTE(JSON_EXTRACT(definition, '$.map.to.table')), table_name))";

/// Whether a meta schema can hold a table of this name.
pub(crate) fn is_own_table(name: &str) -> bool {
    const NAMES: &str = "acknowledged catalog conflict copy cutover ddl_journal dropped_trigger fence heartbeat installed_object \
                         lost_rows progress scope session shared_table stored_object table_definition verification";
    NAMES.split(' ').chain(FORMER_TABLES).any(|own| own == name)
        || [MARKER_TABLE, "ddl_begun_", "ddl_renamed_"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
}

pub(crate) fn is_shadow_mark(table: &TableName) -> bool {
    table.table == MARK && table.schema.ends_with(&shadow_schema(""))
}

/// Returns the meta and shadow schemas that the account can see. Any user can create a table with peer's comment, so a schema
/// that also contains other tables is treated as an application schema.
pub(crate) async fn own_schemas(session: &mut Session) -> Result<Vec<String>, Error> {
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_NAME IN ('fence', '{MARK}') \
         AND TABLE_COMMENT LIKE 'peer-meta v%'"
    );
    let mut own = Vec::new();
    for (schema, table) in session.rows::<(String, String)>(sql).await? {
        let mark = TableName { schema, table };
        let sql = format!(
            "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
            quote::text(&mark.schema)
        );
        if is_shadow_mark(&mark) || session.rows::<String>(sql).await?.iter().all(|table| is_own_table(table)) {
            own.push(mark.schema);
        }
    }
    Ok(own)
}
