//! Ends a job's sink when its server is no longer the one to write to, and reports what the probes show until then.

use std::sync::Arc;
use std::time::Duration;

use peer_flow::sink::{SinkMeter, StallSource};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::database::address;
use peer_replication::topology::WriteMode;
use peer_replication::topology::{ServerProbe, SiteProbes, choose, target_warnings};
use tokio::time::Instant;
use tracing::debug;

use crate::error::Error;
use crate::sink::ownership::fence_server;
use crate::sink::ownership::meta::Meta;
use crate::sink::target_reachability::Reachability;
use crate::sink::target_server::TargetSpec;
use crate::topology::refused;

/// A target that stays read-only for this long is a standby. A switchover keeps its old primary read-only for a shorter time.
const STANDBY_AFTER: Duration = Duration::from_secs(5);

pub(super) async fn lost(target: &TargetSpec, meter: &SinkMeter) -> Error {
    let own = address(target.database());
    meter.set_server(target.site().map(|_| own.clone()));
    let mut reachability = target.reachability();
    let mut read_only_since = None;
    loop {
        let Reachability { doubt, probe, lost } = reachability.borrow_and_update().clone();
        if let Some(error) = lost {
            return error;
        }
        meter.set_cause(StallSource::TargetAddress, doubt);
        let site = match target.site() {
            Some(site) => site.latest().await,
            None => Arc::default(),
        };
        if let Err(error) = require_chosen(target, &site, &own) {
            return error;
        }
        if probe.is_none() {
            read_only_since = None;
        }
        if let Some(probe) = probe {
            if target.site().is_none()
                && let Err(refusal) = choose(&ServerProbe::clone(&probe).into(), target.purpose())
            {
                return refused(refusal);
            }
            let recorded = record_flags(target, &probe, &mut read_only_since).await;
            let recorded = recorded.inspect_err(|error| debug!(%error, "cannot record whether the target is a standby"));
            if !matches!(recorded, Ok(true)) {
                meter.set_site_warnings(target_warnings(&probe, &site, &target.job().name, &target.sink().meta_schema));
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

/// Follows what an operator does with `read_only` and with the job's grants while the job writes to this server. Returns whether the probe is now outdated.
async fn record_flags(target: &TargetSpec, probe: &ServerProbe, read_only_since: &mut Option<Instant>) -> Result<bool, Error> {
    let fence = probe.fences.get(&target.job().name);
    let Some(fence) = fence.filter(|fence| fence.server_uuid == probe.server_uuid) else {
        *read_only_since = None;
        return Ok(false);
    };
    if let (None, Some(has_channel)) = (fence.allows_channels, probe.has_started_channel()) {
        set_flag(target, "allows_channels", has_channel).await?;
    }
    let is_standby = match probe.mode {
        WriteMode::ReadOnly => {
            let since = read_only_since.get_or_insert_with(Instant::now);
            fence.is_standby || since.elapsed() >= STANDBY_AFTER
        }
        WriteMode::Open => fence.is_standby && read_only_since.is_none(),
        WriteMode::SuperReadOnly => fence.is_standby,
    };
    if is_standby == fence.is_standby {
        if probe.accepts_writes() {
            *read_only_since = None;
        }
        return Ok(false);
    }
    set_flag(target, "is_standby", is_standby).await?;
    Ok(true)
}

async fn set_flag(target: &TargetSpec, column: &str, value: bool) -> Result<(), Error> {
    let meta = Meta::new(&target.sink().meta_schema);
    fence_server::set_flag(&mut *target.pool().borrow().await?, &meta, target.job(), column, value).await
}
