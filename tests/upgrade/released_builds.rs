//! The rolling upgrade of docs/operations/upgrade.md, with a real build of the last release in the same cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::broker::Broker;
use crate::support::compare::difference;
use crate::support::guard;
use crate::support::peers::binary_under_test;
use crate::support::wait::until;
use crate::upgrade::archive::{Archive, run};
use crate::upgrade::kept_data::{assert_topic_is_equal, await_caught_up, settle_stale_topic};
use crate::upgrade::released_peer::ReleasedPeer;

const RELEASE: &str = "8b387bcb";
const KAFKA_JOB: &str = "topic-8b387bcb";

fn released_build() -> PathBuf {
    let path = run(Command::new(guard::script("lib/build-release")).arg(RELEASE));
    String::from_utf8(path).unwrap().trim().into()
}

/// Each round writes to the source, and the MySQL jobs must follow with the peers as they are.
fn assert_jobs_follow(archive: &Archive, peers: &[ReleasedPeer; 2], round: usize) {
    archive.sql(
        "source",
        &format!(
            "INSERT INTO shop.ledger VALUES ({round}, 'rolling'); ALTER TABLE shop.customers ADD c{round} INT DEFAULT {round}; \
             INSERT INTO logs.t VALUES (10{round}, 'rolling'); INSERT INTO pair.t VALUES (10{round}, 'rolling')"
        ),
    );
    archive.sql("target", &format!("INSERT INTO pair.t VALUES (20{round}, 'rolling back')"));
    for peer in peers {
        for job in ["shop", "archive", "to-beijing"] {
            await_caught_up(archive, peer, "source", job);
        }
        await_caught_up(archive, peer, "target", "to-shanghai");
    }
    let [source, target] = ["source", "target"].map(|role| archive.server(role));
    for (schema, table) in [("shop", "ledger"), ("shop", "customers"), ("pair", "t")] {
        assert_eq!(archive.runtime.block_on(difference(&source, &target, schema, table)), None);
    }
    // A change through either peer reaches the other, and each can read the other's snapshot.
    for (index, peer) in peers.iter().enumerate() {
        let other = &peers[1 - index];
        let version = peer.json(&["set", "filtered", &format!("link.batch_delay={round}{index} ms")])["version"].clone();
        other.await_status("filtered", "has the new version", |status| status["version"] == version);
        peer.json(&["cluster", "snapshot", "save", "rolling.snap"]);
        other.json(&["cluster", "snapshot", "inspect", "rolling.snap"]);
    }
}

fn assert_topic_follows(archive: &Archive, peers: &[ReleasedPeer; 2], broker: &Broker) {
    for peer in peers {
        await_caught_up(archive, peer, "source", KAFKA_JOB);
    }
    assert_topic_is_equal(archive, broker);
}

fn restart_as(archive: &Archive, peer: ReleasedPeer, name: &'static str, binary: &Path) -> ReleasedPeer {
    peer.json(&["node", "leave", "--restart"]);
    until("the peer has left", || peer.has_exited().then_some(()));
    drop(peer);
    ReleasedPeer::start(archive, name, binary)
}

#[test]
#[ignore = "needs MySQL, Kafka and the repository's history"]
fn p25_peers_are_upgraded_one_at_a_time_and_one_can_be_downgraded() {
    let (old, new) = (released_build(), binary_under_test());
    let archive = Archive::unpack(RELEASE, "cluster");
    archive.start_servers();
    // The test of this archive's data has the same topics on the shared broker.
    let broker = Broker::own("rolling");
    archive.restore_topics(&broker);
    let peers = ["sh-1", "bj-1"].map(|name| ReleasedPeer::start(&archive, name, &old));
    peers[0].json(&["resume", "to-shanghai"]);
    assert_jobs_follow(&archive, &peers, 1);
    assert_topic_follows(&archive, &peers, &broker);

    // The old release publishes nothing for this statement.
    archive.sql("source", "TRUNCATE logs.t");
    await_caught_up(&archive, &peers[1], "source", KAFKA_JOB);

    let [source, sink] = peers;
    let peers = [source, restart_as(&archive, sink, "bj-1", &new)];
    assert_jobs_follow(&archive, &peers, 2);
    settle_stale_topic(&archive, &peers[1]);
    assert_topic_follows(&archive, &peers, &broker);
    assert_eq!(
        archive.sql("target", "SELECT definition FROM peer_meta.scope WHERE job = ''"),
        r#"{"format":6}"#
    );

    // The old release must be able to use the meta schema after the new one. It must leave the converted meta topic alone.
    let [source, sink] = peers;
    let source = restart_as(&archive, source, "sh-1", &new);
    let with_token = ["jobs", "--token-file", "viewer.token"];
    sink.json(&with_token);
    source.json(&["token", "remove", "viewer"]);
    drop(sink);
    fs::rename(
        archive.folder.join("bj-1/peer.redb.before-6"),
        archive.folder.join("bj-1/peer.redb"),
    )
    .unwrap();
    let peers = [source, ReleasedPeer::start(&archive, "bj-1", &old)];
    until("the downgraded peer rejects the removed token", || {
        peers[1]
            .try_json(&with_token)
            .err()
            .filter(|error| error.contains("PEER2204"))
    });
    assert_jobs_follow(&archive, &peers, 3);
    peers[0].await_status(KAFKA_JOB, "has stopped", |status| {
        assert_ne!(status["caught_up"], true, "the old release is running the job");
        status["problem"]["code"] == "PEER1507"
    });

    let [source, sink] = peers;
    let peers = [source, restart_as(&archive, sink, "bj-1", &new)];
    peers[1].json(&["restart", KAFKA_JOB]);
    for peer in &peers {
        until("the peer knows of the restart", || {
            (peer.json(&["status", KAFKA_JOB])["state"] != "failed").then_some(())
        });
    }
    assert_jobs_follow(&archive, &peers, 4);
    assert_topic_follows(&archive, &peers, &broker);
}
