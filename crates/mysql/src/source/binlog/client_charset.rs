//! Asks the source to convert a statement from a client's character set to UTF-8.
//!
//! `reader` uses this for statements that the assembler cannot decode. Only MySQL knows its own conversions. A text that does not
//! survive the round trip byte for byte is left unchanged.

use peer_schema::definition::SqlCollation;

use crate::connector::Database;
use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::statement::Statement;
use crate::source::session;

/// Maximum size of a statement to convert. The conversion query contains the statement twice, hex-encoded.
const BYTES_MAX: usize = 1 << 20;

/// Returns the statement in UTF-8; `None` if it cannot be converted, or if its meaning would change.
pub(crate) async fn convert_to_utf8(database: &Database, statement: &Statement<'_>) -> Result<Option<String>, Error> {
    if statement.text().len() > BYTES_MAX {
        return Ok(None);
    }
    let Some(collation) = SqlCollation::with_charset_of(statement.client_collation()) else {
        return Ok(None);
    };
    let mut session = session::connect(database).await?;
    let found = converted(&mut session, collation.charset(), statement.text()).await?;
    session.close().await;
    Ok(found)
}

async fn converted(session: &mut Session, charset: &str, text: &[u8]) -> Result<Option<String>, Error> {
    let digits: String = text.iter().map(|byte| format!("{byte:02X}")).collect();
    let sql = format!(
        "SELECT CONVERT(x USING utf8mb4), COALESCE(HEX(CONVERT(CONVERT(x USING utf8mb4) USING {charset})) = HEX(x), 0) \
         FROM (SELECT _{charset} X'{digits}' AS x) AS texts"
    );
    let found: Option<(Option<String>, bool)> = session.first(sql).await?;
    Ok(found.and_then(|(text, is_whole)| text.filter(|_| is_whole)))
}
