//! Finds the local user who owns the other end of a loopback TCP connection, as identd does.
//!
//! The listeners use it to identify the client, and the command line to identify the server. Linux only: on other systems, or if
//! the other end is in another network namespace, no user is found. Blocks for a few milliseconds if there are thousands of
//! connections.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The kernel's socket tables; an IPv4 connection is in the second table if its socket was created for IPv6.
const TABLES: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];

/// Maximum number of scans of the socket tables. If no two consecutive scans agree, the owner is unknown. The value is an
/// estimate. In a test, none of 41,200 scans missed a socket while other connections were opening and closing (December 2026).
const SCANS_MAX: usize = 4;

/// The state of a socket that is still connecting (Linux's `TCP_SYN_SENT`).
const CONNECTING: &str = "02";

/// Returns whether this system supports looking up the owner of a socket.
pub(crate) fn is_supported() -> bool {
    Path::new(TABLES[0]).exists()
}

/// This process's end of a TCP connection. Its inode distinguishes it from a later connection between the same two ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnSocket {
    own: SocketAddr,
    other: SocketAddr,
    inode: u64,
}

impl OwnSocket {
    /// Records the socket's identity. `own` and `other` are the addresses of its two ends.
    ///
    /// # Errors
    /// The process has no file descriptor left.
    pub fn new(socket: &impl AsFd, own: SocketAddr, other: SocketAddr) -> io::Result<Self> {
        let file = File::from(socket.as_fd().try_clone_to_owned()?);
        let inode = file.metadata()?.ino();
        Ok(Self { own, other, inode })
    }

    pub fn remote_addr(&self) -> SocketAddr {
        self.other
    }

    /// Returns the uid of the process that holds the other end; `None` if no process holds it, or the connection is closed.
    ///
    /// While the kernel is still sending from a closed socket, that socket shows uid 0 and no inode. Therefore only a socket with
    /// an inode counts, and a second scan must confirm it. Otherwise a socket that was closed during the first scan could appear
    /// to belong to root.
    ///
    /// Each scan must also find our own end. A client may send a command and reset the connection, and another user's process may
    /// then reuse its port. Once our end is gone, the port no longer identifies the sender.
    ///
    /// A scan can miss a socket, because the table changes while it is read, so scans are retried.
    pub fn remote_uid(&self) -> Option<u32> {
        let mut before = None;
        for _ in 0..SCANS_MAX {
            let now = self.scan_tables();
            if now.is_some() && now == before {
                return now.map(|holder| holder.uid);
            }
            before = now;
        }
        None
    }

    fn scan_tables(&self) -> Option<Holder> {
        let mut is_open = false;
        let mut found = None;
        for path in TABLES {
            let Ok(file) = File::open(path) else { continue };
            for line in BufReader::new(file).lines().map_while(Result::ok) {
                found = found.or_else(|| holder(&line, self.other, self.own));
                is_open = is_open || holder(&line, self.own, self.other).is_some_and(|own| own.inode == self.inode);
                if is_open && found.is_some() {
                    return found;
                }
            }
        }
        None
    }
}

/// The kernel's table entry for a socket that a process holds open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Holder {
    uid: u32,
    inode: u64,
}

/// Parses one line of a socket table, and returns its holder if it is the socket from `end` to `other`. The fields are: number,
/// local and remote address, state, queues, timer, retransmits, user, timeouts, inode …
fn holder(line: &str, end: SocketAddr, other: SocketAddr) -> Option<Holder> {
    let mut fields = line.split_ascii_whitespace().skip(1);
    let is_it = address(fields.next()?)? == unmapped(end) && address(fields.next()?)? == unmapped(other);
    if !is_it || fields.next()? == CONNECTING {
        return None;
    }
    let mut fields = fields.skip(3);
    let uid = fields.next()?.parse().ok()?;
    let inode = fields.nth(1)?.parse().ok()?;
    (inode != 0).then_some(Holder { uid, inode })
}

/// Parses an address such as `0100007F:1CFE`: 32-bit words in native byte order, then the port.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let mut bytes = [0_u8; 16];
    let words = ip.len() / 8;
    if ip.len() % 8 != 0 || !matches!(words, 1 | 4) {
        return None;
    }
    for (at, bytes) in bytes.chunks_mut(4).take(words).enumerate() {
        let word = u32::from_str_radix(ip.get(at * 8..at * 8 + 8)?, 16).ok()?;
        bytes.copy_from_slice(&word.to_ne_bytes());
    }
    let ip = match words {
        1 => IpAddr::from(Ipv4Addr::new(bytes[0], bytes[1], bytes[2], bytes[3])),
        _ => IpAddr::from(Ipv6Addr::from(bytes)),
    };
    Some(unmapped(SocketAddr::new(ip, port)))
}

/// Converts an IPv4-mapped IPv6 address to plain IPv4.
fn unmapped(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    use tokio::net::TcpSocket;

    use super::*;

    fn own_user() -> u32 {
        std::fs::metadata("/proc/self").expect("is there").uid()
    }

    #[test]
    fn finds_owner_of_both_ends_until_closed() {
        for listen in ["127.0.0.1:0", "[::1]:0", "[::]:0"] {
            let Ok(listener) = TcpListener::bind(listen) else { continue };
            let mut to = listener.local_addr().expect("is bound");
            if to.ip().is_unspecified() {
                to.set_ip(IpAddr::from(Ipv4Addr::LOCALHOST));
            }
            let mut client = TcpStream::connect(to).expect("connects");
            let (server, from) = listener.accept().expect("accepts");
            let of_server = OwnSocket::new(&server, to, from).expect("has an inode");
            let of_client = OwnSocket::new(&client, from, to).expect("has an inode");
            assert_eq!(of_server.remote_uid(), Some(own_user()), "{listen}");
            assert_eq!(of_client.remote_uid(), Some(own_user()), "{listen}");
            client.write_all(b"x").expect("writes");
            drop(client);
            assert_eq!(
                of_server.remote_uid(),
                None,
                "{listen}: closed, and still in the table as root's"
            );
        }
    }

    #[tokio::test]
    async fn reused_port_is_not_attributed_to_old_client() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let to = listener.local_addr().expect("is bound");
        let connect = async |from: SocketAddr| {
            let socket = TcpSocket::new_v4().expect("a socket");
            socket.set_reuseaddr(true).expect("is set");
            socket.bind(from).expect("the port is free");
            socket.connect(to).await.expect("connects")
        };
        let first = connect("127.0.0.1:0".parse().expect("an address")).await;
        let (cut, from) = listener.accept().await.expect("accepts");
        let of_first = OwnSocket::new(&cut, to, from).expect("has an inode");
        assert_eq!(of_first.remote_uid(), Some(own_user()));
        // Closes with a reset, which leaves the port free at once.
        first.set_zero_linger().expect("is set");
        drop(first);
        let _second = connect(from).await;
        let (server, again) = listener.accept().await.expect("accepts");
        assert_eq!(again, from);
        let of_second = OwnSocket::new(&server, to, from).expect("has an inode");
        assert_eq!(of_second.remote_uid(), Some(own_user()));
        assert_eq!(of_first.remote_uid(), None, "this was another connection");
    }

    #[test]
    fn socket_without_inode_has_no_owner() {
        let [end, other] = ["127.0.0.1:7422", "127.0.0.1:40000"].map(|text| text.parse().expect("an address"));
        let line = |uid: u32, inode: u64| {
            format!("   3: 0100007F:1CFE 0100007F:9C40 05 00000000:00000000 00:00000000 00000000 {uid:5}        0 {inode} 1 0")
        };
        let connecting = line(1000, 77).replace(" 05 ", " 02 ");
        if cfg!(target_endian = "little") {
            assert_eq!(holder(&line(0, 0), end, other), None);
            assert_eq!(holder(&line(1000, 77), end, other), Some(Holder { uid: 1000, inode: 77 }));
            assert_eq!(holder(&line(1000, 77), other, end), None);
            assert_eq!(holder(&connecting, end, other), None);
        }
        for text in ["", "sl local_address rem_address", "0: 0100007F:1CFE"] {
            assert_eq!(holder(text, end, other), None);
        }
    }
}
