//! What an operator must know about a site although the job keeps running.

use std::collections::BTreeMap;

use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Action, Diagnostic, ErrorCode, Side};
use crate::ids::{JobName, Seq};
use crate::redactable;
use crate::stream::TransactionSet;
use crate::topology::choice::is_former_primary;
use crate::topology::probe::{Channel, ServerProbe, ServerRole, SiteProbes};
use crate::topology::refusal::{amend_fence, of_server};

const REBUILD: &str = "rebuild the former primary from a backup of the new one before it becomes a replica";

/// Whether a warning calls for an operator now. The others are about a later failover, or end by themselves.
pub fn is_urgent(code: ErrorCode) -> bool {
    !matches!(
        code,
        ErrorCode::RoleUnknown | ErrorCode::UnfitStandby | ErrorCode::RowsInherited | ErrorCode::SourceTable
    )
}

/// Returns the warnings about the server that a job writes to, most urgent first. `site` is empty if the job names one server.
pub fn target_warnings(current: &ServerProbe, site: &SiteProbes, job: &JobName, meta_schema: &str) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    if current.accepts_writes() && current.fences.get(job).is_some_and(|fence| fence.is_standby) {
        let sentence = format!(
            "the standby was read-only, but {} accepts writes from applications, as after an election or a restart",
            current.address
        );
        let fix = Action::sql("SET GLOBAL read_only = ON")
            .on(Side::Target)
            .then(Action::job_command("verify", &[]))
            .note(format!(
                "To keep it writable, run {} instead.",
                amend_fence(job, meta_schema, "is_standby = 0")
            ));
        warnings.push(of_server(ErrorCode::StandbyOpened, current, sentence, fix));
    }
    let primary = site.answered.iter().find(|server| server.server_uuid == current.server_uuid);
    let former = site
        .answered
        .iter()
        .filter(|server| is_former_primary(site, server, &BTreeMap::new()));
    warnings.extend(former.filter_map(|server| stranded(server, primary?)));
    let unfit = |address: &str, finding: &str, fix: Action| {
        let sentence = format!("the standby {address} could not take over: {finding}");
        Diagnostic::stating(ErrorCode::UnfitStandby, format!("database {address}"), sentence, fix).with_server(address)
    };
    warnings.extend(site.answered.iter().filter_map(|standby| {
        let (finding, fix) = standby_flaw(standby, current, &site.answered)?;
        Some(unfit(&standby.address, finding, fix.into()))
    }));
    let silent = site.silent.iter().filter(|address| **address != current.address);
    warnings.extend(silent.map(|address| {
        unfit(
            address,
            "it is down, or refuses the job's login",
            Action::job_command("check", &[]),
        )
    }));
    warnings.extend(unknown_role(current, Side::Target));
    warnings
}

/// Returns why a listed server would lack or add rows if it took over from `primary`, and the fix. It may follow one of the `listed`.
pub fn standby_flaw(
    standby: &ServerProbe,
    primary: &ServerProbe,
    listed: &[ServerProbe],
) -> Option<(&'static str, &'static str)> {
    let is_running = |channel: &Channel| channel.is_connected && channel.is_applying;
    let is_relay = |relay: &ServerProbe| standby.follows(relay) && relay.is_fed_by(primary);
    let detached = (
        "it does not replicate from the primary",
        "make it a replica of the primary, or remove it from `hosts`",
    );
    // A whole group can be the replica of the primary.
    let is_fed = standby.is_fed_by(primary) || listed.iter().any(|relay| standby.is_fed_by(relay) && relay.follows(primary));
    Some(match standby.role() {
        _ if standby.server_uuid == primary.server_uuid => return None,
        ServerRole::Primary | ServerRole::Secondary | ServerRole::GaleraNode if is_fed => return None,
        ServerRole::Standalone | ServerRole::Primary | ServerRole::Secondary | ServerRole::GaleraNode => detached,
        ServerRole::MultiPrimary => (
            "its group is in multi-primary mode",
            "switch the group to single-primary mode",
        ),
        ServerRole::Offline => ("it is not online in its group", "bring it back into its group"),
        // The warning about the primary has the grant.
        ServerRole::Unknown if primary.missing_grant.is_some() => return None,
        ServerRole::Unknown => ("the job's account may not ask for its role", "repair its replication"),
        ServerRole::Replica if standby.has_filters() => (
            "it has replication filters, and so may lack rows",
            "rebuild it without filters, or remove it from `hosts`",
        ),
        ServerRole::Replica if !standby.channels.iter().any(is_running) => {
            ("its replication is not running", "repair its replication")
        }
        ServerRole::Replica if !standby.follows(primary) && !listed.iter().any(is_relay) => detached,
        ServerRole::Replica if standby.accepts_writes() => ("it accepts writes", "run SET GLOBAL read_only = ON on it"),
        ServerRole::Replica => return None,
    })
}

fn stranded(former: &ServerProbe, primary: &ServerProbe) -> Option<Diagnostic> {
    let own = former.executed.subtract(&primary.executed);
    let (finding, fix) = if former.role() != ServerRole::Standalone {
        return None;
    } else if !own.is_empty() {
        (format!("has transactions that {} lacks: {own}", primary.address), REBUILD)
    } else if former.accepts_writes() {
        (
            "accepts writes".to_owned(),
            "make the former primary a read-only replica of the new one",
        )
    } else {
        return None;
    };
    let sentence = format!("the former primary {} {finding}", former.address);
    Some(of_server(ErrorCode::FormerPrimary, former, sentence, fix))
}

/// Reports the commits of a job that reached only the server `former_uuid`, if there are any. Each pair is the number of a server's
/// last commit, and the source's transactions that it had then.
pub fn lost_commits(former_uuid: &str, former: (Seq, &TransactionSet), primary: (Seq, &TransactionSet)) -> Option<Diagnostic> {
    let count = former.0.0.checked_sub(primary.0.0).filter(|count| *count > 0)?;
    let mut sentence = format!("{count} of the job's commits reached only the former primary, server {former_uuid}");
    let repeated = former.1.subtract(primary.1);
    if !repeated.is_empty() {
        sentence += &format!("; the new primary is sent {} again", repeated.describe());
    }
    let fix = Action::manual(REBUILD).then(Action::job_command("restart", &[]));
    Some(Diagnostic::stating(ErrorCode::FormerPrimary, "target", sentence, fix))
}

/// Says that the target has yet to be compared after its failover. `failure` is why the last attempt did not finish.
pub fn inherited_rows(failure: Option<&Redactable>) -> Diagnostic {
    let sentence = "the target has failed over to a former replica, whose rows have not been found equal to the source's yet";
    let Some(failure) = failure else {
        let fix = Action::nothing("The job is comparing them, and keeps replicating meanwhile.");
        return Diagnostic::stating(ErrorCode::RowsInherited, "target", sentence, fix);
    };
    let sentence = redactable!("{sentence}: {}", failure);
    let fix = Action::job_command("verify", &[]).note("`peer explain PEER2410` says how to accept the rows without that.");
    Diagnostic::stating(ErrorCode::RowsInherited, "target", sentence, fix)
}

/// Returns a warning about the server that a job reads.
pub fn source_warning(current: &ServerProbe) -> Option<Diagnostic> {
    let is_stuck = |channel: &Channel| channel.is_connected && !channel.is_applying;
    // A writable server whose channel is stopped altogether has been promoted.
    let is_cut_off = |channel: &Channel| channel.is_started || channel.is_applying || !current.accepts_writes();
    let finding = if current.channels.iter().any(is_stuck) {
        "does not apply its primary's transactions"
    } else if current.role() == ServerRole::Replica
        && current.live_upstream().is_none()
        && current.channels.iter().any(is_cut_off)
    {
        "is not connected to its primary"
    } else {
        // A writable server outside a group is read whatever its channels are.
        return unknown_role(current, Side::Source).filter(|_| current.is_in_group() || !current.accepts_writes());
    };
    let sentence = format!("the source {} is a replica that {finding}", current.address);
    let fix = "repair its replication, or run RESET REPLICA ALL on it if it has been promoted";
    Some(of_server(ErrorCode::SourceReplicaStopped, current, sentence, fix))
}

fn unknown_role(server: &ServerProbe, side: Side) -> Option<Diagnostic> {
    let grant = server.missing_grant.clone()?;
    let fix = Action::sql(grant)
        .on(side)
        .note("If the site has several servers, run it on the primary.");
    let sentence = format!(
        "the job's account may not ask {} for its role, so the job could miss a failover",
        server.address
    );
    Some(of_server(ErrorCode::RoleUnknown, server, sentence, fix))
}
