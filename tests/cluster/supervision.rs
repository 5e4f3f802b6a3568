//! Every component of a real peer is made to fail (`actors::supervisor::fault_injection`). The list of components comes from the peer.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;

use serde_json::Value;
use support::peers::{PeerGroup, TestPeer};
use support::wait::{deadline, until};
use tempfile::TempDir;

use crate::support;

/// The components whose first failure ends the peer. Every other component must be restarted.
const NOT_RESTARTABLE: [&str; 5] = ["gossip", "job-table", "placement", "tasks", "transport"];

/// The folder through which faults are injected into one peer.
struct FaultFolder(TempDir);

impl FaultFolder {
    /// Adds the peer `faulty`, which has an alert receiver so that every kind of component runs.
    fn add_peer(peers: &mut PeerGroup) -> Self {
        let faults = Self(TempDir::new().unwrap());
        let config = faults.0.path().join("cluster.toml");
        fs::write(&config, "[receiver.ops]\ncommand = ['true']\n").unwrap();
        fs::set_permissions(&config, fs::Permissions::from_mode(0o600)).unwrap();
        let variables = [
            ("PEER_TEST_FAULTS", faults.0.path().to_str().unwrap()),
            ("PEER_CONFIG", config.to_str().unwrap()),
        ];
        peers.add_with_env("faulty", "dc1", &variables);
        faults
    }

    fn set(&self, file: &str) {
        fs::write(self.0.path().join(file), "").unwrap();
    }

    /// Makes a component panic whenever it runs, and expects an orderly shutdown with an error that names it.
    fn assert_ends_peer(&self, component: &str, peer: &mut TestPeer) {
        self.set(&format!("{component}.panic"));
        assert_eq!(peer.await_exit().code(), Some(1));
        assert!(
            peer.log().contains(&format!("the component `{component}` failed")),
            "{}",
            peer.log()
        );
        assert!(!peer.run_file().exists());
    }

    fn clear(&self, file: &str) {
        fs::remove_file(self.0.path().join(file)).unwrap();
    }
}

fn get_from(mut stream: impl Read + Write, path: &str) -> (u16, String) {
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Asks over TCP, or over the Unix socket if the TCP listener is the component under test.
fn get(peer: &TestPeer, failing: &str, path: &str) -> (u16, String) {
    if failing == "http-listener" {
        let stream = UnixStream::connect(peer.run_file().with_file_name("peer.sock")).unwrap();
        stream.set_read_timeout(Some(deadline())).unwrap();
        return get_from(stream, path);
    }
    let stream = TcpStream::connect(peer.run_field("http")).unwrap();
    stream.set_read_timeout(Some(deadline())).unwrap();
    get_from(stream, path)
}

fn ready(peer: &TestPeer, failing: &str) -> (u16, Value) {
    let (status, body) = get(peer, failing, "/v1/ready");
    (status, serde_json::from_str(&body).unwrap())
}

fn await_ready_status(peer: &TestPeer, failing: &str, wanted: u16) -> Value {
    until(&format!("/v1/ready answers {wanted} for {failing}"), || {
        let (status, body) = ready(peer, failing);
        (status == wanted).then_some(body)
    })
}

fn components(peer: &TestPeer) -> Vec<String> {
    let (status, body) = ready(peer, "");
    assert_eq!(status, 200, "{body}");
    body["components"].as_object().unwrap().keys().cloned().collect()
}

/// A change on `from` reaches the job table and the audit of `to`.
fn assert_replicates(from: &TestPeer, to: &TestPeer) {
    let profile = format!("profile:from-{}", from.name);
    from.json(&["alerts", "set", &profile, "lag=2h"]).unwrap();
    for command in [&["alerts"][..], &["cluster", "audit"]] {
        until(&format!("{command:?} on {} shows {profile}", to.name), || {
            to.json(command).unwrap().to_string().contains(&profile).then_some(())
        });
    }
}

#[test]
#[ignore = "starts real peers"]
fn failed_component_is_reported_and_restarted() {
    let mut peers = PeerGroup::new("supervision");
    let faults = FaultFolder::add_peer(&mut peers);
    let peer = peers.peer("faulty");
    let mut names = components(peer);
    names.retain(|name| !NOT_RESTARTABLE.contains(&name.as_str()));
    assert!(names.contains(&"alert-receiver-1".to_owned()), "{names:?}");
    for name in &names {
        for (failures, fault) in [(1, format!("{name}.panic")), (2, format!("{name}.return"))] {
            faults.set("hold");
            faults.set(&fault);
            let body = await_ready_status(peer, name, 503);
            assert_eq!(body["reason"], format!("{name} failed and is restarting"));
            assert_eq!(body["components"][name], "restarting");
            faults.clear(&fault);
            faults.clear("hold");
            assert_eq!(await_ready_status(peer, name, 200)["components"][name], "running");
            let counted = format!("peer_component_failures_total{{component=\"{name}\"}} {failures}");
            let (_, metrics) = get(peer, name, "/metrics");
            assert!(metrics.lines().any(|line| line == counted), "no {counted} in {metrics}");
        }
    }

    let shell = TcpStream::connect(peer.run_field("admin")).unwrap();
    shell.set_read_timeout(Some(deadline())).unwrap();
    assert!(BufReader::new(shell).lines().next().unwrap().is_ok());
    peers.add("other", "dc1", &[]);
    peers.await_members(2);
    assert_replicates(peers.peer("faulty"), peers.peer("other"));
    assert_replicates(peers.peer("other"), peers.peer("faulty"));
    let peer = peers.peer_mut("faulty");
    assert!(peer.terminate().success());
    assert_eq!(
        peer.log().matches("a component failed").count(),
        2 * names.len(),
        "a shutdown is no failure"
    );
}

#[test]
#[ignore = "starts real peers"]
fn peer_exits_when_a_component_keeps_failing() {
    let mut peers = PeerGroup::new("supervision-streak");
    FaultFolder::add_peer(&mut peers).assert_ends_peer("cutover", peers.peer_mut("faulty"));
    assert_eq!(peers.peer("faulty").log().matches("will be restarted").count(), 5);
}

#[test]
#[ignore = "starts real peers"]
fn peer_exits_when_a_component_cannot_be_restarted() {
    for name in NOT_RESTARTABLE {
        let mut peers = PeerGroup::new("supervision-fatal");
        FaultFolder::add_peer(&mut peers).assert_ends_peer(name, peers.peer_mut("faulty"));
        assert!(!peers.peer("faulty").log().contains("will be restarted"));
    }
}
