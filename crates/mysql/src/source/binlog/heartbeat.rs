//! Queries a server for its executed transactions and its current time (docs/algorithms/lag.md).

use peer_flow::source::SourceHeartbeat;
use peer_replication::stream::PositionForm;

use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::positions;

/// Reads a heartbeat. The time is read first, so that the set includes everything committed before that time.
///
/// # Errors
/// The connection failed, or the response is malformed.
pub async fn read(session: &mut Session, form: PositionForm) -> Result<SourceHeartbeat, Error> {
    let now = session
        .first("SELECT CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS UNSIGNED)")
        .await?;
    Ok(SourceHeartbeat {
        source_now_us: now.ok_or_else(|| session.unexpected("no row", "the time"))?,
        executed: positions::executed(session, form).await?,
        doubt: None,
    })
}
