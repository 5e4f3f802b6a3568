//! `forget`: removes a departed peer from the member list of all peers.
//!
//! The request spreads by gossip. If the forgotten peer was only disconnected, it reappears in the list as soon as it responds
//! again.

use clap::Args;
use peer_cluster::access::Role;
use peer_cluster::alert::{AlertRule, AlertSubject, IncidentDismissal};
use peer_cluster::job_table::Register;
use peer_cluster::membership::member::Member;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::PeerCommand;
use crate::commands::arguments::peer_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::cluster::drain::PeerChangeView;
use crate::commands::error::{CommandError, table_error};
use crate::commands::http_request::Route;

/// Remove a dead peer from the member list of all peers
///
/// If the peer is still alive, it rejoins when it answers.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer node forget bj-3")]
pub struct ForgetPeer {
    /// Name or id of the peer
    #[arg(value_parser = peer_name)]
    pub peer: String,
}

impl PeerCommand for ForgetPeer {
    type Answer = PeerChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/members/{peer}/forget")];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Admin, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<PeerChangeView, CommandError> {
        let name = &self.peer;
        let view = peer.view();
        let named: Vec<&Member> = view.roster.iter().filter(|member| member.has_name_or_id(name)).collect();
        if named.iter().any(|member| member.is_live()) {
            return Err(CommandError::exists(Diagnostic::new(
                ErrorCode::PeerStillAlive,
                format!("peer `{name}`"),
                "the peer is alive",
                "a peer that is dead or has left",
                format!("run `peer node leave {name}` to move the peer's tasks to other peers and shut the peer down"),
            )));
        }
        let was_missed = dismiss_incident(peer, named.first().map_or(name, |first| &first.name)).await?;
        let Some(first) = named.first() else {
            if was_missed {
                // Only the incident was left to clear. The peer's id is unknown, because gossip drops a dead peer after a day.
                return Ok(PeerChangeView::new(name.clone(), NodeId::default(), "forget", true));
            }
            let names = view.roster.iter().map(|member| member.name.as_str());
            return Err(CommandError::unknown_peer(name).with_suggestion(name, names));
        };
        // A peer gets a new id each time it starts with an empty `data_dir`, so several members can share a name.
        let gone = named.iter().map(|member| (member.id.clone(), member.generation));
        peer.me()
            .membership()
            .forget(gone, peer.wall_ms())
            .map_err(|error| CommandError::not_ready("this peer", &error.to_string()))?;
        Ok(PeerChangeView::new(first.name.clone(), first.id.clone(), "forget", true))
    }
}

/// Dismisses the peer's `peer_gone` incident. Returns whether such an incident was open.
async fn dismiss_incident(peer: &PeerHandle, name: &str) -> Result<bool, CommandError> {
    let subject = AlertSubject::Peer(name.to_owned());
    let open = peer
        .jobs()
        .view()
        .incidents()
        .find(|incident| incident.is_open() && incident.rule == AlertRule::PeerGone && incident.subject == subject);
    let Some(open) = open else { return Ok(false) };
    let record = open.record_name();
    let dismissal = IncidentDismissal::new(&open).write(Incarnation(0));
    peer.jobs()
        .publish(&record, dismissal)
        .await
        .map_err(|error| table_error(&record, error))?;
    Ok(true)
}
