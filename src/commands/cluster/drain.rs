//! `drain`, `undrain` and `leave`: what a peer does with itself. Any peer carries the order to the one that is named.

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::peer_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::role::Role;
use crate::core::fault::Fault;
use crate::core::ids::NodeId;
use crate::core::member::Member;

/// Move a peer's tasks away; it takes no new ones
///
/// They move to other peers. The peer takes tasks again after undrain.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer drain sh-1")]
pub struct DrainPeer {
    /// Name or id of the peer
    #[arg(value_parser = peer_name)]
    pub peer: String,
}

impl PeerCommand for DrainPeer {
    type Answer = PeerChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/members/{peer}/drain")];

    fn access(&self) -> Access<'_> {
        Access::to_change(Role::Admin, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<PeerChangeView, CommandError> {
        set_draining(peer, &self.peer, true).await
    }
}

/// Let a drained peer take tasks again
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
        Access::to_change(Role::Admin, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<PeerChangeView, CommandError> {
        set_draining(peer, &self.peer, false).await
    }
}

async fn set_draining(peer: &PeerHandle, name: &str, is_draining: bool) -> Result<PeerChangeView, CommandError> {
    let named = named_peer(peer, name)?;
    let changed = peer.drain().set_at(&named.id, is_draining).await.map_err(unanswered)?;
    let action = if is_draining { "drain" } else { "undrain" };
    Ok(PeerChangeView::new(named.name, named.id, action, changed))
}

/// End a peer; its tasks move away first
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer leave sh-1 --restart")]
#[serde(deny_unknown_fields)]
pub struct LeaveCluster {
    /// Name or id of the peer; without one it is the peer that is asked
    #[arg(value_parser = peer_name)]
    pub peer: Option<String>,
    /// It ends to start again: its sinks are not moved, they wait 90 s for it to come back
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
        Access::to_change(Role::Admin, AccessScope::Cluster)
    }

    /// Answers before the peer ends.
    async fn run(self, peer: &PeerHandle) -> Result<PeerChangeView, CommandError> {
        let (name, id) = match &self.peer {
            Some(name) => {
                let named = named_peer(peer, name)?;
                (named.name, named.id)
            }
            None => (peer.name().to_owned(), peer.node().clone()),
        };
        let changed = peer.drain().leave_at(&id, self.restart).await.map_err(unanswered)?;
        let action = if self.restart { "leave_for_restart" } else { "leave" };
        Ok(PeerChangeView::new(name, id, action, changed))
    }
}

fn unanswered(fault: Fault) -> CommandError {
    CommandError::new(CommandErrorKind::NotReady, fault)
}

/// Finds the peer of this name or id. A living one goes before those of the past.
fn named_peer(peer: &PeerHandle, name: &str) -> Result<Member, CommandError> {
    let view = peer.view();
    let named: Vec<&Member> = view
        .roster
        .iter()
        .filter(|member| member.name == name || member.id.0 == name)
        .collect();
    let living: Vec<&Member> = named.iter().copied().filter(|member| member.is_live()).collect();
    match (living.as_slice(), named.first()) {
        ([one], _) => Ok((*one).clone()),
        ([], None) => {
            let names = view.roster.iter().map(|member| member.name.as_str());
            Err(CommandError::unknown_peer(name).or_meant(name, names))
        }
        ([], Some(_)) => Err(CommandError::not_ready(&format!("peer `{name}`"), "it does not answer")),
        (several, _) => {
            let ids: Vec<&str> = several.iter().map(|member| member.id.0.as_str()).collect();
            let found = format!("{} peers of this name: {}", ids.len(), ids.join(", "));
            Err(CommandError::usage(
                &format!("peer `{name}`"),
                &found,
                "one peer",
                "name it by its id",
            ))
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerChangeView {
    pub name: String,
    pub id: String,
    /// What was asked: `drain`, `undrain`, `leave`, `leave_for_restart` or `forget`.
    pub action: String,
    /// False if it was so already.
    pub changed: bool,
}

impl PeerChangeView {
    pub fn new(name: String, id: NodeId, action: &str, changed: bool) -> Self {
        Self {
            name,
            id: id.0,
            action: action.to_owned(),
            changed,
        }
    }
}

impl AnswerText for PeerChangeView {
    fn text(&self, _: u16) -> String {
        let done = match (self.action.as_str(), self.changed) {
            ("drain", true) => "drains: its tasks move to other peers",
            ("drain", false) => "drained already",
            ("undrain", true) => "takes tasks again",
            ("undrain", false) => "did not drain",
            ("leave", true) => "gives its tasks away and ends",
            ("leave_for_restart", true) => "stops its tasks and ends; its sinks wait 90 s for it to come back",
            ("leave" | "leave_for_restart", false) => "was leaving already",
            ("forget", _) => "is off the list; if it is alive after all, it is back when it answers",
            (other, _) => other,
        };
        format!("{} {done}\n", self.name)
    }
}
