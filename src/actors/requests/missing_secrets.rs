//! Finds the secrets that a new job names and that no peer has.
//!
//! Gossip carries only hashes of the names, and lacks a secret that was set a moment ago. The live peers are therefore asked about
//! any secret that no peer has published.

use futures_util::future::join_all;
use peer_cluster::access::Role;
use peer_cluster::placement::PEERS_TO_ASK_MAX;
use peer_replication::check::{CheckPart, CheckRequest};
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::job::secret_advice::missing_secret;
use peer_replication::job::{JobSpec, Task};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::check_request::{REACH_TIMEOUT, ask};

pub(crate) async fn missing_secrets(peer: &PeerHandle, spec: &JobSpec) -> Diagnostics {
    let faults = join_all([Task::Source, Task::Sink].map(|task| missing_for_task(peer, spec, task)));
    Diagnostics(faults.await.concat())
}

pub(crate) async fn missing_for_task(peer: &PeerHandle, spec: &JobSpec, task: Task) -> Vec<Diagnostic> {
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
    let missing = missing_secret(spec, task, name);
    let is_login = missing.code == ErrorCode::SecretMissing;
    let fix = match similar {
        Some(similar) => format!("did you mean `{similar}`?").into(),
        None if is_login => missing.fix,
        None => return None,
    };
    let expected = if is_login {
        "an existing secret, or --allow-missing if it is set later"
    } else {
        "an existing secret"
    };
    Some(Diagnostic::new(
        ErrorCode::SecretMissing,
        missing.object,
        missing.found,
        expected,
        fix,
    ))
}
