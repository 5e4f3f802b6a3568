//! One stream type for all transports to a peer: its Unix socket, TCP on loopback, and TCP with TLS on other addresses.
//!
//! `bounded_listener` accepts from a `ListenSocket` and gives each connection a slot. The TLS handshake happens in the first read
//! or write, so a client with a slow handshake delays only itself.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use axum::serve::Listener;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};

use crate::api::socket_owner::OwnSocket;

pub enum ListenSocket {
    /// Unencrypted TCP, for loopback only.
    Tcp(TcpListener),
    Tls(TcpListener, Arc<ServerConfig>),
    /// The socket in `data_dir`.
    Unix(UnixListener),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionOrigin {
    Socket {
        uid: u32,
    },
    Tcp {
        /// The local end of the connection, used to look up the user at the other end.
        socket: OwnSocket,
        is_tls: bool,
    },
}

/// The client that a connection counts against for connection limits: the user on the Unix socket, or the machine on TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClientKey {
    User(u32),
    /// An IP address. All loopback addresses count as one client. So do all addresses in an IPv6 /64, because one machine may use
    /// the whole range.
    Address(IpAddr),
}

impl ConnectionOrigin {
    /// Whether the client is on this machine, so that the kernel can identify the user.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Socket { .. } => true,
            Self::Tcp { socket, .. } => socket.remote_addr().ip().to_canonical().is_loopback(),
        }
    }

    pub fn is_tls(&self) -> bool {
        matches!(self, Self::Tcp { is_tls: true, .. })
    }

    /// Returns the key under which this connection counts towards the limits.
    pub fn client(&self) -> ClientKey {
        match self {
            Self::Socket { uid } => ClientKey::User(*uid),
            Self::Tcp { socket, .. } => ClientKey::from_address(socket.remote_addr().ip()),
        }
    }

    fn from_tcp(stream: &TcpStream, from: SocketAddr, is_tls: bool) -> io::Result<Self> {
        let socket = OwnSocket::new(stream, stream.local_addr()?, from)?;
        Ok(Self::Tcp { socket, is_tls })
    }
}

impl ClientKey {
    fn from_address(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            ip if ip.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            ip => ip,
        })
    }
}

impl fmt::Display for ConnectionOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket { .. } => f.write_str("the socket"),
            Self::Tcp { socket, .. } => socket.remote_addr().ip().to_canonical().fmt(f),
        }
    }
}

impl ListenSocket {
    /// Returns another handle to the same socket. The port stays bound, and clients wait in its backlog, while any handle exists.
    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        let tcp = |listener: &TcpListener| TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into());
        Ok(match self {
            Self::Tcp(listener) => Self::Tcp(tcp(listener)?),
            Self::Tls(listener, config) => Self::Tls(tcp(listener)?, Arc::clone(config)),
            Self::Unix(listener) => Self::Unix(UnixListener::from_std(listener.as_fd().try_clone_to_owned()?.into())?),
        })
    }

    /// Accepts the next connection. Retries after errors such as too many open files.
    pub async fn accept(&mut self) -> (ClientStream, ConnectionOrigin) {
        loop {
            // Getting the addresses fails if the client has already disconnected.
            let accepted = match self {
                Self::Tcp(listener) => {
                    let (stream, from) = Listener::accept(listener).await;
                    let origin = ConnectionOrigin::from_tcp(&stream, from, false);
                    origin.map(|origin| (ClientStream::Tcp(stream), origin))
                }
                Self::Tls(listener, config) => {
                    let (stream, from) = Listener::accept(listener).await;
                    let origin = ConnectionOrigin::from_tcp(&stream, from, true);
                    let handshake = TlsAcceptor::from(Arc::clone(config)).accept(stream);
                    origin.map(|origin| (ClientStream::Handshake(Box::new(handshake)), origin))
                }
                Self::Unix(listener) => {
                    let (stream, _) = Listener::accept(listener).await;
                    let user = stream.peer_cred();
                    user.map(|user| (ClientStream::Unix(stream), ConnectionOrigin::Socket { uid: user.uid() }))
                }
            };
            if let Ok(accepted) = accepted {
                return accepted;
            }
        }
    }
}

/// The byte stream of a connection.
pub enum ClientStream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Handshake(Box<Accept<TcpStream>>),
    Tls(Box<TlsStream<TcpStream>>),
    /// The handshake failed.
    Closed,
}

impl ClientStream {
    /// Finishes the handshake, if there is one.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<&mut (dyn Duplex + Unpin)>> {
        if let Self::Handshake(handshake) = self {
            let done = ready!(Pin::new(handshake).poll(context));
            *self = match done {
                Ok(stream) => Self::Tls(Box::new(stream)),
                Err(error) => {
                    *self = Self::Closed;
                    return Poll::Ready(Err(error));
                }
            };
        }
        Poll::Ready(match self {
            Self::Tcp(stream) => Ok(stream),
            Self::Unix(stream) => Ok(stream),
            Self::Tls(stream) => Ok(stream),
            Self::Handshake(_) | Self::Closed => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

trait Duplex: AsyncRead + AsyncWrite {}

impl<T: AsyncRead + AsyncWrite> Duplex for T {}

impl AsyncRead for ClientStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let stream = ready!(self.poll_open(context))?;
        Pin::new(stream).poll_read(context, into)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let stream = ready!(self.poll_open(context))?;
        Pin::new(stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = ready!(self.poll_open(context))?;
        Pin::new(stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // There is no TLS session to shut down unless the handshake has completed.
        if matches!(*self, Self::Handshake(_) | Self::Closed) {
            return Poll::Ready(Ok(()));
        }
        let stream = ready!(self.poll_open(context))?;
        Pin::new(stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_with_many_addresses_is_one_client() {
        let client = |address: &str| ClientKey::from_address(address.parse().expect("an address"));
        for (one, other) in [
            ("127.0.0.1", "127.9.9.9"),
            ("127.0.0.1", "::1"),
            ("::ffff:10.0.0.7", "10.0.0.7"),
            ("2001:db8::1", "2001:db8::ffff:1"),
        ] {
            assert_eq!(client(one), client(other), "{one} {other}");
        }
        assert_ne!(client("10.0.0.7"), client("10.0.0.8"));
        assert_ne!(client("2001:db8::1"), client("2001:db8:0:1::1"));
    }
}
