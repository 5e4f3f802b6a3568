//! Checks the target server: whether it is writable, who else writes to it, and what a crash would lose.

use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Severity, Side};
use peer_replication::topology::{ServerProbe, WriteMode};

use crate::error::Error;
use crate::preflight::access::{grant, inconclusive};
use crate::preflight::settings::{self, global, global_number};
use crate::server::grants::Grants;
use crate::session::Session;

/// The server must have been chosen as the target, because the fix unlocks it.
pub(super) fn check_writable(session: &Session, probe: &ServerProbe, grants: &Grants) -> Diagnostic {
    let check = Check::new(ErrorCode::TargetReadOnly, "target");
    let exemption = (!grants.has_or_super("CONNECTION_ADMIN")).then(|| grant("CONNECTION_ADMIN", "*.*", grants));
    // `read_only` stays on, so that applications remain locked out.
    let unlock = session
        .flavor()
        .advice("super_read_only", "OFF")
        .then(exemption.unwrap_or_default());
    let (found, fix) = match probe.mode {
        WriteMode::Open => return check.ok("writable"),
        WriteMode::ReadOnly if grants.has_or_super("CONNECTION_ADMIN") => return check.ok("read-only, but not for this account"),
        WriteMode::ReadOnly => ("read_only = ON", grant("CONNECTION_ADMIN", "*.*", grants)),
        WriteMode::SuperReadOnly => ("super_read_only = ON", unlock),
    };
    // Without that grant, the job could not tell that the server is a replica.
    let fix = (probe.missing_grant.clone().map(Action::sql).unwrap_or_default())
        .then(fix)
        .on(Side::Target)
        .note("Do this only if the server is still meant to be written, and not during a switchover.");
    check.fail(found, "a server that this account may write to", fix)
}

/// Checks that commits survive a server crash. Otherwise a job's progress may fall behind what it has confirmed to the source.
pub(super) async fn check_durability(session: &mut Session) -> Result<Vec<Diagnostic>, Error> {
    let mut findings = Vec::new();
    for name in ["innodb_flush_log_at_trx_commit", "sync_binlog"] {
        let found = global_number(session, name).await?.unwrap_or(1);
        let object = format!("{name} on the target");
        let check = Check::new(ErrorCode::TargetDurability, &object);
        findings.push(if found == 1 {
            check.ok("1")
        } else {
            check.warn(
                found.to_string(),
                "1: otherwise the last transactions must be applied again after a server crash",
                session.flavor().advice(name, 1),
            )
        });
    }
    Ok(findings)
}

/// Checks whether the target is a replica, which would apply changes from its own primary concurrently with the job.
pub(super) fn check_channels(probe: &ServerProbe) -> Diagnostic {
    let check = Check::new(ErrorCode::TargetIsReplica, "replication on the target");
    match (probe.channels.iter().find(|channel| channel.is_started), &probe.missing_grant) {
        (Some(channel), _) => check.warn(
            format!("the target replicates from {}", channel.source),
            "one writer per table, because rows from replication and from the job may conflict",
            Action::sql("STOP REPLICA").note("Do this only if the replica is no longer needed."),
        ),
        (None, Some(grant)) => {
            let hidden = "replication channels, which may write to the same tables as the job";
            inconclusive(check, Severity::Warn, hidden, Action::sql(grant.clone())).into_advice()
        }
        (None, None) => check.ok("not running"),
    }
}

/// Checks the target's binlog settings. The target's replicas and any jobs that read from the target depend on that binlog.
pub(super) async fn check_own_binlog(session: &mut Session) -> Result<Vec<Diagnostic>, Error> {
    let mut findings = Vec::new();
    let flavor = session.flavor();
    let fixes = [
        ("log_bin", settings::enable_binlog(flavor)),
        ("gtid_mode", settings::enable_gtids(flavor)),
    ];
    for (name, fix) in fixes.into_iter().filter(|(name, _)| flavor.has_variable(name)) {
        let found = global(session, name).await?.unwrap_or_default();
        let object = format!("{name} on the target");
        let check = Check::new(ErrorCode::TargetBinlog, &object);
        findings.push(if found == "ON" {
            check.ok(found)
        } else {
            let expected = match name {
                "log_bin" => "ON: otherwise nothing can replicate from the target, including the old source after a switch",
                _ => "ON: otherwise a job that reads the target, such as a failback job, cannot follow a failover",
            };
            check.warn(found, expected, fix).into_advice()
        });
    }
    Ok(findings)
}
