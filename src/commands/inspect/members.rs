//! `members`: who is in the cluster, where, and what each peer runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use clap::Args;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_cluster::membership::member::{Member, MemberState, TaskCounts};
use peer_cluster::membership::{LinkPath, UnreachedSeed};
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::text::{UNKNOWN, non_empty, or_unknown, table, wrapped};
use crate::commands::{PeerCommand, ResponseText};

/// List the peers, their sites and their tasks
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct Members;

impl PeerCommand for Members {
    type Answer = MembersView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/members").lenient()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<MembersView, CommandError> {
        let roster = peer.view().roster;
        let view = |member: &Member| {
            let cut_off = roster
                .iter()
                .filter(|other| member.is_live() && other.is_live() && member.is_cut_off_from(other));
            let destination = peer
                .me()
                .address_of(&member.id)
                .filter(|_| member.is_live() && !member.is_self);
            MemberView {
                path: destination.and_then(|to| peer.me().endpoint().path(to)),
                dials_out_only: member.state == MemberState::Alive && peer.me().endpoint().is_inbound_only(&member.id),
                unreachable: cut_off.map(|other| other.name.clone()).collect(),
                ..MemberView::from(member)
            }
        };
        Ok(MembersView {
            cluster: peer.me().cluster_name().to_owned(),
            as_seen_by: peer.name().to_owned(),
            members: roster.iter().map(view).collect(),
            revoked: peer.access().revocations.list().names(),
            unreached_seeds: peer.me().unreached_seeds(),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersView {
    pub cluster: String,
    /// Name of the peer whose view this is.
    pub as_seen_by: String,
    /// All members that the answering peer knows, including itself.
    pub members: Vec<MemberView>,
    /// Names of the revoked peers.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<String>,
    /// The configured seeds that the answering peer has not reached since it started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached_seeds: Vec<UnreachedSeed>,
}

impl MembersView {
    /// Returns a paragraph for each seed that was never reached.
    pub(super) fn seed_warnings(&self, width: u16) -> String {
        let mut text = String::new();
        for UnreachedSeed { seed, reason } in &self.unreached_seeds {
            let warning = format!(
                "Seed {seed} has not been reached since {} started ({reason}). Check that a peer of this cluster is running \
                 there, and that its port is open for UDP or TCP.",
                self.as_seen_by
            );
            let _ = writeln!(text, "{}", wrapped(&warning, usize::from(width)).join("\n"));
        }
        text
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    pub name: String,
    pub id: String,
    pub state: MemberStatus,
    pub datacenter: String,
    /// The peer's class; empty if none is configured.
    pub class: String,
    pub meta: BTreeMap<String, String>,
    pub version: Option<String>,
    /// Fingerprint of the peer's cluster key. It is identical on all peers once a key rotation is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_key: Option<String>,
    /// Whether the peer has its own key instead of the cluster key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub peer_key: bool,
    /// Address for other peers.
    pub address: Option<String>,
    /// How the answering peer reaches this peer; `None` for itself, and without a working connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<LinkPath>,
    /// Whether the answering peer cannot dial this peer, and uses a connection that this peer opened.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dials_out_only: bool,
    /// Names of the live peers with which this peer has no working connection.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
    /// Address of its TCP shell.
    pub admin: Option<String>,
    pub http: Option<String>,
    pub tasks: TaskCounts,
    #[serde(rename = "self")]
    pub is_self: bool,
}

impl From<&Member> for MemberView {
    fn from(member: &Member) -> Self {
        Self {
            name: member.name.clone(),
            id: member.id.0.clone(),
            state: MemberStatus::of(member),
            datacenter: member.datacenter.clone(),
            class: member.class.clone(),
            meta: member.meta.clone(),
            version: non_empty(&member.version),
            cluster_key: member.attributes.get("cluster_key").cloned(),
            peer_key: member.has_peer_key(),
            address: non_empty(&member.peer_addr),
            path: None,
            dials_out_only: false,
            unreachable: Vec::new(),
            admin: non_empty(&member.admin_addr),
            http: non_empty(&member.http_addr),
            tasks: member.tasks,
            is_self: member.is_self,
        }
    }
}

/// The state of a peer. Transitions: alive ↔ suspect → dead → alive (a new generation); alive ↔ draining; any → left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum MemberStatus {
    Alive,
    Suspect,
    /// Unresponsive for longer than the failure detector allows.
    Dead,
    /// Shut down gracefully.
    Left,
    /// Alive, but accepts no new tasks.
    Draining,
}

impl MemberStatus {
    pub const ALL: [Self; 5] = [Self::Alive, Self::Suspect, Self::Dead, Self::Left, Self::Draining];

    /// Returns the member's state. Only a live peer is shown as draining; for an unresponsive peer, that flag is irrelevant.
    pub fn of(member: &Member) -> Self {
        match member.state {
            MemberState::Alive if member.is_draining => Self::Draining,
            MemberState::Alive => Self::Alive,
            MemberState::Suspect => Self::Suspect,
            MemberState::Dead => Self::Dead,
            MemberState::Left => Self::Left,
        }
    }

    fn is_up(self) -> bool {
        matches!(self, Self::Alive | Self::Draining)
    }

    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl ResponseText for MembersView {
    fn text(&self, width: u16) -> String {
        let rows = self.members.iter().map(row);
        let mut text = table(
            &["NAME", "DATACENTER", "STATE", "VERSION", "SRC", "SINK", "PATH", "ADDRESS"],
            rows,
            width,
        );
        let _ = writeln!(
            text,
            "cluster {}: {} of {} alive, as {} sees it",
            self.cluster,
            self.members.iter().filter(|member| member.state.is_up()).count(),
            self.members.len(),
            self.as_seen_by
        );
        let hidden = self
            .members
            .iter()
            .filter(|member| member.dials_out_only)
            .map(|member| &member.name)
            .join(", ");
        if !hidden.is_empty() {
            let _ = writeln!(text, "dialing out only, as behind NAT: {hidden}");
        }
        for member in &self.members {
            // Each pair is printed once.
            let later = member.unreachable.iter().filter(|other| **other > member.name).join(", ");
            if !later.is_empty() {
                let _ = writeln!(text, "no direct link between {} and {later}", member.name);
            }
        }
        if !self.revoked.is_empty() {
            let _ = writeln!(text, "revoked: {}", self.revoked.iter().join(", "));
        }
        text + &self.seed_warnings(width)
    }
}

fn row(member: &MemberView) -> Vec<String> {
    let mark = if member.is_self { "*" } else { "" };
    // The last counts of an unresponsive peer may include tasks that another peer has taken over.
    let tasks = |count: u32| {
        if member.state.is_up() {
            count.to_string()
        } else {
            UNKNOWN.to_owned()
        }
    };
    vec![
        format!("{}{mark}", member.name),
        member.datacenter.clone(),
        member.state.as_str().to_owned(),
        or_unknown(member.version.as_deref()),
        tasks(member.tasks.source),
        tasks(member.tasks.sink),
        or_unknown(member.path.map(LinkPath::as_str)),
        or_unknown(member.address.as_deref()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_counts_are_hidden_for_unresponsive_peer() {
        let cells = |state: MemberState| {
            let member = Member {
                state,
                tasks: TaskCounts { source: 0, sink: 1 },
                ..Member::default()
            };
            row(&MemberView::from(&member))[4..6].join(" ")
        };
        assert_eq!(cells(MemberState::Alive), "0 1");
        assert_eq!(cells(MemberState::Dead), "- -");
    }
}
