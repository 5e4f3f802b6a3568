//! The statements that create and drop the target's tables and schemas.

mod foreign_charsets;

use peer_schema::definition::TableDefinition;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::TargetTable;
use peer_schema::table::target_table::staging_name;
use tracing::warn;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::Meta;
use crate::sink::tables::ddl_session::{self, CHECK_NAME_TAKEN};

/// Error code when the account has no schema-level privilege.
const SCHEMA_DENIED: u16 = 1044;

/// Creates an empty target table. `present` lists the existing tables, which may be its foreign key parents or children.
pub(crate) async fn create_table(session: &mut Session, table: &TargetTable, present: &[TargetTable]) -> Result<(), Error> {
    // If a parent table has a staging table, reference the staging table, because the live parent may still have an older
    // definition.
    let staged =
        |parent: &TableName| Some(staging_name(parent)).filter(|staging| present.iter().any(|table| table.name == *staging));
    let mut definition = table.translated(session.flavor().server());
    definition.map_parents(|parent| Some(staged(parent).unwrap_or_else(|| parent.clone())));
    let making = async {
        use_schema(session, &table.name.schema).await?;
        match run_create(session, &table.name, &definition).await {
            Err(refusal) if refusal.server_code() == Some(CHECK_NAME_TAKEN) => {
                definition.prefix_checks(&table.name.table);
                run_create(session, &table.name, &definition).await
            }
            Err(refusal) => foreign_charsets::retry_create(session, &table.name, &definition, present, refusal).await,
            Ok(()) => Ok(()),
        }
    };
    making.await.map_err(|error| error.with_table(&table.name))
}

pub(super) async fn run_create(session: &mut Session, name: &TableName, definition: &TableDefinition) -> Result<(), Error> {
    let tables: Vec<&TableName> = definition.references().chain([name]).collect();
    ddl_session::statement(session, &definition.create_statement(name), &tables).await
}

/// Sets the session's default schema. A server that lacks a built-in function looks for a stored function of that name in the
/// default schema. Without a default schema, the error would only say that no schema is selected.
pub(super) async fn use_schema(session: &mut Session, schema: &str) -> Result<(), Error> {
    session.execute(format!("USE {}", quote::identifier(schema))).await.map(drop)
}

/// Drops a table if it exists. Other DDL statements carry their origin in a comment, but the server removes comments when it logs
/// `DROP TABLE`. The origin is therefore encoded in the names of empty marker tables that the same statement drops
/// (docs/algorithms/two-way.md#ddl).
pub(crate) async fn drop_table(session: &mut Session, meta: &Meta, name: &TableName) -> Result<(), Error> {
    let mut names = vec![quote::table(name)];
    for marker in session.origin().marker_tables(session.connection_id()) {
        let marker = meta.table(&marker);
        let sql = format!("CREATE TABLE IF NOT EXISTS {marker} (id INT PRIMARY KEY) ENGINE=InnoDB");
        session.execute(sql).await?;
        names.push(marker);
    }
    match ddl_session::statement(session, &format!("DROP TABLE IF EXISTS {}", names.join(", ")), &[name]).await {
        // The schema is gone, and the table with it.
        Err(error) if error.server_code() == Some(1049) => Ok(()),
        other => other,
    }
}

/// Ensures that the schema exists. A new or empty schema gets `collation` as its default. Tables that are created after a switch
/// to the target then get the same collation as on the source. A schema with tables keeps its collation.
pub async fn ensure_schema(session: &mut Session, schema: &str, collation: Option<&str>) -> Result<(), Error> {
    let sql = format!(
        "SELECT default_collation_name, EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema = {0}) \
         FROM information_schema.schemata WHERE schema_name = {0}",
        quote::text(schema)
    );
    let collation = collation.map(|name| session.flavor().collation(name));
    let collation = collation.as_deref();
    match session.first::<(String, bool)>(sql).await? {
        None => {
            let wanted = collation.map_or_else(String::new, |collation| format!(" COLLATE {}", quote::identifier(collation)));
            let sql = format!("CREATE SCHEMA IF NOT EXISTS {}{wanted}", quote::identifier(schema));
            session.execute(sql).await.map(drop)
        }
        Some((found, false)) => match collation {
            Some(collation) if collation != found => set_collation(session, schema, collation).await,
            _ => Ok(()),
        },
        Some(_) => Ok(()),
    }
}

/// Sets the default collation of an existing schema. If the account has only table privileges, the schema is left unchanged; the
/// job's tables do not depend on its default.
pub(crate) async fn set_collation(session: &mut Session, schema: &str, collation: &str) -> Result<(), Error> {
    let sql = format!(
        "ALTER SCHEMA {} COLLATE {}",
        quote::identifier(schema),
        quote::identifier(&session.flavor().collation(collation))
    );
    match session.execute(sql).await {
        Err(error) if error.server_code() == Some(SCHEMA_DENIED) => {
            warn!(schema, %error, "the schema keeps its default collation");
            Ok(())
        }
        outcome => outcome.map(drop),
    }
}
