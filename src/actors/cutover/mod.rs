//! Cut-overs: `readiness` says whether one may begin, and `driver` takes it to its end.
//!
//! Every peer watches the job table for cut-overs that are its to drive: those that name it, and those of a dead peer if it has the lowest id.

mod driver;
pub(crate) mod readiness;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::actors::handle::PeerHandle;
use crate::actors::supervisor::spawn_for_job;
use crate::core::cutover::state::Cutover;
use crate::core::ids::NodeId;
use crate::core::job::register::Register;
use crate::core::ownership::first_sync::FirstSync;

/// Time between two looks for a driver that has died.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(peer: PeerHandle, stop: CancellationToken) {
    let (mut table, mut driving) = (peer.jobs().watch(), BTreeMap::new());
    while let Some(Ok(Ok(())) | Err(_)) = stop.run_until_cancelled(timeout(POLL_INTERVAL, table.changed())).await {
        let mut before: BTreeMap<_, AbortOnDropHandle<()>> = std::mem::take(&mut driving);
        for record in peer.jobs().view().records() {
            let Some(cutover) = Cutover::of(record).filter(|cutover| is_driver(&peer, &cutover.driver)) else {
                continue;
            };
            let key = (record.name.clone(), cutover.number);
            let start = || spawn_for_job("cutover", record.name.clone(), driver::drive(peer.clone(), record.clone()));
            let task = before
                .remove(&key)
                .filter(|task| !task.is_finished())
                .or_else(|| cutover.phase.is_running().then(start));
            driving.extend(task.map(|task| (key, task)));
        }
    }
}

fn is_driver(peer: &PeerHandle, named: &NodeId) -> bool {
    let view = peer.view();
    let live = view.roster.iter().filter(|member| member.is_live());
    let first = live.min_by_key(|member| (member.id != *named, &member.id));
    peer.me().first_sync() != FirstSync::Awaited && first.is_some_and(|member| member.is_self)
}
