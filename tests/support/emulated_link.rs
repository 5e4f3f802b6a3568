//! A line of known rate, delay and loss between two peers: a relay of datagrams.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::random::Random;

/// What waits in front of the line before packets are dropped.
const QUEUE: Duration = Duration::from_millis(30);

/// Bytes per second, time one way, lost packets of 10,000.
#[derive(Clone, Copy)]
pub struct Line {
    pub rate: u64,
    pub delay: Duration,
    pub loss: u64,
}

/// Passes datagrams until dropped.
pub struct EmulatedLink {
    /// What the peer that connects must take for the other's address.
    pub front: SocketAddr,
    /// What the other peer takes for the address of the first.
    pub back: SocketAddr,
    bottleneck: Bottleneck,
    _passing: JoinSet<()>,
}

/// A line that several pairs of peers can share.
#[derive(Clone)]
pub struct Bottleneck {
    line: Line,
    /// When each direction is free.
    free_at: Arc<Mutex<[Instant; 2]>>,
    bytes: Arc<AtomicU64>,
}

impl Bottleneck {
    pub fn new(line: Line) -> Self {
        let free_at = Arc::new(Mutex::new([Instant::now(); 2]));
        let bytes = Arc::default();
        Self { line, free_at, bytes }
    }

    /// Returns the bytes of all datagrams that have passed in either direction.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Leads a peer that connects, and one that is connected to, through it.
    pub fn connect(&self, connecting: SocketAddr, connected: SocketAddr) -> EmulatedLink {
        let (front, back) = (socket(), socket());
        let mut passing = JoinSet::new();
        passing.spawn(pass(front.clone(), back.clone(), connected, self.clone(), 0));
        passing.spawn(pass(back.clone(), front.clone(), connecting, self.clone(), 1));
        EmulatedLink {
            front: front.local_addr().expect("an address"),
            back: back.local_addr().expect("an address"),
            bottleneck: self.clone(),
            _passing: passing,
        }
    }
}

impl EmulatedLink {
    /// Between a peer that connects and one that is connected to.
    pub fn between(connecting: SocketAddr, connected: SocketAddr, line: Line) -> Self {
        Bottleneck::new(line).connect(connecting, connected)
    }

    pub fn bottleneck(&self) -> &Bottleneck {
        &self.bottleneck
    }
}

/// Passes datagrams one way.
async fn pass(from: Arc<UdpSocket>, to: Arc<UdpSocket>, target: SocketAddr, bottleneck: Bottleneck, direction: usize) {
    let (mut random, line) = (Random(direction as u64 + 1), bottleneck.line);
    let mut waiting: VecDeque<(Instant, Vec<u8>)> = VecDeque::new();
    let mut buffer = vec![0; 65_536];
    loop {
        let due = waiting.front().map_or_else(|| Instant::now() + QUEUE, |(due, _)| *due);
        tokio::select! {
            ready = from.readable() => {
                ready.expect("the socket is open");
                while let Ok(size) = from.try_recv(&mut buffer) {
                    let now = Instant::now();
                    let free_at = &mut bottleneck.free_at.lock().expect("nobody panicked")[direction];
                    let starts = now.max(*free_at);
                    if random.below(10_000) < line.loss || starts - now > QUEUE {
                        continue;
                    }
                    *free_at = starts + Duration::from_nanos(size as u64 * 1_000_000_000 / line.rate);
                    bottleneck.bytes.fetch_add(size as u64, Ordering::Relaxed);
                    waiting.push_back((*free_at + line.delay, buffer[..size].to_vec()));
                }
            }
            () = sleep_until(due) => {}
        }
        while waiting.front().is_some_and(|(due, _)| *due <= Instant::now()) {
            let (_, datagram) = waiting.pop_front().expect("looked at");
            let _ = to.send_to(&datagram, target).await;
        }
    }
}

fn socket() -> Arc<UdpSocket> {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None).expect("a socket");
    let _ = socket.set_recv_buffer_size(8 << 20);
    socket.set_nonblocking(true).expect("set");
    socket
        .bind(&"127.0.0.1:0".parse::<SocketAddr>().expect("an address").into())
        .expect("bound");
    Arc::new(UdpSocket::from_std(socket.into()).expect("a socket"))
}
