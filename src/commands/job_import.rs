//! Completes a submitted job with information that its text lacks. Consents and redacted passwords are restored. For a DTLE job, this module
//! also pins the servers' certificates, and marks the tables that are shared with other jobs.

use peer_cluster::access::Role;
use peer_replication::check::finding::Check;
use peer_replication::check::overlap::{self, JobTableInfo};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::database::{DatabaseSpec, REDACTED, Secret, TlsMode, address};
use peer_replication::job::job_file::JobFile;
use peer_replication::job::{ExistingTable, JobSpec, Risk, SinkSpec, Task, encryption};
use peer_replication::scope::TablePattern;
use peer_replication::scope::selection::{choose_one, rules_of};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::check::server_certificate;
use crate::actors::requests::job_overlap::{share_target, writers_of_cluster};
use crate::actors::requests::table_plan::planned_tables;
use crate::commands::error::CommandError;

/// Adds the risks that were accepted outside of the job's file, and decides whether the tasks in `default_tls` need TLS.
///
/// # Errors
/// The job would send plain text to Kafka without consent.
pub(super) fn add_consents(
    peer: &PeerHandle,
    spec: &mut JobSpec,
    accepted: &[Risk],
    default_tls: &[Task],
) -> Result<(), CommandError> {
    let old = existing(peer, spec);
    // A DTLE file cannot name risks, and Nomad's clients cannot pass --accept.
    if let Some(old) = old.as_ref().filter(|_| spec.imported.is_some()) {
        spec.add_accepted(&old.accept);
    }
    spec.add_accepted(accepted);
    // For a new job, anyone but an admin must reuse the connections of another job as they are.
    let earlier = if old.is_some() || peer.caller().has_role(Role::Admin) {
        Vec::from_iter(old)
    } else {
        jobs_of(peer, &spec.name)
    };
    for task in default_tls {
        encryption::apply_default(spec, *task, &earlier).map_err(CommandError::invalid)?;
    }
    Ok(())
}

/// Replaces redacted passwords by those of the existing job.
///
/// # Errors
/// There is no such job, or the new text names a different server or account. A password is kept only for its original login.
pub(super) fn restore_passwords(peer: &PeerHandle, spec: &mut JobSpec) -> Result<(), CommandError> {
    let old = existing(peer, spec);
    // Allow an unrestricted admin to keep the passwords while changing how a server is verified. Such an admin can read the
    // passwords from a snapshot anyway.
    let is_unrestricted = peer.caller().has_role(Role::Admin) && peer.caller().jobs().is_everything();
    for task in [Task::Source, Task::Sink] {
        if spec.database(task).password != Secret::Text(REDACTED.to_owned()) {
            continue;
        }
        let known = old
            .as_ref()
            .filter(|old| has_same_login(old, spec, task) && (is_unrestricted || has_same_tls(old, spec, task)));
        let Some(known) = known else {
            return Err(CommandError::invalid(Diagnostic::new(
                ErrorCode::JobFileInvalidValue,
                format!("`{}.password`", task.as_str()),
                format!(
                    "`{REDACTED}`, but there is no password to keep: no existing job has the same name, servers, account and TLS \
                     settings"
                ),
                "",
                "enter the password, or the name of a secret",
            )));
        };
        spec.database_mut(task).password = known.database(task).password.clone();
    }
    Ok(())
}

/// Pins the certificates of a DTLE job's servers, and sets `merge = true` on the tables that other DTLE jobs also write. Returns
/// warnings that describe these changes.
pub(super) async fn complete(peer: &PeerHandle, spec: &mut JobSpec) -> Vec<Diagnostic> {
    let old = existing(peer, spec);
    // Fetching a certificate makes a peer connect to the server, which only an admin may request. Other callers can only reuse a
    // certificate that is pinned in one of their jobs.
    let is_admin = peer.caller().has_role(Role::Admin);
    let known = if is_admin {
        old.clone().into_iter().collect::<Vec<_>>()
    } else {
        jobs_of(peer, &spec.name)
    };
    let mut notes = Vec::new();
    for task in [Task::Source, Task::Sink] {
        let database = spec.database(task);
        if task == Task::Sink && spec.sink.as_mysql().is_none() || database.password == Secret::Text(String::new()) {
            continue;
        }
        let same = known
            .iter()
            .map(|known| known.database(task))
            .find(|known| is_same_server(known, database));
        let mut certificate = same.and_then(|known| known.tls_certificate.clone());
        if certificate.is_none() && is_admin {
            let shown = server_certificate(peer.me(), spec, task).await;
            notes.push(pin_note(database, shown.as_deref()));
            certificate = shown;
        }
        if certificate.is_some() {
            let database = spec.database_mut(task);
            (database.tls, database.tls_certificate) = (TlsMode::Required, certificate);
        }
    }
    if let Some(old) = &old {
        let merged = old.selection.rules.iter().filter(|rule| rule.merge);
        merge_rules(spec, &merged.map(|rule| rule.which.clone()).collect::<Vec<_>>());
    }
    if is_admin {
        notes.extend(merge_shared_tables(peer, spec).await);
    }
    notes
}

/// Keeps the job's original DTLE file if the output of `peer show`, which does not include that file, is resubmitted unchanged.
pub(super) fn keep_origin(peer: &PeerHandle, spec: &mut JobSpec) {
    if let Some(old) = existing(peer, spec).filter(|old| old.imported.is_some() && spec.imported.is_none())
        && JobFile::new(&old).render().0 == JobFile::new(spec).render().0
    {
        spec.imported = old.imported;
    }
}

fn existing(peer: &PeerHandle, spec: &JobSpec) -> Option<JobSpec> {
    peer.record(&spec.name).filter(|record| record.is_alive())?.job_spec()
}

/// Returns whether both jobs log in to the same servers with the same account for `task`.
fn has_same_login(old: &JobSpec, new: &JobSpec, task: Task) -> bool {
    let others = |spec: &JobSpec| match (task, &spec.sink.kind) {
        (Task::Source, _) => (spec.source.standbys.clone(), None),
        (Task::Sink, SinkSpec::Kafka(sink)) => (sink.other_brokers.clone(), Some(sink.sasl)),
        (Task::Sink, SinkSpec::Mysql(sink)) => (sink.standbys.clone(), None),
    };
    let before = old.database(task);
    let after = new.database(task);
    is_same_server(before, after) && before.user == after.user && others(old) == others(new)
}

/// Returns whether both jobs verify the server's identity in the same way. Two versions of a DTLE job always count as the same,
/// because the new version later inherits the old version's pinned certificate.
fn has_same_tls(old: &JobSpec, new: &JobSpec, task: Task) -> bool {
    let [before, after] = [old, new]
        .map(|spec| spec.database(task))
        .map(|database| (database.tls, &database.tls_ca, &database.tls_certificate));
    before == after || old.imported.is_some() && new.imported.is_some()
}

fn is_same_server(one: &DatabaseSpec, other: &DatabaseSpec) -> bool {
    (&one.host, one.port) == (&other.host, other.port)
}

fn pin_note(database: &DatabaseSpec, certificate: Option<&str>) -> Diagnostic {
    let (found, fix) = match certificate {
        Some(digits) => (
            format!("sha256:{digits} is trusted on first use; the job will connect to no other server"),
            "to check it, run `openssl x509 -noout -fingerprint -sha256 -in server-cert.pem` in the server's data directory",
        ),
        None => (
            "no certificate is pinned, because the server has no TLS or no eligible peer can reach the server".to_owned(),
            "if the server has TLS, submit the file again when a peer can reach the server",
        ),
    };
    Check::new(ErrorCode::CertificatePinned, &format!("certificate of {}", address(database))).warn(found, "", fix)
}

/// Sets `merge = true` on the tables that other DTLE jobs also write. DTLE lets any number of jobs write one table, but `peer`
/// requires this setting on the later job. The setting restricts `verify` and `TRUNCATE`, so it is added only where needed.
async fn merge_shared_tables(peer: &PeerHandle, spec: &mut JobSpec) -> Option<Diagnostic> {
    let is_neighbour = |other: &JobSpec| other.name != spec.name && share_target(peer.jobs(), spec, other);
    let neighbours: Vec<_> = jobs_of(peer, &spec.name).into_iter().filter(is_neighbour).collect();
    if !neighbours.iter().any(|other| other.imported.is_some()) || spec.sink.as_mysql()?.existing_table == ExistingTable::Drop {
        return None;
    }
    let mut own = planned_tables(peer.me(), spec).await.own;
    let awaited: Vec<_> = JobTableInfo::named(spec)
        .into_iter()
        .filter(|named| own.iter().all(|table| table.source != named.source))
        .collect();
    own.extend(awaited);
    let writers = writers_of_cluster(peer.jobs(), spec, &own).await;
    // Do not merge with a job that was purged through Nomad's API, or with a job that reads the same source table. Such a job has
    // already written the same rows, so the check must refuse the new job.
    let is_partner = |table: &JobTableInfo, other: &JobSpec| {
        let is_hidden = peer.record(&other.name).is_some_and(|record| record.is_hidden());
        let reads_same = is_same_server(&other.source.endpoint, &spec.source.endpoint)
            && choose_one(&other.tables, &other.selection, &table.source).is_some();
        other.imported.is_some() && !is_hidden && !reads_same
    };
    own.retain(|table| {
        let mut rivals = overlap::colliding_jobs(table, &writers).peekable();
        rivals.peek().is_some()
            && rivals.all(|job| neighbours.iter().any(|other| other.name.0 == job && is_partner(table, other)))
    });
    let rule_of = |table: &JobTableInfo| Some(choose_one(&spec.tables, &spec.selection, &table.source)?.rule?.which);
    let shared: Vec<_> = own.iter().filter_map(rule_of).collect();
    merge_rules(spec, &shared);
    let found = format!(
        "another DTLE job also writes to {}, so this job has merge = true. `peer verify` skips shared tables, and a TRUNCATE or \
         DROP of a shared table stops the job",
        own.first()?.target
    );
    Some(Check::new(ErrorCode::ImportedJobDiffers, "tables").warn(found, "", ""))
}

fn merge_rules(spec: &mut JobSpec, shared: &[TablePattern]) {
    let mut rules = rules_of(&spec.tables, &spec.selection).into_owned();
    rules.iter_mut().for_each(|rule| rule.merge |= shared.contains(&rule.which));
    if rules.iter().any(|rule| rule.merge) {
        (spec.tables, spec.selection.rules) = (Vec::new(), rules);
    }
}

/// Returns the jobs that the caller has access to, starting with `first`.
pub(super) fn jobs_of(peer: &PeerHandle, first: &JobName) -> Vec<JobSpec> {
    let table = peer.jobs().view();
    let living = table.visible_to(peer.caller());
    let specs = living.flat_map(|record| record.spec.values());
    let mut known: Vec<JobSpec> = specs
        .filter_map(|entry| serde_json::from_value(entry.spec.clone()).ok())
        .collect();
    known.sort_by_key(|spec| spec.name != *first);
    known
}
