//! A revoked peer is shut out, whatever it does with its key, and the others go on with theirs.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use peer::core::ids::NodeId;
use peer::transport::endpoint::{Endpoint, EndpointConfig};
use peer::transport::key::ClusterKey;
use peer::wire::message::{Request, Response, StreamKind};
use serde_json::json;
use tokio::task::block_in_place;

use crate::support::cluster::TestCluster;
use crate::support::peers::PeerGroup;
use crate::support::wait::until;

/// An endpoint with a stolen key, under a node id that nobody has seen.
fn thief(key_file: &str) -> Endpoint {
    let key = ClusterKey::load(Path::new(key_file)).unwrap();
    let config = EndpointConfig::new("127.0.0.1:0".parse().unwrap(), NodeId("thief".into()), key, "default");
    Endpoint::bind(config).unwrap().0
}

fn address(peers: &PeerGroup, name: &str) -> SocketAddr {
    peers.peer(name).run_field("peer").parse().unwrap()
}

async fn assert_refused(thief: &Endpoint, address: SocketAddr) {
    let error = thief
        .request(address, &Request::Ping)
        .await
        .expect_err("the thief is refused");
    assert_eq!(error.fault().code, "PEER1210", "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn p8_revoked_key_is_refused_everywhere_even_after_restarts() {
    let mut peers = PeerGroup::new("revoked");
    let (own, stolen) = (peers.peer_key("one"), peers.peer_key("lost"));
    peers.add("one", "dc1", &["--key-file", &own]);
    peers.add("absent", "dc1", &[]);
    peers.await_members(2);
    peers.peer_mut("absent").kill();
    let thief = thief(&stolen);
    let mut open = thief.open(address(&peers, "one"), StreamKind::Control).await.unwrap();

    for mistake in [
        &["node", "revoke", "lost"][..],
        &["node", "revoke", "one"],
        &["node", "revoke", "lost", "--undo"],
    ] {
        assert!(peers.any().json(mistake).unwrap_err().contains("PEER2212"), "{mistake:?}");
    }
    let answer = peers.any().json(&["node", "revoke", "lost", "--force"]).unwrap();
    assert_eq!(answer["silent"], json!(["absent"]));
    assert_eq!(open.recv::<Response>().await.unwrap_err().fault().code, "PEER1210");
    assert_refused(&thief, address(&peers, "one")).await;

    block_in_place(|| peers.restart_all());
    assert_refused(&thief, address(&peers, "one")).await;
    until("the peer that was down has learnt of it", Duration::from_secs(20), || {
        (peers.peer("absent").json(&["members"]).ok()?["revoked"] == json!(["lost"])).then_some(())
    });
    assert_refused(&thief, address(&peers, "absent")).await;

    peers.any().json(&["node", "revoke", "lost", "--undo"]).unwrap();
    assert_eq!(
        thief.request(address(&peers, "one"), &Request::Ping).await.unwrap(),
        Response::Pong
    );
}

#[test]
#[ignore = "needs MySQL"]
fn revoked_peer_exits_and_its_job_moves() {
    let mut cluster = TestCluster::streaming("revoke_job", &["t"]);
    let key = cluster.peers.peer_key("two");
    cluster.peers.add("two", "dc1", &["--key-file", &key]);
    cluster.peers.await_members(2);
    cluster.await_status_on(cluster.peers.peer("two"), "the second peer knows the job", |status| {
        status["state"] == "streaming"
    });
    let answer = cluster.peers.peer("two").cli(&["node", "revoke", "one"]);
    let text = String::from_utf8_lossy(&answer.stdout);
    assert!(text.contains("Warning: the peer's machine has the cluster key"), "{text}");
    assert_eq!(cluster.peers.peer_mut("one").await_exit().code(), Some(1));
    assert!(cluster.peers.peer("one").log().contains("PEER1210"));
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'after')"]);
    cluster.await_equal(Duration::from_secs(60));
}
