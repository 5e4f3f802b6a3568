//! Lets a later copy or switch recognize the objects that an earlier one created. Two servers may print one definition
//! differently, so a table of the meta schema records a digest of each pair of texts that belong together.

use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;

const TABLE: &str = "copied_object";

/// `digest` has 64 hexadecimal digits.
pub(super) async fn is_recorded(target: &mut Session, meta_schema: &str, digest: &str) -> bool {
    let table = quote::qualified(meta_schema, TABLE);
    let sql = format!("SELECT 1 FROM {table} WHERE digest = '{digest}'");
    target.exists(sql).await.unwrap_or(false)
}

/// If the server refuses, a later run asks the user to drop the object.
///
/// # Errors
/// The connection is gone.
pub(super) async fn record(target: &mut Session, meta_schema: &str, digest: &str) -> Result<(), Error> {
    let table = quote::qualified(meta_schema, TABLE);
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {table} (digest BINARY(64) PRIMARY KEY) ENGINE=InnoDB; \
         INSERT IGNORE INTO {table} VALUES ('{digest}')"
    );
    match target.execute(sql).await {
        Err(error) if error.is_connection_gone() => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
