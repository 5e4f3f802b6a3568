//! The socket that QUIC uses. It sends each datagram through the tunnel for its destination, or over UDP if there is none.

use std::collections::HashMap;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::{Mutex, RwLock};
use peer_cluster::membership::LinkPath;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Connection, UdpPoller};
use tokio::sync::{Notify, mpsc};

use crate::transport::tcp::probe::{self, ProbeId};
use crate::transport::tcp::tunnel::{Tunnel, TunnelDatagram, TunnelEnds, TunnelSender};

/// Maximum datagrams from all tunnels that wait for QUIC. While the queue is full, the tunnels are not read.
const RECEIVED_MAX: usize = 512;

/// Returns the address under which QUIC knows the other end of an accepted tunnel.
///
/// The TCP address alone will not do: a stranger behind a member's gateway could take the TCP port with the number of that
/// member's UDP port, and divert its packets. The flow label, which is 0 in the source of every UDP datagram, keeps them apart.
pub(super) fn accepted_address(remote: SocketAddr, label: NonZeroU32) -> SocketAddr {
    let ip = match remote.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    SocketAddrV6::new(ip, remote.port(), label.get(), 0).into()
}

pub(crate) fn is_accepted_tunnel(remote: SocketAddr) -> bool {
    matches!(remote, SocketAddr::V6(remote) if remote.flowinfo() != 0)
}

/// Returns whether a connection must stay on UDP, even if this peer has dialed a tunnel to the same address. Only the side that
/// dialed a QUIC connection may move it, and quinn records a local address only on the other side.
fn is_accepted_over_udp(remote: SocketAddr, local_ip: Option<IpAddr>) -> bool {
    local_ip.is_some() && !is_accepted_tunnel(remote)
}

#[derive(Debug)]
pub(crate) struct RoutingSocket {
    udp: Arc<dyn AsyncUdpSocket>,
    routes: RwLock<HashMap<SocketAddr, Route>>,
    incoming: mpsc::Sender<TunnelDatagram>,
    received: Mutex<mpsc::Receiver<TunnelDatagram>>,
}

#[derive(Debug)]
struct Route {
    id: ProbeId,
    path: LinkPath,
    sender: TunnelSender,
    probe_answered: Arc<Notify>,
}

impl RoutingSocket {
    pub(crate) fn new(udp: Arc<dyn AsyncUdpSocket>) -> Self {
        let (incoming, received) = mpsc::channel(RECEIVED_MAX);
        Self {
            udp,
            routes: RwLock::default(),
            incoming,
            received: Mutex::new(received),
        }
    }

    /// Returns the path that the connection's next packet takes.
    pub(crate) fn path(&self, connection: &Connection) -> LinkPath {
        let remote = connection.remote_address();
        if is_accepted_tunnel(remote) {
            LinkPath::Tcp
        } else if is_accepted_over_udp(remote, connection.local_ip()) {
            LinkPath::Udp
        } else {
            self.routes.read().get(&remote).map_or(LinkPath::Udp, |route| route.path)
        }
    }

    /// Sends the datagrams for `ends.remote` to a new tunnel, which replaces any earlier one.
    pub(super) fn add_route(self: &Arc<Self>, ends: TunnelEnds, path: LinkPath) -> (Tunnel, RouteGuard) {
        let (tunnel, sender) = Tunnel::new(ends, self.incoming.clone());
        let route = Route {
            id: rand::random(),
            path,
            sender,
            probe_answered: Arc::default(),
        };
        let guard = RouteGuard {
            socket: Arc::clone(self),
            remote: ends.remote,
            id: route.id,
            probe_answered: Arc::clone(&route.probe_answered),
        };
        self.routes.write().insert(ends.remote, route);
        (tunnel, guard)
    }

    /// Returns the number of buffers that were filled.
    fn receive_from_tunnels(&self, cx: &mut Context<'_>, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> usize {
        let mut received = self.received.lock();
        let mut count = 0;
        while count < buffers.len()
            && let Poll::Ready(Some((ends, datagram))) = received.poll_recv(cx)
        {
            let len = datagram.len().min(buffers[count].len());
            buffers[count][..len].copy_from_slice(&datagram[..len]);
            metas[count] = RecvMeta {
                addr: ends.remote,
                len,
                stride: len,
                ecn: None,
                dst_ip: ends.local_ip,
            };
            count += 1;
        }
        count
    }

    fn report_probe_answers(&self, buffers: &[IoSliceMut<'_>], metas: &[RecvMeta]) {
        for (buffer, meta) in buffers.iter().zip(metas) {
            if let Some(id) = probe::answered_by(&buffer[..meta.len])
                && let Some(route) = self.routes.read().get(&meta.addr)
                && route.id == id
            {
                route.probe_answered.notify_waiters();
            }
        }
    }
}

impl AsyncUdpSocket for RoutingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.udp).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if !is_accepted_over_udp(transmit.destination, transmit.src_ip)
            && let Some(route) = self.routes.read().get(&transmit.destination)
        {
            route.sender.send(transmit);
            return Ok(());
        }
        if is_accepted_tunnel(transmit.destination) {
            // The tunnel has closed, and only the other side can replace it.
            return Ok(());
        }
        self.udp.try_send(transmit)
    }

    fn poll_recv(&self, cx: &mut Context<'_>, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> Poll<io::Result<usize>> {
        // Tunnels get at most half of the buffers, so that they cannot starve UDP.
        let share = buffers.len().div_ceil(2);
        let tunneled = self.receive_from_tunnels(cx, &mut buffers[..share], metas);
        let buffers = &mut buffers[tunneled..];
        let metas = &mut metas[tunneled..];
        if buffers.is_empty() {
            return Poll::Ready(Ok(tunneled));
        }
        match self.udp.poll_recv(cx, buffers, metas)? {
            Poll::Ready(count) => {
                self.report_probe_answers(buffers, &metas[..count]);
                Poll::Ready(Ok(tunneled + count))
            }
            Poll::Pending if tunneled > 0 => Poll::Ready(Ok(tunneled)),
            Poll::Pending => Poll::Pending,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.udp.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.udp.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.udp.may_fragment()
    }
}

/// Removes its route when it is dropped, unless the route has been replaced.
pub(super) struct RouteGuard {
    socket: Arc<RoutingSocket>,
    remote: SocketAddr,
    id: ProbeId,
    probe_answered: Arc<Notify>,
}

impl RouteGuard {
    /// Sends one probe over UDP, and waits for its answer without a timeout.
    pub(super) async fn probe_udp(&self) {
        let answered = self.probe_answered.notified();
        // A probe that cannot be sent counts as lost.
        let _ = self.socket.udp.try_send(&Transmit {
            destination: self.remote,
            ecn: None,
            contents: &probe::request(self.id),
            segment_size: None,
            src_ip: None,
        });
        answered.await;
    }
}

impl Drop for RouteGuard {
    fn drop(&mut self) {
        let mut routes = self.socket.routes.write();
        if routes.get(&self.remote).is_some_and(|route| route.id == self.id) {
            routes.remove(&self.remote);
        }
    }
}
