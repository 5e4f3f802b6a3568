//! The cluster notices its own accidents: a data_dir that was restored or copied, a wrong advertised address, a frozen peer.

use std::process::Stdio;
use std::time::Duration;

use crate::support::cluster::TestCluster;
use crate::support::control_clock::ControlClock;
use crate::support::guard::{self, copy_folder};
use crate::support::peers::{PeerGroup, peer_command};
use crate::support::wait::until;

/// Lets a peer with this data_dir join, and returns what it has printed when it has given up.
fn refused_join(peers: &PeerGroup, seed: &str, data_dir: &str, flags: &[&str]) -> String {
    let mut command = peer_command();
    command
        .args(["join", "--seed", seed, "--name", "new", "--key-file"])
        .arg(peers.key_file());
    command.args([
        "--listen",
        "127.0.0.1:0",
        "--admin",
        "127.0.0.1:0",
        "--http",
        "127.0.0.1:0",
        "--data-dir",
    ]);
    let mut child = command
        .arg(guard::folder().join(data_dir))
        .args(flags)
        .env("PEER_LOG", "error")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    std::fs::write(guard::folder().join(format!("{}.pid", child.id())), child.id().to_string()).unwrap();
    until("the peer gives up", || child.try_wait().unwrap());
    String::from_utf8_lossy(&child.wait_with_output().unwrap().stderr).into_owned()
}

#[test]
#[ignore = "needs MySQL"]
fn p6_stop_is_obeyed_after_a_peer_is_restored_from_backup() {
    let mut cluster = TestCluster::streaming("rollback", &["t"]);
    let (data, backup) = (cluster.peers.any().data_dir(), guard::folder().join("backup"));
    cluster.peers.add("two", "dc1", &[]);
    let seed = cluster.peers.peer("two").run_field("peer");
    cluster.peers.peer_mut("one").kill();
    copy_folder(&data, &backup);
    cluster.peers.peer_mut("one").restart(Some(&seed));
    cluster.peers.await_members(2);
    for verb in ["pause", "resume", "restart"] {
        cluster.job_command(verb);
    }
    until("the other peer has these orders", || {
        cluster
            .peers
            .peer("two")
            .json(&["history", &cluster.job.name])
            .ok()?
            .to_string()
            .contains("restart")
            .then_some(())
    });

    cluster.peers.kill_all();
    copy_folder(&backup, &data);
    cluster.peers.peer_mut("one").start_alone();
    cluster.job_command("stop");
    let seed = cluster.peers.peer("one").run_field("peer");
    cluster.peers.peer_mut("two").restart(Some(&seed));
    cluster.peers.await_members(2);
    cluster.await_status_on(cluster.peers.peer("two"), "the stop has arrived", |status| {
        status["state"] == "stopped"
    });
}

#[test]
#[ignore = "starts real peers"]
fn peer_with_a_cloned_data_dir_exits_with_an_explanation() {
    let mut peers = PeerGroup::new("clone");
    let data = peers.add("one", "dc1", &[]).data_dir();
    let seed = peers.add("two", "dc1", &[]).run_field("peer");
    peers.await_members(2);
    peers.peer("one").signal("STOP");
    copy_folder(&data, &guard::folder().join("copy"));
    peers.peer("one").signal("CONT");
    let talk = refused_join(&peers, &seed, "copy", &[]);
    assert!(
        talk.contains("PEER1606") && talk.contains(&peers.peer("one").run_field("peer")),
        "{talk}"
    );
    until("the original is a member again", || {
        let members = peers.peer("two").json(&["members"]).ok()?;
        members["members"]
            .as_array()?
            .iter()
            .any(|member| member["name"] == "one" && member["state"] == "alive")
            .then_some(())
    });
}

#[test]
#[ignore = "needs MySQL"]
fn original_keeps_running_its_job_after_a_clone_has_exited() {
    let mut cluster = TestCluster::streaming("original", &["t"]);
    let seed = cluster.peers.add("two", "elsewhere", &[]).run_field("peer");
    cluster.peers.await_members(2);
    cluster.cli(&["node", "drain", "two"]);
    let original = cluster.peers.peer("one");
    original.signal("STOP");
    copy_folder(&original.data_dir(), &guard::folder().join("copy"));
    original.signal("CONT");
    let talk = refused_join(&cluster.peers, &seed, "copy", &[]);
    assert!(talk.contains("PEER1606"), "{talk}");

    for peer in &cluster.peers.members {
        until(&format!("{} lists the original as alive", peer.name), || {
            let members = peer.json(&["members"]).ok()?;
            let mut members = members["members"].as_array()?.iter();
            members
                .any(|member| member["name"] == "one" && member["state"] == "alive")
                .then_some(())
        });
    }
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_equal();
    for peer in &cluster.peers.members {
        cluster.await_status_on(peer, "the original runs the job", |status| {
            status["caught_up"] == true && status["sink"]["peer"] == "one"
        });
    }
    cluster.job_command("restart");
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.await_equal();
}

#[test]
#[ignore = "starts real peers"]
fn unreachable_advertised_address_is_refused() {
    let (mut good, mut bad) = (PeerGroup::new("reached"), PeerGroup::new("unreached"));
    let wrong = ["--advertise", "127.0.0.1:1"];
    let seeds = [
        good.add("one", "dc1", &[]).run_field("peer"),
        bad.add("one", "dc1", &wrong).run_field("peer"),
    ];
    let talk = refused_join(&good, &seeds[0], "joiner", &wrong);
    assert!(talk.contains("cannot reach this peer at 127.0.0.1:1"), "{talk}");
    let talk = refused_join(&bad, &seeds[1], "other-joiner", &[]);
    assert!(talk.contains("advertises 127.0.0.1:1"), "{talk}");
}

#[test]
#[ignore = "needs MySQL"]
fn p12_frozen_sink_loses_its_row_locks_within_seconds() {
    let cluster = TestCluster::streaming("frozen", &["t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    cluster.await_equal();
    let lock = cluster.locked("BEGIN; SELECT * FROM {}.t WHERE id = 2 FOR UPDATE");
    cluster.on_source(&["UPDATE {}.t SET v = 'c'"]);
    let free = "SELECT COUNT(*) FROM (SELECT id FROM {}.t WHERE id = 1 FOR UPDATE SKIP LOCKED) free";
    until("the sink is frozen with a row locked", || {
        cluster.peers.any().signal("STOP");
        let is_locked = cluster.target_number(free) == 0;
        if !is_locked {
            cluster.peers.any().signal("CONT");
        }
        is_locked.then_some(())
    });
    let frozen_for = ControlClock::start();
    until("the row is free", || (cluster.target_number(free) == 1).then_some(()));
    // 2 s for the lock that its statement waits for, and 5 s of `wait_timeout`, both timed by the server.
    frozen_for.assert_within(Duration::from_secs(15), "the row is free");
    drop(lock);
    cluster.peers.any().signal("CONT");
    cluster.await_equal();
}
