//! A listener that limits the number of connections, and evicts a waiting connection to make room for a new one.
//!
//! Used by `http` and `shell`. A connection is either being served (its request is being answered) or waiting (for its request,
//! or for its client to read the response). At the limit, a new connection evicts a waiting one. The listener picks the client
//! (user or address) with the most connections, and closes that client's longest-waiting connection. Slow clients therefore
//! cannot lock others out. A connection that waits longer than `wait_max` is always closed, even if it trickles bytes in the
//! meantime.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use itertools::Itertools;
use parking_lot::Mutex;
use peer_cluster::access::Caller;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::api::connection::{ClientKey, ClientStream, ConnectionOrigin, ListenSocket};
use crate::api::local_callers::LocalCallers;

/// How long a local user's role is cached for a connection. It must expire, because the user may be removed from the system group
/// that grants the role. The value is an estimate.
const CALLER_TIMEOUT: Duration = Duration::from_secs(60);

/// Accepts connections, and assigns each a slot (`ConnectionSlot`).
pub struct BoundedListener {
    listen_socket: ListenSocket,
    slots: Arc<Slots>,
}

struct Slots {
    count_max: usize,
    wait_max: Duration,
    taken: Mutex<SlotTable>,
}

#[derive(Default)]
struct SlotTable {
    next: u64,
    by_number: BTreeMap<u64, SlotState>,
}

struct SlotState {
    client: ClientKey,
    /// When the connection began waiting for its client; `None` while a request is being served.
    waited_since: Option<Instant>,
    wait_max: Duration,
    evicted: CancellationToken,
}

/// A connection's slot in the listener. It is released when the last clone is dropped.
#[derive(Clone)]
pub struct ConnectionSlot(Arc<SlotInner>);

struct SlotInner {
    number: u64,
    slots: Arc<Slots>,
}

/// The request handlers' view of a connection.
#[derive(Clone)]
pub struct Connection {
    slot: ConnectionSlot,
    origin: ConnectionOrigin,
    /// The caller at the last lookup, and when that result expires.
    caller: Arc<tokio::sync::Mutex<Option<(Caller, Instant)>>>,
    evicted: CancellationToken,
}

/// A guard that marks the connection as being served, which protects it from eviction.
pub struct ServingGuard(ConnectionSlot);

/// A connection that fails once it is evicted or has waited too long.
pub struct BoundedStream {
    stream: ClientStream,
    connection: Connection,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    deadline: Pin<Box<Sleep>>,
}

impl BoundedListener {
    /// Limits the connections accepted from `listen_socket`.
    pub fn new(listen_socket: ListenSocket, count_max: usize, wait_max: Duration) -> Self {
        let slots = Slots {
            count_max,
            wait_max,
            taken: Mutex::default(),
        };
        Self {
            listen_socket,
            slots: Arc::new(slots),
        }
    }
}

impl Slots {
    /// Allocates a slot, evicting a waiting connection if necessary. Returns `None` if all slots are serving requests.
    fn acquire(self: &Arc<Self>, client: ClientKey) -> Option<(ConnectionSlot, CancellationToken)> {
        let mut taken = self.taken.lock();
        if taken.by_number.len() >= self.count_max {
            let number = taken.longest_waiting()?;
            if let Some(standing) = taken.by_number.remove(&number) {
                standing.evicted.cancel();
            }
        }
        let number = taken.next;
        taken.next += 1;
        let evicted = CancellationToken::new();
        let standing = SlotState {
            client,
            waited_since: Some(Instant::now()),
            wait_max: self.wait_max,
            evicted: evicted.clone(),
        };
        taken.by_number.insert(number, standing);
        let slot = SlotInner {
            number,
            slots: Arc::clone(self),
        };
        Some((ConnectionSlot(Arc::new(slot)), evicted))
    }
}

impl SlotTable {
    fn longest_waiting(&self) -> Option<u64> {
        let counts = self.by_number.values().counts_by(|standing| standing.client);
        let waiting = self
            .by_number
            .iter()
            .filter_map(|(number, standing)| Some((number, standing, standing.waited_since?)));
        let first = waiting.min_by_key(|(number, standing, since)| (usize::MAX - counts[&standing.client], *since, **number));
        first.map(|(number, _, _)| *number)
    }
}

impl ConnectionSlot {
    /// Marks the connection as serving a request until the returned guard is dropped.
    pub fn serve(&self) -> ServingGuard {
        self.wait_since(None);
        ServingGuard(self.clone())
    }

    /// Changes this connection's wait limit, for when it is upgraded to another protocol.
    pub fn set_wait_max(&self, wait_max: Duration) {
        if let Some(standing) = self.0.slots.taken.lock().by_number.get_mut(&self.0.number) {
            standing.wait_max = wait_max;
        }
    }

    fn wait_since(&self, since: Option<Instant>) {
        if let Some(standing) = self.0.slots.taken.lock().by_number.get_mut(&self.0.number) {
            standing.waited_since = since;
        }
    }

    /// Returns when the connection will be closed for waiting too long; `None` while a request is being served.
    fn deadline(&self) -> Option<Instant> {
        let taken = self.0.slots.taken.lock();
        let standing = taken.by_number.get(&self.0.number)?;
        Some(standing.waited_since? + standing.wait_max)
    }
}

impl Drop for ServingGuard {
    fn drop(&mut self) {
        self.0.wait_since(Some(Instant::now()));
    }
}

impl Drop for SlotInner {
    fn drop(&mut self) {
        self.slots.taken.lock().by_number.remove(&self.number);
    }
}

impl Listener for BoundedListener {
    type Io = BoundedStream;
    type Addr = ConnectionOrigin;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            let (stream, origin) = self.listen_socket.accept().await;
            let Some((slot, evicted)) = self.slots.acquire(origin.client()) else {
                // All slots are serving requests, so drop the new connection. The client may retry.
                continue;
            };
            let bounded = BoundedStream {
                stream,
                deadline: Box::pin(sleep_until(slot.deadline().unwrap_or_else(Instant::now))),
                connection: Connection {
                    slot,
                    origin: origin.clone(),
                    caller: Arc::default(),
                    evicted: evicted.clone(),
                },
                evicted: Box::pin(evicted.cancelled_owned()),
            };
            return (bounded, origin);
        }
    }

    /// Unsupported and never called: the address type describes only the client's end of a connection.
    fn local_addr(&self) -> io::Result<Self::Addr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Connected<IncomingStream<'_, BoundedListener>> for Connection {
    fn connect_info(stream: IncomingStream<'_, BoundedListener>) -> Self {
        stream.io().connection()
    }
}

impl Connection {
    /// Returns the connection's slot, on which handlers mark that a request is being served.
    pub fn slot(&self) -> &ConnectionSlot {
        &self.slot
    }

    pub fn origin(&self) -> &ConnectionOrigin {
        &self.origin
    }

    /// Returns the caller as identified by the kernel, without considering tokens. Returns an unknown caller if the connection is
    /// evicted before the lookup finishes.
    pub async fn caller(&self, rules: &LocalCallers) -> Caller {
        let looked_up = async {
            let mut known = self.caller.lock().await;
            if let Some((caller, until)) = known.as_ref()
                && Instant::now() < *until
            {
                return caller.clone();
            }
            let caller = rules.caller(&self.origin).await;
            *known = Some((caller.clone(), Instant::now() + CALLER_TIMEOUT));
            caller
        };
        let found = self.evicted.run_until_cancelled(looked_up).await;
        found.unwrap_or_else(|| Caller::unknown(&self.origin.to_string()))
    }
}

impl BoundedStream {
    pub fn connection(&self) -> Connection {
        self.connection.clone()
    }

    /// Returns `poll` unchanged, or an error if the connection was evicted or has timed out.
    fn guard<T>(&mut self, context: &mut Context<'_>, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if self.evicted.as_mut().poll(context).is_ready() {
            let reason = "the connection was closed to make room for a newer connection";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason)));
        }
        let Some(deadline) = self.connection.slot.deadline() else {
            return poll;
        };
        if self.deadline.deadline() != deadline {
            self.deadline.as_mut().reset(deadline);
        }
        if self.deadline.as_mut().poll(context).is_ready() {
            let reason = "timed out while reading the request or sending the response";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
        }
        poll
    }
}

impl AsyncRead for BoundedStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_read(context, into);
        self.guard(context, poll)
    }
}

impl AsyncWrite for BoundedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.guard(context, poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A flush needs the guard too: with TLS it writes, and so blocks if the client does not read.
        let poll = Pin::new(&mut self.stream).poll_flush(context);
        self.guard(context, poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_shutdown(context);
        self.guard(context, poll)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::transport::https::HttpsCertificate;
    use crate::transport::key::ClusterKey;

    async fn bounded(count_max: usize, wait_max: Duration) -> (BoundedListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("bound");
        (
            BoundedListener::new(ListenSocket::Tcp(listener), count_max, wait_max),
            address,
        )
    }

    #[tokio::test]
    async fn trickling_connection_times_out() {
        let (mut listener, address) = bounded(1, Duration::from_millis(200)).await;
        let mut client = TcpStream::connect(address).await.expect("connects");
        let (mut held, _) = listener.accept().await;
        let error = loop {
            client.write_all(b"x").await.expect("still open");
            match held.read_u8().await {
                Ok(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    /// With TLS, a flush writes or waits for the handshake.
    /// Without a deadline it would hold a task and a file descriptor forever.
    #[tokio::test]
    async fn blocked_flush_times_out() {
        let key = ClusterKey::generate().expect("a key");
        let certificate = HttpsCertificate::from_cluster(&key, vec!["db7".into()]).expect("a certificate");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("bound");
        let listen_socket = ListenSocket::Tls(listener, certificate.server_config().expect("a configuration"));
        let mut listener = BoundedListener::new(listen_socket, 1, Duration::from_millis(50));
        let _silent = TcpStream::connect(address).await.expect("connects");
        let (mut held, _) = listener.accept().await;
        let flushed = tokio::time::timeout(Duration::from_secs(600), held.flush()).await;
        let error = flushed.expect("it ends").expect_err("the client said nothing");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn new_connection_evicts_longest_idle_one() {
        let (mut listener, address) = bounded(2, Duration::from_secs(60)).await;
        let mut clients = [(); 4].map(|()| std::net::TcpStream::connect(address).expect("connects"));
        let (mut first, _) = listener.accept().await;
        let (mut second, _) = listener.accept().await;
        let serving = first.connection().slot().serve();
        let (mut third, _) = listener.accept().await;
        let error = second.read_u8().await.expect_err("its place is taken");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        drop(serving);
        // The third connection has now waited longer than the first, whose response has just finished.
        let _fourth = listener.accept().await;
        let error = third.read_u8().await.expect_err("its place is taken");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        io::Write::write_all(&mut clients[0], &[7]).expect("writes");
        assert_eq!(first.read_u8().await.expect("the first connection is still open"), 7);
    }
}
