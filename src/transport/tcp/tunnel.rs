//! The protocol on one TCP connection: a greeting in each direction, and then datagrams, each preceded by its length as two
//! big-endian bytes.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use quinn::udp::Transmit;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

/// The greetings differ, so that an echo is not taken for a peer.
const DIALER_GREETING: [u8; 12] = *b"peer-tcp/1?\n";
const LISTENER_GREETING: [u8; 12] = *b"peer-tcp/1!\n";
/// The largest datagram that quinn accepts.
const DATAGRAM_BYTES_MAX: usize = 1472;
const BUFFER_BYTES: usize = 32 * 1024;
/// Maximum batches that wait for one tunnel. A batch has at most ten datagrams.
const QUEUED_MAX: usize = 256;
/// A batch that has waited this long is dropped, as a router would drop it. Otherwise QUIC would never see a loss, and gossip
/// would wait behind seconds of rows on a slow link.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(250);
/// A tunnel has failed after this long without a datagram. QUIC sends a keep-alive every 4 s.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// How long a tunnel is still read after its route was removed. The other side uses it until a packet arrives on the new path.
const LINGER: Duration = Duration::from_secs(5);

/// The addresses with which QUIC receives the datagrams of a tunnel.
#[derive(Clone, Copy, Debug)]
pub(super) struct TunnelEnds {
    pub(super) remote: SocketAddr,
    /// `None` for a tunnel that this peer dialed.
    pub(super) local_ip: Option<IpAddr>,
}

pub(super) type TunnelDatagram = (TunnelEnds, Vec<u8>);

#[derive(Debug)]
struct QueuedBatch {
    queued_at: Instant,
    frames: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct TunnelSender(mpsc::Sender<QueuedBatch>);

impl TunnelSender {
    /// Queues the datagrams, or drops them if the queue is full. Waiting would block the connections with other peers.
    pub(super) fn send(&self, transmit: &Transmit<'_>) {
        let Ok(place) = self.0.try_reserve() else {
            return;
        };
        let datagrams = transmit.contents.chunks(transmit.segment_size.unwrap_or(usize::MAX));
        let mut frames = Vec::with_capacity(transmit.contents.len() + datagrams.len() * size_of::<u16>());
        for datagram in datagrams {
            frames.extend((datagram.len() as u16).to_be_bytes());
            frames.extend(datagram);
        }
        place.send(QueuedBatch {
            queued_at: Instant::now(),
            frames,
        });
    }
}

/// The queues between QUIC and a tunnel. They can outlive a TCP connection.
pub(super) struct Tunnel {
    ends: TunnelEnds,
    outgoing: mpsc::Receiver<QueuedBatch>,
    incoming: mpsc::Sender<TunnelDatagram>,
}

impl Tunnel {
    pub(super) fn new(ends: TunnelEnds, incoming: mpsc::Sender<TunnelDatagram>) -> (Self, TunnelSender) {
        let (sender, outgoing) = mpsc::channel(QUEUED_MAX);
        (
            Self {
                ends,
                outgoing,
                incoming,
            },
            TunnelSender(sender),
        )
    }

    /// Passes datagrams in both directions, until shortly after the [`TunnelSender`] is dropped.
    ///
    /// # Errors
    /// The connection was closed or became silent, or the other side sent an invalid length.
    pub(super) async fn carry(&mut self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        // Keeps the backlog out of the kernel, where `QUEUE_TIME_MAX` would not apply. The tunnel also works without it.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(2 * BUFFER_BYTES as u32);
        let (reader, writer) = stream.split();
        let receive = async {
            let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
            loop {
                let datagram = timeout(SILENCE_MAX, read_datagram(&mut reader)).await??;
                if self.incoming.send((self.ends, datagram)).await.is_err() {
                    return Ok(());
                }
            }
        };
        tokio::select! {
            ended = receive => ended,
            ended = write_batches(writer, &mut self.outgoing) => ended,
        }
    }

    /// Returns whether QUIC still sends through this tunnel. It discards the batch that shows this, which QUIC treats as a loss.
    pub(super) async fn is_needed(&mut self) -> bool {
        matches!(timeout(SILENCE_MAX, self.outgoing.recv()).await, Ok(Some(_)))
    }
}

async fn read_datagram(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = usize::from(reader.read_u16().await?);
    if !(1..=DATAGRAM_BYTES_MAX).contains(&length) {
        return Err(io::Error::other(format!("invalid datagram length {length}")));
    }
    let mut datagram = vec![0; length];
    reader.read_exact(&mut datagram).await?;
    Ok(datagram)
}

async fn write_batches(writer: impl AsyncWrite + Unpin, batches: &mut mpsc::Receiver<QueuedBatch>) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
    while let Some(batch) = batches.recv().await {
        if batch.queued_at.elapsed() < QUEUE_TIME_MAX {
            writer.write_all(&batch.frames).await?;
        }
        if batches.is_empty() {
            writer.flush().await?;
        }
    }
    sleep(LINGER).await;
    Ok(())
}

pub(super) async fn greet_listener(stream: &mut TcpStream) -> io::Result<()> {
    stream.write_all(&DIALER_GREETING).await?;
    expect_greeting(stream, LISTENER_GREETING).await
}

pub(super) async fn greet_dialer(stream: &mut TcpStream) -> io::Result<()> {
    expect_greeting(stream, DIALER_GREETING).await?;
    stream.write_all(&LISTENER_GREETING).await
}

async fn expect_greeting(stream: &mut TcpStream, expected: [u8; 12]) -> io::Result<()> {
    let mut actual = [0; 12];
    match stream.read_exact(&mut actual).await {
        Ok(_) if actual == expected => Ok(()),
        Ok(_) => Err(io::Error::other("the program at this port is not a peer")),
        Err(_) => Err(io::Error::other("the connection was closed before a peer answered")),
    }
}
