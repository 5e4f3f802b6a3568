//! Asks the source each second what it has executed and what time it is (docs/algorithms/lag.md).
//!
//! Feeds the merge stage and the sender through a watch: only the newest answer counts. By it the sink measures its lag on the source's clock.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::core::job::spec::DatabaseSpec;
use crate::core::stream::gtid_set::GtidSet;
use crate::flow::source::heartbeat::SourceHeartbeat;
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::session;

const EVERY: Duration = Duration::from_secs(1);

/// Asks until nobody listens any more. A server that does not answer is an error, which the stream would notice later only.
pub async fn run(spec: DatabaseSpec, heartbeats: &watch::Sender<SourceHeartbeat>) -> Result<(), Error> {
    let mut session = session::connect(&spec).await?;
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !heartbeats.is_closed() {
        ticks.tick().await;
        heartbeats.send_replace(read(&mut session).await?);
    }
    session.close().await;
    Ok(())
}

/// Asks once.
///
/// # Errors
/// The connection failed, or the answer has another form.
pub async fn read(session: &mut Session) -> Result<SourceHeartbeat, Error> {
    let sql = "SELECT @@GLOBAL.gtid_executed, CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS UNSIGNED)";
    let row = session.first::<(String, u64)>(sql).await?;
    let (executed, source_now_us) = row.ok_or_else(|| session.unexpected("no row", "the executed set and the time"))?;
    Ok(SourceHeartbeat {
        executed: parse_set(session, &executed)?,
        source_now_us,
    })
}

/// Reads a set as the server prints it, which breaks long ones into lines.
///
/// # Errors
/// The text is no set.
pub fn parse_set(session: &Session, text: &str) -> Result<GtidSet, Error> {
    GtidSet::parse(text).map_err(|error| session.unexpected(format!("`{text}` ({error})"), "a GTID set"))
}
