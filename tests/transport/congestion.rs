//! Congestion control in virtual time: real QUIC connections, without sockets, over a simulated bottleneck.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use peer::transport::key::ClusterKey;
use peer::transport::quic::{Windows, configs};
use peer_replication::ids::NodeId;
use peer_replication::link::{Congestion, send_window};
use quinn_proto::{ClientConfig, Connection, ConnectionHandle, DatagramEvent, Dir, Endpoint, ServerConfig, StreamId};

use crate::support::random::Random;

const STEP: Duration = Duration::from_micros(500);
const MBIT: u64 = 125_000;

#[derive(Clone, Copy, Debug)]
struct Path {
    /// Bytes per second.
    rate: u64,
    round_trip_ms: u64,
    /// The queueing delay at which packets are dropped.
    buffer_ms: u64,
    /// Lost packets of 10,000, in each direction.
    loss: u64,
    /// Maximum random delay of each packet. Packets keep their order.
    jitter_ms: u64,
}

const LONG: Path = Path {
    rate: 100 * MBIT,
    round_trip_ms: 60,
    buffer_ms: 30,
    loss: 0,
    jitter_ms: 0,
};

/// One end of a connection. Index 0 of a flow sends, and index 1 receives.
struct End {
    endpoint: Endpoint,
    connection: Option<(ConnectionHandle, Connection)>,
    stream: Option<StreamId>,
    received: u64,
}

struct Network {
    path: Path,
    now: Instant,
    random: Random,
    flows: Vec<[End; 2]>,
    /// Datagrams by arrival time and serial number, each with its flow and the end that it goes to.
    in_transit: BTreeMap<(Instant, u64), (usize, usize, Vec<u8>)>,
    sent: u64,
    /// By direction: when the bottleneck is free, and when the last datagram arrives.
    free_at: [(Instant, Instant); 2],
    queue_ms: Vec<f64>,
}

#[derive(Debug)]
struct Outcome {
    /// Each flow's payload as a fraction of the path's rate.
    shares: Vec<f64>,
    median_queue_ms: f64,
}

fn address(end: usize) -> SocketAddr {
    ([127, 0, 0, 1], [1, 2][end]).into()
}

fn quic_configs(congestion: Congestion) -> (ClientConfig, ServerConfig) {
    let key = ClusterKey::generate().unwrap();
    configs(&key, &NodeId("a".into()), congestion, Windows::new(64 << 20)).unwrap()
}

impl End {
    fn receive(&mut self, now: Instant, from: SocketAddr, datagram: &[u8]) {
        match self.endpoint.handle(now, from, None, None, datagram.into(), &mut Vec::new()) {
            Some(DatagramEvent::NewConnection(incoming)) => {
                self.connection = self.endpoint.accept(incoming, now, &mut Vec::new(), None).ok();
            }
            Some(DatagramEvent::ConnectionEvent(_, event)) => self.connection.as_mut().unwrap().1.handle_event(event),
            Some(DatagramEvent::Response(_)) | None => {}
        }
    }

    /// Writes or reads as much as possible, and returns the datagrams that are due.
    fn run(&mut self, now: Instant) -> Vec<Vec<u8>> {
        let Some((handle, connection)) = &mut self.connection else {
            return Vec::new();
        };
        connection.handle_timeout(now);
        while let Some(event) = connection.poll_endpoint_events() {
            let answer = self.endpoint.handle_event(*handle, event);
            answer.into_iter().for_each(|event| connection.handle_event(event));
        }
        while connection.poll().is_some() {}
        assert!(!connection.is_closed());
        let is_sender = connection.side().is_client();
        connection.set_send_window(send_window(connection.congestion_state().window(), (512 << 10, 16 << 20)));
        match self.stream {
            None if is_sender => self.stream = connection.streams().open(Dir::Bi),
            None => self.stream = connection.streams().accept(Dir::Bi),
            Some(id) if is_sender => while connection.send_stream(id).write(&[0; 16 << 10]).is_ok() {},
            Some(id) => {
                let mut stream = connection.recv_stream(id);
                let mut chunks = stream.read(true).unwrap();
                while let Ok(Some(chunk)) = chunks.next(usize::MAX) {
                    self.received += chunk.bytes.len() as u64;
                }
                let _ = chunks.finalize();
            }
        }
        let next = || {
            let mut datagram = Vec::new();
            connection.poll_transmit(now, 1, &mut datagram).map(|_| datagram)
        };
        std::iter::from_fn(next).collect()
    }
}

impl Network {
    fn new(path: Path) -> Self {
        let now = Instant::now();
        Self {
            path,
            now,
            random: Random(7),
            flows: Vec::new(),
            in_transit: BTreeMap::new(),
            sent: 0,
            free_at: [(now, now); 2],
            queue_ms: Vec::new(),
        }
    }

    fn start(&mut self, congestion: Congestion) -> &mut Self {
        let (client, server) = quic_configs(congestion);
        let mut ends = [None, Some(Arc::new(server))].map(|server| End {
            endpoint: Endpoint::new(Arc::default(), server, true, Some([1; 32])),
            connection: None,
            stream: None,
            received: 0,
        });
        let connecting = ends[0].endpoint.connect(self.now, client, address(1), "peer");
        ends[0].connection = Some(connecting.unwrap());
        self.flows.push(ends);
        self
    }

    fn send(&mut self, flow: usize, to: usize, datagram: Vec<u8>) {
        let (free_at, last_arrival) = &mut self.free_at[to];
        let queue = free_at.saturating_duration_since(self.now);
        if self.random.below(10_000) < self.path.loss || queue > Duration::from_millis(self.path.buffer_ms) {
            return;
        }
        if to == 1 {
            self.queue_ms.push(queue.as_secs_f64() * 1e3);
        }
        *free_at = self.now + queue + Duration::from_nanos(datagram.len() as u64 * 1_000_000_000 / self.path.rate);
        let delay_us = self.path.round_trip_ms * 500 + self.random.below(self.path.jitter_ms * 1000 + 1);
        *last_arrival = (*last_arrival).max(*free_at + Duration::from_micros(delay_us));
        self.sent += 1;
        self.in_transit.insert((*last_arrival, self.sent), (flow, to, datagram));
    }

    fn run(&mut self, seconds: u64) -> Outcome {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.now += STEP;
            while let Some(due) = self.in_transit.first_entry().filter(|next| next.key().0 <= self.now) {
                let (flow, to, datagram) = due.remove();
                self.flows[flow][to].receive(self.now, address(1 - to), &datagram);
            }
            // The first flow of a step finds more room in the buffer.
            let (count, first) = (self.flows.len(), self.random.below(64) as usize);
            for (flow, from) in (first..first + count).flat_map(|flow| [(flow % count, 0), (flow % count, 1)]) {
                for datagram in self.flows[flow][from].run(self.now) {
                    self.send(flow, 1 - from, datagram);
                }
            }
        }
        let mut queue_ms = std::mem::take(&mut self.queue_ms);
        queue_ms.sort_by(f64::total_cmp);
        let share = |ends: &mut [End; 2]| std::mem::take(&mut ends[1].received) as f64 / (self.path.rate * seconds) as f64;
        Outcome {
            shares: self.flows.iter_mut().map(share).collect(),
            median_queue_ms: queue_ms[queue_ms.len() / 2],
        }
    }
}

/// Returns the outcome of one flow with the default congestion control, once it has started up.
fn alone(path: Path) -> Outcome {
    let mut network = Network::new(path);
    network.start(Congestion::default()).run(2);
    network.run(4)
}

#[test]
fn lossy_long_link_is_saturated_with_a_short_queue() {
    for (loss, jitter_ms, share) in [(0, 0, 0.95), (10, 0, 0.9), (100, 0, 0.85), (100, 3, 0.8)] {
        let outcome = alone(Path { loss, jitter_ms, ..LONG });
        assert!(
            outcome.shares[0] > share && outcome.median_queue_ms < 12.0,
            "{loss}: {outcome:?}"
        );
    }
}

#[test]
fn link_is_shared_fairly_with_a_loss_based_flow() {
    let (cubic, adaptive) = (Congestion::Cubic, Congestion::Adaptive);
    for (first, second, buffer_ms) in [(adaptive, cubic, 30), (cubic, adaptive, 30), (adaptive, cubic, 120)] {
        let rate = 20 * MBIT;
        let mut network = Network::new(Path { rate, buffer_ms, ..LONG });
        network.start(first).run(3);
        network.start(second).run(10);
        let outcome = network.run(20);
        let share = |wanted| outcome.shares[usize::from(second == wanted)];
        // In a deep buffer both behave as Cubic, whose shares take minutes to converge.
        let own_min = if buffer_ms > 60 { 0.1 } else { 0.25 };
        assert!(
            share(cubic) > 0.25 && share(adaptive) > own_min,
            "{first:?}, {buffer_ms} ms: {outcome:?}"
        );
    }
}

#[test]
fn window_adapts_to_bandwidth_and_delay_changes() {
    let (rate, buffer_ms, loss) = (20 * MBIT, 200, 50);
    let mut network = Network::new(Path {
        rate,
        buffer_ms,
        loss,
        ..LONG
    });
    network.start(Congestion::default()).run(3);
    for (rate, round_trip_ms) in [(rate / 4, 60), (rate, 60), (rate, 120)] {
        network.path = Path {
            rate,
            round_trip_ms,
            ..network.path
        };
        network.run(18);
        let outcome = network.run(6);
        assert!(
            outcome.shares[0] > 0.8 && outcome.median_queue_ms < 40.0,
            "{:?}: {outcome:?}",
            network.path
        );
    }
}
