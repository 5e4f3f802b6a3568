//! `revoke`: shuts one peer out of the cluster, while the others keep their keys (docs/security.md).

use std::fmt::Write;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::peer_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::role::Role;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::member::Member;

/// Shut a peer out; the others keep their keys
///
/// All peers close their connections to it and refuse new ones. That keeps a thief out only if the machine had a key of its own
/// (`peer keygen --peer`) and never the cluster key.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer revoke bj-3 --reason \"its disk was stolen\"")]
#[serde(deny_unknown_fields)]
pub struct RevokePeer {
    /// Name of the peer
    #[arg(value_parser = peer_name)]
    pub peer: String,
    /// Revoke a name that `members` does not list, such as that of a key which was lost before it was used
    #[arg(long, conflicts_with = "undo")]
    #[serde(default)]
    pub force: bool,
    /// Let it in again, with every key that was ever made for its name
    #[arg(long)]
    #[serde(default)]
    pub undo: bool,
}

const NODES_PER_ENTRY: usize = 12;

impl PeerCommand for RevokePeer {
    type Answer = RevocationView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/members/{peer}/revoke").query()];

    fn access(&self) -> Access<'_> {
        Access::to_change(Role::Admin, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<RevocationView, CommandError> {
        let (roster, mut list) = (peer.view().roster, peer.access().revocations.list());
        let named: Vec<&Member> = roster.iter().filter(|member| member.name == self.peer).collect();
        self.check(&roster, list.has_name(&self.peer))?;
        if self.undo {
            list.undo(&self.peer);
        } else {
            let nodes = named.iter().map(|member| member.id.clone()).collect();
            let mut names = peer.me().endpoint().revocations().key_names(&nodes);
            names.insert(self.peer.clone());
            for name in names {
                // An entry has a limited size, and a hostile member may have used any number of ids.
                list.revoke(peer.new_id(), &name, nodes.iter().take(NODES_PER_ENTRY).cloned().collect());
                for more in Vec::from_iter(nodes.iter().cloned()).chunks(NODES_PER_ENTRY).skip(1) {
                    list.revoke(peer.new_id(), &name, more.iter().cloned().collect());
                }
            }
        }
        let stored = peer.access().revocations.merge(list).await;
        let mut reached = peer.access().exchange_with_all().await;
        stored.map_err(|error| CommandError::failed(error.fault()))?;
        if !self.undo && !peer.access().revocations.list().has_name(&self.peer) {
            let fix =
                "`peer members` lists the revoked names; take back those that you do not know with `peer revoke NAME --undo`";
            return Err(CommandError::local(
                "revocation",
                "a list of revocations that is full",
                "room for one more",
                fix,
            ));
        }
        reached.silent.retain(|name| *name != self.peer);
        Ok(RevocationView {
            peer_key: (!named.is_empty()).then(|| named.iter().all(|member| member.has_peer_key())),
            name: self.peer,
            revoked: !self.undo,
            seen_by: reached.peers,
            silent: reached.silent,
        })
    }
}

impl RevokePeer {
    /// Refuses what is probably a mistake: a mistyped name would leave the lost machine in the cluster.
    fn check(&self, roster: &[Member], is_revoked: bool) -> Result<(), CommandError> {
        let name = &self.peer;
        let refusal = |found: &str, expected: &str, fix: &str| {
            CommandError::invalid(Fault::new(
                ErrorCode::RevocationRefused,
                format!("peer `{name}`"),
                found,
                expected,
                fix,
            ))
        };
        if is_revoked {
            return Ok(());
        }
        if self.undo {
            return Err(refusal(
                "it is not revoked",
                "a revoked peer",
                "`peer members` names those that are",
            ));
        }
        if roster.iter().any(|member| member.is_self && member.name == *name) {
            return Err(refusal(
                "it is the peer that was asked",
                "another peer",
                "ask a peer that stays in the cluster",
            ));
        }
        if self.force || roster.iter().any(|member| member.name == *name) {
            return Ok(());
        }
        let error = refusal(
            "no member has this name",
            "a name from `peer members`",
            "`--force` revokes the name all the same",
        );
        Err(error.or_meant(name, roster.iter().map(|member| member.name.as_str())))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationView {
    pub name: String,
    /// False after `--undo`.
    pub revoked: bool,
    /// Whether it said that it has a key of its own; `None` if it is not among the members.
    pub peer_key: Option<bool>,
    /// How many peers know of the change, the one that was asked included.
    pub seen_by: usize,
    /// Names of the peers that do not know of it yet.
    pub silent: Vec<String>,
}

impl AnswerText for RevocationView {
    fn text(&self, _: u16) -> String {
        let Self { name, seen_by, .. } = self;
        let state = if self.revoked { "is revoked" } else { "may join again" };
        let mut text = format!(
            "{name} {state}; {seen_by} of {} peers know it.\n",
            seen_by + self.silent.len()
        );
        if !self.silent.is_empty() {
            let _ = writeln!(
                text,
                "Warning: not confirmed by {}. A peer that is down learns of it when it is back; one of a version without `revoke` ignores it.",
                self.silent.join(", ")
            );
        }
        if self.revoked {
            text.push_str(match self.peer_key {
                Some(false) => "Warning: its machine has the cluster key, with which it can join under another name. If you do not trust it, rotate that key twice.\n",
                _ => "If the cluster key was ever on its machine, rotate that key twice.\n",
            });
            text.push_str("If the machine is lost, change the database passwords that it had (docs/security.md).\n");
        }
        text
    }
}
