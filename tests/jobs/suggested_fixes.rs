//! No dead ends: each test stops a running job, does what the error says, and ends with equal tables.

use std::time::Duration;

use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::wait::until;

const LIMIT: Duration = Duration::from_secs(60);

/// Waits until the job has stopped, and returns the error, whose advice must have all these words.
fn await_advice(cluster: &TestCluster, words: &[&str]) -> Value {
    let status = cluster.await_status("the job stops", |status| {
        status["state"] == "failed" || status["state"] == "paused"
    });
    let error = status["errors"][0].clone();
    assert!(
        words.iter().all(|word| error["fix"].as_str().unwrap().contains(word)),
        "{error:#}"
    );
    error
}

fn copy_again(cluster: &TestCluster, existing_table: &str) {
    let setting = format!("existing_table = \"{existing_table}\"");
    await_advice(cluster, &["peer purge", &setting]);
    cluster.ask(&["purge", &cluster.job.name, "--yes"]);
    cluster.ask(&["submit", &cluster.edited_file(&[("[sink]", &format!("[sink]\n{setting}"))])]);
    cluster.await_state("streaming");
    cluster.await_equal(LIMIT);
}

/// Changes the target under a running job, so that it refuses the source's next row.
fn repair_target(word: &str, damage: &str, advice: &str, repair: &str) {
    let cluster = TestCluster::streaming(word, &["t"]);
    cluster.on_target(&[damage]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1000, 'longer than three')"]);
    await_advice(&cluster, &[advice, "peer restart"]);
    cluster.on_target(&[repair]);
    cluster.act("restart");
    cluster.await_equal(LIMIT);
}

#[test]
fn a_table_that_is_missing_on_the_target() {
    repair_target(
        "notable",
        "RENAME TABLE {}.t TO {}.away",
        "on the target, including its rows",
        "RENAME TABLE {}.away TO {}.t",
    );
}

#[test]
fn a_column_that_is_missing_on_the_target() {
    repair_target("nocolumn", "ALTER TABLE {}.t DROP v", "`v`", "ALTER TABLE {}.t ADD v TEXT");
}

#[test]
fn a_column_that_is_too_short_on_the_target() {
    repair_target(
        "short",
        "ALTER TABLE {}.t MODIFY v VARCHAR(3)",
        "`v`",
        "ALTER TABLE {}.t MODIFY v TEXT",
    );
}

#[test]
fn a_key_that_is_too_small_on_the_target() {
    repair_target(
        "small",
        "ALTER TABLE {}.t MODIFY id TINYINT",
        "`id`",
        "ALTER TABLE {}.t MODIFY id INT",
    );
}

#[test]
fn a_check_constraint_that_only_the_target_has() {
    let (damage, repair) = (
        "ALTER TABLE {}.t ADD CONSTRAINT c CHECK (id < 9)",
        "ALTER TABLE {}.t ALTER CHECK c NOT ENFORCED",
    );
    repair_target("checked", damage, "ALTER CHECK `c` NOT ENFORCED", repair);
}

#[test]
fn a_change_in_statement_format() {
    let cluster = TestCluster::streaming("statement", &["t"]);
    cluster.on_source(&["SET SESSION binlog_format = STATEMENT; INSERT INTO {}.t VALUES (1, 'as a statement')"]);
    let (error, job) = (
        await_advice(&cluster, &["peer skip", "peer resync", "peer restart"]),
        &cluster.job.name,
    );
    let words = error["text"].as_str().unwrap().split(' ');
    let gtid = words.skip_while(|word| *word != "transaction").nth(1).unwrap();
    cluster.ask(&["skip", job, gtid, "--reason", "the table is copied again"]);
    cluster.ask(&["resync", job, "--table", &cluster.filled("{}.t"), "--yes"]);
    cluster.act("restart");
    cluster.await_equal(LIMIT);
}

#[test]
fn a_table_that_was_altered_without_logging() {
    let cluster = TestCluster::streaming("unlogged", &["t"]);
    cluster.on_source(&["SET sql_log_bin = 0", "ALTER TABLE {}.t MODIFY v BIGINT"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 1)"]);
    copy_again(&cluster, "drop");
}

#[test]
fn a_binary_log_that_was_purged_during_a_pause() {
    let mut cluster = TestCluster::builder("expired")
        .tables(&["t"])
        .private_source(&[])
        .one_peer()
        .start();
    cluster.peers.kill_all();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'purged')", "FLUSH BINARY LOGS"]);
    // A file is kept until the server has noticed that its reader is gone.
    until("the log is purged", LIMIT, || {
        cluster.on_source(&["PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY"]);
        (cluster.source_text("SELECT CONCAT(@@gtid_purged = @@gtid_executed)") == "1").then_some(())
    });
    cluster.peers.restart_all();
    copy_again(&cluster, "truncate");
}
