//! `drain`, `undrain` and `leave`: commands that a peer applies to itself. Any peer forwards them to the named peer.

use clap::Args;
use peer_cluster::access::Role;
use peer_cluster::job_table::JobRecord;
use peer_cluster::job_table::merge::{EffectiveState, effective};
use peer_cluster::membership::member::Member;
use peer_cluster::placement::ranking::rank;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::NodeId;
use peer_replication::job::Task;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::peer_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::{PeerCommand, ResponseText};

/// Move a peer's tasks away and assign no new ones
///
/// The tasks move to other peers. The peer accepts tasks again after `peer node undrain`.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer node drain sh-1")]
pub struct DrainPeer {
    /// Name or id of the peer
    #[arg(value_parser = peer_name)]
    pub peer: String,
}

impl PeerCommand for DrainPeer {
    type Answer = PeerChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/members/{peer}/drain")];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Admin, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<PeerChangeView, CommandError> {
        set_draining(peer, &self.peer, true).await
    }
}

/// Let a drained peer accept tasks again
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct UndrainPeer {
    /// Name or id of the peer
    #[arg(value_parser = peer_name)]
    pub peer: String,
}

impl PeerCommand for UndrainPeer {
    type Answer = PeerChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/members/{peer}/undrain")];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Admin, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<PeerChangeView, CommandError> {
        set_draining(peer, &self.peer, false).await
    }
}

async fn set_draining(peer: &PeerHandle, name: &str, is_draining: bool) -> Result<PeerChangeView, CommandError> {
    let named = named_peer(peer, name)?;
    let changed = peer.drain().set_on_peer(&named.id, is_draining).await.map_err(no_response)?;
    let action = if is_draining { "drain" } else { "undrain" };
    Ok(PeerChangeView {
        stranded_jobs: if is_draining {
            stranded_jobs(peer, &named.id)
        } else {
            Vec::new()
        },
        ..PeerChangeView::new(named.name, named.id, action, changed)
    })
}

/// Returns the jobs with a task on `drained` that no other peer can run.
fn stranded_jobs(peer: &PeerHandle, drained: &NodeId) -> Vec<String> {
    let mut others = peer.view().roster.to_vec();
    others
        .iter_mut()
        .filter(|member| member.id == *drained)
        .for_each(|member| member.is_draining = true);
    let is_stranded = |record: &JobRecord| {
        let EffectiveState::Run(run) = effective(record) else {
            return None;
        };
        let spec = run.job_spec().ok()?;
        let claim = record.claim.as_ref()?;
        let mut tasks = [Task::Source, Task::Sink]
            .into_iter()
            .filter(|task| claim.peer_of(*task) == Some(drained));
        tasks
            .any(|task| rank(&spec, task, &others).eligible.is_empty())
            .then(|| record.name.0.clone())
    };
    peer.jobs()
        .view()
        .records()
        .filter_map(|record| is_stranded(record))
        .collect()
}

/// Shut down a peer after moving its tasks away
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer node leave sh-1 --restart")]
#[serde(deny_unknown_fields)]
pub struct LeaveCluster {
    /// Name or id of the peer [default: the peer that receives the command]
    #[arg(value_parser = peer_name)]
    pub peer: Option<String>,
    /// The peer will be restarted: its sinks are not moved, and wait up to 90 s for it to return
    #[arg(long)]
    #[serde(default)]
    pub restart: bool,
}

impl PeerCommand for LeaveCluster {
    type Answer = PeerChangeView;

    const ROUTES: &'static [Route] = &[
        Route::post("/v1/members/{peer}/leave").query(),
        Route::post("/v1/leave").query(),
    ];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Admin, AccessScope::Cluster)
    }

    /// Returns as soon as the peer has accepted the request, without waiting for it to shut down.
    async fn run(self, peer: &PeerHandle) -> Result<PeerChangeView, CommandError> {
        let (name, id) = match &self.peer {
            Some(name) => {
                let named = named_peer(peer, name)?;
                (named.name, named.id)
            }
            None => (peer.name().to_owned(), peer.node().clone()),
        };
        let changed = peer.drain().leave_on_peer(&id, self.restart).await.map_err(no_response)?;
        let action = if self.restart { "leave_for_restart" } else { "leave" };
        Ok(PeerChangeView::new(name, id, action, changed))
    }
}

fn no_response(fault: Diagnostic) -> CommandError {
    CommandError::new(CommandErrorKind::NotReady, fault)
}

/// Finds a peer by name or id. A live peer takes precedence over former peers of the same name.
fn named_peer(peer: &PeerHandle, name: &str) -> Result<Member, CommandError> {
    let view = peer.view();
    let named: Vec<&Member> = view.roster.iter().filter(|member| member.has_name_or_id(name)).collect();
    let living: Vec<&Member> = named.iter().copied().filter(|member| member.is_live()).collect();
    match (living.as_slice(), named.first()) {
        ([one], _) => Ok((*one).clone()),
        ([], None) => {
            let names = view.roster.iter().map(|member| member.name.as_str());
            Err(CommandError::unknown_peer(name).with_suggestion(name, names))
        }
        ([], Some(_)) => Err(CommandError::not_ready(&format!("peer `{name}`"), "the peer does not answer")),
        (several, _) => {
            let ids: Vec<&str> = several.iter().map(|member| member.id.0.as_str()).collect();
            let found = format!("{} peers have this name: {}", ids.len(), ids.join(", "));
            Err(CommandError::usage(
                &format!("peer `{name}`"),
                &found,
                "one peer",
                "specify the peer by its id",
            ))
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerChangeView {
    pub name: String,
    pub id: String,
    /// The requested action: `drain`, `undrain`, `leave`, `leave_for_restart` or `forget`.
    pub action: String,
    /// False if the peer was already in the requested state.
    pub changed: bool,
    /// The jobs with a task on the drained peer that no other peer can run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stranded_jobs: Vec<String>,
}

impl PeerChangeView {
    pub fn new(name: String, id: NodeId, action: &str, changed: bool) -> Self {
        Self {
            name,
            id: id.0,
            action: action.to_owned(),
            changed,
            stranded_jobs: Vec::new(),
        }
    }
}

impl ResponseText for PeerChangeView {
    fn text(&self, _: u16) -> String {
        let done = match (self.action.as_str(), self.changed) {
            ("drain", true) => "is draining: its tasks move to other peers",
            ("drain", false) => "is already draining",
            ("undrain", true) => "accepts tasks again",
            ("undrain", false) => "was not draining",
            ("leave", true) => "is handing over its tasks and shutting down",
            ("leave_for_restart", true) => "is stopping its tasks and shutting down; its sinks wait 90 s for it to return",
            ("leave" | "leave_for_restart", false) => "is already leaving",
            ("forget", _) => "was removed from the member list; if it is still alive, it rejoins when it answers",
            (other, _) => other,
        };
        let name = &self.name;
        if self.stranded_jobs.is_empty() {
            return format!("{name} {done}\n");
        }
        format!(
            "{name} is draining, but no other peer can run its tasks of: {}. Its sink tasks stop, and its source tasks stay.\n\
             `peer status JOB` shows why, and `peer node undrain {name}` ends the drain.\n",
            self.stranded_jobs.join(", ")
        )
    }
}
