//! Streams to a peer that only dials out.

use std::net::UdpSocket;
use std::time::Duration;

use bytes::Bytes;
use peer::transport::endpoint::{Endpoint, IncomingStreams};
use peer::transport::key::ClusterKey;
use peer::transport::links::Destination;
use peer::transport::message::{Request, Response, StreamKind};
use peer_replication::wire::{DATA_PIECE, Frame};
use tokio::task::JoinSet;

use crate::support::control_clock::within;
use crate::support::emulated_link::{EmulatedLink, Line};
use crate::support::endpoint::bind;

/// Answers the next stream's request with `Pong`.
async fn answer(incoming: &mut IncomingStreams) {
    let mut stream = incoming.recv().await.expect("a stream").stream;
    stream.recv::<Request>().await.expect("a request");
    stream.send(&Response::Pong).await.expect("sent");
}

/// Dials `hub`, and closes the stream again.
async fn dial(from: &Endpoint, hub: &Endpoint, at_hub: &mut IncomingStreams) {
    let (response, ()) = tokio::join!(from.request(hub.local_addr(), &Request::Ping), answer(at_hub));
    response.expect("the hub answers");
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_with_the_same_private_address_are_reached_through_their_own_connections() {
    let key = ClusterKey::generate().unwrap();
    let (hub, mut at_hub) = bind(&key, "hub");
    let mut offices = [bind(&key, "office-a"), bind(&key, "office-b")];
    for (office, _) in &offices {
        dial(office, &hub, &mut at_hub).await;
    }
    // The first address is silent. At the second, a member of the hub's own network answers.
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (neighbor, mut at_neighbor) = bind(&key, "neighbor");
    dial(&hub, &neighbor, &mut at_neighbor).await;
    for address in [silent.local_addr().unwrap(), neighbor.local_addr()] {
        for (office, incoming) in &mut offices {
            let to = Destination::peer(office.node_id().clone(), address);
            let (response, ()) = tokio::join!(hub.request(to, &Request::Ping), answer(incoming));
            assert_eq!(response.unwrap(), Response::Pong);
            assert!(hub.is_inbound_only(office.node_id()));
        }
    }
    assert!(!hub.is_inbound_only(neighbor.node_id()));
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_is_not_opened_to_a_different_peer_at_the_address() {
    let key = ClusterKey::generate().unwrap();
    let (hub, _at_hub) = bind(&key, "hub");
    let (wanted, _at_wanted) = bind(&key, "wanted");
    let (other, _at_other) = bind(&key, "other");
    let to = Destination::peer(wanted.node_id().clone(), other.local_addr());
    let error = hub.open(to, StreamKind::Control).await.expect_err("refused");
    assert!(error.to_string().contains("a different peer answers"), "{error}");
}

/// Behind NAT, rows and gossip share one direction of one connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "heavy: fills a link in real time"]
async fn requests_pass_while_rows_fill_the_same_connection() {
    let key = ClusterKey::generate().unwrap();
    let (hub, mut at_hub) = bind(&key, "hub");
    let (office, mut at_office) = bind(&key, "office");
    let line = Line {
        rate: 100_000,
        delay: Duration::from_millis(20),
        loss: 0,
    };
    let link = EmulatedLink::between(office.local_addr(), hub.local_addr(), line);
    let (response, ()) = tokio::join!(office.request(link.front, &Request::Ping), answer(&mut at_hub));
    response.expect("the hub answers");
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let to = Destination::peer(office.node_id().clone(), silent.local_addr().unwrap());
    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        let (opened, accepted) = tokio::join!(hub.open(to.clone(), StreamKind::Subscribe), at_office.recv());
        let mut receiving = opened.unwrap();
        let mut sending = accepted.unwrap().stream;
        let frame = Frame {
            kind: DATA_PIECE,
            body: Bytes::from(vec![7; 1 << 20]),
        };
        tasks.spawn(async move { while sending.send_frame(frame.clone()).await.is_ok() {} });
        tasks.spawn(async move { while let Ok(Some(_)) = receiving.recv_frame().await {} });
    }
    tasks.spawn(async move {
        loop {
            answer(&mut at_office).await;
        }
    });
    for number in 0..20 {
        let response = within(Duration::from_secs(10), "a request", hub.request(to.clone(), &Request::Ping)).await;
        assert!(matches!(response, Ok(Response::Pong)), "request {number}: {response:?}");
    }
}
