//! QUIC over TCP. The cases `tcp` and `proxy` of `scripts/suites/faults` run jobs through a real firewall and a real proxy.

use std::net::TcpListener;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use peer::transport::config::EndpointConfig;
use peer::transport::endpoint::{Endpoint, IncomingStreams};
use peer::transport::key::ClusterKey;
use peer::transport::links::Destination;
use peer::transport::message::StreamKind;
use peer::transport::stream::Stream;
use peer_cluster::membership::LinkPath;
use peer_replication::ids::NodeId;
use peer_replication::wire::{DATA_PIECE, Frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use crate::support::endpoint::bind;
use crate::support::firewall::Firewall;
use crate::support::peers::{PeerGroup, unused_address};
use crate::support::wait::{until, until_async, until_ready};

/// An office that dials a hub, which is behind a firewall.
struct Sites {
    office: Endpoint,
    hub: Endpoint,
    firewall: Firewall,
    at_hub: IncomingStreams,
    _at_office: IncomingStreams,
}

impl Sites {
    async fn start() -> Self {
        let key = ClusterKey::generate().unwrap();
        let (hub, at_hub) = bind(&key, "hub");
        let (office, _at_office) = bind(&key, "office");
        let firewall = Firewall::start(hub.local_addr()).await;
        Self {
            office,
            hub,
            firewall,
            at_hub,
            _at_office,
        }
    }

    /// Returns the office's and the hub's end of a new stream.
    async fn open(&mut self) -> [Stream; 2] {
        let opened = self.office.open(self.firewall.front, StreamKind::Subscribe).await.unwrap();
        [opened, self.at_hub.recv().await.unwrap().stream]
    }

    async fn await_path(&self, path: LinkPath) {
        let office = Destination::peer(self.office.node_id().clone(), self.office.local_addr());
        until_async(&format!("both sides use {path:?}"), || async {
            let paths = [self.office.path(self.firewall.front), self.hub.path(office.clone())];
            (paths == [Some(path); 2]).then_some(())
        })
        .await;
    }
}

async fn assert_carries_data([office, hub]: &mut [Stream; 2]) {
    assert_arrives(office, hub).await;
    assert_arrives(hub, office).await;
}

async fn assert_arrives(from: &mut Stream, to: &mut Stream) {
    let frame = Frame {
        kind: DATA_PIECE,
        body: Bytes::from(vec![7; 200_000]),
    };
    let (sent, received) = tokio::join!(from.send_frame(frame.clone()), to.recv_frame());
    sent.unwrap();
    assert!(received.unwrap() == Some(frame));
}

async fn greet(mut stranger: TcpStream) -> TcpStream {
    stranger.write_all(b"peer-tcp/1?\n").await.unwrap();
    stranger.read_exact(&mut [0; 12]).await.unwrap();
    stranger
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_survives_blocked_udp_a_closed_tunnel_and_the_return_to_udp() {
    let mut sites = Sites::start().await;
    let front = sites.firewall.front;
    sites.firewall.allow_udp(true);
    let mut stream = sites.open().await;
    sites.await_path(LinkPath::Udp).await;

    sites.firewall.allow_udp(false);
    // In a peer, gossip opens the streams that reveal the silence.
    until_async("a stream opens", || async {
        sites.office.open(front, StreamKind::Gossip).await.ok()
    })
    .await;
    assert_carries_data(&mut stream).await;
    sites.await_path(LinkPath::Tcp).await;

    sites.firewall.close_connections().await;
    assert_carries_data(&mut stream).await;

    sites.firewall.allow_udp(true);
    sites.await_path(LinkPath::Udp).await;
    sites.firewall.close_connections().await;
    assert_carries_data(&mut stream).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_give_up_early_still_get_a_tunnel() {
    let sites = Sites::start().await;
    until_async("a stream opens", || async {
        let opening = sites.office.open(sites.firewall.front, StreamKind::Control);
        timeout(Duration::from_millis(700), opening).await.ok()?.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p8_foreign_key_is_refused_over_tcp() {
    let sites = Sites::start().await;
    let (foreign, _incoming) = bind(&ClusterKey::generate().unwrap(), "foreign");
    let error = foreign.open(sites.firewall.front, StreamKind::Control).await.unwrap_err();
    assert_eq!(error.diagnostic().code, "PEER1201");
}

#[tokio::test(flavor = "multi_thread")]
async fn p7_strangers_hold_few_tunnels_briefly_and_lock_nobody_out() {
    let mut sites = Sites::start().await;
    let mut strangers = Vec::new();
    for _ in 0..200 {
        strangers.push(greet(TcpStream::connect(sites.hub.local_addr()).await.unwrap()).await);
    }
    let mut stream = sites.open().await;
    strangers.retain(|stranger| stranger.try_read(&mut [0]).is_err());
    assert!(strangers.len() <= 64, "{} are open", strangers.len());

    let chatter = |mut stranger: TcpStream| async move {
        while stranger.write_all(&[0, 1, 0]).await.is_ok() {
            sleep(Duration::from_millis(200)).await;
        }
    };
    let chattering: FuturesUnordered<_> = strangers.into_iter().map(chatter).collect();
    until_ready("all are closed", chattering.count()).await;
    assert_carries_data(&mut stream).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stranger_with_the_port_number_of_a_member_gets_none_of_its_packets() {
    let mut sites = Sites::start().await;
    sites.firewall.allow_udp(true);
    // The hub sees an ephemeral port of the firewall, whose number another process may be using for TCP.
    let (mut stream, socket) = loop {
        let stream = sites.open().await;
        let socket = TcpSocket::new_v4().unwrap();
        if socket.bind(stream[1].addr()).is_ok() {
            break (stream, socket);
        }
        sites.firewall = Firewall::start(sites.hub.local_addr()).await;
        sites.firewall.allow_udp(true);
    };
    let mut stranger = greet(socket.connect(sites.hub.local_addr()).await.unwrap()).await;
    assert_carries_data(&mut stream).await;
    stranger.write_u16(u16::MAX).await.unwrap();
    assert_eq!(stranger.read(&mut [0]).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn tcp_port_in_use_is_reported() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let key = ClusterKey::generate().unwrap();
    let config = EndpointConfig::new(taken.local_addr().unwrap(), NodeId("a".into()), key, "test");
    let fault = Endpoint::bind(config).map(drop).unwrap_err().diagnostic();
    assert!(fault.code == "PEER1207" && fault.to_string().contains("TCP: "), "{fault}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn peer_joins_through_a_local_forwarder_although_the_advertised_address_is_blocked() {
    let mut peers = PeerGroup::new("forwarded");
    let hub = peers.add("hub", "dc1", &["--advertise", "127.0.0.1:1"]).run_field("peer");
    let forwarder = Firewall::start(hub.parse().unwrap()).await;
    peers.add("office", "dc2", &["--seed", &forwarder.front.to_string()]);
    peers.await_members(2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn status_names_an_unreached_seed_until_its_tcp_port_is_opened() {
    let seed = unused_address();
    let mut peers = PeerGroup::new("blocked");
    let hub = peers.add("hub", "dc1", &["--advertise", &seed.to_string()]).run_field("peer");
    let office = peers.add("office", "dc2", &["--seed", &seed.to_string()]);
    for command in ["status", "members"] {
        let text = String::from_utf8(office.cli(&[command]).stdout).unwrap().replace('\n', " ");
        assert!(text.contains(&format!("Seed {seed} has not been reached")), "{text}");
        assert!(text.contains("UDP: no answer; TCP: Connection refused"), "{text}");
    }
    assert!(office.log().contains("probably blocking both UDP and TCP"));

    let _firewall = Firewall::start_at(seed, hub.parse().unwrap()).await;
    until("the seed is reached over TCP", || {
        let status = office.json(&["status"]).ok()?;
        (status["unreached_seeds"].is_null() && status["members"][1]["path"] == "tcp").then_some(())
    });
}
