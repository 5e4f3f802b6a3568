//! The transport with real sockets on loopback: two peers talk, strangers are refused, the dead are noticed.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use peer::transport::accept::IncomingStream;
use peer::transport::config::EndpointConfig;
use peer::transport::endpoint::{Endpoint, IncomingStreams};
use peer::transport::error::TransportError;
use peer::transport::hello::{LocalIdentity, greet};
use peer::transport::key::ClusterKey;
use peer::transport::message::{Hello, Message, Request, Response, StreamKind};
use peer::transport::quic::{self, Windows};
use peer::transport::stream::Stream;
use peer_replication::diagnostic::Disposition;
use peer_replication::ids::NodeId;
use peer_replication::wire::{CONTROL_BYTES_MAX, DATA, Frame, WIRE_VERSION, WireError};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::support::control_clock::within;
use crate::support::log::capture_log;
use crate::support::wait::until_ready;

/// The time in which a stream must notice that its peer has restarted. The idle timeout would take 15 s.
const RESET_WITHIN: Duration = Duration::from_secs(4);

/// The longest time until an open fails, on tokio's paused clock.
const OPEN_FAILS_WITHIN: Duration = Duration::from_millis(5_500);

fn loopback() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

fn new_key() -> ClusterKey {
    ClusterKey::generate().expect("random numbers")
}

fn config(key: &ClusterKey, id: &str) -> EndpointConfig {
    EndpointConfig::new(loopback(), NodeId(id.into()), key.clone(), "prod")
}

fn bind(config: EndpointConfig) -> (Endpoint, IncomingStreams) {
    Endpoint::bind(config).expect("bound")
}

/// Opens a control stream and takes it at the other side.
async fn pair(from: &Endpoint, to: &Endpoint, incoming: &mut IncomingStreams) -> (Stream, IncomingStream) {
    let (opened, accepted) = tokio::join!(from.open(to.local_addr(), StreamKind::Control), incoming.recv());
    (opened.expect("opened"), accepted.expect("accepted"))
}

async fn refused(from: EndpointConfig, to: EndpointConfig) -> TransportError {
    let (to, mut incoming) = bind(to);
    let (from, _from_incoming) = bind(from);
    let error = from.open(to.local_addr(), StreamKind::Control).await.expect_err("refused");
    // Streams are queued in order, so a stream that was wrongly accepted would come before this one.
    let (_opened, first) = until_ready("a stream opens", pair(&to, &to, &mut incoming)).await;
    assert_eq!(&first.peer, to.node_id(), "the refused stream was accepted");
    error
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_with_the_same_key_authenticate_each_other() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let (mut asking, mut answering) = pair(&a, &b, &mut b_incoming).await;
    assert_eq!((asking.peer(), asking.addr()), (b.node_id(), b.local_addr()));
    assert_eq!((&answering.peer, answering.addr), (a.node_id(), a.local_addr()));
    assert_eq!(answering.kind, StreamKind::Control);

    asking.send(&Request::Ping).await.expect("sent");
    assert_eq!(answering.stream.recv::<Request>().await.expect("received"), Request::Ping);
    answering.stream.send(&Response::Pong).await.expect("sent");
    assert_eq!(asking.recv::<Response>().await.expect("received"), Response::Pong);

    asking.finish().await.expect("finished");
    assert_eq!(answering.stream.recv_frame().await.expect("in good order"), None);
    let ended = answering.stream.recv::<Request>().await.expect_err("ended");
    assert!(matches!(ended, TransportError::Ended { expected: "Request", .. }), "{ended}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unexpected_message_is_reported() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let (mut asking, mut answering) = pair(&a, &b, &mut b_incoming).await;
    asking.send(&Response::Pong).await.expect("sent");
    let error = answering.stream.recv::<Request>().await.expect_err("refused");
    assert!(
        matches!(
            error,
            TransportError::Wire {
                source: WireError::Kind { name: "Request", .. },
                ..
            }
        ),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_another_key_is_refused_on_both_sides() {
    for direction in [("a", "b"), ("b", "a")] {
        let error = refused(config(&new_key(), direction.0), config(&new_key(), direction.1)).await;
        assert!(matches!(error, TransportError::KeyMismatch { .. }), "{error:?}");
        assert_eq!(error.diagnostic().code, "PEER1201");
        assert!(error.diagnostic().to_string().contains("key does not match"));
    }
}

/// The text of a key file.
fn text_of(key: &ClusterKey) -> String {
    let dir = tempfile::tempdir().expect("temp dir");
    let path = dir.path().join("cluster.key");
    key.save(&path).expect("saved");
    std::fs::read_to_string(path).expect("read")
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_client_learns_why_it_was_refused() {
    // The client trusts both keys but can only show a certificate of the new one, which the server does not have yet.
    let (old, new) = (new_key(), new_key());
    let old_text = text_of(&old);
    let (old_certificate, _) = old_text.split_once("-----BEGIN PRIVATE").expect("a private key");
    let both = ClusterKey::parse((text_of(&new) + old_certificate).as_bytes(), Path::new("both")).expect("two keys");
    let error = refused(config(&both, "a"), config(&old, "b")).await;
    assert!(matches!(error, TransportError::KeyMismatch { .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_trusted_across_one_rotation_but_not_two() {
    let first = new_key();
    let second = first.rotated().expect("random numbers");
    let third = second.rotated().expect("random numbers");
    for (from, to) in [(&first, &second), (&second, &first), (&second, &third), (&third, &second)] {
        let (a, _a_incoming) = bind(config(from, "a"));
        let (b, mut b_incoming) = bind(config(to, "b"));
        until_ready("a stream opens", pair(&a, &b, &mut b_incoming)).await;
    }
    for (from, to) in [(&first, &third), (&third, &first)] {
        let error = refused(config(from, "a"), config(to, "b")).await;
        assert!(matches!(error, TransportError::KeyMismatch { .. }), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_rotation_does_not_interrupt_a_stream() {
    let first = new_key();
    let second = first.rotated().expect("random numbers");
    let third = second.rotated().expect("random numbers");
    let (a, _a_incoming) = bind(config(&first, "a"));
    let (b, mut b_incoming) = bind(config(&first, "b"));
    let (mut asking, mut answering) = pair(&a, &b, &mut b_incoming).await;
    for key in [&second, &third] {
        a.reload_key(key).expect("taken up");
        b.reload_key(key).expect("taken up");
        asking.send(&Request::Ping).await.expect("sent");
        assert_eq!(answering.stream.recv::<Request>().await.expect("received"), Request::Ping);
        let (c, _c_incoming) = bind(config(key, "c"));
        until_ready("a stream opens", pair(&c, &b, &mut b_incoming)).await;
    }
    let (late, _late_incoming) = bind(config(&first, "late"));
    let error = late.open(b.local_addr(), StreamKind::Control).await.expect_err("refused");
    assert!(matches!(error, TransportError::KeyMismatch { .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_of_another_cluster_is_refused() {
    let key = new_key();
    let error = refused(
        config(&key, "a"),
        EndpointConfig {
            cluster_name: "test".into(),
            ..config(&key, "b")
        },
    )
    .await;
    let fault = error.diagnostic();
    assert_eq!(fault.code, "PEER1202");
    assert!(fault.found.contains("`prod`") && fault.found.contains("`test`"), "{fault}");
    assert_eq!(error.disposition(), Disposition::Replace);
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_of_another_wire_version_is_refused() {
    let key = new_key();
    for wire_version in [WIRE_VERSION - 1, WIRE_VERSION + 1] {
        let other = EndpointConfig {
            wire_version,
            ..config(&key, "b")
        };
        assert_eq!(refused(config(&key, "a"), other).await.diagnostic().code, "PEER1203");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_frame_arrives_intact() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let (mut sending, mut receiving) = pair(&a, &b, &mut b_incoming).await;
    let body: Vec<u8> = (0..8 * 1024 * 1024_u32)
        .map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    let frame = Frame {
        kind: DATA,
        body: Bytes::from(body),
    };
    let small = Frame {
        kind: DATA,
        body: Bytes::new(),
    };
    let sent = async {
        sending.send_frame(frame.clone()).await.expect("sent");
        sending.send_frame(small.clone()).await.expect("sent");
        sending.finish().await.expect("finished");
    };
    let received = async {
        assert!(receiving.stream.recv_frame().await.expect("received").as_ref() == Some(&frame));
        assert_eq!(receiving.stream.recv_frame().await.expect("received"), Some(small.clone()));
        assert_eq!(receiving.stream.recv_frame().await.expect("in good order"), None);
    };
    until_ready("all frames arrive", async { tokio::join!(sent, received) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn send_and_receive_are_cancel_safe() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let (sending, receiving) = pair(&a, &b, &mut b_incoming).await;
    let (mut sender, _) = sending.split();
    let (_, mut receiver) = receiving.stream.split();
    let frames: Vec<_> = (0..6_u8)
        .map(|n| Frame {
            kind: DATA,
            body: Bytes::from(vec![n; 3_000_000]),
        })
        .collect();
    let sent = async {
        for frame in &frames {
            // Cut off after a moment, usually within the frame; the next send or finish brings the rest.
            let _ = timeout(Duration::from_millis(2), sender.send_frame(frame.clone())).await;
        }
        sender.finish().await
    };
    let received = async {
        let mut received = Vec::new();
        loop {
            match timeout(Duration::from_millis(1), receiver.recv_frame()).await {
                Err(_) => {}
                Ok(Ok(Some(frame))) => received.push(frame.body[0]),
                Ok(end) => break end.map(|_| received),
            }
        }
    };
    let (finished, received) = until_ready("all frames arrive", async { tokio::join!(sent, received) }).await;
    finished.expect("finished");
    let received = received.expect("no frame was damaged");
    // A send that was cut while an earlier frame was still leaving never queued its own.
    assert!(received.is_sorted() && received.first() == Some(&0), "{received:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn oversize_frame_is_not_sent() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let (mut sending, mut receiving) = pair(&a, &b, &mut b_incoming).await;
    let large = Frame {
        kind: 1,
        body: Bytes::from(vec![0; CONTROL_BYTES_MAX + 1]),
    };
    let error = sending.send_frame(large).await.expect_err("refused");
    assert!(
        matches!(
            error,
            TransportError::Wire {
                source: WireError::TooLong { .. },
                ..
            }
        ),
        "{error:?}"
    );

    // Nothing of it was sent: the stream goes on.
    sending.send(&Request::Ping).await.expect("sent");
    assert_eq!(receiving.stream.recv::<Request>().await.expect("received"), Request::Ping);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_streams_share_one_connection() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let open = || a.open(b.local_addr(), StreamKind::Gossip);
    let (one, two, three) = tokio::join!(open(), open(), open());
    let streams = [one.expect("opened"), two.expect("opened"), three.expect("opened")];
    for _ in &streams {
        until_ready("a stream arrives", b_incoming.recv()).await.expect("accepted");
    }
    assert_eq!((a.connections(), b.connections()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_opens_streams_to_itself() {
    let (a, mut a_incoming) = bind(config(&new_key(), "a"));
    let (mut asking, mut answering) = until_ready("a stream opens", pair(&a, &a, &mut a_incoming)).await;
    asking.send(&Request::Ping).await.expect("sent");
    assert_eq!(
        until_ready("a message", answering.stream.recv::<Request>())
            .await
            .expect("received"),
        Request::Ping
    );
    assert_eq!(&answering.peer, a.node_id());
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_open_streams_at_the_same_moment() {
    let key = new_key();
    let (a, mut a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let both = async { tokio::join!(pair(&a, &b, &mut b_incoming), pair(&b, &a, &mut a_incoming)) };
    let ((mut from_a, _at_b), (_from_b, mut at_a)) = until_ready("a stream opens", both).await;
    from_a.finish().await.expect("finished");
    at_a.stream.send(&Response::Pong).await.expect("sent");
}

#[tokio::test(start_paused = true)]
async fn unresponsive_address_times_out() {
    let silent = UdpSocket::bind(loopback()).expect("bound");
    let (a, _a_incoming) = bind(config(&new_key(), "a"));
    let start = tokio::time::Instant::now();
    let open = || a.open(silent.local_addr().expect("bound"), StreamKind::Control);
    let (one, two) = tokio::join!(open(), open());
    for opened in [one, two] {
        let error = opened.expect_err("nobody there");
        assert!(matches!(error, TransportError::TimedOut { .. }), "{error:?}");
        assert_eq!(
            (error.diagnostic().code.to_string().as_str(), error.disposition()),
            ("PEER1206", Disposition::Retry)
        );
    }
    assert!(start.elapsed() < OPEN_FAILS_WITHIN, "{:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn open_times_out_if_the_peer_accepts_no_streams() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let mut held = Vec::new();
    let error = loop {
        match a.open(b.local_addr(), StreamKind::Control).await {
            Ok(stream) => held.push(stream),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, TransportError::TimedOut { .. }), "{error:?}");
    assert_eq!(held.len(), peer::transport::accept::WAITING_MAX);
    until_ready("a stream arrives", b_incoming.recv())
        .await
        .expect("the first is still there");
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_end_and_reconnect_when_a_peer_restarts_on_its_port() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let addr = b.local_addr();
    let (mut open, accepted) = pair(&a, &b, &mut b_incoming).await;
    b.shutdown().await;
    assert!(b_incoming.recv().await.is_none(), "a peer that left takes no streams");
    let ended = within(RESET_WITHIN, "the stream ends", open.recv::<Response>())
        .await
        .expect_err("ended");
    assert!(ended.is_connection_lost(), "{ended:?}");
    assert!(matches!(
        b.open(addr, StreamKind::Control).await,
        Err(TransportError::ShutDown)
    ));
    drop((accepted, b, b_incoming));

    let again = EndpointConfig {
        listen: addr,
        ..config(&key, "b")
    };
    let (b, mut b_incoming) = until_ready("the port is free", bind_again(again)).await;
    until_ready("a stream opens", pair(&a, &b, &mut b_incoming)).await;
}

/// The kernel frees the port when the last task of the former endpoint has ended.
async fn bind_again(config: EndpointConfig) -> (Endpoint, IncomingStreams) {
    loop {
        match Endpoint::bind(config.clone()) {
            Ok(bound) => return bound,
            Err(TransportError::Bind { .. }) => tokio::task::yield_now().await,
            Err(error) => panic!("{error}"),
        }
    }
}

/// A relay between two peers. While it leads nowhere the peer behind it is as good as killed: it never says goodbye.
struct Relay {
    addr: SocketAddr,
    to: watch::Sender<Option<SocketAddr>>,
    task: JoinHandle<()>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Relay {
    async fn start(to: SocketAddr) -> Self {
        let front = tokio::net::UdpSocket::bind(loopback()).await.expect("bound");
        let back = tokio::net::UdpSocket::bind(loopback()).await.expect("bound");
        let addr = front.local_addr().expect("bound");
        let (to, target) = watch::channel(Some(to));
        let task = tokio::spawn(async move {
            let (mut there, mut here) = (vec![0; 65_536], vec![0; 65_536]);
            let mut client = None;
            loop {
                tokio::select! {
                    Ok((len, from)) = front.recv_from(&mut there) => {
                        client = Some(from);
                        let to = *target.borrow();
                        if let Some(to) = to {
                            let _ = back.send_to(&there[..len], to).await;
                        }
                    }
                    Ok((len, from)) = back.recv_from(&mut here) => {
                        let is_led = *target.borrow() == Some(from);
                        if let Some(client) = client.filter(|_| is_led) {
                            let _ = front.send_to(&here[..len], client).await;
                        }
                    }
                }
            }
        });
        Self { addr, to, task }
    }
}

#[tokio::test]
async fn open_times_out_if_the_peer_goes_silent() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let relay = Relay::start(b.local_addr()).await;
    let (opened, _accepted) = tokio::join!(a.open(relay.addr, StreamKind::Control), b_incoming.recv());
    opened.expect("opened");
    relay.to.send_replace(None);
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    let error = a.open(relay.addr, StreamKind::Control).await.expect_err("silence");
    assert!(error.is_connection_lost(), "{error:?}");
    assert!(start.elapsed() < OPEN_FAILS_WITHIN, "{:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_peer_resets_its_old_streams_immediately() {
    let key = new_key();
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (killed, mut killed_incoming) = bind(config(&key, "b"));
    let relay = Relay::start(killed.local_addr()).await;
    let (opened, _accepted) = tokio::join!(a.open(relay.addr, StreamKind::Control), killed_incoming.recv());
    let mut former = opened.expect("opened");

    let (back, mut back_incoming) = bind(config(&key, "b"));
    relay.to.send_replace(Some(back.local_addr()));
    // Any packet draws the reset; an acknowledgement may have done so before this one.
    let _ = former.send(&Request::Ping).await;
    let ended = within(RESET_WITHIN, "the stream ends", former.recv::<Response>())
        .await
        .expect_err("ended");
    assert!(ended.is_connection_lost(), "{ended:?}");
    let (opened, accepted) = until_ready("a stream opens", async {
        tokio::join!(a.open(relay.addr, StreamKind::Control), back_incoming.recv())
    })
    .await;
    opened.expect("opened again");
    accepted.expect("accepted");
}

/// Attempts a connection that must be refused, and returns the log lines about the refusal.
async fn logged_refusals(from: EndpointConfig, to: EndpointConfig) -> Vec<String> {
    let (_, log) = capture_log(refused(from, to)).await;
    log.lines()
        .filter(|line| line.contains("another peer was refused"))
        .map(str::to_owned)
        .collect()
}

// One thread: the subscriber is the thread's.
#[tokio::test]
async fn refused_connection_is_logged_once() {
    let key = new_key();
    let foreign = logged_refusals(config(&new_key(), "a"), config(&key, "b")).await;
    assert!(foreign.len() == 1 && foreign[0].contains("PEER1201"), "{foreign:?}");
    let named = EndpointConfig {
        cluster_name: "test".into(),
        ..config(&key, "b")
    };
    let name = logged_refusals(config(&key, "a"), named).await;
    assert!(
        name.len() == 1 && name[0].contains("PEER1202") && name[0].contains("`test`"),
        "{name:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_bytes_close_only_their_stream() {
    let key = new_key();
    let (b, mut b_incoming) = bind(config(&key, "b"));
    let raw = quic::bind(&config(&key, "a"), Windows::new(64 << 20)).expect("bound");
    let connecting = raw.endpoint.connect_with(raw.client, b.local_addr(), "any").expect("valid");
    let connection = connecting.await.expect("connected");
    let hello = Hello {
        wire_version: WIRE_VERSION,
        cluster_name: "prod".into(),
        node_id: NodeId("a".into()),
        kind: StreamKind::Control,
    };
    let hello = hello.to_frame().to_bytes().expect("small");

    // A header alone, of a frame over the limit; of another version; and a frame with a flipped bit.
    let too_long = [(CONTROL_BYTES_MAX as u32 + 1).to_le_bytes().to_vec(), vec![1, 1, 0, 0, 0, 0]].concat();
    let version = vec![0, 0, 0, 0, 1, 9, 0, 0, 0, 0];
    let mut flipped = Request::Ping.to_frame().to_bytes().expect("small");
    *flipped.last_mut().expect("not empty") ^= 1;
    let mut found = Vec::new();
    for damage in [too_long, version, flipped] {
        let (mut send, _recv) = connection.open_bi().await.expect("opened");
        send.write_all(&hello).await.expect("sent");
        send.write_all(&damage).await.expect("sent");
        let mut accepted = until_ready("a stream arrives", b_incoming.recv())
            .await
            .expect("accepted")
            .stream;
        let error = until_ready("a message", accepted.recv_frame()).await.expect_err("refused");
        assert_eq!(error.diagnostic().code, "PEER1208");
        let again = accepted.recv_frame().await.expect_err("stays refused");
        assert_eq!(again.to_string(), error.to_string());
        let TransportError::Wire { source, .. } = error else {
            panic!("{error:?}")
        };
        found.push(source);
    }
    assert!(
        matches!(
            found[..],
            [
                WireError::TooLong { .. },
                WireError::Version { .. },
                WireError::Checksum { .. }
            ]
        ),
        "{found:?}"
    );

    // Garbage instead of a hello is not let in, and others still are.
    let (mut send, _recv) = connection.open_bi().await.expect("opened");
    send.write_all(&[0xff; 64]).await.expect("sent");
    let (a, _a_incoming) = bind(config(&key, "a"));
    let (_opened, accepted) = until_ready("a stream opens", pair(&a, &b, &mut b_incoming)).await;
    assert_eq!(accepted.addr, a.local_addr());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_id_must_match_the_certificate() {
    let key = new_key();
    let (b, _b_incoming) = bind(config(&key, "b"));
    let raw = quic::bind(&config(&key, "a"), Windows::new(64 << 20)).expect("bound");
    let connecting = raw.endpoint.connect_with(raw.client, b.local_addr(), "any").expect("valid");
    let local = LocalIdentity {
        revocations: Default::default(),
        node_id: NodeId("c".into()),
        cluster_name: "prod".into(),
        wire_version: WIRE_VERSION,
        send_window_max: 1 << 20,
    };
    let connection = connecting.await.expect("connected");
    let error = greet(&connection, &local, StreamKind::Control).await.expect_err("refused");
    assert_eq!(error.diagnostic().code, "PEER1204");
}
