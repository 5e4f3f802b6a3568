//! Connects to a server's Unix socket, unless any local user could be listening on it.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use nix::unistd::{User, geteuid};
use tokio::net::UnixStream;

/// Below a directory such as /tmp, anyone can create the socket while the server is down. The listener must then run as root, as
/// `mysql`, as this process's user or as the directory's owner.
pub(crate) async fn connect(path: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(path).await?;
    let listener = stream.peer_cred()?.uid();
    let is_mysql = || matches!(User::from_name("mysql"), Ok(Some(user)) if user.uid.as_raw() == listener);
    // The path may be a symbolic link that leads into or out of a public directory.
    let paths = [std::path::absolute(path)?, fs::canonicalize(path)?];
    for ancestor in paths.iter().flat_map(|path| path.ancestors().skip(1)) {
        let directory = fs::metadata(ancestor)?;
        if !may_listen(listener, directory.uid(), directory.mode()) && !is_mysql() {
            return Err(io::Error::other(format!(
                "user {listener} listens on the socket, but any user could have created it; move it out of \
                 world-writable directories"
            )));
        }
    }
    Ok(stream)
}

fn may_listen(listener: u32, directory_owner: u32, directory_mode: u32) -> bool {
    directory_mode & 0o002 == 0 || [0, geteuid().as_raw(), directory_owner].contains(&listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_user_may_not_listen_in_a_public_directory() {
        let other = geteuid().as_raw() + 1;
        assert!(!may_listen(other, 0, 0o1777));
        assert!(may_listen(other, other, 0o1777));
        assert!(may_listen(other, 0, 0o775));
    }
}
