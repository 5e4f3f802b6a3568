//! What one server says about its place in its site, and the role that follows from it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cutover::WriteMode;
use crate::ids::{Epoch, Incarnation, JobName};
use crate::stream::TransactionSet;

/// `read_only` is not a role, because a whole standby site is read-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
pub enum ServerRole {
    /// Replicates from no other server. It may have replicas.
    #[strum(to_string = "not a replica")]
    Standalone,
    /// Has a replication channel, whether or not that is running.
    #[strum(to_string = "a replica")]
    Replica,
    #[strum(to_string = "the primary of its group")]
    Primary,
    #[strum(to_string = "a secondary of its group")]
    Secondary,
    #[strum(to_string = "a member of a group in multi-primary mode")]
    MultiPrimary,
    #[strum(to_string = "a node of a Galera cluster")]
    GaleraNode,
    /// A member that has left its group or cluster, is still joining it, or cannot reach its majority.
    #[strum(to_string = "a member that is not online in its group")]
    Offline,
    /// The account may not ask.
    #[strum(to_string = "a server of unknown role")]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerProbe {
    /// `HOST:PORT` as the job names it, which may be a proxy.
    pub address: String,
    pub server_uuid: String,
    pub server_id: u32,
    pub mode: WriteMode,
    pub membership: Membership,
    /// The asynchronous channels.
    pub channels: Vec<Channel>,
    /// Whether this is a MariaDB server without `log_slave_updates`. Unlike MySQL, it would skip the unlogged transactions silently.
    pub omits_replicated: bool,
    /// The `GRANT` statement that the account needs to learn the server's role.
    pub missing_grant: Option<String>,
    /// Empty unless the server is compared with others.
    pub executed: TransactionSet,
    /// This server's copy of the meta schema's table `fence_server`.
    pub fences: BTreeMap<JobName, FenceServer>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Membership {
    #[default]
    None,
    /// Group Replication is configured. `members` is empty if the account may not list them.
    Group {
        is_single_primary: bool,
        members: Vec<GroupMember>,
    },
    /// `nodes` has an entry for each node: its address for clients, or any other text if it has not announced one.
    Galera {
        cluster: String,
        is_synchronized: bool,
        nodes: Vec<String>,
    },
}

/// A row of `performance_schema.replication_group_members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    pub server_uuid: String,
    pub address: String,
    pub state: String,
    pub is_primary: bool,
}

/// A row of `SHOW REPLICA STATUS`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    /// `HOST:PORT` as the replica names it.
    pub source: String,
    /// The source's `server_id`; 0 until the replica has connected to it.
    pub source_id: u32,
    /// The receiver is connected, or is trying to connect.
    pub is_started: bool,
    pub is_connected: bool,
    pub is_applying: bool,
    pub has_filters: bool,
    /// The applier is running, and has not finished the relay log.
    pub has_backlog: bool,
}

/// Where a job last took its fence. The row is replicated, so a replica's copy names its primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceServer {
    pub server_uuid: String,
    pub incarnation: Incarnation,
    pub epoch: Epoch,
    /// Whether the site is meant to be read-only for applications.
    pub is_standby: bool,
    /// Whether the site is meant to replicate from another server while the job writes to it.
    pub allows_channels: bool,
}

impl Channel {
    pub(super) fn is_from(&self, server: &ServerProbe) -> bool {
        match self.source_id {
            0 => self.source == server.address,
            id => id == server.server_id,
        }
    }
}

impl ServerProbe {
    pub fn role(&self) -> ServerRole {
        let role = match &self.membership {
            Membership::None => ServerRole::Standalone,
            Membership::Galera {
                is_synchronized: true, ..
            } => ServerRole::GaleraNode,
            Membership::Galera { .. } => ServerRole::Offline,
            Membership::Group { members, .. } if members.is_empty() && self.missing_grant.is_some() => ServerRole::Unknown,
            Membership::Group { members, .. } if !self.is_online(members) => ServerRole::Offline,
            Membership::Group {
                is_single_primary: false,
                ..
            } => ServerRole::MultiPrimary,
            Membership::Group { .. }
                if self
                    .group_primary()
                    .is_some_and(|primary| primary.server_uuid == self.server_uuid) =>
            {
                ServerRole::Primary
            }
            Membership::Group { .. } => ServerRole::Secondary,
        };
        // A whole group can be the replica of another site.
        let may_be_replica = role == ServerRole::Standalone
            || matches!(role, ServerRole::Primary | ServerRole::GaleraNode) && !self.accepts_writes();
        match role {
            _ if !may_be_replica => role,
            _ if !self.channels.is_empty() => ServerRole::Replica,
            ServerRole::Standalone if self.missing_grant.is_some() => ServerRole::Unknown,
            _ => role,
        }
    }

    fn is_online(&self, members: &[GroupMember]) -> bool {
        let reachable = members
            .iter()
            .filter(|member| matches!(member.state.as_str(), "ONLINE" | "RECOVERING"));
        let is_own = |member: &GroupMember| member.server_uuid == self.server_uuid && member.state == "ONLINE";
        members.iter().any(is_own) && 2 * reachable.count() > members.len()
    }

    fn group_primary(&self) -> Option<&GroupMember> {
        let Membership::Group { members, .. } = &self.membership else {
            return None;
        };
        members.iter().find(|member| member.is_primary && member.state == "ONLINE")
    }

    /// Whether `read_only` is off.
    pub fn accepts_writes(&self) -> bool {
        self.mode == WriteMode::Open
    }

    pub fn is_in_group(&self) -> bool {
        matches!(self.membership, Membership::Group { .. })
    }

    pub fn has_galera_peers(&self) -> bool {
        matches!(&self.membership, Membership::Galera { nodes, .. } if nodes.len() > 1)
    }

    /// Whether both are nodes of one Galera cluster, all of which accept writes.
    pub fn is_galera_peer_of(&self, other: &Self) -> bool {
        match (&self.membership, &other.membership) {
            (Membership::Galera { cluster, .. }, Membership::Galera { cluster: other, .. }) => cluster == other,
            _ => false,
        }
    }

    /// Returns the address of the server whose transactions this one is receiving now.
    pub fn live_upstream(&self) -> Option<&str> {
        if self.role() == ServerRole::Secondary {
            return self.group_primary().map(|primary| primary.address.as_str());
        }
        let connected = self.channels.iter().find(|channel| channel.is_connected);
        connected.map(|channel| channel.source.as_str())
    }

    /// Like `live_upstream`, but also for a channel that is not connected.
    pub fn upstream(&self) -> Option<&str> {
        self.live_upstream().or_else(|| Some(&self.channels.first()?.source))
    }

    /// Returns the addresses that the members of this server's group or cluster announce.
    pub fn member_addresses(&self) -> Vec<&str> {
        match &self.membership {
            Membership::None => Vec::new(),
            Membership::Group { members, .. } => members.iter().map(|member| member.address.as_str()).collect(),
            Membership::Galera { nodes, .. } => nodes.iter().map(String::as_str).collect(),
        }
    }

    /// Whether a statement on `other` reaches this server directly.
    pub fn is_fed_by(&self, other: &Self) -> bool {
        let is_member = match &self.membership {
            Membership::Group { members, .. } => members.iter().any(|member| member.server_uuid == other.server_uuid),
            Membership::None | Membership::Galera { .. } => self.is_galera_peer_of(other),
        };
        is_member || self.server_uuid == other.server_uuid || self.channels.iter().any(|channel| channel.is_from(other))
    }

    pub(super) fn follows(&self, other: &Self) -> bool {
        let is_from_other = |channel: &Channel| channel.is_connected && channel.is_from(other);
        self.channels.iter().any(is_from_other)
    }

    /// Returns the job's row if, as far as this server knows, the job last took its fence here.
    pub(super) fn own_fence(&self, job: &JobName) -> Option<&FenceServer> {
        self.fences.get(job).filter(|fence| fence.server_uuid == self.server_uuid)
    }
}
