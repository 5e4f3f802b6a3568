//! Probes all servers in a target's `hosts`, once for all jobs of a peer that have the same list.

use std::sync::Arc;

use peer_replication::topology::SiteProbes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::topology::{PROBE_INTERVAL, ServerSet};

#[derive(Clone, Debug)]
pub(super) struct ProbeRound {
    pub began: Instant,
    pub site: Arc<SiteProbes>,
}

#[derive(Debug)]
pub(super) struct SiteWatch {
    /// `None` until the first round has ended.
    rounds: watch::Receiver<Option<ProbeRound>>,
    _probing: AbortOnDropHandle<()>,
}

impl SiteWatch {
    pub(super) fn start(mut servers: ServerSet) -> Self {
        let (out, rounds) = watch::channel(None);
        let probing = tokio::spawn(async move {
            loop {
                let began = Instant::now();
                let site = Arc::new(servers.probe_all().await);
                out.send_replace(Some(ProbeRound { began, site }));
                sleep(PROBE_INTERVAL).await;
            }
        });
        Self {
            rounds,
            _probing: AbortOnDropHandle::new(probing),
        }
    }

    /// Returns the last round, and waits only for the first.
    pub(super) async fn latest(&self) -> ProbeRound {
        let mut rounds = self.rounds.clone();
        let round = rounds.wait_for(Option::is_some).await;
        round.ok().and_then(|round| round.clone()).unwrap_or_else(|| ProbeRound {
            began: Instant::now(),
            site: Arc::default(),
        })
    }

    /// Waits for the next round.
    pub(super) async fn next(&self) {
        let mut rounds = self.rounds.clone();
        rounds.mark_unchanged();
        if rounds.changed().await.is_err() {
            std::future::pending().await
        }
    }
}
