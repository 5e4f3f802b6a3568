//! No dead ends: each test stops a running job, does what the error says, and ends with equal tables.

use std::time::Duration;

use serde_json::Value;

use crate::support::cluster::TestCluster;

const LIMIT: Duration = Duration::from_secs(60);

/// Waits until the job has stopped, and returns the error, whose advice must have all these words.
fn await_suggested_fix(cluster: &TestCluster, words: &[&str]) -> Value {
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

fn resync_as_suggested(cluster: &TestCluster) {
    await_suggested_fix(cluster, &["peer resync"]);
    cluster.run_suggested_commands();
    cluster.await_equal(LIMIT);
}

/// Changes the target under a running job, so that it refuses the source's next row.
fn repair_target(word: &str, damage: &str, advice: &str, repair: &str) {
    let cluster = TestCluster::streaming(word, &["t"]);
    cluster.on_target(&[damage]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1000, 'longer than three')"]);
    await_suggested_fix(&cluster, &[advice, "peer restart"]);
    cluster.on_target(&[repair]);
    cluster.job_command("restart");
    cluster.await_equal(LIMIT);
}

#[test]
#[ignore = "needs MySQL"]
fn suggested_fix_repairs_a_missing_target_table() {
    repair_target(
        "notable",
        "RENAME TABLE {}.t TO {}.away",
        "on the target, including its rows",
        "RENAME TABLE {}.away TO {}.t",
    );
}

#[test]
#[ignore = "needs MySQL"]
fn suggested_fix_repairs_a_missing_target_column() {
    repair_target("nocolumn", "ALTER TABLE {}.t DROP v", "`v`", "ALTER TABLE {}.t ADD v TEXT");
}

#[test]
#[ignore = "needs MySQL"]
fn suggested_fix_repairs_a_short_target_column() {
    repair_target(
        "short",
        "ALTER TABLE {}.t MODIFY v VARCHAR(3)",
        "`v`",
        "ALTER TABLE {}.t MODIFY v TEXT",
    );
}

#[test]
#[ignore = "needs MySQL"]
fn suggested_fix_repairs_a_narrow_target_key() {
    repair_target(
        "small",
        "ALTER TABLE {}.t MODIFY id TINYINT",
        "`id`",
        "ALTER TABLE {}.t MODIFY id INT",
    );
}

#[test]
#[ignore = "needs MySQL"]
fn suggested_fix_repairs_a_target_only_check_constraint() {
    let (damage, repair) = (
        "ALTER TABLE {}.t ADD CONSTRAINT c CHECK (id < 9)",
        "ALTER TABLE {}.t ALTER CHECK c NOT ENFORCED",
    );
    repair_target("checked", damage, "ALTER CHECK `c` NOT ENFORCED", repair);
}

#[test]
#[ignore = "needs MySQL"]
fn suggested_fix_recovers_from_a_statement_format_change() {
    let cluster = TestCluster::streaming("statement", &["t"]);
    cluster.on_source(&["SET SESSION binlog_format = STATEMENT; INSERT INTO {}.t VALUES (1, 'as a statement')"]);
    resync_as_suggested(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn suggested_fix_recovers_from_unlogged_ddl() {
    let cluster = TestCluster::streaming("unlogged", &["t"]);
    cluster.on_source(&["SET sql_log_bin = 0", "ALTER TABLE {}.t MODIFY v BIGINT"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 1)"]);
    resync_as_suggested(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn suggested_fix_recovers_from_a_purged_binlog() {
    let mut cluster = TestCluster::builder("expired")
        .tables(&["t"])
        .private_source(&[])
        .one_peer()
        .start();
    cluster.peers.kill_all();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'purged')"]);
    cluster.purge_source_logs();
    cluster.peers.restart_all();
    resync_as_suggested(&cluster);
}
