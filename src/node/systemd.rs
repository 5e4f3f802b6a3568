//! Notifies systemd that the peer is ready or stopping, as a unit with `Type=notify` expects.
//!
//! Used by `node` alone. The protocol is one datagram to the socket that `NOTIFY_SOCKET` names (sd_notify(3)).

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use tracing::warn;

/// The peer is accepting connections on all its listeners.
pub(super) const READY: &str = "READY=1";
/// The peer has begun to shut down.
pub(super) const STOPPING: &str = "STOPPING=1";

/// Sends the state to systemd. Does nothing if systemd did not start this process.
pub(super) fn notify(state: &str) {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(state, &socket)
    {
        warn!(path = %socket.display(), %error, "cannot notify systemd of this peer's state");
    }
}

fn send(state: &str, socket: &OsStr) -> io::Result<()> {
    let address = match socket.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received_at(address: &SocketAddr, socket: &OsStr) -> Vec<u8> {
        let systemd = UnixDatagram::bind_addr(address).unwrap();
        systemd.set_nonblocking(true).unwrap();
        send(READY, socket).unwrap();
        let mut buffer = [0; 64];
        let length = systemd.recv(&mut buffer).unwrap();
        buffer[..length].to_vec()
    }

    #[test]
    fn notifies_path_socket() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let address = SocketAddr::from_pathname(&path).unwrap();
        assert_eq!(received_at(&address, path.as_os_str()), b"READY=1");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn notifies_abstract_socket() {
        let name = format!("peer-notify-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        assert_eq!(received_at(&address, format!("@{name}").as_ref()), b"READY=1");
    }
}
