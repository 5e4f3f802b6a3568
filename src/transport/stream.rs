//! Framed streams: bidirectional, size-limited messages and frames over one QUIC stream.
//!
//! `hello` creates them after the handshake, and gossip and flow use them. Receiving is cancel-safe: a partly read frame is kept,
//! so `recv` can be used in a `select!`. A cancelled send stays queued and goes out with the next send. QUIC provides
//! back-pressure: a receiver that does not read blocks the sender. This module neither interprets nor paces frames.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use peer_cluster::access::Introducer;
use peer_replication::ids::NodeId;
use peer_replication::link::Congestion;
use peer_replication::wire::{Frame, HEADER_BYTES, Header, WireError};
use quinn::{Connection, ReadError, RecvStream, SendStream, WriteError};
use tokio::time::timeout;

use crate::transport::error::TransportError;
use crate::transport::message::Message;
use crate::transport::revocation::introducer_of;
use crate::transport::send_window::SendWindow;

/// How long `finish` waits for the other side to receive everything. It equals the timeout for opening a stream.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// Frames up to this size, such as hellos and the heartbeats of an idle job, do not wait behind the rows of other streams.
const SMALL_FRAME_BYTES: usize = 1024;

#[derive(Debug)]
pub struct Stream {
    sender: FrameSender,
    receiver: FrameReceiver,
    peer: NodeId,
}

#[derive(Debug)]
pub struct FrameSender {
    stream: SendStream,
    /// Unsent header and body bytes of the current frame. There is never more than one pending frame.
    pending: [Bytes; 2],
    window: SendWindow,
    /// Whether the stream has a higher priority than rows.
    is_urgent: bool,
    addr: SocketAddr,
    /// Keeps the connection registered with the revocation filter, so that a revocation can close it.
    _admitted: Arc<Connection>,
}

#[derive(Debug)]
pub struct FrameReceiver {
    stream: RecvStream,
    reading: Reading,
    addr: SocketAddr,
    /// The same handle as in [`FrameSender`], which may be dropped first.
    _admitted: Arc<Connection>,
}

/// The receive state. It alternates between Header and Body; either can change to Broken, which is final.
#[derive(Debug)]
enum Reading {
    Header { bytes: [u8; HEADER_BYTES], filled: usize },
    Body { header: Header, bytes: BytesMut, filled: usize },
    Broken(WireError),
}

impl Reading {
    fn start() -> Self {
        Self::Header {
            bytes: [0; HEADER_BYTES],
            filled: 0,
        }
    }
}

impl Stream {
    /// Wraps a QUIC stream of `connection`. The connection buffers at most `send_window_max` unacknowledged bytes.
    pub(super) fn new(
        (send, recv): (SendStream, RecvStream),
        connection: Arc<Connection>,
        send_window_max: u64,
        peer: NodeId,
    ) -> Self {
        let addr = connection.remote_address();
        let sender = FrameSender {
            stream: send,
            pending: [Bytes::new(), Bytes::new()],
            window: SendWindow::new(Connection::clone(&connection), send_window_max),
            is_urgent: false,
            addr,
            _admitted: Arc::clone(&connection),
        };
        let receiver = FrameReceiver {
            stream: recv,
            reading: Reading::start(),
            addr,
            _admitted: connection,
        };
        Self { sender, receiver, peer }
    }

    /// Returns the other peer's node ID, from its certificate.
    pub fn peer(&self) -> &NodeId {
        &self.peer
    }

    pub fn addr(&self) -> SocketAddr {
        self.sender.addr
    }

    /// Returns the key that authenticated the other peer; `None` if its certificates do not identify one.
    pub fn introducer(&self) -> Option<Introducer> {
        introducer_of(&self.sender._admitted)
    }

    /// See [`FrameSender::send`].
    pub async fn send<T: Message>(&mut self, message: &T) -> Result<(), TransportError> {
        self.sender.send(message).await
    }

    /// See [`FrameSender::send_frame`].
    pub async fn send_frame(&mut self, frame: Frame) -> Result<(), TransportError> {
        self.sender.send_frame(frame).await
    }

    /// See [`FrameReceiver::recv`].
    pub async fn recv<T: Message>(&mut self) -> Result<T, TransportError> {
        self.receiver.recv().await
    }

    /// See [`FrameReceiver::recv_frame`].
    pub async fn recv_frame(&mut self) -> Result<Option<Frame>, TransportError> {
        self.receiver.recv_frame().await
    }

    /// Sets the stream's priority within its connection. Data of higher priority is sent first.
    pub(super) fn set_priority(&mut self, priority: i32) {
        self.sender.is_urgent = priority > 0;
        // This fails only if the stream is already closed, in which case the priority is irrelevant.
        let _ = self.sender.stream.set_priority(priority);
    }

    /// Chooses the congestion control of the whole connection.
    pub fn set_congestion(&mut self, congestion: Congestion) {
        self.sender.window.set_congestion(congestion);
    }

    /// See [`FrameSender::finish`].
    pub async fn finish(&mut self) -> Result<(), TransportError> {
        self.sender.finish().await
    }

    pub fn split(self) -> (FrameSender, FrameReceiver) {
        (self.sender, self.receiver)
    }
}

impl FrameSender {
    /// Sends a message, and returns once QUIC has buffered it. Waits while the other side is not reading.
    ///
    /// # Errors
    /// Same as [`FrameSender::send_frame`].
    pub async fn send<T: Message>(&mut self, message: &T) -> Result<(), TransportError> {
        self.send_frame(message.to_frame()).await
    }

    /// Sends a frame without copying its body. If the future is dropped early, the rest of the frame goes out with the next send,
    /// which keeps the framing intact.
    ///
    /// # Errors
    /// The body exceeds the limit for its kind (nothing is sent), the connection is lost, or the other side ended the stream.
    pub async fn send_frame(&mut self, frame: Frame) -> Result<(), TransportError> {
        let addr = self.addr;
        let header = frame.header().map_err(|source| TransportError::Wire { addr, source })?;
        self.flush().await?;
        self.pending = [Bytes::copy_from_slice(&header), frame.body];
        self.flush().await
    }

    /// Returns the current estimate of the connection's round-trip time.
    pub fn round_trip(&self) -> Duration {
        self.window.connection().rtt()
    }

    /// Closes the sending direction and waits until the other side has received everything. Without this call, the last frames
    /// may be lost when the connection closes.
    ///
    /// # Errors
    /// A lost connection, or no acknowledgement within 5 s.
    pub async fn finish(&mut self) -> Result<(), TransportError> {
        let addr = self.addr;
        let finished = async {
            self.flush().await?;
            // The only possible error is that the stream is already closed, which is harmless.
            let _ = self.stream.finish();
            match self.stream.stopped().await {
                Ok(_) => Ok(()),
                Err(quinn::StoppedError::ConnectionLost(error)) => Err(TransportError::from_connection(addr, &error)),
                Err(error) => Err(TransportError::lost(addr, error)),
            }
        };
        let late = TransportError::TimedOut {
            addr,
            after: FINISH_TIMEOUT,
        };
        timeout(FINISH_TIMEOUT, finished).await.unwrap_or(Err(late))
    }

    async fn flush(&mut self) -> Result<(), TransportError> {
        let addr = self.addr;
        while let Some(at) = self.pending.iter().position(|bytes| !bytes.is_empty()) {
            let is_urgent = self.is_urgent || self.pending[1].len() <= SMALL_FRAME_BYTES;
            // `write_chunks` removes the written bytes from the front of the slices, even after a partial write.
            let mut write = pin!(self.stream.write_chunks(&mut self.pending[at..]));
            let written = poll_fn(|context| self.window.write(is_urgent, || write.as_mut().poll(context))).await;
            written.map_err(|error| write_error(addr, error))?;
        }
        Ok(())
    }
}

impl FrameReceiver {
    /// Receives a message of type `T`.
    ///
    /// # Errors
    /// [`TransportError::Ended`] at the end of the stream, an error if the frame has a different kind, or any error of
    /// [`FrameReceiver::recv_frame`].
    pub async fn recv<T: Message>(&mut self) -> Result<T, TransportError> {
        let addr = self.addr;
        let frame = self
            .recv_frame()
            .await?
            .ok_or(TransportError::Ended { addr, expected: T::NAME })?;
        T::from_frame(&frame).map_err(|source| TransportError::Wire { addr, source })
    }

    /// Receives the next frame; `None` if the other side ended its direction cleanly. Cancel-safe.
    ///
    /// # Errors
    /// The connection is lost, or a frame is damaged or too large. After a bad frame, every call fails with the same error.
    pub async fn recv_frame(&mut self) -> Result<Option<Frame>, TransportError> {
        let addr = self.addr;
        loop {
            match self.step().await? {
                Step::Continue => {}
                Step::Frame(frame) => return Ok(Some(frame)),
                Step::End => return Ok(None),
                Step::Broken(error) => {
                    self.reading = Reading::Broken(error.clone());
                    return Err(TransportError::Wire { addr, source: error });
                }
            }
        }
    }

    /// Performs at most one read. Cancel-safe, because the bytes are stored in `self.reading` before the next await.
    async fn step(&mut self) -> Result<Step, TransportError> {
        let addr = self.addr;
        let lost = |error| read_error(addr, error);
        Ok(match &mut self.reading {
            Reading::Broken(error) => Step::Broken(error.clone()),
            Reading::Header { bytes, filled } if *filled == HEADER_BYTES => match Header::parse(bytes) {
                Ok(header) => {
                    let bytes = BytesMut::zeroed(header.body_bytes());
                    self.reading = Reading::Body {
                        header,
                        bytes,
                        filled: 0,
                    };
                    Step::Continue
                }
                Err(error) => Step::Broken(error),
            },
            Reading::Body { header, bytes, filled } if *filled == bytes.len() => {
                match header.frame(std::mem::take(bytes).freeze()) {
                    Ok(frame) => {
                        self.reading = Reading::start();
                        Step::Frame(frame)
                    }
                    Err(error) => Step::Broken(error),
                }
            }
            Reading::Header { bytes, filled } => match self.stream.read(&mut bytes[*filled..]).await.map_err(lost)? {
                Some(read) => {
                    *filled += read;
                    Step::Continue
                }
                None if *filled == 0 => Step::End,
                None => truncated("a frame header", *filled, HEADER_BYTES),
            },
            Reading::Body { bytes, filled, .. } => match self.stream.read(&mut bytes[*filled..]).await.map_err(lost)? {
                Some(read) => {
                    *filled += read;
                    Step::Continue
                }
                None => truncated("a frame body", *filled, bytes.len()),
            },
        })
    }
}

enum Step {
    Continue,
    Frame(Frame),
    End,
    Broken(WireError),
}

fn truncated(what: &'static str, found: usize, expected: usize) -> Step {
    Step::Broken(WireError::Truncated { what, found, expected })
}

fn read_error(addr: SocketAddr, error: ReadError) -> TransportError {
    match error {
        ReadError::ConnectionLost(error) => TransportError::from_connection(addr, &error),
        other => TransportError::lost(addr, other),
    }
}

fn write_error(addr: SocketAddr, error: WriteError) -> TransportError {
    match error {
        WriteError::ConnectionLost(error) => TransportError::from_connection(addr, &error),
        other => TransportError::lost(addr, other),
    }
}
