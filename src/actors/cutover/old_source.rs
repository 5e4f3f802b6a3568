//! Monitors the old source of a switched job until the job is purged or switched back. If that server becomes writable or
//! receives an unexpected write, this module publishes the violation (a breach). After a promotion, it first waits for the old source to
//! come back, and keeps it read-only until it has rejoined.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use peer_cluster::cutover::{Cutover, CutoverPhase, OldSource};
use peer_cluster::job_table::{JobRecord, Register};
use peer_mysql::cutover::closed_source;
use peer_mysql::source::binlog::ReaderOptions;
use peer_replication::cutover::failback::failback_name;
use peer_replication::cutover::{ServerCommand, ServerReply, SourceViolation};
use peer_replication::job::Task;
use peer_replication::job::database::DatabaseSpec;
use peer_replication::topology::{ServerRole, is_successor};
use tokio::time::sleep;
use tracing::{debug, error};

use crate::actors::binlog_watch::source_peer;
use crate::actors::handle::PeerHandle;
use crate::actors::requests::remote_server;

const HEARTBEAT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Interval at which each peer tries to log in to the old source of a promotion.
const RETURN_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn is_watched_locally(peer: &PeerHandle, record: &JobRecord, cutover: &Cutover) -> bool {
    // Only a peer in the old site may be able to reach the server, and the others cannot tell which one that is.
    is_closed(peer, record, cutover)
        && (is_lost(record, cutover) || source_peer(record, &peer.view()).as_ref() == Some(peer.node()))
}

/// Whether this is a promotion whose old source has not rejoined.
fn is_lost(record: &JobRecord, cutover: &Cutover) -> bool {
    cutover.is_promotion && OldSource::of(record).is_none_or(|old| old.rejoined_at.is_none())
}

/// Makes the old source of a promotion read-only whenever it is writable, if this peer may, and publishes its state. If the source has
/// several servers, their primary may have changed since the job last read from it.
async fn await_rejoin(peer: &PeerHandle, record: &JobRecord, cutover: &Cutover) {
    let job = &record.name;
    let ask = async |server: Option<(String, u16)>, order| {
        remote_server::answer(peer, job, Task::Source, server.as_ref(), &order).await
    };
    let inspect = async |server: DatabaseSpec| ask(Some((server.host, server.port)), ServerCommand::Inspect).await.ok();
    let listed = record.job_spec().map(|spec| spec.source.servers());
    let listed = listed.filter(|servers| servers.len() > 1).unwrap_or_default();
    while let Some(current) = peer.record(job).filter(|current| is_lost(current, cutover)) {
        let each = join_all(listed.iter().cloned().map(&inspect));
        let (chosen, each) = tokio::join!(ask(None, ServerCommand::Inspect), each);
        // Servers that restart outside their group, or that all claim to be the primary, are writable although none is chosen.
        let is_stray = |server: &&ServerReply| server.is_writable && (chosen.is_err() || has_role(server, ServerRole::Offline));
        for stray in each.iter().flatten().filter(is_stray) {
            if let Err(error) = ask(Some(stray.address.clone()), ServerCommand::Demote(cutover.terms())).await {
                debug!(%job, %error, "cannot make a server of the old source read-only");
            }
        }
        if let Ok(mut reply) = chosen {
            let known = OldSource::of(&current);
            let moved = Cutover::promotion(&current).filter(|promotion| promotion.source != reply.address);
            let has_moved = |promotion: &Cutover| {
                let recorded = each.iter().flatten().find(|server| server.address == promotion.source);
                let recorded = recorded.and_then(|server| server.probe.as_ref());
                known.is_none() || reply.probe.as_ref().is_some_and(|chosen| is_successor(chosen, recorded))
            };
            if let Some(mut promotion) = moved.filter(has_moved) {
                promotion.source = reply.address.clone();
                promotion.revision = promotion.revision.saturating_add(1);
                drop(peer.jobs().publish(job, promotion.publication(record.incarnation)).await);
            }
            if reply.is_writable {
                match ask(Some(reply.address.clone()), ServerCommand::Demote(cutover.terms())).await {
                    Ok(demoted) => reply = demoted,
                    Err(error) => debug!(%job, %error, "cannot make the old source read-only"),
                }
            }
            if known.as_ref().is_none_or(|old| old.is_writable != reply.is_writable) {
                error!(%job, is_writable = reply.is_writable, "the old source of a promoted job is back, and has not rejoined");
                let returned = OldSource {
                    revision: known.map_or(0, |old| old.revision.saturating_add(1)),
                    is_writable: reply.is_writable,
                    rejoined_at: None,
                };
                drop(peer.jobs().publish(job, returned.write(record.incarnation)).await);
            }
        }
        sleep(RETURN_INTERVAL).await;
    }
}

fn has_role(server: &ServerReply, role: ServerRole) -> bool {
    server.probe.as_ref().is_some_and(|probe| probe.role() == role)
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
    if is_lost(&record, &cutover) {
        return await_rejoin(&peer, &record, &cutover).await;
    }
    let rejoined_at = OldSource::of(&record).and_then(|old| old.rejoined_at);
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
            rejoined_at.unwrap_or_else(|| cutover.closed_at.clone()),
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
