//! Pushes changed job records to every live peer. The changes come from this peer's claims and failures, and from operators'
//! commands.
//!
//! The table's writer and `JobTable::broadcast` queue the changes, and all queued jobs are sent together. `JobTable::broadcast`
//! is also told how many peers accepted the push. If a peer misses a push, the periodic table exchange delivers the change later.
//! This is a plain, stateless task.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use peer_replication::ids::JobName;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::actors::job_table::view::TableView;
use crate::actors::peer_context::PeerContext;
use crate::gossip::table_sync;

/// Maximum number of queued jobs in one push.
const NAMES_MAX: usize = 64;
/// Maximum number of concurrent pushes. With a higher limit, new changes are less likely to wait for a push that is stuck on an
/// unresponsive peer. With a lower limit, more changes are batched into each push. The value is an estimate.
const PUSHES_MAX: usize = 4;
/// Timeout for one push, so that a slow peer does not delay later pushes to all other peers. The slow peer gets the changes from
/// the table exchange within seconds. The value is an estimate: twice the time that a submit command waits for its push.
const PUSH_TIMEOUT: Duration = Duration::from_secs(2);

pub struct ChangedJob {
    pub name: JobName,
    /// Receives the number of peers that have the change, including this peer. `None` if no caller is waiting.
    pub reply: Option<oneshot::Sender<usize>>,
}

/// Pushes changed jobs until the queue is closed and drained, or until `stop` is cancelled.
pub(crate) async fn run(
    me: PeerContext,
    table: watch::Receiver<Arc<TableView>>,
    changed: &mut mpsc::Receiver<ChangedJob>,
    stop: CancellationToken,
) {
    let mut waiting = Vec::new();
    let mut is_open = true;
    let mut pushes = FuturesUnordered::new();
    while is_open || !pushes.is_empty() {
        tokio::select! {
            () = stop.cancelled() => return,
            count = changed.recv_many(&mut waiting, NAMES_MAX), if is_open && pushes.len() < PUSHES_MAX => {
                is_open = count > 0;
                if is_open {
                    pushes.push(push(&me, &table, std::mem::take(&mut waiting)));
                }
            }
            Some(()) = pushes.next() => {}
        }
    }
}

async fn push(me: &PeerContext, table: &watch::Receiver<Arc<TableView>>, jobs: Vec<ChangedJob>) {
    let view = table.borrow().clone();
    let names: BTreeSet<&JobName> = jobs.iter().map(|job| &job.name).collect();
    let records: Vec<Vec<u8>> = names.into_iter().filter_map(|name| view.record_bytes(name)).collect();
    let peers = me.membership().neighbors();
    let pushed = timeout(PUSH_TIMEOUT, table_sync::push(me.endpoint(), &peers, &records)).await;
    let Ok(failed) = pushed else {
        // It is unknown which peers received the push, so send no reply. Waiting callers then assume that only this peer has the
        // change.
        return debug!(
            rows = records.len(),
            "push timed out; the next table exchange will deliver the change"
        );
    };
    for (address, error) in &failed {
        debug!(%address, %error, "push failed; the next table exchange will deliver the change");
    }
    let count = 1 + peers.len() - failed.len();
    for reply in jobs.into_iter().filter_map(|job| job.reply) {
        // A send error only means that the caller has stopped waiting.
        let _ = reply.send(count);
    }
}
