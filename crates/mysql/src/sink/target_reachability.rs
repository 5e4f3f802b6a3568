//! Detects that this peer can no longer reach the target, or that the target was demoted, even while the sink is blocked on a long operation.
//!
//! `target_server` runs this once for all jobs of a server. A commit, a schema change or a lock wait may take minutes, so silence
//! on their connections does not prove a dead link. An unanswered ping on a separate connection does prove it, because the server
//! answers pings without locks or disk I/O. A server that refuses the connection has answered, and counts as reached.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::topology::{Purpose, ServerProbe, choose};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::connector::Database;
use crate::error::Error;
use crate::server::address_check::AddressCheck;
use crate::session::Session;
use crate::topology;

/// Delay between a reply and the next ping, and between reconnection attempts. It is a third of the heartbeat timeout after which
/// other peers look for a new owner.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for a reply. It allows four retransmissions of a lost packet (after 0.2, 0.6, 1.4 and 3 s on a low-latency link).
/// This timeout plus the takeover itself stays below half of the 15 s takeover budget.
const PING_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, Default)]
pub(super) struct Reachability {
    /// Why the address might lead to a different server.
    pub doubt: Option<Diagnostic>,
    /// The server's last answer; `None` after a lost connection, because the server may have restarted.
    pub probe: Option<Arc<ServerProbe>>,
    /// Set when this peer cannot reach the target, when the target was demoted, or when its address leads to a different server.
    pub lost: Option<Error>,
}

/// Reports until the target is lost.
pub(super) async fn monitor(target: &Database, purpose: &Purpose, report: &watch::Sender<Reachability>) {
    let error = lost(target, purpose, report).await;
    report.send_modify(|state| state.lost = Some(error));
}

async fn lost(target: &Database, purpose: &Purpose, report: &watch::Sender<Reachability>) -> Error {
    loop {
        let error = match Session::connect(target).await {
            Ok(session) => watch_session(session, target, purpose, report).await,
            Err(error) => error,
        };
        report.send_modify(|state| state.probe = None);
        match error {
            Error::Unreachable { .. } | Error::Failover(_) => return error,
            error if error.code() == ErrorCode::MultiPrimaryGroup => return error,
            Error::TimedOut { address, limit, .. } => {
                let reason = format!("no answer to a ping within {limit:?}");
                return Error::Unreachable { address, reason };
            }
            error => debug!(%error, "the ping connection was lost, reconnecting"),
        }
        sleep(PING_INTERVAL).await;
    }
}

async fn watch_session(
    mut session: Session,
    target: &Database,
    purpose: &Purpose,
    report: &watch::Sender<Reachability>,
) -> Error {
    let address = match AddressCheck::begin(&mut session, target).await {
        Ok(address) => address,
        Err(error) => return error,
    };
    let set_doubt = |doubt: Option<Diagnostic>| {
        report.send_if_modified(|state| std::mem::replace(&mut state.doubt, doubt) != state.doubt);
    };
    set_doubt(None);
    tokio::select! {
        error = poll_until_error(session, purpose, report) => error,
        error = address.await_server_change(set_doubt) => error,
    }
}

async fn poll_until_error(mut session: Session, purpose: &Purpose, report: &watch::Sender<Reachability>) -> Error {
    loop {
        sleep(PING_INTERVAL).await;
        if let Err(error) = poll(&mut session, purpose, report).await {
            return error;
        }
    }
}

async fn poll(session: &mut Session, purpose: &Purpose, report: &watch::Sender<Reachability>) -> Result<(), Error> {
    session.ping_within(PING_TIMEOUT).await?;
    // Unlike a ping, the probe can wait for a lock, so its silence is no reason to give up the server.
    let probe = timeout(PING_TIMEOUT, topology::probe(session, purpose)).await;
    let probe = probe.map_err(|_| Error::lost(session.address(), "no answer to the probe of its role"))??;
    // This monitor serves many jobs, so it judges only the role.
    let role = ServerProbe {
        fences: BTreeMap::new(),
        ..probe.clone()
    };
    choose(&role.into(), purpose).map_err(topology::refused)?;
    report.send_modify(|state| state.probe = Some(Arc::new(probe)));
    Ok(())
}
