//! Accidents among the peers, and on their machines.

use std::fs;

use super::{PrintedFix, filled, orders, streaming};
use crate::support::peers::PeerGroup;

#[test]
#[ignore = "needs MySQL"]
fn peer1218_stopped_peer_is_started() {
    let mut cluster = streaming(orders().two_sites(1, 1));
    cluster.peers.peer_mut("sh-1").kill();
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, '2')"]);
    let seed = cluster.peers.peer("bj-1").run_field("peer");
    PrintedFix::await_for(&cluster, "PEER1218")
        .follow("start the peers that are down", || {
            cluster.peers.peer_mut("sh-1").restart(Some(&seed))
        })
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1316_target_is_left_to_the_job_of_another_cluster() {
    let mut cluster = streaming(orders());
    let _owners = std::mem::replace(&mut cluster.peers, PeerGroup::new("other"));
    cluster.peers.add("two", "dc1", &[]);
    cluster.submit_unchecked();
    PrintedFix::await_for(&cluster, "PEER1316").paste(&cluster);
    assert!(cluster.refusal(&["status", "orders"]).contains("PEER1051"));
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, '2')"]);
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn peer1604_deleted_directory_is_created_again() {
    let cluster = streaming(orders().columns("id INT PRIMARY KEY, v LONGTEXT").private_source(&[]));
    let spill = cluster.peers.any().data_dir().join("spill");
    fs::remove_dir(&spill).unwrap();
    let insert = "INSERT INTO {}.t VALUES (2, REPEAT('x', 3000000)), (3, REPEAT('y', 3000000))";
    cluster.on_source(&["XA START 'x'", insert, "XA END 'x'", "XA PREPARE 'x'", "XA COMMIT 'x'"]);
    PrintedFix::await_for(&cluster, "PEER1604")
        .follow("the directory exists", || fs::create_dir(&spill).unwrap())
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1706_one_of_two_concurrent_versions_is_chosen() {
    let mut cluster = filled(orders().tables(&["t", "u", "w"]).peer_per_site());
    // A version that has run would be preferred, so neither may start.
    cluster.job.sink_site = Some("nowhere");
    cluster.set_cut(true);
    for (peer, table) in cluster.peers.members.iter().zip(["u", "w"]) {
        peer.json(&["submit", "--no-check", &cluster.file_of(&["t", table])]).unwrap();
    }
    cluster.set_cut(false);
    cluster.job.sink_site = None;
    PrintedFix::await_for(&cluster, "PEER1706")
        .edit("choose the correct version", cluster.file())
        .run(&cluster);
}
