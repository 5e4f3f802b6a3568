//! Finds the expiry dates of the certificates and passwords that this peer's tasks use, and adds them to the peer's health report
//! for the `expiry` alert rule.
//!
//! Only jobs that are running without an error are checked. For other jobs the password may be wrong, and repeated failed logins
//! could lock the account.

use std::collections::BTreeMap;
use std::time::Duration;

use peer_cluster::job_table::JobRecord;
use peer_mysql::connector::Database;
use peer_mysql::server::expiry::login_end_ms;
use peer_replication::ids::NodeId;
use peer_replication::job::MysqlSink;
use peer_replication::job::database::DatabaseSpec;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::actors::handle::PeerHandle;

/// Interval at which the jobs are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which the expiry dates of each login are queried. A renewal can go unnoticed for up to this long.
const QUERY_INTERVAL: Duration = Duration::from_secs(3_600);

/// Checks the expiry dates periodically until the future is dropped.
pub(crate) async fn run(peer: PeerHandle) {
    let mut logins = ExpiryCache::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let table = peer.jobs().view();
        let view = peer.view();
        let mut ends = BTreeMap::new();
        for record in table.records() {
            let Some(servers) = locally_used_servers(record, peer.node()) else {
                continue;
            };
            if !view.sinks(&record.name).any(|(_, brief)| brief.error.is_none()) {
                continue;
            }
            let mut answers = Vec::new();
            for server in &servers {
                let login = logins.expiry_of(&peer.me().connector().database(server)).await;
                answers.extend(login.is_known.then_some(login.end_ms));
            }
            // Use the answers that did arrive, so that a standby that is down does not hide the expiry dates of the other
            // servers.
            if !answers.is_empty() || servers.is_empty() {
                ends.insert(record.name.clone(), answers.into_iter().flatten().min());
            }
        }
        peer.health().send_modify(|health| health.login_end_ms = ends);
    }
}

/// Returns the MySQL servers used by the job's tasks on this peer, or `None` if neither task runs here.
fn locally_used_servers(record: &JobRecord, me: &NodeId) -> Option<Vec<DatabaseSpec>> {
    let claim = record.claim.as_ref()?;
    let has_source = claim.source.as_ref() == Some(me);
    let has_sink = claim.owner == *me;
    let spec = (has_source || has_sink).then(|| record.job_spec())??;
    let mut servers = if has_source { spec.source.servers() } else { Vec::new() };
    servers.extend(
        spec.sink
            .as_mysql()
            .filter(|_| has_sink)
            .into_iter()
            .flat_map(MysqlSink::servers),
    );
    Some(servers)
}

/// A cache of the expiry dates queried in the last hour, by login. Jobs with the same login share an entry.
#[derive(Default)]
struct ExpiryCache(Vec<(DatabaseSpec, LoginExpiry)>);

#[derive(Clone, Copy)]
struct LoginExpiry {
    queried_at: Instant,
    is_known: bool,
    end_ms: Option<u64>,
}

impl ExpiryCache {
    async fn expiry_of(&mut self, server: &Database) -> LoginExpiry {
        let now = Instant::now();
        self.0.retain(|(_, expiry)| now < expiry.queried_at + QUERY_INTERVAL);
        if let Some((_, expiry)) = self.0.iter().find(|(known, _)| known == server.spec()) {
            return *expiry;
        }
        let end = login_end_ms(server)
            .await
            .inspect_err(|error| warn!(%error, "cannot read the expiry date of a login; will retry in an hour"));
        let expiry = LoginExpiry {
            queried_at: now,
            is_known: end.is_ok(),
            end_ms: end.ok().flatten(),
        };
        self.0.push((server.spec().clone(), expiry));
        expiry
    }
}
