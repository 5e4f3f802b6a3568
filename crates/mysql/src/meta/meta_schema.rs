//! Recognises peer's own schemas on any server, reads their format, and extracts the names of target tables from their rows.
//!
//! `sink::ownership::meta` creates these schemas. A source skips them, and `preflight` reads them to learn what
//! other jobs write.

use peer_replication::scope::shadow_schema;
use peer_replication::stream::MARKER_TABLE;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_upgrade::meta_schema::{FORMER_TABLES, MetaFacts, format_query};

use crate::error::Error;
use crate::schema::base_table;
use crate::session::Session;

const NO_SUCH_SCHEMA: u16 = 1049;
const NO_SUCH_TABLE: u16 = 1146;
pub(crate) const NO_SUCH_COLUMN: u16 = 1054;
const INVALID_JSON: u16 = 3141;

/// Name of the table that marks the shadow schema. The other tables there can have any name.
pub(crate) const MARK: &str = "peer_meta_mark";

/// SQL expression for the target's `SCHEMA.TABLE` name in a row of `table_definition`. A damaged definition gives the source's name,
/// so that it does not fail the queries of other jobs.
pub const TARGET_NAME: &str = "IF(JSON_VALID(definition), \
    CONCAT_WS('.', COALESCE(JSON_UNQUOTE(JSON_EXTRACT(definition, '$.map.to.schema')), schema_name), \
    COALESCE(JSON_UNQUOTE(JSON_EXTRACT(definition, '$.map.to.table')), table_name)), CONCAT_WS('.', schema_name, table_name))";

/// The indexed column of `table_definition` that the server computes from `TARGET_NAME`, in lowercase. It is no part of the format:
/// older peers neither see nor outdate it, and without it a job scans the table.
pub(crate) const TARGET_KEY: &str = "target_key";

/// Whether a meta schema can hold a table of this name.
pub(crate) fn is_own_table(name: &str) -> bool {
    const NAMES: &str = "acknowledged catalog conflict copy cutover ddl_journal dropped_trigger fence fence_server heartbeat inherited_rows \
                         installed_object lost_rows progress scope session shared_table stored_object table_definition verification";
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

/// Reads what determines a meta schema's format; `None` if there is no table `fence`.
pub(crate) async fn read_facts(session: &mut Session, schema: &str) -> Result<Option<MetaFacts>, Error> {
    let name = quote::text(schema);
    let sql = format!("SELECT table_comment FROM information_schema.tables WHERE table_schema = {name} AND table_name = 'fence'");
    let Some(fence_comment) = session.first(sql).await? else {
        return Ok(None);
    };
    let mut facts = MetaFacts {
        fence_comment,
        format: read_format(session, schema).await?,
        ..MetaFacts::default()
    };
    if !facts.is_current() {
        let tables = base_table::names_in(session, schema).await?;
        let select = "SELECT table_name, column_name FROM information_schema.columns WHERE";
        for (table, column) in base_table::describe_each::<(String, String)>(session, &tables, select).await? {
            facts.columns.entry(table).or_default().insert(column);
        }
    }
    Ok(Some(facts))
}

/// Returns the format that a schema records, if any.
pub(crate) async fn read_format(session: &mut Session, schema: &str) -> Result<Option<u64>, Error> {
    match session.first::<Option<u64>>(format_query(schema)).await {
        Err(error) if matches!(error.server_code(), Some(NO_SUCH_SCHEMA | NO_SUCH_TABLE)) => Ok(None),
        Err(error) if error.server_code() == Some(INVALID_JSON) => Err(Error::unsuitable(
            format!("table {schema}.scope"),
            "a row with an empty `job` that is not JSON",
            "the schema's format number in that row",
            "restore that row from a backup of the server",
        )),
        found => Ok(found?.flatten()),
    }
}

/// Whether a query has failed because the meta schema has another format, or was dropped after it was listed.
pub(crate) fn is_missing_object(error: &Error) -> bool {
    matches!(error.server_code(), Some(NO_SUCH_SCHEMA | NO_SUCH_TABLE | NO_SUCH_COLUMN))
}

/// Returns the `server_uuid` of a job's source, and whether the job runs, from a schema whose upgrade is not complete.
pub(crate) async fn read_older_job(session: &mut Session, schema: &str, job: &str) -> Result<Option<(String, bool)>, Error> {
    let Some(facts) = read_facts(session, schema).await? else {
        return Ok(None);
    };
    match session.first(facts.older_job_query(schema, job)).await {
        Err(error) if is_missing_object(&error) => Err(Error::blocked(
            format!("schema {schema}"),
            "another peer to upgrade it",
            "a meta schema in the current format",
            "No action needed.",
        )),
        row => row,
    }
}
