//! The Unix socket in data_dir, over which this machine's users reach the peer and the kernel says who they are.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::Path;

use nix::unistd::Group;
use tokio::net::UnixListener;
use tracing::warn;

use crate::config::cluster::Config;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;

/// Where the socket is made. Nobody else can look into it, so that none connects before the socket has its owner and mode.
const DRAFT_FOLDER: &str = ".socket";

/// Listens there. A socket that an earlier process left is replaced.
pub(super) fn listen(config: &Config) -> Result<UnixListener, Fault> {
    let group = config.access.group.as_deref().map(group_id).transpose()?;
    let path = config.socket();
    let listener = bind(&config.data_dir, &path, group).map_err(|error| {
        // Only members may give a file to a group.
        if let (io::ErrorKind::PermissionDenied, Some(name)) = (error.kind(), &config.access.group) {
            return unusable_group(
                name,
                "the user that runs the peer is not in it",
                &format!("usermod -aG {name} USER"),
            );
        }
        Fault::new(
            ErrorCode::SocketUnavailable,
            format!("socket {}", path.display()),
            error.to_string(),
            "a folder that can hold a socket, with a path of at most 90 bytes",
            "choose a shorter `data_dir` on a local disk; until then the peer is reached over its TCP addresses",
        )
    })?;
    if let Some(group) = group {
        open_folder(&config.data_dir, group);
    }
    Ok(listener)
}

fn group_id(name: &str) -> Result<u32, Fault> {
    let group = Group::from_name(name).ok().flatten();
    group
        .map(|group| group.gid.as_raw())
        .ok_or_else(|| unusable_group(name, "no such group on this machine", &format!("groupadd {name}")))
}

/// The socket could not be given to the group; `command` is what helps.
fn unusable_group(name: &str, found: &str, command: &str) -> Fault {
    Fault::new(
        ErrorCode::AccessGroupUnusable,
        format!("`access.group` = \"{name}\""),
        found,
        "a group of the system with the user that runs the peer in it",
        format!("run `{command}`, then start the peer again"),
    )
}

fn bind(data_dir: &Path, path: &Path, group: Option<u32>) -> io::Result<UnixListener> {
    let folder = data_dir.join(DRAFT_FOLDER);
    // What an interrupted start left.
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

/// Lets the group pass through data_dir to the socket, and see nothing else there. A folder that is open to a group already stays as it is.
fn open_folder(data_dir: &Path, group: u32) {
    let opened = fs::metadata(data_dir).and_then(|folder| {
        let mode = folder.mode() & 0o777;
        let is_passable = mode & 0o001 != 0 || (mode & 0o010 != 0 && folder.gid() == group);
        if is_passable {
            return Ok(());
        }
        if mode & 0o070 != 0 {
            return Err(io::Error::other("it is open to another group"));
        }
        chown(data_dir, None, Some(group))?;
        fs::set_permissions(data_dir, Permissions::from_mode(mode | 0o010))
    });
    if let Err(error) = opened {
        warn!(path = %data_dir.display(), %error, "the group of `access.group` cannot pass through data_dir to the socket");
    }
}
