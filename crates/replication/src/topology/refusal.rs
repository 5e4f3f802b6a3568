//! Says why no server was chosen. No advice here makes a secondary or a replica writable.

use itertools::Itertools;
use peer_schema::quote;

use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Action, Diagnostic, ErrorCode};
use crate::ids::JobName;
use crate::redactable;
use crate::topology::probe::{ServerProbe, ServerRole, SiteProbes};

pub(super) fn of_server(
    code: ErrorCode,
    server: &ServerProbe,
    sentence: impl Into<Redactable>,
    fix: impl Into<Action>,
) -> Diagnostic {
    Diagnostic::stating(code, format!("database {}", server.address), sentence, fix).with_server(&server.address)
}

/// Returns the statement that changes one value in a job's row of `fence_server`.
pub(super) fn amend_fence(job: &JobName, meta_schema: &str, assignment: &str) -> String {
    let table = quote::qualified(meta_schema, "fence_server");
    format!("UPDATE {table} SET {assignment} WHERE job = {}", quote::text(&job.0))
}

fn describe(server: &ServerProbe) -> String {
    let ServerProbe { address, channels, .. } = server;
    match (server.role(), server.live_upstream()) {
        (ServerRole::Replica, _) => format!(
            "{address} is a replica of {}",
            channels.iter().map(|channel| &channel.source).join(" and ")
        ),
        (ServerRole::Secondary, Some(primary)) => format!("{address} is a secondary, whose primary is {primary}"),
        (ServerRole::Standalone, _) => format!("{address} lacks the job's progress"),
        (role, _) => format!("{address} is {role}"),
    }
}

fn no_primary(site: &SiteProbes, fix: Action) -> Diagnostic {
    let found = site.answered.iter().map(describe).join(", ");
    match (&site.answered[..], &site.refusal) {
        ([only], _) if !site.is_list => of_server(ErrorCode::NoPrimary, only, found, fix),
        ([], Some(reason)) => reason.clone(),
        (_, Some(reason)) => {
            let sentence = redactable!("no primary: {found}, and {}", &reason.found);
            Diagnostic::stating(ErrorCode::NoPrimary, "hosts", sentence, reason.fix.clone())
        }
        (_, None) => Diagnostic::stating(
            ErrorCode::NoPrimary,
            "hosts",
            format!("no primary among the servers that answer: {found}"),
            fix,
        ),
    }
}

pub(super) fn no_source(site: &SiteProbes) -> Diagnostic {
    // The server that refuses the login may be the primary.
    (site.refusal.clone()).unwrap_or_else(|| no_primary(site, "bring the member back into its group".into()))
}

pub(super) fn no_target(site: &SiteProbes, job: &JobName, meta_schema: &str) -> Diagnostic {
    let has_role = |role| site.answered.iter().any(|server| server.role() == role);
    let is_second_writer = |server: &ServerProbe| {
        let is_followed = !site.is_list || site.answered.iter().any(|other| other.follows(server));
        server.role() == ServerRole::Replica && server.accepts_writes() && server.forbids_channels(job) && is_followed
    };
    let unknown = site.answered.iter().filter(|server| server.role() == ServerRole::Unknown);
    let fix = if let Some(grant) = unknown.filter_map(|server| server.missing_grant.clone()).next() {
        Action::sql(grant).note("Run this on the primary.")
    } else if site.answered.iter().any(is_second_writer) {
        Action::manual("only if this replica is meant to receive the job's writes too")
            .then(Action::sql(amend_fence(job, meta_schema, "allows_channels = 1")))
            .note("If it has been promoted, run STOP REPLICA on it.")
    } else if !site.is_list && has_role(ServerRole::Replica) {
        "if this server has been promoted, run STOP REPLICA and RESET REPLICA ALL on it; otherwise make the job's address lead to the primary"
            .into()
    } else if has_role(ServerRole::Standalone) {
        Action::manual("if the server that lacks the progress is the primary, make the others its replicas, or shut them down")
    } else if has_role(ServerRole::Replica) {
        "if a replica has been promoted, run STOP REPLICA and RESET REPLICA ALL on it".into()
    } else {
        "if no election is in progress, bring the members back into their group".into()
    };
    no_primary(site, fix)
}

pub(super) fn multi_primary(member: &ServerProbe) -> Diagnostic {
    let fix =
        Action::sql("SELECT group_replication_switch_to_single_primary_mode()").note("Run this on any member of the group.");
    of_server(ErrorCode::MultiPrimaryGroup, member, describe(member), fix)
}

pub(super) fn omits_replicated(server: &ServerProbe) -> Diagnostic {
    let sentence = format!(
        "{} has log_slave_updates = OFF, so after a failover its binary log lacks what it has replicated",
        server.address
    );
    let fix = Action::manual("restart every server in `hosts` with log_slave_updates = ON")
        .note("If the source has already failed over, also run `peer resync`.");
    of_server(ErrorCode::UnloggedReplication, server, sentence, fix)
}

/// Lists the transactions that only one of the two servers has.
fn differences(one: &ServerProbe, other: &ServerProbe) -> String {
    let only = |(here, there): (&ServerProbe, &ServerProbe)| {
        let own = here.executed.subtract(&there.executed);
        (!own.is_empty()).then(|| format!("; only {} has {own}", here.address))
    };
    [(one, other), (other, one)].into_iter().filter_map(only).collect()
}

pub(super) fn two_sources(one: &ServerProbe, other: &ServerProbe) -> Diagnostic {
    let sentence = format!(
        "both {} and {} accept writes{}",
        one.address,
        other.address,
        differences(one, other)
    );
    let fix = if one.is_galera_peer_of(other) {
        Action::edit_job("name one node of the Galera cluster as the source")
    } else {
        "run SET GLOBAL read_only = ON on the server that is not the primary".into()
    };
    Diagnostic::stating(ErrorCode::SourceFailover, "hosts", sentence, fix)
}

pub(super) fn two_targets(one: &ServerProbe, other: &ServerProbe) -> Diagnostic {
    let sentence = format!(
        "both {} and {} could be the primary{}",
        one.address,
        other.address,
        differences(one, other)
    );
    let fix = "make the server that is not the primary a replica of the other, or shut it down";
    Diagnostic::stating(ErrorCode::SeveralPrimaries, "hosts", sentence, fix)
}

pub(super) fn unasked(best: &ServerProbe, reason: &Diagnostic) -> Diagnostic {
    let sentence = redactable!("{} is read-only, and {}", Redactable::from(&best.address), &reason.found);
    Diagnostic::stating(ErrorCode::SourceFailover, "hosts", sentence, reason.fix.clone())
}

pub(super) fn former_primary(server: &ServerProbe, meta_schema: &str) -> Diagnostic {
    let sentence = format!(
        "{} is a former primary: a job has since written to another server, from which this one has not replicated",
        server.address
    );
    let forget = format!(
        "UPDATE {} SET server_uuid = ''",
        quote::qualified(meta_schema, "fence_server")
    );
    let fix = Action::manual(format!("only if {} is to be the primary again", server.address))
        .then(Action::sql(forget))
        .note("Otherwise bring back the newer primary.");
    of_server(ErrorCode::NoPrimary, server, sentence, fix)
}

pub(super) fn unconfirmed(best: &ServerProbe, reason: &Diagnostic) -> Diagnostic {
    let address = Redactable::from(&best.address);
    let sentence = redactable!("another server may have taken over from {}: {}", address, &reason.found);
    Diagnostic::stating(ErrorCode::SeveralPrimaries, "hosts", sentence, reason.fix.clone())
}

pub(super) fn filtered_source(server: &ServerProbe, site: &SiteProbes) -> Diagnostic {
    let silent = site.silent.join(", ");
    let sentence = format!(
        "{} may lack rows because of replication filters, and the job cannot ask {silent}",
        server.address
    );
    let fix = site.refusal.as_ref().map(|reason| reason.fix.clone());
    let fix = fix.unwrap_or_else(|| format!("bring back {silent}, or promote a replica").into());
    of_server(ErrorCode::NoPrimary, server, sentence, fix)
}

pub(super) fn backlog(server: &ServerProbe) -> Diagnostic {
    let sentence = format!("{} is still applying its relay log", server.address);
    let fix = Action::nothing("The job continues when that is done, or after STOP REPLICA.");
    of_server(ErrorCode::NoPrimary, server, sentence, fix)
}
