//! Polls the source while a stream runs. The sink relies on these heartbeats to report that the job is up to date. They are
//! therefore sent only while the server has lost no transactions, its binary log is complete, and its address still leads to the
//! same server (docs/algorithms/evidence.md).

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;

use crate::core::job::spec::{JobSpec, Task};
use crate::core::stream::transaction_set::PositionForm;
use crate::flow::source::heartbeat::SourceHeartbeat;
use crate::mysql::address_check::AddressCheck;
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::preflight::log_coverage;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat;
use crate::mysql::source::session::{self, check_server};
use crate::timer::ticker;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const HEARTBEATS_PER_CHECK: u64 = 5;

/// Publishes a heartbeat of the server `server_uuid` each second.
///
/// # Errors
/// The server does not answer, or the stream can no longer be trusted.
pub(super) async fn run(
    spec: JobSpec,
    server_uuid: String,
    form: PositionForm,
    out: watch::Sender<SourceHeartbeat>,
) -> Result<Infallible, Error> {
    let mut session = session::connect(&spec.source.endpoint).await?;
    check_server(session.address(), session.server_uuid(), &server_uuid)?;
    let address = AddressCheck::begin(&mut session, &spec.source.endpoint).await?;
    // Store the address check's warning without notifying receivers. The warning then goes out with the next heartbeat, instead
    // of causing the previous heartbeat to be sent twice.
    let set_doubt = |doubt| {
        out.send_if_modified(|last| {
            last.doubt = doubt;
            false
        });
    };
    tokio::select! {
        failed = poll(&mut session, &spec, form, &out) => failed,
        moved = address.await_server_change(set_doubt) => Err(moved),
    }
}

async fn poll(
    session: &mut Session,
    spec: &JobSpec,
    form: PositionForm,
    out: &watch::Sender<SourceHeartbeat>,
) -> Result<Infallible, Error> {
    let mut ticks = ticker(HEARTBEAT_INTERVAL);
    let mut count = 0_u64;
    loop {
        ticks.tick().await;
        count += 1;
        if count.is_multiple_of(HEARTBEATS_PER_CHECK) {
            credentials::permit(spec, Task::Source)?;
            log_coverage::require(session, spec).await?;
        }
        let now = heartbeat::read(session, form).await?;
        if !out.borrow().executed.is_subset_of(&now.executed) {
            return Err(Error::Failover {
                found: format!(
                    "the position of {} has moved backwards, so its binary log was reset or the server was replaced",
                    session.address()
                )
                .into(),
                fix: "wait for the job to reconnect. The job stops if the server's history no longer matches the transactions \
                     that were already applied"
                    .into(),
            });
        }
        out.send_modify(|last| (last.executed, last.source_now_us) = (now.executed, now.source_now_us));
    }
}
