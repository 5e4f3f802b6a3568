//! A source of two servers under MySQL's own replication: the job follows whichever is the primary, and never leaves a transaction out.

use std::time::Duration;

use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::servers::{self, Server, servers};
use crate::support::wait::deadline;

const READ_ONLY: &str = "SET GLOBAL read_only = ON";
const WRITABLE: &str = "SET GLOBAL read_only = OFF";

/// Writes a row, and returns the GTIDs of its server with it.
fn insert(cluster: &TestCluster, server: Server, id: u32) -> String {
    cluster.run(&server, &[&format!("INSERT INTO {{}}.t VALUES ({id}, '')")]);
    cluster.runtime.block_on(server.executed()).to_string()
}

fn wait(cluster: &TestCluster, gtids: &str, limit: Duration) -> Result<(), String> {
    let limit = format!("{}ms", limit.as_millis());
    cluster
        .peers
        .any()
        .json(&["wait", &cluster.job.name, "--gtid", gtids, "--timeout", &limit])
        .map(drop)
}

fn assert_arrives(cluster: &TestCluster, gtids: &str, rows: &str) {
    wait(cluster, gtids, deadline()).unwrap_or_else(|talk| panic!("{talk}\n{:#}", cluster.status()));
    assert_eq!(
        cluster.text(&servers().target, "SELECT GROUP_CONCAT(id ORDER BY id) FROM {}.t"),
        rows
    );
}

fn await_reason(cluster: &TestCluster, words: &str) {
    cluster.await_status(words, |status| {
        status["problem"]["detail"].as_str().is_some_and(|text| text.contains(words))
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p3_job_survives_switchover_lagging_primary_split_brain_and_server_loss() {
    let mut cluster = TestCluster::builder("failover").tables(&["t"]).private_source(&[]).build();
    let (first, second) = (cluster.source, servers::start("standby", &[]));
    cluster.replicate(second, first);
    cluster.run(&second, &[READ_ONLY, "STOP REPLICA", "CREATE DATABASE errant"]);
    let file = cluster.file();
    let text = accounts::with_standby(&std::fs::read_to_string(&file).unwrap(), first, second);
    std::fs::write(&file, text).unwrap();
    let submitted = cluster.peers.add("one", "dc1", &[]).json(&["submit", &file]).unwrap();
    assert!(
        submitted["warnings"].to_string().contains("errant transactions"),
        "{submitted}"
    );
    assert_arrives(&cluster, &insert(&cluster, first, 1), "1");

    // The replica is promoted before it has the first row.
    cluster.run(&first, &[READ_ONLY]);
    cluster.run(&second, &[WRITABLE]);
    let promoted = insert(&cluster, second, 2);
    await_reason(&cluster, "lacks 1 transaction (");
    assert!(
        wait(&cluster, &promoted, Duration::from_millis(100))
            .unwrap_err()
            .contains("PEER1744")
    );
    cluster.run(&first, &[WRITABLE]);
    await_reason(&cluster, "accept writes; only");
    cluster.run(&first, &[READ_ONLY]);
    cluster.replicate(second, first);
    assert_arrives(&cluster, &promoted, "1,2");
    cluster.await_status("it names the new primary", |status| {
        status["source"]["endpoint"] == format!("127.0.0.1:{}", second.port)
    });
    // The first server lacks the second row, so this fails if it is compared.
    cluster.job_command("verify");

    // From here on the replica is semi-synchronous. The job must not count as one that confirms a commit.
    for (server, role) in [(second, "source"), (first, "replica")] {
        let install = format!("INSTALL PLUGIN rpl_semi_sync_{role} SONAME 'semisync_{role}.so'");
        cluster.run(&server, &[&install, &format!("SET GLOBAL rpl_semi_sync_{role}_enabled = ON")]);
    }
    cluster.replicate(first, second);
    assert_arrives(&cluster, &insert(&cluster, second, 3), "1,2,3");
    let counter = |name: &str| {
        cluster
            .runtime
            .block_on(second.status(&format!("Rpl_semi_sync_source_{name}")))
    };
    assert_eq!((counter("clients"), counter("yes_tx")), (1, 1));
    second.kill();
    cluster.run(&first, &["STOP REPLICA IO_THREAD", WRITABLE]);
    assert_arrives(&cluster, &insert(&cluster, first, 4), "1,2,3,4");
}
