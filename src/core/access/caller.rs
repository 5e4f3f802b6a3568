//! Who asks a peer for something, and what he may do.
//!
//! Made by the listeners from what the kernel says of a connection, or from a token. The command layer asks it before each command.

use crate::core::access::job_pattern::JobPattern;
use crate::core::access::role::Role;
use crate::core::ids::JobName;

/// Somebody at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    name: String,
    origin: String,
    role: Option<Role>,
    jobs: JobPattern,
}

impl Caller {
    /// A user of this machine, `None` as the role if he has none here. `origin` is where he comes from: the socket, or an address.
    pub fn user(name: &str, role: Option<Role>, origin: &str) -> Self {
        Self {
            name: name.to_owned(),
            origin: origin.to_owned(),
            role,
            jobs: JobPattern::default(),
        }
    }

    pub fn token(name: &str, role: Role, jobs: JobPattern, origin: &str) -> Self {
        Self {
            name: format!("token {name}"),
            origin: origin.to_owned(),
            role: Some(role),
            jobs,
        }
    }

    /// Somebody of whom nothing is known but the address.
    pub fn unknown(origin: &str) -> Self {
        Self::user("", None, origin)
    }

    pub fn this_peer() -> Self {
        Self::user("peer", Some(Role::Admin), "")
    }

    /// The user's name, or `token NAME`; empty for somebody unknown.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// `None` if he may do nothing.
    pub fn role(&self) -> Option<Role> {
        self.role
    }

    pub fn may(&self, role: Role) -> bool {
        self.role >= Some(role)
    }

    /// The jobs that he may see and act on.
    pub fn jobs(&self) -> &JobPattern {
        &self.jobs
    }

    pub fn covers(&self, job: &JobName) -> bool {
        self.jobs.covers(job)
    }

    /// For whom a refusal takes him: `user anna (from the socket), an operator`.
    pub fn describe(&self) -> String {
        let name = match self.name.as_str() {
            "" => "somebody without a token".to_owned(),
            name if name.starts_with("token ") => name.to_owned(),
            name => format!("user {name}"),
        };
        let role = match self.role {
            Some(role) => format!(", whose role is {role}"),
            None if self.name.is_empty() => String::new(),
            None => ", who has no role here".to_owned(),
        };
        format!("{name} from {}{role}", self.origin)
    }
}
