//! Accepts tunnels, and limits how many of them strangers can hold open, and for how long.
//!
//! A tunnel proves nothing by itself. It belongs to a member only while an authenticated QUIC connection uses it, and `accept`
//! limits the number of those connections.

use std::cmp::Reverse;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools;
use peer_cluster::membership::LinkPath;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::transport::links::Links;
use crate::transport::tcp::socket::{RoutingSocket, accepted_address};
use crate::transport::tcp::tunnel::{TunnelEnds, greet_dialer};

/// Maximum tunnels without an authenticated connection.
const STRANGERS_MAX: usize = 64;
/// How long a tunnel may be without an authenticated connection. It covers a handshake, or the next keep-alive of a connection
/// that moves to this tunnel.
const STRANGER_TIME_MAX: Duration = Duration::from_secs(6);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct TunnelListener {
    listener: TcpListener,
    socket: Arc<RoutingSocket>,
    links: Links,
    /// Oldest first.
    tunnels: Vec<AcceptedTunnel>,
}

struct AcceptedTunnel {
    remote: SocketAddr,
    expires_at: Instant,
    task: AbortOnDropHandle<io::Result<()>>,
}

impl TunnelListener {
    pub(in crate::transport) fn new(listener: TcpListener, socket: Arc<RoutingSocket>, links: Links) -> Self {
        Self {
            listener,
            socket,
            links,
            tunnels: Vec::new(),
        }
    }

    /// Never completes. Dropping the future closes the port and all accepted tunnels.
    pub(crate) async fn run(mut self) {
        loop {
            match timeout(CHECK_INTERVAL, self.listener.accept()).await {
                Ok(Ok((stream, from))) => {
                    let remote = accepted_address(from, rand::random());
                    let task = tokio::spawn(serve(stream, remote, Arc::clone(&self.socket)));
                    self.tunnels.push(AcceptedTunnel {
                        remote,
                        expires_at: Instant::now() + STRANGER_TIME_MAX,
                        task: AbortOnDropHandle::new(task),
                    });
                }
                Ok(Err(error)) if error.kind() != io::ErrorKind::ConnectionAborted => {
                    warn!(%error, "cannot accept a TCP connection from another peer");
                    sleep(CHECK_INTERVAL).await;
                }
                Ok(Err(_)) | Err(_) => {}
            }
            self.limit_strangers();
        }
    }

    fn limit_strangers(&mut self) {
        if self.tunnels.is_empty() {
            return;
        }
        let members = self.links.remote_addresses();
        let now = Instant::now();
        for tunnel in &mut self.tunnels {
            if members.contains(&tunnel.remote) {
                tunnel.expires_at = now + STRANGER_TIME_MAX;
            }
        }
        self.tunnels
            .retain(|tunnel| now < tunnel.expires_at && !tunnel.task.is_finished());
        let remotes = self.tunnels.iter().map(|tunnel| tunnel.remote);
        let strangers: Vec<SocketAddr> = remotes.filter(|remote| !members.contains(remote)).collect();
        if let Some(evicted) = stranger_to_evict(&strangers) {
            self.tunnels.retain(|tunnel| tunnel.remote != evicted);
        }
    }
}

async fn serve(mut stream: TcpStream, remote: SocketAddr, socket: Arc<RoutingSocket>) -> io::Result<()> {
    greet_dialer(&mut stream).await?;
    let local_ip = Some(stream.local_addr()?.ip());
    let (mut tunnel, _route) = socket.add_route(TunnelEnds { remote, local_ip }, LinkPath::Tcp);
    tunnel.carry(stream).await
}

/// If there are too many strangers, returns the oldest tunnel of the machine that has the most. Refusing the newest instead
/// would let idle connections lock out a member. `strangers` is sorted oldest first.
fn stranger_to_evict(strangers: &[SocketAddr]) -> Option<SocketAddr> {
    if strangers.len() <= STRANGERS_MAX {
        return None;
    }
    let counts = strangers.iter().counts_by(machine);
    strangers
        .iter()
        .copied()
        .min_by_key(|remote| Reverse(counts[&machine(remote)]))
}

/// An IPv6 machine can use any address of its /64 network.
fn machine(remote: &SocketAddr) -> IpAddr {
    match remote.ip().to_canonical() {
        IpAddr::V6(ip) => IpAddr::V6((ip.to_bits() & (u128::MAX << 64)).into()),
        ip => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flooding_machine_evicts_only_its_own_tunnels() {
        for flood in ["[::ffff:10.0.0.9]:N", "[2001:db8::N]:1"] {
            let mut strangers: Vec<SocketAddr> = vec!["[::ffff:10.0.0.1]:1".parse().unwrap()];
            for number in 0..STRANGERS_MAX {
                assert_eq!(stranger_to_evict(&strangers), None);
                strangers.push(flood.replace('N', &number.to_string()).parse().unwrap());
            }
            assert_eq!(stranger_to_evict(&strangers), Some(strangers[1]));
        }
    }
}
