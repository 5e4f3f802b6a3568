//! A revoked peer is shut out, whatever it does with its key, and the others go on with theirs.

use std::net::SocketAddr;
use std::path::Path;

use peer::transport::config::EndpointConfig;
use peer::transport::endpoint::Endpoint;
use peer::transport::key::ClusterKey;
use peer::transport::message::{Request, Response, StreamKind};
use peer_replication::ids::{JobName, NodeId};
use peer_replication::wire::Json;
use peer_schema::stable_hash::hex256;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::support::cluster::TestCluster;
use crate::support::peers::{PeerGroup, TestPeer};
use crate::support::wait::until;

/// An endpoint with a stolen key, under a node id that nobody has seen.
fn thief(key_file: &str) -> Endpoint {
    endpoint_as("thief", key_file)
}

fn endpoint_as(node: &str, key_file: &str) -> Endpoint {
    let key = ClusterKey::load(Path::new(key_file)).unwrap();
    let config = EndpointConfig::new("127.0.0.1:0".parse().unwrap(), NodeId(node.into()), key, "default");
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
    assert_eq!(error.diagnostic().code, "PEER1210", "{error}");
}

fn typed<T: DeserializeOwned>(value: Value) -> Json<T> {
    Json::new(serde_json::from_value(value).unwrap())
}

/// Starts the peers `one` and `two`, each with its own key.
fn peers_with_own_keys(name: &str) -> PeerGroup {
    let mut peers = PeerGroup::new(name);
    for name in ["one", "two"] {
        let key = peers.peer_key(name);
        peers.add(name, "dc1", &["--key-file", &key]);
    }
    peers.await_members(2);
    peers
}

fn with_token(peer: &TestPeer, token: &str, args: &[&str]) -> Result<Value, String> {
    let output = peer.command(args).arg("--json").env("PEER_TOKEN", token).output().unwrap();
    if output.status.success() {
        return Ok(serde_json::from_slice(&output.stdout).unwrap());
    }
    Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn revoked_names(peer: &TestPeer) -> Vec<String> {
    serde_json::from_value(peer.json(&["members"]).unwrap()["revoked"].clone()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn p8_revocation_removes_the_tokens_that_the_key_introduced() {
    let mut peers = peers_with_own_keys("planted");
    let add = |made: Result<Value, String>| made.unwrap()["token"].as_str().unwrap().to_owned();
    let honest = add(peers.peer("one").json(&["token", "add", "honest", "--role", "viewer"]));
    let thief = thief(&peers.peer_key("lost"));
    let record = |name: &str| json!({ "is_removed": false, "name": name, "role": "admin", "author": "root@one", "at": "", "via": ["one"] });
    let planted = Request::ShareAccess {
        tokens: typed(json!({ hex256(b"peer_1"): record("ci deploy"), hex256(b"peer_2"): record("backup") })),
        seen: typed(json!({})),
    };
    thief.request(address(&peers, "two"), &planted).await.unwrap();

    // `one` gets the token only from `two`, and the thief uses it there to create another one.
    until("the token has been relayed", || {
        with_token(peers.peer("one"), "peer_2", &["jobs"]).ok()
    });
    let derived = add(with_token(
        peers.peer("one"),
        "peer_2",
        &["token", "add", "derived", "--role", "admin"],
    ));
    peers.peer_mut("two").kill();
    let answer = peers.peer("one").json(&["node", "revoke", "lost", "--force"]).unwrap();

    let assert_shut_out = |peer: &TestPeer| {
        for token in ["peer_1", "peer_2", &derived] {
            let refusal = with_token(peer, token, &["node", "revoke", "lost", "--undo"]).expect_err(token);
            assert!(refusal.contains("PEER2204"), "{refusal}");
        }
        with_token(peer, &honest, &["jobs"]).unwrap();
    };
    assert_shut_out(peers.peer("one"));
    assert_eq!(answer["removed_tokens"], json!(["backup", "derived"]));
    block_in_place(|| peers.restart_all());
    for peer in ["one", "two"].map(|name| peers.peer(name)) {
        until("the peer accepts tokens again", || with_token(peer, &honest, &["jobs"]).ok());
        assert_shut_out(peer);
        assert_eq!(peer.json(&["token", "list"]).unwrap()["tokens"].as_array().unwrap().len(), 1);
    }
    let audit = peers.peer("two").json(&["cluster", "audit"]).unwrap();
    let is_arrival = |entry: &Value| {
        entry["from"] == "thief with the key of lost" && entry["arguments"] == "receive backup --role admin --jobs *"
    };
    assert!(audit["entries"].as_array().unwrap().iter().any(is_arrival), "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn p8_hostile_member_can_neither_block_nor_undo_revocations() {
    let peers = peers_with_own_keys("flooded");
    let (thief, accomplice) = (thief(&peers.peer_key("lost")), thief(&peers.peer_key("earlier")));
    peers.peer("one").json(&["node", "revoke", "earlier", "--force"]).unwrap();
    let share = async |list: Value| {
        let request = Request::ShareRevocations(typed(list));
        thief.request(address(&peers, "two"), &request).await.unwrap()
    };
    let Response::RevocationsShared(list) = share(json!({})).await else {
        panic!("the peer does not share its list")
    };
    let mut list = json!(*list);
    for entry in list.as_object_mut().unwrap().values_mut() {
        entry["is_undone"] = true.into();
    }
    share(list).await;
    let members = peers.peer("two").json(&["members"]).unwrap();
    share(json!({ "planted": { "is_undone": true, "name": "earlier", "nodes": [members["members"][0]["id"]] } })).await;
    for prefix in ["not valid ", "valid-"] {
        let entry = |number| json!({ "is_undone": false, "name": format!("{prefix}{number}"), "nodes": [] });
        let flood = (0..400).map(|number| (hex256(format!("{prefix}{number}").as_bytes())[..32].to_owned(), entry(number)));
        share(Value::Object(flood.collect())).await;
    }
    until("the flood has been relayed", || {
        (revoked_names(peers.peer("one")).len() > 200).then_some(())
    });

    let answer = peers.peer("one").json(&["node", "revoke", "lost", "--force"]).unwrap();
    assert_eq!((&answer["silent"], &answer["reinstated"]), (&json!([]), &json!(["earlier"])));
    for name in ["one", "two"] {
        assert_refused(&thief, address(&peers, name)).await;
        assert_refused(&accomplice, address(&peers, name)).await;
        assert!(revoked_names(peers.peer(name)).iter().all(|name| !name.contains(' ')));
    }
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
    assert_eq!(open.recv::<Response>().await.unwrap_err().diagnostic().code, "PEER1210");
    assert_refused(&thief, address(&peers, "one")).await;

    block_in_place(|| peers.restart_all());
    assert_refused(&thief, address(&peers, "one")).await;
    until("the peer that was down has learnt of it", || {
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
    cluster.await_equal();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn token_list_names_a_peer_whose_token_cannot_be_relayed() {
    let peers = peers_with_own_keys("padded");
    let thief = thief(&peers.peer_key("lost"));
    let via: Vec<String> = (0..15).map(|number| format!("made-up-{number}")).collect();
    let record = json!({ "is_removed": false, "name": "hidden", "role": "admin", "author": "", "at": "", "via": via });
    let request = Request::ShareAccess {
        tokens: typed(json!({ hex256(b"peer_hidden"): record })),
        seen: typed(json!({})),
    };
    thief.request(address(&peers, "two"), &request).await.unwrap();
    let listed = peers.peer("one").json(&["token", "list"]).unwrap();
    assert_eq!(listed["with_other_tokens"], json!(["two"]), "{listed}");
    peers.peer("two").json(&["token", "remove", "hidden"]).unwrap();
    assert!(peers.peer("one").json(&["token", "list"]).unwrap()["with_other_tokens"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn peer_that_evicts_a_revocation_does_not_confirm_it() {
    let peers = peers_with_own_keys("evicting");
    let thief = thief(&peers.peer_key("lost"));
    let record = json!({ "is_removed": false, "name": "admin", "role": "admin", "author": "", "at": "" });
    let token = format!("peer_{}", "0".repeat(64));
    let request = Request::ShareAccess {
        tokens: typed(json!({ hex256(token.as_bytes()): record })),
        seen: typed(json!({})),
    };
    thief.request(address(&peers, "one"), &request).await.unwrap();
    // The provenance of these entries is too long to be relayed, so only the list of `two` is full.
    let padding: Vec<String> = (0..15).map(|number| format!("made-up-{number}")).collect();
    let entry = json!({ "is_undone": true, "name": "junk", "nodes": [], "undone_via": padding });
    let flood = (0..256).map(|number| (format!("flood-{number}"), entry.clone()));
    let list = typed(Value::Object(flood.collect()));
    thief
        .request(address(&peers, "two"), &Request::ShareRevocations(list))
        .await
        .unwrap();

    let answer = with_token(peers.peer("one"), &token, &["node", "revoke", "lost", "--force"]).unwrap();
    assert_eq!(answer["silent"], json!(["two"]), "{answer}");
    peers.peer("two").json(&["node", "revoke", "lost", "--force"]).unwrap();
    assert_refused(&thief, address(&peers, "two")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn tokens_can_be_added_after_a_revoked_key_filled_the_table_with_removed_ones() {
    let peers = peers_with_own_keys("tombstones");
    let record = json!({ "is_removed": false, "name": "planted", "role": "admin", "author": "", "at": "" });
    let flood = (0..1000).map(|number| (hex256(format!("peer_{number}").as_bytes()), record.clone()));
    let request = Request::ShareAccess {
        tokens: typed(Value::Object(flood.collect())),
        seen: typed(json!({})),
    };
    let thief = thief(&peers.peer_key("lost"));
    thief.request(address(&peers, "two"), &request).await.unwrap();
    with_token(peers.peer("two"), "peer_0", &["token", "remove", "planted"]).unwrap();

    peers.peer("one").json(&["node", "revoke", "lost", "--force"]).unwrap();
    for name in ["one", "two"] {
        until("the revocation has arrived", || {
            revoked_names(peers.peer(name)).contains(&"lost".to_owned()).then_some(())
        });
        peers.peer(name).json(&["token", "add", name, "--role", "viewer"]).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn request_under_the_node_id_of_another_peer_is_audited_under_its_own_key() {
    let peers = peers_with_own_keys("framed");
    let listed = peers.peer("one").json(&["members"]).unwrap();
    let members = listed["members"].as_array().unwrap();
    let framed = members.iter().find(|member| member["name"] == "one").unwrap();
    let node = framed["id"].as_str().unwrap();
    let thief = endpoint_as(node, &peers.peer_key("stolen"));
    let job = JobName("orders".into());
    let request = Request::InspectTarget { job };
    thief.request(address(&peers, "two"), &request).await.unwrap();

    let audit = peers.peer("two").json(&["cluster", "audit"]).unwrap();
    let entries = audit["entries"].as_array().unwrap();
    let entry = entries.iter().find(|entry| entry["command"] == "read-conflicts").unwrap();
    assert_eq!(entry["from"], format!("{node} with the key of stolen"));
    assert_eq!(entry["who"], "peer stolen");
}
