//! Finds the secrets that a new job names and that no peer has.
//!
//! Gossip carries only hashes of the names, and lacks a secret that was set a moment ago. The live peers are therefore asked about
//! any secret that no peer has published.

use futures_util::future::join_all;
use peer_cluster::access::Role;
use peer_cluster::placement::PEERS_TO_ASK_MAX;
use peer_replication::check::{CheckPart, CheckRequest};
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::job::database::{GROUP_PREFIX, Secret, address};
use peer_replication::job::{JobSpec, Task};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::check_request::{REACH_TIMEOUT, ask};

pub(crate) async fn missing_secrets(peer: &PeerHandle, spec: &JobSpec) -> Diagnostics {
    let faults = join_all([Task::Source, Task::Sink].map(|task| missing_for_task(peer, spec, task)));
    Diagnostics(faults.await.concat())
}

async fn missing_for_task(peer: &PeerHandle, spec: &JobSpec, task: Task) -> Vec<Diagnostic> {
    let roster = peer.me().roster().borrow().clone();
    // A peer that is down counts too: its secret is not a typo, and the job can wait for it.
    let is_published = |name: &str| {
        roster
            .iter()
            .flat_map(|member| &member.secrets)
            .any(|held| held.contains(name))
    };
    let unpublished: Vec<&str> = spec.secret_names(task).filter(|name| !is_published(name)).collect();
    if unpublished.is_empty() {
        return Vec::new();
    }
    let request = CheckRequest::new(CheckPart::Secrets(task), spec);
    let live: Vec<_> = roster
        .iter()
        .filter(|member| member.is_live())
        .take(PEERS_TO_ASK_MAX)
        .collect();
    let responses = join_all(live.iter().map(|member| ask(peer.me(), &member.id, &request, REACH_TIMEOUT))).await;
    let reports: Vec<_> = responses
        .into_iter()
        .flatten()
        .map(|response| response.report.missing_secrets)
        .collect();
    let may_see_names = peer.caller().has_role(Role::Admin) && peer.caller().jobs().is_everything();
    unpublished
        .into_iter()
        .filter(|name| reports.iter().all(|missing| missing.contains_key(*name)))
        .filter_map(|name| {
            let similar = reports.iter().find_map(|missing| missing[name].as_deref());
            refusal(spec, task, name, similar.filter(|_| may_see_names))
        })
        .collect()
}

/// Returns `None` for the key of a mask that has no similar name. The check of the source refuses it, and says how to create one.
fn refusal(spec: &JobSpec, task: Task, name: &str, similar: Option<&str>) -> Option<Diagnostic> {
    let database = spec.database(task);
    let is_login = matches!(&database.password, Secret::Named(login) if login == name);
    let (side, option, is_one_server) = match task {
        Task::Source => ("source", "", spec.source.standbys.is_empty()),
        Task::Sink => ("target", " --use write", spec.sink.as_mysql().is_some()),
    };
    let fix = match similar {
        Some(similar) => format!("did you mean `{similar}`?"),
        None if !is_login => return None,
        None if !is_one_server || database.host.starts_with(GROUP_PREFIX) => {
            format!("on a peer near the {side}, run `peer secret set {name}{option}` with --for HOST:PORT for each server")
        }
        None => format!(
            "on a peer near the {side}, run `peer secret set {name} --for {}{option}`",
            address(database)
        ),
    };
    let expected = if is_login {
        "an existing secret, or --allow-missing if it is set later"
    } else {
        "an existing secret"
    };
    let object = format!("secret `{name}` for the {side}");
    Some(Diagnostic::new(
        ErrorCode::SecretMissing,
        object,
        "no peer has this secret",
        expected,
        fix,
    ))
}
