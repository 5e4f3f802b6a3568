//! Sends and receives the short MySQL protocol packets that a login and a few commands need.
//!
//! Used by `login` for the handshake, by the binlog dump for its commands, and by `driver_proxy` to talk to the driver. It is
//! never used for rows.

use std::sync::Arc;

use bytes::BytesMut;
use rustls::ClientConfig;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsConnector;

use crate::error::Error;
use crate::protocol::tls::handshake_error;

/// Maximum size of a received packet. Login packets have a few hundred bytes, and error messages slightly more.
const PACKET_BYTES_MAX: usize = 1 << 20;

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(crate) struct PacketSocket {
    socket: Box<dyn Socket>,
    address: String,
    /// Sequence number of the next packet of the current command.
    sequence: u8,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErrorPacket {
    pub code: u16,
    pub message: String,
}

impl ErrorPacket {
    /// Accepts a packet with or without an SQLSTATE before the message. Returns `None` if it has no error number.
    pub(crate) fn parse(packet: &[u8]) -> Option<Self> {
        let (&[_, low, high], text) = packet.split_first_chunk()?;
        let text = if text.first() == Some(&b'#') {
            text.get(6..).unwrap_or_default()
        } else {
            text
        };
        Some(Self {
            code: u16::from_le_bytes([low, high]),
            message: String::from_utf8_lossy(text).into_owned(),
        })
    }
}

impl PacketSocket {
    pub(crate) fn new(socket: impl Socket + 'static, address: String) -> Self {
        Self::from_boxed(Box::new(socket), address)
    }

    pub(crate) fn from_boxed(socket: Box<dyn Socket>, address: String) -> Self {
        Self {
            socket,
            address,
            sequence: 0,
        }
    }

    /// `host:port` or the path of a Unix socket, for errors.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Switches to TLS, and returns the server's certificate followed by its intermediates.
    pub(crate) async fn secure(&mut self, client: Arc<ClientConfig>, host: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
        // Some addresses, such as `127.1`, are not valid TLS server names. Use a placeholder, which fails any host name
        // check.
        let nameless = || ServerName::try_from("address.invalid").expect("a name");
        let name = ServerName::try_from(host.to_owned()).unwrap_or_else(|_| nameless());
        let plain = std::mem::replace(&mut self.socket, Box::new(tokio::io::empty()));
        let secure = TlsConnector::from(client).connect(name, plain).await;
        let secure = secure.map_err(|error| handshake_error(&self.address, &error))?;
        let chain = secure.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        self.socket = Box::new(secure);
        Ok(chain)
    }

    pub(crate) async fn command(&mut self, body: &[u8]) -> Result<(), Error> {
        self.sequence = 0;
        self.write(body).await
    }

    pub(crate) async fn write(&mut self, body: &[u8]) -> Result<(), Error> {
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
        if length[3] != 0 {
            return Err(self.lost("the request is too large (16 MiB or more)"));
        }
        let packet = [&length[..3], &[self.sequence], body].concat();
        self.sequence = self.sequence.wrapping_add(1);
        let written = self.socket.write_all(&packet).await;
        let flushed = if written.is_ok() { self.socket.flush().await } else { written };
        flushed.map_err(|error| self.lost(&error.to_string()))
    }

    /// Receives the next packet without interpreting it.
    pub(crate) async fn read(&mut self) -> Result<Vec<u8>, Error> {
        let mut head = [0; 4];
        self.read_exact(&mut head).await?;
        let length = u32::from_le_bytes([head[0], head[1], head[2], 0]) as usize;
        if length > PACKET_BYTES_MAX {
            return Err(self.lost("received a packet that is too large for this stage of the protocol"));
        }
        let mut body = vec![0; length];
        self.read_exact(&mut body).await?;
        self.sequence = head[3].wrapping_add(1);
        Ok(body)
    }

    /// Receives the server's next packet, and converts an error packet into an `Error`.
    pub(crate) async fn read_response(&mut self, operation: &'static str) -> Result<Vec<u8>, Error> {
        let body = self.read().await?;
        if body.first() == Some(&0xff) {
            let refusal =
                ErrorPacket::parse(&body).ok_or_else(|| self.lost("received an error packet without an error number"))?;
            return Err(self.explain(operation, refusal));
        }
        Ok(body)
    }

    /// Receives the raw bytes that follow the response to a command. Returns 0 if the server closed the connection. Cancel-safe.
    pub(crate) async fn read_into(&mut self, buffer: &mut BytesMut) -> Result<usize, Error> {
        let read = self.socket.read_buf(buffer).await;
        read.map_err(|error| self.lost(&error.to_string()))
    }

    /// Closes the connection, ignoring errors.
    pub(crate) async fn close(mut self) {
        drop(self.socket.shutdown().await);
    }

    /// Returns the underlying socket. Call it only between packets.
    pub(crate) fn into_socket(self) -> Box<dyn Socket> {
        self.socket
    }

    pub(crate) fn explain(&self, operation: &'static str, refusal: ErrorPacket) -> Error {
        Error::server(self.address.clone(), operation, refusal.code, refusal.message)
    }

    pub(crate) fn lost(&self, reason: &str) -> Error {
        Error::lost(&self.address, reason)
    }

    async fn read_exact(&mut self, into: &mut [u8]) -> Result<(), Error> {
        let read = self.socket.read_exact(into).await;
        read.map(drop).map_err(|error| self.lost(&error.to_string()))
    }
}
