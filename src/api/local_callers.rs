//! Identifies callers on the Unix socket and on loopback: the kernel reports the user, and the user determines the role.
//!
//! Root and the peer's own user are admins. Members of the group named in cluster.toml get the role configured there. All other
//! users have no role and need a token. Identification of loopback callers can be disabled under `[access]` in cluster.toml,
//! which is useful if several containers share the loopback interface.

use std::fs;
use std::sync::Arc;

use nix::unistd::{Group, Uid, User, geteuid};
use peer_cluster::access::{Caller, Role};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::api::connection::ConnectionOrigin;

/// Maximum number of concurrent user lookups. Each occupies a thread of the blocking pool, which is also needed to resolve
/// database host names and to read files. The value is an estimate.
const LOOKUPS_MAX: usize = 4;
/// The default uid that the kernel reports for users who are not mapped in a user namespace, and the file that has the actual
/// value.
const OVERFLOW_UID: (u32, &str) = (65534, "/proc/sys/kernel/overflowuid");

/// The rules that assign roles to users of this machine. Clones share the limit on concurrent lookups.
#[derive(Clone, Debug)]
pub struct LocalCallers {
    own: Uid,
    /// The system group that has access, and the role of its members; `None` if no group is configured.
    group: Option<(String, Role)>,
    /// Whether users are also identified on loopback TCP, not only on the Unix socket.
    identifies_tcp: bool,
    /// The overflow uid. It gets no role over TCP, because it can represent any unmapped user.
    overflow: Uid,
    lookups: Arc<Semaphore>,
}

impl LocalCallers {
    /// Creates rules that admit root, the user of this process, and the members of `group`.
    pub fn new(group: Option<(String, Role)>) -> Self {
        let (usual, path) = OVERFLOW_UID;
        let overflow = fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok());
        Self {
            own: geteuid(),
            group,
            identifies_tcp: true,
            overflow: Uid::from_raw(overflow.unwrap_or(usual)),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        }
    }

    /// Restricts identification to the Unix socket, so that every TCP caller needs a token, even on loopback.
    #[must_use]
    pub fn socket_only(self) -> Self {
        Self {
            identifies_tcp: false,
            ..self
        }
    }

    pub async fn caller(&self, origin: &ConnectionOrigin) -> Caller {
        let is_tcp = matches!(origin, ConnectionOrigin::Tcp { .. });
        if is_tcp && !(self.identifies_tcp && origin.is_local()) {
            return Caller::unknown(&origin.to_string());
        }
        let place = Arc::clone(&self.lookups).acquire_owned().await;
        let rules = self.clone();
        let origin = origin.clone();
        // The lookup may block, because user names and groups can come from a directory service.
        let found = spawn_blocking(move || {
            let _place = place;
            rules.find(&origin)
        });
        let found = found.await;
        found.expect("looking for a user does not panic, and nobody cancels it")
    }

    fn find(&self, origin: &ConnectionOrigin) -> Caller {
        match *origin {
            // There is no need to check group membership, because the socket's file mode admits only root, the owner and the
            // group.
            ConnectionOrigin::Socket { uid } => self.user(uid, true, origin),
            ConnectionOrigin::Tcp { socket, .. } => match socket.remote_uid() {
                Some(uid) => self.user(uid, false, origin),
                None => Caller::unknown(&origin.to_string()),
            },
        }
    }

    fn user(&self, uid: u32, is_in_group: bool, origin: &ConnectionOrigin) -> Caller {
        let uid = Uid::from_raw(uid);
        let user = User::from_uid(uid).ok().flatten();
        let name = user.as_ref().map_or_else(|| format!("uid {uid}"), |user| user.name.clone());
        let of_group = || {
            let (group, role) = self.group.as_ref()?;
            let is_member = is_in_group || user.is_some_and(|user| is_member(&user, group));
            is_member.then_some(*role)
        };
        let is_anybody = uid == self.overflow && !is_in_group;
        let role = if is_anybody {
            None
        } else if uid.is_root() || uid == self.own {
            Some(Role::Admin)
        } else {
            of_group()
        };
        Caller::user(&name, role, &origin.to_string())
    }
}

fn is_member(user: &User, group: &str) -> bool {
    let group = Group::from_name(group).ok().flatten();
    group.is_some_and(|group| group.gid == user.gid || group.mem.contains(&user.name))
}
