//! The Unix socket in data_dir, through which local users connect to the peer. The kernel identifies the caller.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::Path;

use nix::unistd::Group;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use tokio::net::UnixListener;
use tracing::warn;

use crate::config::cluster::Config;

/// A private directory in which the socket is created, so that no client can connect before the socket's owner and mode are set.
const DRAFT_FOLDER: &str = ".socket";

/// Listens on the Unix socket in `data_dir`, replacing any socket left by an earlier process.
pub(super) fn listen(config: &Config) -> Result<UnixListener, Diagnostic> {
    let group = config.access.group.as_deref().map(group_id).transpose()?;
    let path = config.socket();
    let listener = bind(&config.data_dir, &path, group).map_err(|error| {
        // Only a member of a group may assign a file to that group.
        if let (io::ErrorKind::PermissionDenied, Some(name)) = (error.kind(), &config.access.group) {
            return unusable_group(
                name,
                "the user who runs the peer is not a member of this group",
                &format!("usermod -aG {name} USER"),
            );
        }
        Diagnostic::new(
            ErrorCode::SocketUnavailable,
            format!("socket {}", path.display()),
            error.to_string(),
            "a directory that supports Unix sockets, with a path of at most 90 bytes",
            "choose a shorter `data_dir` path on a local disk; until then, connect to the peer over TCP",
        )
    })?;
    if let Some(group) = group {
        open_folder(&config.data_dir, group);
    }
    Ok(listener)
}

fn group_id(name: &str) -> Result<u32, Diagnostic> {
    let group = Group::from_name(name).ok().flatten();
    group
        .map(|group| group.gid.as_raw())
        .ok_or_else(|| unusable_group(name, "no such group on this machine", &format!("groupadd {name}")))
}

/// Builds the fault for a socket that could not be assigned to the group. `command` is the suggested fix.
fn unusable_group(name: &str, found: &str, command: &str) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::AccessGroupUnusable,
        format!("`access.group` = \"{name}\""),
        found,
        "a system group that includes the user who runs the peer",
        format!("run `{command}`, then restart the peer"),
    )
}

fn bind(data_dir: &Path, path: &Path, group: Option<u32>) -> io::Result<UnixListener> {
    let folder = data_dir.join(DRAFT_FOLDER);
    // Remove any leftovers of an interrupted start.
    drop(fs::remove_dir_all(&folder));
    DirBuilder::new().mode(0o700).create(&folder)?;
    let draft = folder.join("s");
    let bound = UnixListener::bind(&draft).and_then(|listener| {
        let mode = if group.is_some() { 0o660 } else { 0o600 };
        chown(&draft, None, group)?;
        fs::set_permissions(&draft, Permissions::from_mode(mode))?;
        fs::rename(&draft, path)?;
        Ok(listener)
    });
    drop(fs::remove_dir_all(&folder));
    bound
}

/// Lets the group traverse `data_dir` to reach the socket, without being able to list it. A directory that already has group
/// permissions is left unchanged.
fn open_folder(data_dir: &Path, group: u32) {
    let opened = fs::metadata(data_dir).and_then(|folder| {
        let mode = folder.mode() & 0o777;
        let is_passable = mode & 0o001 != 0 || (mode & 0o010 != 0 && folder.gid() == group);
        if is_passable {
            return Ok(());
        }
        if mode & 0o070 != 0 {
            return Err(io::Error::other("the directory already grants access to another group"));
        }
        chown(data_dir, None, Some(group))?;
        fs::set_permissions(data_dir, Permissions::from_mode(mode | 0o010))
    });
    if let Err(error) = opened {
        warn!(path = %data_dir.display(), %error, "members of `access.group` cannot traverse data_dir to reach the socket");
    }
}
