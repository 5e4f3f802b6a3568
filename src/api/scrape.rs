//! The part of `/metrics` that is computed on request: the cluster's peers and jobs, and the version of the binary. Also
//! `/metrics/tables`.

use peer_cluster::access::Caller;
use peer_cluster::health::JobPhase;
use peer_cluster::health::evaluation::Attention;
use peer_flow::metrics::{
    BUILD_INFO, HEALTH_JOBS, JOB_STATE, JOB_TABLE_JOBS, JOB_VERSION, MEMBERSHIP_PEERS, ScrapeSamples, render_table_changes,
};
use peer_replication::ids::JobName;
use strum::VariantArray;

use crate::commands::error::CommandError;
use crate::commands::inspect::jobs::Jobs;
use crate::commands::inspect::members::{MemberStatus, Members};
use crate::commands::inspect::tables::Tables;
use crate::commands::{Command, CommandResponse, CommandRunner};

/// Maximum number of tables in one scrape. The jobs share them equally.
const TABLES_MAX: usize = 2000;

/// Renders the cluster metrics. The counts cover the whole cluster, and are 0 for a state that has no members.
/// Only the jobs that `caller` may see are named.
pub(super) async fn cluster_metrics(runner: &dyn CommandRunner, caller: &Caller) -> String {
    let members = runner.run(&Caller::this_peer(), Command::Members(Members)).await;
    let jobs = runner.run(&Caller::this_peer(), Command::Jobs(Jobs)).await;
    let samples = ScrapeSamples::default();
    samples.add(&BUILD_INFO, &[env!("CARGO_PKG_VERSION")], 1.0);
    if let Ok(CommandResponse::Members(view)) = members {
        for state in MemberStatus::ALL {
            let count = view.members.iter().filter(|member| member.state == state).count();
            samples.add(&MEMBERSHIP_PEERS, &[state.as_str()], count as f64);
        }
    }
    if let Ok(CommandResponse::Jobs(view)) = jobs {
        for &state in JobPhase::VARIANTS {
            let count = view.jobs.iter().filter(|job| job.state == state).count();
            samples.add(&JOB_TABLE_JOBS, &[state.as_str()], count as f64);
        }
        for (attention, name) in Attention::NAMED {
            let count = view.jobs.iter().filter(|job| job.health.attention == attention).count();
            samples.add(&HEALTH_JOBS, &[name], count as f64);
        }
        for job in view.jobs.iter().filter(|job| caller.covers(&JobName(job.name.clone()))) {
            samples.add(&JOB_STATE, &[&job.name, job.state.as_str()], 1.0);
            samples.add(&JOB_VERSION, &[&job.name], job.version as f64);
        }
    }
    samples.render()
}

/// Renders the changes of the busiest tables, for those jobs of `caller` whose sinks run on this peer.
pub(super) async fn table_metrics(runner: &dyn CommandRunner, caller: &Caller) -> Result<String, CommandError> {
    let members = runner.run(caller, Command::Members(Members)).await?;
    let jobs = runner.run(caller, Command::Jobs(Jobs)).await?;
    let (CommandResponse::Members(members), CommandResponse::Jobs(mut view)) = (members, jobs) else {
        unreachable!("each command has its own kind of response");
    };
    view.jobs.retain(|job| job.sink.peer.as_ref() == Some(&members.as_seen_by));
    let mut samples = Vec::new();
    for job in &view.jobs {
        let command = Tables {
            job: JobName(job.name.clone()),
            filter: None,
            all: false,
            busiest: true,
        };
        // A job that is still starting has no tables yet.
        let Ok(CommandResponse::Tables(tables)) = runner.run(caller, Command::Tables(command)).await else {
            continue;
        };
        for table in tables.list.tables.iter().take(TABLES_MAX / view.jobs.len()) {
            let changes = table.changes;
            for (operation, count) in [
                ("insert", changes.inserts),
                ("update", changes.updates),
                ("delete", changes.deletes),
            ] {
                samples.push(([job.name.clone(), table.source.clone(), operation.to_owned()], count));
            }
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(render_table_changes(samples))
}
