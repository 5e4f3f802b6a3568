//! Accidents on the source.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{PrintedFix, filled, orders, streaming};
use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::servers;

#[test]
#[ignore = "needs MySQL"]
fn peer1318_change_in_statement_format_is_resynchronized() {
    let cluster = streaming(orders());
    cluster.on_source(&["SET SESSION binlog_format = STATEMENT; INSERT INTO {}.t VALUES (2, 'as a statement')"]);
    PrintedFix::await_for(&cluster, "PEER1318").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn unlogged_schema_change_is_resynchronized() {
    let cluster = streaming(orders());
    cluster.on_source(&["SET sql_log_bin = 0", "ALTER TABLE {}.t MODIFY v BIGINT"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 2)"]);
    PrintedFix::await_for(&cluster, "PEER1318").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1326_purged_binary_log_is_resynchronized() {
    let mut cluster = orders().private_source(&[]).start();
    cluster.peers.kill_all();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'purged')"]);
    cluster.purge_source_logs();
    cluster.peers.restart_all();
    cluster.await_state("failed");
    PrintedFix::await_for(&cluster, "PEER1326").run(&cluster);
}

/// Starts a job on a source that must be restarted with another option.
fn change_option(cluster: &TestCluster, code: &str, words: &str, option: &str) {
    cluster.submit_unchecked();
    let restart = || {
        servers::stop("orders");
        servers::start_again("orders", &[option]);
    };
    PrintedFix::await_for(cluster, code).follow(words, restart).run(cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1301_stopped_server_is_started() {
    let cluster = streaming(orders().private_source(&[]));
    servers::stop("orders");
    let fix = PrintedFix::await_for(&cluster, "PEER1301").follow("the server is running", || servers::start_again("orders", &[]));
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, '2')"]);
    fix.run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1319_corrupt_binary_log_is_left_behind() {
    let mut cluster = streaming(orders().private_source(&[]));
    cluster.peers.kill_all();
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, REPEAT('x', 200))"]);
    let (name, end) = cluster.runtime.block_on(cluster.source.log_end());
    let file = fs::OpenOptions::new()
        .write(true)
        .open(Path::new(&cluster.source.data_folder()).join(name))
        .unwrap();
    file.write_all_at(b"y", end - 100).unwrap();
    cluster.peers.restart_all();
    cluster.await_state("failed");
    PrintedFix::await_for(&cluster, "PEER1319").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1353_binary_log_is_enabled() {
    let cluster = filled(orders().private_source(&["--skip-log-bin"]));
    change_option(&cluster, "PEER1353", "start the server with log_bin", "--log-bin=binlog");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1354_gtids_are_enabled() {
    let cluster = filled(orders().private_source(&["--gtid-mode=OFF", "--enforce-gtid-consistency=OFF"]));
    cluster.cli(&[
        "submit",
        "--no-check",
        &cluster.edited_file(&[("[sink]", "[sink]\nloop = \"guard\"")]),
    ]);
    PrintedFix::await_for(&cluster, "PEER1354").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1367_binary_log_filter_is_removed() {
    let cluster = filled(orders().private_source(&["--binlog-do-db=other"]));
    change_option(&cluster, "PEER1367", "remove binlog-do-db", "--binlog-format=ROW");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1368_replicated_changes_are_logged() {
    let cluster = filled(orders().private_source(&["--log-replica-updates=OFF"]));
    cluster.on_source(&[
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1",
        "START REPLICA SQL_THREAD",
    ]);
    change_option(&cluster, "PEER1368", "log_replica_updates = ON", "--log-replica-updates=ON");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1406_huge_row_is_shortened() {
    let cluster = streaming(
        orders()
            .columns("id INT PRIMARY KEY, v LONGBLOB")
            .private_source(&["--max-allowed-packet=1G"]),
    );
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, REPEAT('x', 257 << 20))"]);
    let shorten = || cluster.on_source(&["SET binlog_row_image = MINIMAL", "UPDATE {}.t SET v = 'x' WHERE id = 2"]);
    PrintedFix::await_for(&cluster, "PEER1406")
        .follow("shorten the row", shorten)
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer2064_transactions_lost_in_a_failover_are_removed() {
    let cluster = filled(orders().private_source(&[]));
    let standby = servers::start("standby", &[]);
    cluster.replicate(standby, cluster.source);
    cluster.run(&standby, &["SET GLOBAL read_only = ON", "STOP REPLICA"]);
    cluster.start_job_from(&cluster.rewritten_file(|text| accounts::with_standby(text, cluster.source, standby)));
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'lost')"]);
    cluster.await_equal();
    cluster.source.kill();
    cluster.run(
        &standby,
        &["SET GLOBAL read_only = OFF", "INSERT INTO {}.t VALUES (3, 'new')"],
    );
    cluster.await_status("the loss is found", |status| {
        status["problem"]["detail"].to_string().contains("lacks")
    });
    PrintedFix::await_for(&cluster, "PEER2064")
        .follow("will never arrive", || ())
        .recover(&cluster);
    cluster.await_rows(servers::servers().target, "11,3new");
}
