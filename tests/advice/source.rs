//! Accidents on the source.

use super::{PrintedFix, streaming};
use crate::support::cluster::TestCluster;

#[test]
#[ignore = "needs MySQL"]
fn change_in_statement_format_is_resynchronized() {
    let cluster = streaming("statement");
    cluster.on_source(&["SET SESSION binlog_format = STATEMENT; INSERT INTO {}.t VALUES (2, 'as a statement')"]);
    PrintedFix::await_for(&cluster, "PEER1318").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn unlogged_schema_change_is_resynchronized() {
    let cluster = streaming("unlogged");
    cluster.on_source(&["SET sql_log_bin = 0", "ALTER TABLE {}.t MODIFY v BIGINT"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 2)"]);
    PrintedFix::await_for(&cluster, "PEER1318").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn purged_binary_log_is_resynchronized() {
    let mut cluster = TestCluster::builder("expired")
        .tables(&["t"])
        .private_source(&[])
        .one_peer()
        .start();
    cluster.peers.kill_all();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'purged')"]);
    cluster.purge_source_logs();
    cluster.peers.restart_all();
    cluster.await_state("failed");
    PrintedFix::await_for(&cluster, "PEER1326").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn statement_logging_is_switched_off() {
    let cluster = TestCluster::builder("format")
        .tables(&["t"])
        .private_source(&[])
        .one_peer()
        .build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')", "SET GLOBAL binlog_format = STATEMENT"]);
    cluster.submit_unchecked();
    PrintedFix::await_for(&cluster, "PEER1356").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn offline_mode_is_ended() {
    let cluster = TestCluster::builder("offline")
        .tables(&["t"])
        .private_source(&[])
        .one_peer()
        .start();
    cluster.on_source(&["SET GLOBAL offline_mode = ON", "INSERT INTO {}.t VALUES (1, 'a')"]);
    PrintedFix::await_for(&cluster, "PEER1308").run(&cluster);
}
