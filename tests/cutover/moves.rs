//! Moves that close no server: a task to another peer, and applications to a target into which two shards were merged.

use crate::support::cluster::TestCluster;
use crate::support::wait::until;

#[test]
#[ignore = "needs MySQL"]
fn moved_task_can_still_fail_over() {
    let mut cluster = TestCluster::streaming("move", &["t"]);
    cluster.peers.add("other", "dc1", &[]);
    cluster.peers.await_members(2);
    for task in ["source", "sink"] {
        cluster.cli(&["move", "move", &format!("--{task}"), "other"]);
        cluster.await_status("it has moved", |status| {
            status[task]["peer"] == "other" && status["source"]["peer"] == "other"
        });
    }
    until("the new owner logs the move", || {
        let log = cluster.peers.peer("other").log();
        log.contains("sink task moved here").then_some(())
    });
    cluster.peers.peer_mut("other").kill();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_equal();
    assert!(
        cluster
            .peers
            .any()
            .json(&["move", "move", "--sink", "other"])
            .unwrap_err()
            .contains("PEER1748")
    );
}

#[test]
#[ignore = "needs MySQL"]
fn switch_waits_until_merged_shards_are_idle() {
    let sites = TestCluster::builder("shards").site_tables().one_peer().build();
    sites.on_site(
        0,
        &[
            "CREATE TABLE {}.orders_1 LIKE {}.t",
            "CREATE TABLE {}.orders_2 LIKE {}.t",
            "INSERT INTO {}.orders_1 VALUES (1, 'a')",
        ],
    );
    let file = sites.site_job_file_with(
        (0, ""),
        (1, ""),
        "table = '/orders_\\d+/'\nto = { table = 't' }\nmerge = true",
    );
    sites.use_root_login(&file);
    sites.start_job_from(&file);
    assert!(
        sites
            .refusal(&["switch", "0-1", "--wait-for-quiet"])
            .contains("--no-failback")
    );
    sites.on_site(0, &["INSERT INTO {}.orders_2 VALUES (2, 'b')"]);
    let switch = ["switch", "0-1", "--wait-for-quiet", "--no-failback", "--timeout", "2m"];
    // The rows that only the target has could belong to any writer, so the verdict is "not compared".
    sites.assert_refused(&switch, "--no-verify");
    assert_eq!(sites.cli(&[&switch[..], &["--no-verify"]].concat())["phase"], "done");
    assert_eq!(sites.site_text(1, "SELECT GROUP_CONCAT(v ORDER BY id) FROM {}.t"), "a,b");
    assert_eq!(sites.cli(&["status", "0-1"])["state"], "stopped");
}
