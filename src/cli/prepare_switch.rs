//! `peer switch --prepare`: gives the job's accounts and secrets what a switch needs, and changes the settings of the target that the
//! switch's check asks for. Every statement is printed.

use std::ops::ControlFlow;
use std::time::Duration;

use peer_cluster::cutover::TargetSetting;
use peer_mysql::connector::Connector;
use peer_mysql::topology;
use peer_replication::check::{GrantRequirement, JobGrants};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::database::address;
use peer_replication::job::{JobSpec, Task};
use peer_replication::secret::SecretUse;
use peer_replication::topology::Purpose;
use peer_schema::printable::one_line;

use crate::cli::administrator::{Administrator, StepLog, job_spec, side_of};
use crate::cli::approval::Approval;
use crate::cli::client::{Client, PeerFlags};
use crate::cli::poll::poll;
use crate::cli::runtime::command_runtime;
use crate::cli::site_login::SiteLogin;
use crate::commands::error::CommandError;
use crate::commands::inspect::status::Status;
use crate::commands::job::switch::{Switch, SwitchView};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the job may take to log in again after a change of the target's settings.
const RECOVERY_POLLS: u32 = 100;

/// `sides` is `both`, `source` or `target`. Returns the result of the check, which follows once the target is prepared.
pub(super) fn run(switch: &Switch, sides: &str, peer: &PeerFlags, is_json: bool) -> Result<Option<SwitchView>, CommandError> {
    let client = Client::new(peer)?;
    let spec = job_spec(&client, switch.job())?;
    spec.require_mysql("`peer switch`").map_err(CommandError::invalid)?;
    let JobGrants { source, target } = JobGrants::for_switch(&spec);
    let optional = Vec::from_iter((switch.has_objects() || spec.keeps_objects()).then_some(GrantRequirement::Objects));
    let mut log = StepLog::new(is_json);
    command_runtime()?.block_on(async {
        let mut planned = Vec::new();
        for (task, grants, role) in [
            (Task::Source, source, SecretUse::Write),
            (Task::Sink, target, SecretUse::Read),
        ] {
            if ["both", side_of(task)].contains(&sides) {
                let statements = grants.to_apply(&optional).map_err(CommandError::invalid)?;
                let server = log_in(&spec, task, switch, peer, &log).await.map_err(|mut error| {
                    if sides == "both" && error.faults.primary().code.is_connection_failure() {
                        let fix = "if this machine reaches only one database, use --prepare=source or --prepare=target";
                        error
                            .faults
                            .push(Diagnostic::new(ErrorCode::LocalFailure, "nothing was changed", "", "", fix));
                    }
                    error
                })?;
                planned.push((task, server, grants.account, statements, role));
            }
        }
        for (_, server, account, statements, role) in &planned {
            log.add(format!("-- On {}:", one_line(&address(server.database().spec()))));
            server.grant(account, statements).await?;
            let mut uses = vec![*role, SecretUse::Switch];
            if switch.has_objects() {
                uses.extend([SecretUse::Objects, SecretUse::Accounts]);
            }
            log.extend(server.allow_secret(peer, &uses));
        }
        let Some((_, target, ..)) = planned.iter().find(|(task, ..)| *task == Task::Sink) else {
            log.add(format!(
                "Next, in the target's site: peer switch {} --prepare=target",
                spec.name
            ));
            return Ok(None);
        };
        let (_, view) = client.fetch(&switch.check_command()).await?;
        if view.target_settings.is_empty() {
            return Ok(Some(view));
        }
        log.add(format!("-- On {}:", one_line(&address(target.database().spec()))));
        change_settings(target, &view.target_settings).await?;
        await_job(&client, &spec).await?;
        Ok(Some(client.fetch(&switch.check_command()).await?.1))
    })
}

async fn log_in<'a>(
    spec: &'a JobSpec,
    task: Task,
    switch: &Switch,
    peer: &PeerFlags,
    log: &StepLog,
) -> Result<Administrator<'a>, CommandError> {
    let server = spec.database(task);
    if server.group().is_some() {
        let fix = format!(
            "run the output of `peer grants {} --switch` on the group's primary",
            spec.name
        );
        return Err(CommandError::local(side_of(task), "a database group", "", &fix));
    }
    let admin = switch.admin_login();
    let servers = spec.servers(task);
    for server in &servers {
        Approval::new(spec, task, &(server.host.clone(), server.port)).require(peer, admin)?;
    }
    let site = SiteLogin::open(&Connector::for_command(), spec, task, &servers, admin).await?;
    let primary = &site.servers[site.top().map_err(CommandError::failed)?];
    Ok(Administrator::new(spec, task, &primary.database, log))
}

async fn change_settings(target: &Administrator<'_>, settings: &[TargetSetting]) -> Result<(), CommandError> {
    let mut session = target.connect().await?;
    let probe = topology::probe(&mut session, &Purpose::Read)
        .await
        .map_err(CommandError::failed)?;
    for setting in settings {
        // A lock that is persisted on one member of a group would outlast the switch.
        let is_lasting = !probe.is_in_group() || *setting == TargetSetting::LogBinTrustFunctionCreators;
        let scope = if is_lasting && session.flavor().can_persist() {
            "PERSIST"
        } else {
            "GLOBAL"
        };
        let sql = format!("SET {scope} {setting} = ON");
        session.execute(&sql).await.map_err(CommandError::failed)?;
    }
    session.close().await;
    Ok(())
}

/// Waits for a while until the job is up to date. If it is not, the check says so.
async fn await_job(client: &Client, spec: &JobSpec) -> Result<(), CommandError> {
    let status = Status { job: spec.name.clone() };
    let mut polls = 0;
    poll(POLL_INTERVAL, POLL_INTERVAL, async || {
        polls += 1;
        let is_over = polls >= RECOVERY_POLLS || client.fetch(&status).await?.1.health.caught_up;
        Ok(if is_over {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })
    .await
}
