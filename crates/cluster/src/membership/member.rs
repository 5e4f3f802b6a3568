//! Cluster membership, as seen by one peer.
//!
//! `gossip` builds the roster from what each peer publishes about itself; placement, admin and the tasks read it. A roster is
//! only a view: two peers may see different rosters, so correctness depends on the fence instead.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{Generation, NodeId};
use peer_replication::secret::SecretInventory;
use serde::{Deserialize, Serialize};

/// A peer's attributes, keyed by full name, such as `node.datacenter`, `meta.rack` or `attr.kernel.name`.
pub type Attributes = BTreeMap<String, String>;

/// The liveness of another peer, as seen by this peer. Any transition is possible, except that `Left` is final for a generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// The peer has sent a heartbeat recently.
    #[default]
    Alive,
    /// The peer has missed heartbeats, but not for long enough to be declared dead.
    Suspect,
    Dead,
    Left,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskCounts {
    pub source: u32,
    pub sink: u32,
}

impl TaskCounts {
    pub(crate) fn total(self) -> u32 {
        self.source.saturating_add(self.sink)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The peer's identity, authenticated by its certificate.
    pub id: NodeId,
    /// Display name. Two misconfigured peers may have the same name.
    pub name: String,
    /// Increases each time the peer starts.
    pub generation: Generation,
    pub datacenter: String,
    /// Free-form label for constraints (`node.class`).
    pub class: String,
    /// User-defined tags, without the `meta.` prefix.
    pub meta: BTreeMap<String, String>,
    /// Attributes detected on the peer's machine, without the `attr.` prefix.
    pub attributes: BTreeMap<String, String>,
    pub version: String,
    /// Address of the peer's QUIC endpoint.
    pub peer_addr: String,
    pub admin_addr: String,
    pub http_addr: String,
    /// Maximum number of tasks that the peer runs.
    pub capacity: u32,
    /// Whether the peer refuses new tasks and hands its current tasks over to other peers.
    pub is_draining: bool,
    /// Whether the peer is alive, as seen from here.
    pub state: MemberState,
    pub tasks: TaskCounts,
    /// The live peers with which the peer has no working connection.
    pub unreachable: BTreeSet<NodeId>,
    /// The secrets that the peer holds; `None` if they are unknown.
    pub secrets: Option<SecretInventory>,
    pub is_self: bool,
}

impl Member {
    pub fn has_name_or_id(&self, text: &str) -> bool {
        self.name == text || self.id.0 == text
    }

    /// Whether the peer reports that its key file is a peer key instead of the cluster key.
    pub fn has_peer_key(&self) -> bool {
        self.attributes.contains_key("peer_key")
    }

    /// Whether the peer counts as alive for placement. A suspect peer still counts, because suspicion often clears.
    pub fn is_live(&self) -> bool {
        matches!(self.state, MemberState::Alive | MemberState::Suspect)
    }

    /// Whether either of two peers reports that no connection between them works.
    pub fn is_cut_off_from(&self, other: &Self) -> bool {
        self.unreachable.contains(&other.id) || other.unreachable.contains(&self.id)
    }

    /// Returns all attributes that constraints may refer to, keyed by canonical name. Aliases are resolved when a constraint is
    /// compiled.
    pub fn attributes(&self) -> Attributes {
        let mut all = Attributes::new();
        all.insert("node.id".into(), self.id.0.clone());
        all.insert("node.unique.id".into(), self.id.0.clone());
        all.insert("node.name".into(), self.name.clone());
        all.insert("node.unique.name".into(), self.name.clone());
        all.insert("node.datacenter".into(), self.datacenter.clone());
        if !self.class.is_empty() {
            all.insert("node.class".into(), self.class.clone());
        }
        all.extend(self.meta.iter().map(|(key, value)| (format!("meta.{key}"), value.clone())));
        all.extend(
            self.attributes
                .iter()
                .map(|(key, value)| (format!("attr.{key}"), value.clone())),
        );
        all
    }
}

/// All members that one peer knows, including itself, sorted by id.
pub type Roster = Vec<Member>;

pub fn find<'a>(roster: &'a [Member], id: &NodeId) -> Option<&'a Member> {
    roster.iter().find(|member| member.id == *id)
}

pub fn name_of(roster: &[Member], id: &NodeId) -> String {
    find(roster, id).map_or_else(|| id.0.clone(), |member| member.name.clone())
}

/// Checks that the roster's own peer can send a request to `id`, or would at least get the usual error for a peer that is down.
///
/// # Errors
/// There is no direct link. The fix names peers that have one.
pub fn require_link(roster: &[Member], id: &NodeId) -> Result<(), Diagnostic> {
    let own = roster.iter().find(|member| member.is_self && member.unreachable.contains(id));
    let (Some(own), Some(wanted)) = (own, find(roster, id)) else {
        return Ok(());
    };
    let linked = roster
        .iter()
        .filter(|member| member.is_live() && !member.is_cut_off_from(wanted));
    Err(Diagnostic::new(
        ErrorCode::NoDirectLink,
        format!("peer {}", wanted.name),
        format!("{} has no direct link to that peer", own.name),
        "",
        format!(
            "run the command on {}",
            linked.take(4).map(|member| &member.name).join(" or ")
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_link_names_the_peers_that_can_run_the_command() {
        let mut roster = ["branch-1", "head", "branch-2"].map(|name| Member {
            id: NodeId(name.into()),
            name: name.into(),
            ..Member::default()
        });
        roster[0].is_self = true;
        roster[0].unreachable.insert(NodeId("branch-2".into()));
        assert!(require_link(&roster, &roster[1].id).is_ok());
        let fault = require_link(&roster, &roster[2].id).expect_err("no link");
        assert_eq!(fault.fix.to_string(), "run the command on head or branch-2");
    }

    #[test]
    fn attributes_use_canonical_names() {
        let member = Member {
            id: NodeId("ab12".into()),
            name: "sh-1".into(),
            datacenter: "shanghai".into(),
            meta: [("rack".to_owned(), "r1".to_owned())].into(),
            attributes: [("kernel.name".to_owned(), "linux".to_owned())].into(),
            ..Member::default()
        };
        let all = member.attributes();
        for (key, value) in [
            ("node.id", "ab12"),
            ("node.unique.id", "ab12"),
            ("node.name", "sh-1"),
            ("node.unique.name", "sh-1"),
            ("node.datacenter", "shanghai"),
            ("meta.rack", "r1"),
            ("attr.kernel.name", "linux"),
        ] {
            assert_eq!(all.get(key).map(String::as_str), Some(value), "{key}");
        }
        assert!(!all.contains_key("node.class"), "an empty class is not set");
    }
}
