//! Who calls over this machine's own ways, the Unix socket and loopback: a user whom the kernel names, with the role that he has.
//!
//! Root and the peer's own user are admins. Members of the group that cluster.toml names have the role that it gives them. Everybody else
//! has none, and shows a token. Where several containers share loopback, `[access]` of cluster.toml makes it say nothing at all.

use std::fs;
use std::sync::Arc;

use nix::unistd::{Group, Uid, User, geteuid};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::api::connection::ConnectionOrigin;
use crate::core::access::caller::Caller;
use crate::core::access::role::Role;

/// Users who are looked up at once; each look takes a thread of those that also look up databases and read files. A guess.
const LOOKUPS_MAX: usize = 4;
/// What stands for users whom a user namespace has no number for, and where it is told.
const OVERFLOW_UID: (u32, &str) = (65534, "/proc/sys/kernel/overflowuid");

/// The rules for users of this machine. Clones share the bound on lookups.
#[derive(Clone, Debug)]
pub struct LocalCallers {
    own: Uid,
    /// The group and the role of its members; `None` if no group is let in.
    group: Option<(String, Role)>,
    /// TCP says who a user is, not only the socket.
    is_tcp_asked: bool,
    /// Anybody may be behind this one.
    overflow: Uid,
    lookups: Arc<Semaphore>,
}

impl LocalCallers {
    /// Lets in root, the user of this process, and the members of a group.
    pub fn new(group: Option<(String, Role)>) -> Self {
        let (usual, path) = OVERFLOW_UID;
        let overflow = fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok());
        Self {
            own: geteuid(),
            group,
            is_tcp_asked: true,
            overflow: Uid::from_raw(overflow.unwrap_or(usual)),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        }
    }

    /// The same, but whoever comes over TCP needs a token, from wherever.
    #[must_use]
    pub fn only_on_the_socket(self) -> Self {
        Self {
            is_tcp_asked: false,
            ..self
        }
    }

    pub async fn caller(&self, origin: &ConnectionOrigin) -> Caller {
        let is_tcp = matches!(origin, ConnectionOrigin::Tcp { .. });
        if is_tcp && !(self.is_tcp_asked && origin.is_local()) {
            return Caller::unknown(&origin.to_string());
        }
        let place = Arc::clone(&self.lookups).acquire_owned().await;
        let (rules, origin) = (self.clone(), origin.clone());
        // Names and groups may come from a directory service.
        let found = spawn_blocking(move || {
            let _place = place;
            rules.find(&origin)
        });
        let found = found.await;
        found.expect("looking for a user does not panic, and nobody cancels it")
    }

    fn find(&self, origin: &ConnectionOrigin) -> Caller {
        match *origin {
            // The socket's mode lets nobody in but root, its owner and its group.
            ConnectionOrigin::Socket { uid } => self.user(uid, true, origin),
            ConnectionOrigin::Tcp { socket, .. } => match socket.other_user() {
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
        let role = match uid.is_root() || uid == self.own {
            _ if is_anybody => None,
            true => Some(Role::Admin),
            false => of_group(),
        };
        Caller::user(&name, role, &origin.to_string())
    }
}

fn is_member(user: &User, group: &str) -> bool {
    let group = Group::from_name(group).ok().flatten();
    group.is_some_and(|group| group.gid == user.gid || group.mem.contains(&user.name))
}
