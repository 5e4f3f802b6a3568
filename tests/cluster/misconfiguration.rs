//! The cluster notices its own accidents: a data_dir that was restored or copied, a wrong advertised address, a frozen peer.

use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::support::guard::{self, copy_folder};
use crate::support::job_bed::JobBed;
use crate::support::peers::{TestCluster, peer_command};
use crate::support::wait::until;

const LIMIT: Duration = Duration::from_secs(30);

/// Lets a peer with this data_dir join, and returns what it has printed when it has given up.
fn refused_join(cluster: &TestCluster, seed: &str, data_dir: &str, flags: &[&str]) -> String {
    let mut command = peer_command();
    command
        .args(["join", "--seed", seed, "--name", "new", "--key-file"])
        .arg(cluster.key_file());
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
    until("the peer gives up", LIMIT, || child.try_wait().unwrap());
    String::from_utf8_lossy(&child.wait_with_output().unwrap().stderr).into_owned()
}

#[test]
fn c1_p6_a_stop_is_obeyed_although_its_peer_was_restored_from_a_backup() {
    let mut bed = JobBed::streaming("rollback", &["t"]);
    let (data, backup) = (bed.cluster.any().data_dir(), guard::folder().join("backup"));
    bed.cluster.add("two", "dc1", &[]);
    let seed = bed.cluster.peer("two").run_field("peer");
    bed.cluster.peer_mut("one").kill();
    copy_folder(&data, &backup);
    bed.cluster.peer_mut("one").restart(Some(&seed));
    bed.cluster.await_members(2);
    for verb in ["pause", "resume", "restart"] {
        bed.act(verb);
    }
    until("the other peer has these orders", LIMIT, || {
        bed.cluster
            .peer("two")
            .json(&["history", &bed.job.name])
            .ok()?
            .to_string()
            .contains("restart")
            .then_some(())
    });

    bed.cluster.kill_all();
    copy_folder(&backup, &data);
    bed.cluster.peer_mut("one").start_alone();
    bed.act("stop");
    let seed = bed.cluster.peer("one").run_field("peer");
    bed.cluster.peer_mut("two").restart(Some(&seed));
    bed.cluster.await_members(2);
    bed.await_seen(bed.cluster.peer("two"), "the stop has arrived", |status| {
        status["state"] == "stopped"
    });
}

#[test]
fn c1_a_peer_with_a_copied_data_dir_names_the_cause_and_leaves() {
    let mut cluster = TestCluster::new("clone");
    let data = cluster.add("one", "dc1", &[]).data_dir();
    let seed = cluster.add("two", "dc1", &[]).run_field("peer");
    cluster.await_members(2);
    cluster.peer("one").signal("STOP");
    copy_folder(&data, &guard::folder().join("copy"));
    cluster.peer("one").signal("CONT");
    let talk = refused_join(&cluster, &seed, "copy", &[]);
    assert!(
        talk.contains("PEER1606") && talk.contains(&cluster.peer("one").run_field("peer")),
        "{talk}"
    );
    until("the original is a member again", LIMIT, || {
        let members = cluster.peer("two").json(&["members"]).ok()?;
        members["members"]
            .as_array()?
            .iter()
            .any(|member| member["name"] == "one" && member["state"] == "alive")
            .then_some(())
    });
}

#[test]
fn c2_an_advertised_address_that_nobody_can_call_is_refused_on_either_side() {
    let (mut good, mut bad) = (TestCluster::new("reached"), TestCluster::new("unreached"));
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
fn c5_p12_a_frozen_sink_loses_its_row_locks_within_seconds() {
    let bed = JobBed::streaming("frozen", &["t"]);
    bed.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    bed.await_equal(LIMIT);
    let lock = bed.locked("BEGIN; SELECT * FROM {}.t WHERE id = 2 FOR UPDATE");
    bed.on_source(&["UPDATE {}.t SET v = 'c'"]);
    let free = "SELECT COUNT(*) FROM (SELECT id FROM {}.t WHERE id = 1 FOR UPDATE SKIP LOCKED) free";
    until("the sink is frozen with a row locked", LIMIT, || {
        bed.cluster.any().signal("STOP");
        let is_locked = bed.target_number(free) == 0;
        if !is_locked {
            bed.cluster.any().signal("CONT");
        }
        is_locked.then_some(())
    });
    let frozen_at = Instant::now();
    until("the row is free", LIMIT, || (bed.target_number(free) == 1).then_some(()));
    // 2 s for the lock that its statement waits for, and 5 s of `wait_timeout`, both timed by the server.
    assert!(frozen_at.elapsed() < Duration::from_secs(15), "{:?}", frozen_at.elapsed());
    drop(lock);
    bed.cluster.any().signal("CONT");
    bed.await_equal(3 * LIMIT);
}
