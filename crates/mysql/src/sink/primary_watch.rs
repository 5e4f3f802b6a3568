//! Ends a job's sink when its server is no longer the one to write to, and reports what the probes show until then.

use std::sync::Arc;

use peer_flow::sink::{SinkMeter, StallSource};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::database::address;
use peer_replication::topology::{FenceFlag, FlagObserver, ServerProbe, SiteProbes, choose, target_warnings};
use tokio::time::Instant;
use tracing::debug;

use crate::error::Error;
use crate::sink::ownership::fence_server;
use crate::sink::ownership::meta::Meta;
use crate::sink::target_reachability::Reachability;
use crate::sink::target_server::TargetSpec;
use crate::topology::refused;

pub(super) async fn lost(target: &TargetSpec, meter: &SinkMeter) -> Error {
    let own = address(target.database());
    meter.set_server(target.site().map(|_| own.clone()));
    let mut reachability = target.reachability();
    let (began, mut observer) = (Instant::now(), FlagObserver::default());
    loop {
        let Reachability { doubt, probe, lost } = reachability.borrow_and_update().clone();
        if let Some(error) = lost {
            return error;
        }
        meter.set_cause(StallSource::TargetAddress, doubt);
        let site = match target.site() {
            Some(site) => site.latest().await.site,
            None => Arc::default(),
        };
        if let Err(error) = require_chosen(target, &site, &own) {
            return error;
        }
        if probe.is_none() {
            observer = FlagObserver::default();
        }
        if let Some(probe) = probe {
            if target.site().is_none()
                && let Err(refusal) = choose(&ServerProbe::clone(&probe).into(), target.purpose())
            {
                return refused(refusal);
            }
            let (job, meta_schema) = (&target.job().name, &target.sink().meta_schema);
            let recorded = record(target, &observer.observe(began.elapsed(), &probe, job)).await;
            let recorded = recorded.inspect_err(|error| debug!(%error, "cannot record whether the target is a standby"));
            if !matches!(recorded, Ok(true)) {
                meter.set_site_warnings(target_warnings(&probe, &site, job, meta_schema));
            }
        }
        tokio::select! {
            changed = reachability.changed() => if changed.is_err() {
                return Error::lost(own, "the server is no longer monitored");
            },
            Some(()) = async { target.site()?.next().await; Some(()) } => {}
        }
    }
}

/// A server that has missed one round is not left for that reason. The pings decide whether it is lost.
fn require_chosen(target: &TargetSpec, site: &SiteProbes, own: &str) -> Result<(), Error> {
    let Some(current) = site.answered.iter().find(|server| server.address == own) else {
        return Ok(());
    };
    let chosen = choose(site, target.purpose()).map_err(refused)?;
    if chosen.server_uuid == current.server_uuid || chosen.is_galera_peer_of(current) {
        return Ok(());
    }
    Err(refused(Diagnostic::stating(
        ErrorCode::NoPrimary,
        "hosts",
        format!("{} has taken over from {own}", chosen.address),
        Action::nothing("The job continues on the new server."),
    )))
}

/// Returns whether the probe is now outdated.
async fn record(target: &TargetSpec, flags: &[FenceFlag]) -> Result<bool, Error> {
    let meta = Meta::new(&target.sink().meta_schema);
    for flag in flags {
        fence_server::set_flag(&mut *target.pool().borrow().await?, &meta, target.job(), *flag).await?;
    }
    Ok(flags.iter().any(|flag| matches!(flag, FenceFlag::IsStandby(_))))
}
