//! `revoke`: bans one peer from the cluster, while the other peers keep their keys (docs/operations/security.md).

use std::collections::BTreeSet;
use std::fmt::Write;

use clap::Args;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_cluster::membership::member::Member;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::NodeId;
use peer_replication::text::Label;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::{parse_label, peer_name};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::{PeerCommand, ResponseText};

/// Ban a peer from the cluster; other keys stay valid
///
/// All peers close their connections to the revoked peer and refuse new ones. This keeps an attacker out only if the machine had
/// its own key (`peer keygen --peer`) and never had the cluster key.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer node revoke bj-3 --reason \"its disk was stolen\"")]
#[serde(deny_unknown_fields)]
pub struct RevokePeer {
    /// Name of the peer
    #[arg(value_parser = peer_name)]
    pub peer: String,
    /// Revoke a name that `members` does not list, for example for a key that was lost before it was used
    #[arg(long, conflicts_with = "undo")]
    #[serde(default)]
    pub force: bool,
    /// Let the peer join again, with any key that was ever created for its name
    #[arg(long)]
    #[serde(default)]
    pub undo: bool,
}

impl PeerCommand for RevokePeer {
    type Answer = RevocationView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/members/{peer}/revoke").query()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Admin, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<RevocationView, CommandError> {
        let name = parse_label("peer name", &self.peer, "see `members` for the names")?;
        let view = peer.view();
        let access = peer.access();
        let before = access.revocations.list();
        self.check(&view.roster, before.has_name(&self.peer))?;
        let named: Vec<&Member> = view.roster.iter().filter(|member| member.name == self.peer).collect();
        let mut nodes: Vec<NodeId> = named.iter().map(|member| member.id.clone()).collect();
        // A revocation holds only a few ids, and those in use matter most.
        nodes.sort_by_key(|node| !view.is_live(node));
        let mut names = peer.me().endpoint().revocations().key_names(&nodes.iter().cloned().collect());
        names.insert(self.peer.clone());
        let keys = names.iter().filter_map(|name| Some((peer.new_id(), Label::parse(name)?)));
        let keys: Vec<_> = keys.collect();
        let via = peer.caller().via().clone();
        let is_undo = self.undo;
        let tokens = access.tokens.table();
        let stored = access.revocations.change(move |list| {
            if is_undo {
                return list.undo(&name, &via);
            }
            for (id, name) in keys {
                list.revoke(&id, name, &nodes, &via);
            }
        });
        let stored = stored.await;
        let after = access.revocations.list();
        access.drop_revoked_tokens().await;
        if self.undo {
            names.clear();
        }
        let mut reached = access.confirm_revoked(&names).await;
        stored.map_err(|error| CommandError::failed(error.diagnostic()))?;
        if !self.undo && !after.has_name(&self.peer) {
            return Err(CommandError::local(
                "revocation",
                "the revocation list is full, mostly of entries from the peers that introduced this token",
                "room for another revocation",
                "run the command on a peer's machine, without a token",
            ));
        }
        // Compare the tables only now, because a token that the revoked peer merely relayed has been received again.
        let remaining = access.tokens.table();
        let is_kept = |name: &str| remaining.active().any(|(kept, _)| kept == name);
        let removed = tokens
            .active()
            .filter(|(name, token)| after.taints(&token.via) && !is_kept(name));
        let removed_tokens = removed.map(|(name, _)| name.to_owned()).collect();
        let reinstated = &(&(&after.names() & &access.revocations.list().names()) - &before.names()) - &names;
        reached.silent.retain(|name| *name != self.peer);
        names.remove(&self.peer);
        Ok(RevocationView {
            peer_key: (!named.is_empty()).then(|| named.iter().all(|member| member.has_peer_key())),
            name: self.peer,
            revoked: !self.undo,
            seen_by: reached.peers,
            silent: reached.silent,
            removed_tokens,
            reinstated,
            other_keys: names,
            doubtful: access.revocations.list().doubtful_names(),
        })
    }
}

impl RevokePeer {
    /// Refuses a revocation that is probably a mistake. If the name is mistyped, the compromised or lost machine would stay in
    /// the cluster.
    fn check(&self, roster: &[Member], is_revoked: bool) -> Result<(), CommandError> {
        let name = &self.peer;
        let refusal = |found: &str, expected: &str, fix: &str| {
            CommandError::invalid(Diagnostic::new(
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
                "the peer is not revoked",
                "a revoked peer",
                "`peer members` lists the revoked peers",
            ));
        }
        if roster.iter().any(|member| member.is_self && member.name == *name) {
            return Err(refusal(
                "a peer cannot revoke itself",
                "another peer",
                "send the command to a peer that stays in the cluster",
            ));
        }
        if self.force || roster.iter().any(|member| member.name == *name) {
            return Ok(());
        }
        let error = refusal(
            "no member has this name",
            "a name from `peer members`",
            "use `--force` to revoke the name anyway",
        );
        Err(error.with_suggestion(name, roster.iter().map(|member| member.name.as_str())))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationView {
    pub name: String,
    /// False after `--undo`.
    pub revoked: bool,
    /// Whether the peer reported having its own key; `None` if it is not a member.
    pub peer_key: Option<bool>,
    /// Number of peers that have received the change, including the peer that answers.
    pub seen_by: usize,
    /// Names of the peers that have not received the change yet.
    pub silent: Vec<String>,
    /// Names of the tokens that the revoked peer had introduced.
    #[serde(default)]
    pub removed_tokens: BTreeSet<String>,
    /// Names of the peers that are revoked again, because their revocation had been lifted through the revoked peer.
    #[serde(default)]
    pub reinstated: BTreeSet<String>,
    /// Names in the other keys that were revoked, because their peers appeared under the revoked name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub other_keys: BTreeSet<String>,
    /// Names of the peers whose revocation is not fully in force, because it came through a revoked peer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub doubtful: BTreeSet<String>,
}

impl ResponseText for RevocationView {
    fn text(&self, _: u16) -> String {
        let Self { name, seen_by, .. } = self;
        let state = if self.revoked { "is revoked" } else { "may join again" };
        let mut text = format!(
            "{name} {state}; {seen_by} of {} peers have confirmed this.\n",
            seen_by + self.silent.len()
        );
        if !self.silent.is_empty() {
            let _ = writeln!(
                text,
                "Warning: not confirmed by {}. A peer that is down is updated when it returns. If the peer is running, repeat the \
                 command on its machine, without a token.",
                self.silent.join(", ")
            );
        }
        if !self.removed_tokens.is_empty() {
            let tokens = self.removed_tokens.iter().join(", ");
            let _ = writeln!(text, "Removed the tokens that {name} introduced: {tokens}.");
        }
        if !self.reinstated.is_empty() {
            let peers = self.reinstated.iter().join(", ");
            let _ = writeln!(
                text,
                "Revoked again, because the revocation was lifted through {name}: {peers}."
            );
        }
        if !self.other_keys.is_empty() {
            let keys = self.other_keys.iter().join(", ");
            let _ = writeln!(
                text,
                "Warning: also revoked these keys, whose peers appeared under the name {name}: {keys}. If one of those machines is \
                 safe, readmit it with --undo, and start it with an empty data_dir."
            );
        }
        if !self.doubtful.is_empty() {
            let peers = self.doubtful.iter().join(", ");
            let _ = writeln!(
                text,
                "Warning: the revocations of these peers came through a revoked peer, and are not fully in force: {peers}. Revoke \
                 those that must stay out again."
            );
        }
        if self.revoked {
            text.push_str(match self.peer_key {
                Some(false) => {
                    "Warning: the peer's machine has the cluster key, so it can join under another name. If you do \
                    not trust the machine, rotate the cluster key twice.\n"
                }
                _ => "If the cluster key was ever on the peer's machine, rotate the cluster key twice.\n",
            });
            text.push_str(
                "If the machine is lost, change the database passwords that were stored on it (docs/operations/security.md).\n",
            );
        }
        text
    }
}
