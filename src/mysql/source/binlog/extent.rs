//! Which transactions a server has in its binlog, and for how long it keeps them.

use crate::core::job::spec::DatabaseSpec;
use crate::core::stream::retention::BinlogExtent;
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat::parse_set;
use crate::mysql::source::session;

/// Asks on a connection of its own.
///
/// # Errors
/// The server is not reached, or refuses.
pub(crate) async fn read(database: &DatabaseSpec) -> Result<BinlogExtent, Error> {
    let mut session = session::connect(database).await?;
    let extent = query(&mut session).await?;
    session.close().await;
    Ok(extent)
}

pub(crate) async fn query(session: &mut Session) -> Result<BinlogExtent, Error> {
    let sql = "SELECT @@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged, @@binlog_expire_logs_seconds /*!80029 * @@binlog_expire_logs_auto_purge */";
    let (executed, purged, seconds): (String, String, u64) = session.first(sql).await?.unwrap_or_default();
    Ok(BinlogExtent {
        server_uuid: session.server_uuid().to_owned(),
        executed: parse_set(session, &executed)?,
        purged: parse_set(session, &purged)?,
        expire_ms: (seconds > 0).then(|| seconds.saturating_mul(1000)),
    })
}
