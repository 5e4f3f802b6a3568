//! Accidents on the source.

use super::{PrintedFix, orders, streaming};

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

#[test]
#[ignore = "needs MySQL"]
fn peer1356_statement_logging_is_switched_off() {
    let cluster = orders().private_source(&[]).build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')", "SET GLOBAL binlog_format = STATEMENT"]);
    cluster.submit_unchecked();
    PrintedFix::await_for(&cluster, "PEER1356").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn offline_mode_is_ended() {
    let cluster = orders().private_source(&[]).start();
    cluster.on_source(&["SET GLOBAL offline_mode = ON", "INSERT INTO {}.t VALUES (1, 'a')"]);
    PrintedFix::await_for(&cluster, "PEER1308").run(&cluster);
}
