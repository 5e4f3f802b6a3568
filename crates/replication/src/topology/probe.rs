//! What one server says about its place in its site, and the role that follows from it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::diagnostic::Diagnostic;
use crate::ids::{Epoch, Incarnation, JobName};
use crate::scope::selection::SYSTEM_SCHEMAS;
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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WriteMode {
    #[default]
    Open,
    /// Accounts with `CONNECTION_ADMIN` can still write, as can routines with such a definer.
    ReadOnly,
    SuperReadOnly,
}

impl WriteMode {
    /// `sum` is `read_only + super_read_only`.
    pub fn from_sum(sum: u8) -> Self {
        match sum {
            0 => Self::Open,
            1 => Self::ReadOnly,
            _ => Self::SuperReadOnly,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerProbe {
    /// `HOST:PORT` as the job names it, which may be a proxy.
    pub address: String,
    pub server_uuid: String,
    pub server_id: u32,
    pub mode: WriteMode,
    pub membership: GroupMembership,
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
pub enum GroupMembership {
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
    /// See [`Channel::is_filter`].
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
    /// Whether the site is meant to replicate from another server while the job writes to it; `None` until the job's account may ask.
    pub allows_channels: Option<bool>,
}

/// One round of probes of the servers that a job names for one side.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteProbes {
    /// The servers that answered, in the order of `hosts`.
    pub answered: Vec<ServerProbe>,
    /// The addresses of the others.
    pub silent: Vec<String>,
    /// Whether the job names several servers.
    pub is_list: bool,
    /// Why a server that is running could not be asked, such as a refused login.
    pub refusal: Option<Diagnostic>,
}

impl SiteProbes {
    /// Whether a server has replication filters, or follows a read-only one that has.
    pub(super) fn is_filtered(&self, server: &ServerProbe) -> bool {
        let is_filtering_relay = |relay: &ServerProbe| server.follows(relay) && relay.has_filters() && !relay.accepts_writes();
        server.has_filters() || self.answered.iter().any(is_filtering_relay)
    }
}

impl From<ServerProbe> for SiteProbes {
    fn from(only: ServerProbe) -> Self {
        Self {
            answered: vec![only],
            ..Self::default()
        }
    }
}

impl Channel {
    /// Whether a column of `SHOW REPLICA STATUS` is a filter that could drop a job's rows. No job writes to a system schema.
    pub fn is_filter(column: &str, rules: &str) -> bool {
        let is_system = |schema: &str| SYSTEM_SCHEMAS.contains(&schema.replace('\\', "").as_str());
        let is_harmless = |rule: &str| match column {
            "Replicate_Ignore_DB" => is_system(rule),
            "Replicate_Ignore_Table" | "Replicate_Wild_Ignore_Table" => {
                rule.split_once('.').is_some_and(|(schema, _)| is_system(schema))
            }
            _ => false,
        };
        column.starts_with("Replicate_") && !rules.is_empty() && !rules.split(',').all(is_harmless)
    }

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
            GroupMembership::None => ServerRole::Standalone,
            GroupMembership::Galera {
                is_synchronized: true, ..
            } => ServerRole::GaleraNode,
            GroupMembership::Galera { .. } => ServerRole::Offline,
            GroupMembership::Group { members, .. } if members.is_empty() && self.missing_grant.is_some() => ServerRole::Unknown,
            GroupMembership::Group { members, .. } if !self.is_online(members) => ServerRole::Offline,
            GroupMembership::Group {
                is_single_primary: false,
                ..
            } => ServerRole::MultiPrimary,
            GroupMembership::Group { .. }
                if self
                    .group_primary()
                    .is_some_and(|primary| primary.server_uuid == self.server_uuid) =>
            {
                ServerRole::Primary
            }
            GroupMembership::Group { .. } => ServerRole::Secondary,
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
        let GroupMembership::Group { members, .. } = &self.membership else {
            return None;
        };
        members.iter().find(|member| member.is_primary && member.state == "ONLINE")
    }

    /// Whether `read_only` is off.
    pub fn accepts_writes(&self) -> bool {
        self.mode == WriteMode::Open
    }

    /// Whether a channel is connected or is trying to connect; `None` if the account may not ask.
    pub fn has_started_channel(&self) -> Option<bool> {
        let is_started = self.channels.iter().any(|channel| channel.is_started);
        (is_started || self.missing_grant.is_none()).then_some(is_started)
    }

    pub fn is_in_group(&self) -> bool {
        matches!(self.membership, GroupMembership::Group { .. })
    }

    pub fn has_galera_peers(&self) -> bool {
        matches!(&self.membership, GroupMembership::Galera { nodes, .. } if nodes.len() > 1)
    }

    /// Whether both are nodes of one Galera cluster, all of which accept writes.
    pub fn is_galera_peer_of(&self, other: &Self) -> bool {
        match (&self.membership, &other.membership) {
            (GroupMembership::Galera { cluster, .. }, GroupMembership::Galera { cluster: other, .. }) => cluster == other,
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
            GroupMembership::None => Vec::new(),
            GroupMembership::Group { members, .. } => members.iter().map(|member| member.address.as_str()).collect(),
            GroupMembership::Galera { nodes, .. } => nodes.iter().map(String::as_str).collect(),
        }
    }

    /// Whether a statement on `other` reaches this server directly.
    pub fn is_fed_by(&self, other: &Self) -> bool {
        let is_member = match &self.membership {
            GroupMembership::Group { members, .. } => members.iter().any(|member| member.server_uuid == other.server_uuid),
            GroupMembership::None | GroupMembership::Galera { .. } => self.is_galera_peer_of(other),
        };
        is_member || self.server_uuid == other.server_uuid || self.channels.iter().any(|channel| channel.is_from(other))
    }

    pub(super) fn follows(&self, other: &Self) -> bool {
        let is_from_other = |channel: &Channel| channel.is_connected && channel.is_from(other);
        self.channels.iter().any(is_from_other)
    }

    pub(super) fn forbids_channels(&self, job: &JobName) -> bool {
        self.fences.get(job).is_some_and(|fence| fence.allows_channels == Some(false))
    }

    /// Whether it may lack rows of its primary. The members of a group or cluster receive those without a channel.
    pub(super) fn has_filters(&self) -> bool {
        self.membership == GroupMembership::None && self.channels.iter().any(|channel| channel.has_filters)
    }

    /// Whether the job's rows came here by asynchronous replication. Their position does not show that a filter has dropped none.
    pub fn has_inherited(&self, job: &JobName) -> bool {
        self.membership == GroupMembership::None && self.fences.contains_key(job) && self.own_fence(job).is_none()
    }

    /// Returns the job's row if, as far as this server knows, the job last took its fence here.
    pub(super) fn own_fence(&self, job: &JobName) -> Option<&FenceServer> {
        self.fences.get(job).filter(|fence| fence.server_uuid == self.server_uuid)
    }
}
