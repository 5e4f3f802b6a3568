//! Polls the source while a stream runs. Its heartbeats are the sink's evidence for "up to date", so they are sent only while the
//! server's history grows, its binary log is complete and its address has not moved (docs/algorithms/evidence.md).

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::core::job::spec::{JobSpec, Task};
use crate::flow::source::heartbeat::SourceHeartbeat;
use crate::mysql::address_check::AddressCheck;
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::preflight::log_coverage;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat;
use crate::mysql::source::chunks::chunk_reader::check_server;
use crate::mysql::source::session;

const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
const HEARTBEATS_PER_CHECK: u64 = 5;

/// Publishes a heartbeat of the server `server_uuid` each second.
///
/// # Errors
/// The server does not answer, or the stream can no longer be trusted.
pub(super) async fn run(spec: JobSpec, server_uuid: String, out: watch::Sender<SourceHeartbeat>) -> Result<Infallible, Error> {
    let mut session = session::connect(&spec.source.endpoint).await?;
    check_server(session.address(), session.server_uuid(), &server_uuid)?;
    let address = AddressCheck::begin(&mut session, &spec.source.endpoint).await?;
    // A doubt travels with the next heartbeat, and must not repeat the last one.
    let set_doubt = |doubt| {
        out.send_if_modified(|last| {
            last.doubt = doubt;
            false
        });
    };
    tokio::select! {
        failed = poll(&mut session, &spec, &out) => failed,
        moved = address.moved(set_doubt) => Err(moved),
    }
}

async fn poll(session: &mut Session, spec: &JobSpec, out: &watch::Sender<SourceHeartbeat>) -> Result<Infallible, Error> {
    let (mut ticks, mut count) = (tokio::time::interval(HEARTBEAT_EVERY), 0_u64);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        count += 1;
        if count.is_multiple_of(HEARTBEATS_PER_CHECK) {
            credentials::permit(spec, Task::Source)?;
            log_coverage::require(session, spec).await?;
        }
        let now = heartbeat::read(session).await?;
        if !out.borrow().executed.is_subset_of(&now.executed) {
            return Err(Error::Failover {
                found: format!(
                    "gtid_executed of {} has shrunk, so its binary log was reset or it was replaced",
                    session.address()
                )
                .into(),
                fix: "wait a moment: the job reconnects, and stops if the server's history differs from its own".into(),
            });
        }
        out.send_modify(|last| (last.executed, last.source_now_us) = (now.executed, now.source_now_us));
    }
}
