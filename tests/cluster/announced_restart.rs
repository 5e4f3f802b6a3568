//! A restart that is announced moves nothing: the sinks of the peer wait for it, and it goes on with them when it is back.
//!
//! The fence counts: one more epoch, won by the same peer, means that nobody else owned the sink in between. That the
//! wait ends after 90 s is a test of `peer_cluster::ownership::nomination`.

use std::time::Duration;

use serde_json::Value;
use support::cluster::TestCluster;
use support::job::JobFile;
use support::peers::TestPeer;
use support::wait::until;

use crate::support;
use crate::support::control_clock::ControlClock;

const JOB: &str = "announced";
/// A job whose owner is killed without an announcement, and the site in which its sink runs.
const CONTROL: &str = "control";

fn status(peer: &TestPeer) -> Option<Value> {
    peer.status(JOB).ok()
}

fn await_streaming(peer: &TestPeer) -> Value {
    until("the job streams", || {
        status(peer).filter(|status| status["state"] == "streaming")
    })
}

/// Every refusal leaves all peers as they are.
fn assert_refused(asked: &TestPeer, name: &str, word: &str) {
    let refused = asked.json(&["node", "leave", name, "--restart"]).expect_err("is refused");
    assert!(refused.contains(word), "{refused}");
}

/// Starts the control job with two peers of its own, and returns the name of its owner.
fn start_control_job(cluster: &mut TestCluster) -> String {
    cluster.peers.add("control-1", CONTROL, &[]);
    cluster.peers.add("control-2", CONTROL, &[]);
    cluster.peers.await_members(cluster.peers.members.len());
    cluster.on_source(&["CREATE TABLE {}.control (id INT PRIMARY KEY)"]);
    let job = JobFile {
        sink_site: Some(CONTROL),
        ..JobFile::new(CONTROL)
    };
    cluster.cli(&["submit", &cluster.write_job(&job, &["control"])]);
    let status = cluster.await_job_state(CONTROL, "streaming");
    status["sink"]["peer"].as_str().expect("an owner").to_owned()
}

#[test]
#[ignore = "needs MySQL"]
fn peer_keeps_its_sinks_across_an_announced_restart() {
    let mut cluster = TestCluster::builder(JOB).tables(&["t"]).two_sites(1, 2).build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 1)"]);
    let control_owner = start_control_job(&mut cluster);
    cluster.submit();
    let before = await_streaming(cluster.peers.any());
    let owner = before["sink"]["peer"].as_str().expect("an owner").to_owned();
    let asked = cluster
        .peers
        .members
        .iter()
        .find(|peer| peer.name != owner)
        .unwrap()
        .name
        .clone();
    assert_refused(cluster.peers.peer(&asked), "nobody", "nobody");
    let answer = cluster
        .peers
        .peer(&asked)
        .json(&["node", "leave", &owner, "--restart"])
        .unwrap();
    assert_eq!(
        (answer["name"].as_str(), answer["changed"].as_bool()),
        (Some(owner.as_str()), Some(true))
    );
    assert!(cluster.peers.peer_mut(&owner).await_exit().success());

    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 2)"]);
    let near = cluster.peers.peer(&asked);
    let awaited = format!("waiting for {owner} to come back (restart announced)");
    until("the others say whom they wait for", || {
        status(near).filter(|status| status["reason"] == awaited.as_str())
    });
    assert_refused(near, &owner, "the peer does not answer");
    let seed = near.run_field("peer");
    let assert_reserved = |cluster: &TestCluster| {
        let status = status(cluster.peers.peer(&asked)).expect("an answer");
        assert!(
            status["sink"]["peer"].is_null() && status["reason"] == awaited.as_str(),
            "{status:#}"
        );
    };

    // The control job loses its owner later, so its takeover shows that the usual takeover delay has expired for both jobs.
    cluster.peers.peer_mut(&control_owner).kill();
    TestCluster::await_job(
        cluster.peers.peer(&asked),
        CONTROL,
        "the control job is taken over",
        |status| {
            assert_reserved(&cluster);
            let sink = status["sink"]["peer"].as_str();
            status["state"] == "streaming" && sink.is_some_and(|peer| peer != control_owner)
        },
    );
    cluster.peers.peer_mut(&control_owner).restart(Some(&seed));
    // The only candidate for the reserved sink now starts another one, so it has had its opportunity.
    cluster.await_control_job(if owner == "bj-1" { "bj-2" } else { "bj-1" });
    assert_reserved(&cluster);

    cluster.peers.peer_mut(&owner).restart(Some(&seed));
    let after = await_streaming(cluster.peers.peer(&asked));
    let epoch = |status: &Value| status["sink"]["epoch"].as_u64().expect("an epoch");
    assert_eq!(after["sink"]["peer"], owner.as_str(), "{after:#}");
    assert_eq!(
        epoch(&after),
        epoch(&before) + 1,
        "somebody else owned it meanwhile: {after:#}"
    );
    let clock = ControlClock::start();
    until("nobody waits any more", || {
        status(cluster.peers.peer(&asked)).filter(|status| status["reason"].is_null() && status["caught_up"] == true)
    });
    clock.assert_within(Duration::from_secs(30), "the reservation ends before it expires");
    assert_eq!(cluster.runtime.block_on(cluster.difference("t")), None);

    // Asked for itself by name, for good: the sink moves.
    let answer = cluster.peers.peer(&owner).json(&["node", "leave", &owner]).unwrap();
    assert_eq!(
        (answer["action"].as_str(), answer["changed"].as_bool()),
        (Some("leave"), Some(true))
    );
    assert!(cluster.peers.peer_mut(&owner).await_exit().success());
    let moved = until("another peer has it", || {
        status(cluster.peers.peer(&asked)).filter(|status| status["state"] == "streaming")
    });
    assert_ne!(moved["sink"]["peer"], owner.as_str());
}
