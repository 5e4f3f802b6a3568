//! Planned moves under writes: drain of the sink's and of the source's peer, SIGTERM, and leave. `scripts/bench pauses` measures them.

use serde_json::Value;
use support::cluster::TestCluster;
use support::peers::PeerGroup;
use support::traffic::Traffic;
use support::wait::until;

use crate::support;

const JOB: &str = "drain";

fn status(peers: &PeerGroup) -> Value {
    peers.any().status(JOB).unwrap_or_else(|e| panic!("status: {e}"))
}

fn owner(peers: &PeerGroup, task: &str) -> String {
    status(peers)[task]["peer"].as_str().expect("an owner").to_owned()
}

fn await_moved(peers: &PeerGroup, task: &str, from: &str) -> String {
    until(&format!("the {task} leaves {from}"), || {
        let status = status(peers);
        assert_ne!(status["state"], "failed", "{status:#}");
        let peer = status[task]["peer"].as_str().filter(|peer| *peer != from)?;
        (status["state"] == "streaming").then(|| peer.to_owned())
    })
}

/// Waits until the peer's present start, known by its address, is seen in this standing.
fn await_member_state(peers: &PeerGroup, name: &str, standing: &str) {
    let address = peers.peer(name).run_field("peer");
    for peer in peers.members.iter().filter(|peer| peer.is_running()) {
        until(&format!("{} sees {name} {standing}", peer.name), || {
            let members = peer.json(&["members"]).ok()?;
            let mut members = members["members"].as_array()?.iter();
            let is_so = |member: &Value| member["state"] == standing && member["address"] == address.as_str();
            members.any(|member| member["name"] == name && is_so(member)).then_some(())
        });
    }
}

/// The peer that is asked; another one than `name`, so that the command is passed on.
fn run_via_other_peer(peers: &PeerGroup, command: &str, name: &str) {
    let asked = peers
        .members
        .iter()
        .find(|peer| peer.name != name && peer.is_running())
        .unwrap();
    let answer = asked.json(&["node", command, name]).unwrap();
    assert_eq!(
        (answer["name"].as_str(), answer["changed"].as_bool()),
        (Some(name), Some(true))
    );
    let again = asked.json(&["node", command, name]).unwrap();
    assert_eq!(again["changed"], false, "repeating is safe");
}

/// Drains the owner of a task while rows flow, then lets it take tasks again.
fn drain_owner(cluster: &TestCluster, traffic: &Traffic, task: &str) -> String {
    let peers = &cluster.peers;
    let from = cluster.await_task_peer(task);
    run_via_other_peer(peers, "drain", &from);
    await_moved(peers, task, &from);
    cluster.runtime.block_on(traffic.await_new_row());
    from
}

#[test]
#[ignore = "needs MySQL"]
fn planned_moves_lose_no_rows() {
    let mut cluster = TestCluster::builder(JOB)
        .tables(&["t"])
        .columns(Traffic::COLUMNS)
        .two_sites(2, 2)
        .start();
    let traffic = cluster.runtime.block_on(Traffic::start(&cluster.schema));
    cluster.runtime.block_on(traffic.await_new_row());

    let drained = drain_owner(&cluster, &traffic, "sink");
    // It is a fact of the peer: a restart does not end it, and it takes nothing back.
    let seed = cluster.peers.any().run_field("peer");
    let seed = if cluster.peers.any().name == drained {
        cluster.peers.members[1].run_field("peer")
    } else {
        seed
    };
    let holder = owner(&cluster.peers, "sink");
    cluster.peers.peer_mut(&drained).restart(Some(&seed));
    await_member_state(&cluster.peers, &drained, "draining");
    assert_eq!(owner(&cluster.peers, "sink"), holder);
    run_via_other_peer(&cluster.peers, "undrain", &drained);
    await_member_state(&cluster.peers, &drained, "alive");
    assert_eq!(
        owner(&cluster.peers, "sink"),
        holder,
        "a peer that is back takes nothing by itself"
    );

    let drained = drain_owner(&cluster, &traffic, "source");
    run_via_other_peer(&cluster.peers, "undrain", &drained);

    let from = owner(&cluster.peers, "sink");
    assert!(cluster.peers.peer_mut(&from).terminate().success());
    await_moved(&cluster.peers, "sink", &from);
    cluster.runtime.block_on(traffic.await_new_row());

    let from = cluster.await_task_peer("source");
    cluster.peers.peer(&from).json(&["node", "leave"]).unwrap();
    let asked = cluster
        .peers
        .members
        .iter()
        .find(|peer| peer.is_running() && peer.name != from)
        .unwrap();
    until("the source has left", || {
        let status = asked.json(&["status", JOB]).ok()?;
        let peer = status["source"]["peer"].as_str().filter(|peer| *peer != from)?;
        (status["state"] == "streaming").then(|| peer.to_owned())
    });
    cluster.runtime.block_on(traffic.await_new_row());
    assert!(cluster.peers.peer_mut(&from).await_exit().success());

    cluster.runtime.block_on(traffic.end());
    cluster.await_caught_up(&["t"]);
}
