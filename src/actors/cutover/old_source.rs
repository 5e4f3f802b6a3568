//! Monitors the old source of a switched job until the job is purged or switched back. If that server becomes writable or
//! receives an unexpected write, this module publishes the violation (a breach).

use std::sync::Arc;
use std::time::Duration;

use peer_cluster::cutover::{Cutover, CutoverPhase};
use peer_cluster::job_table::{JobRecord, Register};
use peer_mysql::cutover::closed_source;
use peer_mysql::source::binlog::ReaderOptions;
use peer_replication::cutover::SourceViolation;
use peer_replication::cutover::failback::failback_name;
use tokio::time::sleep;
use tracing::{debug, error};

use crate::actors::binlog_watch::source_peer;
use crate::actors::handle::PeerHandle;

const HEARTBEAT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(super) fn is_watched_locally(peer: &PeerHandle, record: &JobRecord, cutover: &Cutover) -> bool {
    is_closed(peer, record, cutover) && source_peer(record, &peer.view()).as_ref() == Some(peer.node())
}

fn is_closed(peer: &PeerHandle, record: &JobRecord, cutover: &Cutover) -> bool {
    let is_failed_back = || {
        let table = peer.jobs().view();
        let back = table
            .get(&failback_name(&record.name))
            .and_then(|back| Cutover::current(back));
        back.is_some_and(|back| back.instance == cutover.failback_instance() && back.phase >= CutoverPhase::Committed)
    };
    cutover.phase >= CutoverPhase::Committed && cutover.incarnation == record.incarnation && !is_failed_back()
}

pub(super) async fn watch(peer: PeerHandle, record: Arc<JobRecord>, cutover: Cutover) {
    let Some(spec) = record
        .job_spec()
        .filter(|_| SourceViolation::of(&record).is_none_or(|breach| !breach.is_write))
    else {
        return;
    };
    let publish = async |breach: SourceViolation| {
        if is_closed(&peer, &record, &cutover) {
            error!(job = %record.name, reason = %breach.text, "the old source of a switched job is not protected from writes");
            while peer
                .jobs()
                .publish(&record.name, breach.write(record.incarnation))
                .await
                .is_err()
            {
                sleep(RETRY_DELAY).await;
            }
        }
    };
    let reopening = async {
        if !cutover.options.wait_for_quiet {
            publish(closed_source::reopened(peer.me().connector(), &spec, cutover.uses_offline_mode).await).await;
        }
    };
    let writing = async {
        let mut reader = ReaderOptions::for_job(
            peer.me().cluster_id(),
            &record.job_id(),
            1,
            cutover.closed_at.clone(),
            HEARTBEAT,
        );
        loop {
            match closed_source::foreign_write(peer.me().connector(), &spec, &cutover.source, &mut reader).await {
                Ok(breach) => return publish(breach).await,
                Err(error) => debug!(job = %record.name, %error, "cannot monitor the old source"),
            }
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::join!(reopening, writing);
}
