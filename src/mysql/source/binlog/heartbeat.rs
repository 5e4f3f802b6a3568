//! Asks a server what it has executed and what time it is (docs/algorithms/lag.md).

use crate::core::stream::gtid_set::GtidSet;
use crate::flow::source::heartbeat::SourceHeartbeat;
use crate::mysql::error::Error;
use crate::mysql::session::Session;

/// # Errors
/// The connection failed, or the answer has another form.
pub async fn read(session: &mut Session) -> Result<SourceHeartbeat, Error> {
    let sql = "SELECT @@GLOBAL.gtid_executed, CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS UNSIGNED)";
    let row = session.first::<(String, u64)>(sql).await?;
    let (executed, source_now_us) = row.ok_or_else(|| session.unexpected("no row", "the executed set and the time"))?;
    Ok(SourceHeartbeat {
        executed: parse_set(session, &executed)?,
        source_now_us,
        doubt: None,
    })
}

/// Reads a set as the server prints it, which breaks long ones into lines.
///
/// # Errors
/// The text is no set.
pub fn parse_set(session: &Session, text: &str) -> Result<GtidSet, Error> {
    GtidSet::parse(text).map_err(|error| session.unexpected(format!("`{text}` ({error})"), "a GTID set"))
}
