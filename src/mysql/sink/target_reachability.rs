//! Tells when this peer does not reach the target any more, whatever the sink is waiting for.
//!
//! `flow::sink::task` runs this beside the sink. A commit, a schema change or a lock wait may take minutes, so silence on their
//! connections does not prove a dead link. A ping on a separate connection does, because the server answers it without locks or
//! disk. A server that refuses the connection has answered, and counts as reached.

use std::time::Duration;

use tokio::time::sleep;
use tracing::debug;

use crate::core::job::spec::DatabaseSpec;
use crate::flow::sink::meter::{SinkMeter, StallSource};
use crate::mysql::address_check::AddressCheck;
use crate::mysql::error::Error;
use crate::mysql::session::Session;

/// Between an answer and the next ping; a broken connection is made anew as often. A third of the silence after which others look for a new owner.
const PING_EVERY: Duration = Duration::from_secs(1);
/// Longest wait for an answer. A lost packet is sent again four times meanwhile (after 0.2, 0.6, 1.4 and 3 s on a near line);
/// together with a takeover it stays below half of the 15 s that a takeover may take.
const PING_LIMIT: Duration = Duration::from_secs(4);

/// Ends when the target cannot be reached from here, or when its address leads to another server.
pub(crate) async fn lost(target: &DatabaseSpec, meter: &SinkMeter) -> Error {
    loop {
        let error = match Session::connect(target).await {
            Ok(session) => watch(session, target, meter).await,
            Err(error) => error,
        };
        match error {
            Error::Unreachable { .. } | Error::Failover { .. } => return error,
            Error::TimedOut { address, limit, .. } => {
                let reason = format!("no answer to a ping within {limit:?}");
                return Error::Unreachable { address, reason };
            }
            error => debug!(%error, "the connection for pings broke, connecting again"),
        }
        sleep(PING_EVERY).await;
    }
}

async fn watch(mut session: Session, target: &DatabaseSpec, meter: &SinkMeter) -> Error {
    let address = match AddressCheck::begin(&mut session, target).await {
        Ok(address) => address,
        Err(error) => return error,
    };
    meter.set_cause(StallSource::TargetAddress, None);
    tokio::select! {
        error = ping_until_error(session) => error,
        error = address.moved(|doubt| meter.set_cause(StallSource::TargetAddress, doubt)) => error,
    }
}

async fn ping_until_error(mut session: Session) -> Error {
    loop {
        sleep(PING_EVERY).await;
        if let Err(error) = session.ping_within(PING_LIMIT).await {
            return error;
        }
    }
}
