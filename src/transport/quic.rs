//! QUIC configuration: windows, timeouts, socket and resets. All numeric settings of the transport are here.
//!
//! `endpoint` passes in its configuration and gets one quinn endpoint for both directions. The windows are fractions of
//! `limits.memory`, and bound the memory that a slow peer can tie up. They are only upper bounds. The amount actually in flight
//! adapts to the link's rate and delay. It is limited by `send_window` on the sending side and, for a job's stream, by the sink's
//! credit (`actors::sink::receiver`).

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::NodeId;
use peer_replication::link::Congestion;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::crypto::{CryptoError, HmacKey};
use quinn::{ConnectionId, ConnectionIdGenerator, IdleTimeout, Runtime, TokioRuntime, TransportConfig, VarInt};
use sha2::{Digest, Sha256};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;
use tracing::info;

use crate::transport::config::EndpointConfig;
use crate::transport::error::TransportError;
use crate::transport::key::ClusterKey;
use crate::transport::key_faults;
use crate::transport::link_control::LinkControls;
use crate::transport::tcp::RoutingSocket;
use crate::transport::tls;

/// One stream's window is `limits.memory` divided by this number. A 4 MiB window carries 57 MB/s at a round trip of 60 ms. With a
/// 64 MiB limit the window is 16 MiB, twice what a 1 Gbit/s link has in flight at that delay (measured, November 2026).
const STREAM_SHARE: u64 = 4;
/// Bounds of a stream's window: at least one frame, and at most what QUIC's counters allow for all streams of a connection.
const STREAM_WINDOW_BYTES: (u64, u64) = (4 << 20, 1 << 30);
/// Number of streams on one connection that can each fill their window before the other streams are blocked.
const STREAMS_STALLED: u64 = 4;
/// Socket buffer size if the link's rate is unknown. It holds 67 ms of traffic at 1 Gbit/s, whereas the kernel's default of 208
/// KiB fills in 2 ms.
const SOCKET_BUFFER_BYTES: u64 = 8 << 20;
/// If the link's rate is known, the socket buffers are sized to hold the traffic that arrives while the process is stalled for
/// this long. The value is an estimate for a busy machine.
const STALL_MS: u64 = 100;
/// Maximum socket buffer size. Larger buffers would exceed a peer's default memory limit.
const SOCKET_BUFFER_BYTES_MAX: u64 = 64 << 20;
/// Idle timeout of a connection, slightly longer than three keep-alive intervals.
const IDLE: Duration = Duration::from_secs(15);
/// Silence after which a keep-alive is sent. It also keeps the mapping of a NAT gateway, which typically expires after 30 s.
const KEEP_ALIVE: Duration = Duration::from_secs(4);
/// Maximum streams that another peer may have open on one connection: one per job, plus gossip and requests. A peer's `capacity`
/// is 128 by default.
const STREAMS_MAX: u32 = 256;
/// Maximum incoming handshakes waiting for admission. Each holds a few KiB.
const INCOMING_MAX: usize = 256;
/// Maximum bytes buffered for one waiting handshake, and for all of them together.
const INCOMING_BYTES_MAX: u64 = 16 * 1024;
const INCOMING_BYTES_TOTAL_MAX: u64 = 1024 * 1024;
/// Random bytes in a connection id, enough to rule out collisions.
const CONNECTION_ID_BYTES: usize = 8;
/// For port 0, how often another TCP port is tried because the UDP port with its number is in use.
const BIND_RETRIES: usize = 32;
/// Maximum TCP connections that wait in the kernel to be accepted.
const BACKLOG: i32 = 256;

const _: () = assert!(STREAM_WINDOW_BYTES.1 * STREAMS_STALLED <= u32::MAX as u64 + 1);
const _: () = assert!(KEEP_ALIVE.as_secs() * 3 < IDLE.as_secs());

/// Limits on the bytes in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    /// Receive window of one stream.
    pub stream_bytes: u64,
    /// Receive window of one connection.
    pub receive_bytes: u64,
    /// Send window of one connection: the bytes buffered until they are acknowledged.
    pub send_bytes: u64,
}

impl Windows {
    /// Returns the maximum windows for a memory limit.
    pub fn new(memory_bytes: u64) -> Self {
        let (min, max) = STREAM_WINDOW_BYTES;
        let stream_bytes = (memory_bytes / STREAM_SHARE).clamp(min, max - 1);
        Self {
            stream_bytes,
            receive_bytes: stream_bytes * STREAMS_STALLED,
            send_bytes: stream_bytes,
        }
    }
}

/// A bound endpoint and the configuration for its outgoing connections.
pub struct Bound {
    pub endpoint: quinn::Endpoint,
    pub client: quinn::ClientConfig,
    pub(super) socket: Arc<RoutingSocket>,
    pub(super) listener: TcpListener,
}

/// Binds one UDP port for both directions, and the TCP port with the same number.
///
/// # Errors
/// [`TransportError::Bind`] for the port, [`TransportError::Key`] for the key or node id.
pub fn bind(config: &EndpointConfig, windows: Windows) -> Result<Bound, TransportError> {
    let EndpointConfig {
        listen, key, node_id, ..
    } = config;
    let (client, server) =
        configs(key, node_id, config.congestion, windows).map_err(|fault| TransportError::Key(Box::new(fault)))?;
    let bound = |error: io::Error| TransportError::Bind {
        addr: *listen,
        reason: error.to_string(),
    };
    let (udp, listener) = bind_ports(*listen, config.link_rate).map_err(bound)?;
    let socket = Arc::new(RoutingSocket::new(TokioRuntime.wrap_udp_socket(udp).map_err(bound)?));
    let settings = endpoint_config(key, node_id);
    let endpoint = quinn::Endpoint::new_with_abstract_socket(settings, Some(server), socket.clone(), Arc::new(TokioRuntime))
        .map_err(bound)?;
    Ok(Bound {
        endpoint,
        client,
        socket,
        listener,
    })
}

fn bind_ports(listen: SocketAddr, link_rate: u64) -> io::Result<(UdpSocket, TcpListener)> {
    let mut retries = if listen.port() == 0 { BIND_RETRIES } else { 0 };
    loop {
        let listener = tcp_listener(listen).map_err(|error| io::Error::other(format!("TCP: {error}")))?;
        match udp_socket(listener.local_addr()?, link_rate) {
            Ok(udp) => return Ok((udp, listener)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && retries > 0 => retries -= 1,
            Err(error) => return Err(io::Error::other(format!("UDP: {error}"))),
        }
    }
}

/// Returns the configurations for outgoing and incoming connections with this key.
///
/// # Errors
/// The key or the node ID cannot be used.
pub fn configs(
    key: &ClusterKey,
    node_id: &NodeId,
    congestion: Congestion,
    windows: Windows,
) -> Result<(quinn::ClientConfig, quinn::ServerConfig), Diagnostic> {
    let tls = tls::configs(key, node_id)?;
    let no_suite = |_| key_faults::cannot_create("TLS configuration", "no QUIC cipher suite");
    let mut client = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls.client).map_err(no_suite)?));
    let server = QuicServerConfig::try_from(tls.server).map_err(no_suite)?;
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(server));
    let transport = Arc::new(transport(congestion, windows));
    client.transport_config(Arc::clone(&transport));
    server
        .transport_config(transport)
        .max_incoming(INCOMING_MAX)
        .incoming_buffer_size(INCOMING_BYTES_MAX)
        .incoming_buffer_size_total(INCOMING_BYTES_TOTAL_MAX);
    Ok((client, server))
}

fn transport(congestion: Congestion, windows: Windows) -> TransportConfig {
    let window = |bytes| VarInt::from_u64(bytes).expect("below 4 GiB");
    let mut config = TransportConfig::default();
    config
        .max_idle_timeout(Some(IdleTimeout::try_from(IDLE).expect("15 s fit a VarInt of milliseconds")))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .stream_receive_window(window(windows.stream_bytes))
        .receive_window(window(windows.receive_bytes))
        .send_window(windows.send_bytes)
        .max_concurrent_bidi_streams(VarInt::from_u32(STREAMS_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .congestion_controller_factory(Arc::new(LinkControls(congestion)));
    config
}

/// Returns the socket buffer size for a link rate in bytes per second. A rate of 0 means unknown.
fn socket_buffer_bytes(link_rate: u64) -> u64 {
    match link_rate {
        0 => SOCKET_BUFFER_BYTES,
        known => (known / 1000 * STALL_MS).clamp(SOCKET_BUFFER_BYTES, SOCKET_BUFFER_BYTES_MAX),
    }
}

fn tcp_listener(listen: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(listen), Type::STREAM, Some(Protocol::TCP))?;
    if listen.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&listen.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

fn udp_socket(listen: SocketAddr, link_rate: u64) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(listen), Type::DGRAM, Some(Protocol::UDP))?;
    if listen.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // The kernel grants at most net.core.{r,w}mem_max. A smaller buffer only reduces throughput.
    let wanted = usize::try_from(socket_buffer_bytes(link_rate)).expect("64 MiB");
    let _ = socket.set_recv_buffer_size(wanted);
    let _ = socket.set_send_buffer_size(wanted);
    // The kernel reports twice the requested size, to account for its bookkeeping.
    let given = socket.recv_buffer_size().unwrap_or(0) / 2;
    if given < wanted {
        info!(
            bytes = given,
            reason = "net.core.rmem_max is too small for a fast link",
            "the kernel granted a smaller receive buffer than requested"
        );
    }
    socket.set_nonblocking(true)?;
    socket.bind(&listen.into())?;
    Ok(socket.into())
}

/// Derives a stateless reset key that is the same across restarts. A peer that was killed and restarted can therefore answer
/// packets for its old connections with a valid reset, and other peers notice immediately instead of after [`IDLE`].
fn endpoint_config(key: &ClusterKey, node_id: &NodeId) -> quinn::EndpointConfig {
    let reset_key = ResetKey(key.derive(&[b"stateless reset", node_id.0.as_bytes()]));
    let mut config = quinn::EndpointConfig::new(Arc::new(reset_key));
    config.cid_generator(|| Box::new(RandomIds));
    config
}

/// Connection ids that this peer still recognises after a restart. quinn's default ids are valid only within one process.
struct RandomIds;

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&rand::random::<[u8; CONNECTION_ID_BYTES]>())
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// HMAC-SHA-256 (RFC 2104).
struct ResetKey([u8; 32]);

/// Block size of SHA-256 in bytes.
const BLOCK: usize = 64;

impl ResetKey {
    fn code(&self, data: &[u8]) -> [u8; 32] {
        let keyed = |pad: u8| {
            let mut block = [pad; BLOCK];
            block.iter_mut().zip(self.0).for_each(|(byte, key)| *byte ^= key);
            Sha256::new_with_prefix(block)
        };
        let inner = keyed(0x36).chain_update(data).finalize();
        keyed(0x5c).chain_update(inner).finalize().into()
    }
}

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        signature_out.copy_from_slice(&self.code(data));
    }

    fn signature_len(&self) -> usize {
        32
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        let differs = self.code(data).iter().zip(signature).fold(0, |bits, (a, b)| bits | (a ^ b));
        if differs == 0 && signature.len() == 32 {
            Ok(())
        } else {
            Err(CryptoError)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_scale_with_memory_limit() {
        let default = Windows::new(64 << 20);
        assert_eq!((default.stream_bytes, default.receive_bytes), (16 << 20, 64 << 20));
        assert_eq!(Windows::new(16 << 20).stream_bytes, 4 << 20);
        assert!(Windows::new(u64::MAX).receive_bytes <= u64::from(u32::MAX));
    }

    #[test]
    fn socket_buffer_covers_process_stall() {
        let of = |mbit: u64| socket_buffer_bytes(mbit * 125_000) >> 20;
        assert_eq!([0, 100, 1_000, 2_500, 100_000].map(of), [8, 8, 11, 29, 64]);
    }

    #[test]
    fn reset_key_uses_hmac_sha256() {
        // RFC 4231, test case 2, with the key padded by zeros, which HMAC does anyway.
        let mut key = [0; 32];
        key[..4].copy_from_slice(b"Jefe");
        let code = ResetKey(key).code(b"what do ya want for nothing?");
        assert_eq!(
            data_encoding::HEXLOWER.encode(&code),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
        assert!(ResetKey(key).verify(b"what do ya want for nothing?", &code).is_ok());
        assert!(ResetKey(key).verify(b"something else", &code).is_err());
    }
}
