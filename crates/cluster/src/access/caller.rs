//! The caller of a request, and the caller's permissions.
//!
//! The listeners build it from a connection's kernel credentials or from a token. The command layer checks it before each
//! command.

use peer_replication::ids::{JobName, NodeId};
use peer_replication::text::JobPattern;

use crate::access::provenance::{Introducer, Provenance};
use crate::access::role::Role;
use crate::membership::member::{Member, name_of};

/// The user or program that sent a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    name: String,
    origin: String,
    role: Option<Role>,
    jobs: JobPattern,
    via: Provenance,
}

impl Caller {
    /// Creates a caller for a local user. `role` is `None` if the user has no role here, and `origin` is the socket or an
    /// address.
    pub fn user(name: &str, role: Option<Role>, origin: &str) -> Self {
        Self {
            name: name.to_owned(),
            origin: origin.to_owned(),
            role,
            jobs: JobPattern::default(),
            via: Provenance::default(),
        }
    }

    pub fn token(name: &str, role: Role, jobs: JobPattern, origin: &str) -> Self {
        Self {
            name: format!("token {name}"),
            origin: origin.to_owned(),
            role: Some(role),
            jobs,
            via: Provenance::default(),
        }
    }

    #[must_use]
    pub fn introduced_by(self, via: Provenance) -> Self {
        Self { via, ..self }
    }

    /// Returns the provenance of the caller's token. The access records that the caller writes inherit it.
    pub fn via(&self) -> &Provenance {
        &self.via
    }

    /// Creates an unidentified caller, of which only the address is known.
    pub fn unknown(origin: &str) -> Self {
        Self::user("", None, origin)
    }

    /// Creates a caller for another peer. `key` must have authenticated the connection on which the request arrived. A member can
    /// claim any node ID, so the roster names only a peer that has the cluster key.
    pub fn other_peer(node: &NodeId, key: &Introducer, roster: &[Member]) -> Self {
        let (name, key) = match key {
            Introducer::Key(name) => (name.to_string(), format!("the key of {name}")),
            Introducer::Node(_) => (name_of(roster, node), "the cluster key".to_owned()),
        };
        Self::user(&format!("peer {name}"), None, &format!("{node} with {key}"))
    }

    pub fn this_peer() -> Self {
        Self::user("peer", Some(Role::Admin), "")
    }

    /// Returns the user's name, or `token NAME`; empty for an unidentified caller.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn origin(&self) -> &str {
        &self.origin
    }

    /// Returns the caller's role; `None` if the caller has no access.
    pub fn role(&self) -> Option<Role> {
        self.role
    }

    pub fn has_role(&self, role: Role) -> bool {
        self.role >= Some(role)
    }

    /// Returns the jobs that the caller may see and act on.
    pub fn jobs(&self) -> &JobPattern {
        &self.jobs
    }

    pub fn covers(&self, job: &JobName) -> bool {
        self.jobs.covers(job)
    }

    /// Describes the caller for an access error, such as `user anna from the socket, whose role is operator`.
    pub fn describe(&self) -> String {
        let name = match self.name.as_str() {
            "" => "a caller without a token".to_owned(),
            name if name.starts_with("token ") => name.to_owned(),
            name => format!("user {name}"),
        };
        let role = match self.role {
            Some(role) => format!(", whose role is {role}"),
            None if self.name.is_empty() => String::new(),
            None => ", who has no role on this peer".to_owned(),
        };
        format!("{name} from {}{role}", self.origin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_peer_is_named_by_its_key() {
        let describe = |key: &str| {
            let key = Introducer::try_from(key.to_owned()).expect("an introducer");
            let caller = Caller::other_peer(&NodeId("n1".into()), &key, &[]);
            format!("{} from {}", caller.name(), caller.origin())
        };
        assert_eq!(describe("lost"), "peer lost from n1 with the key of lost");
        assert_eq!(describe("node:n1"), "peer n1 from n1 with the cluster key");
    }
}
