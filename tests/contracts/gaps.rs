//! When a job may skip part of a table's changes (docs/algorithms/contracts.md#gaps).

use super::evidence::{SHARDS, TABLE, assert_rows, assert_stops, cluster_with, set_rule};
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::servers::{servers, start_series};

/// The job does not understand this statement, and so looks the table up on the source.
const UNKNOWN_ALTER: &str = "ALTER TABLE {}.t CONVERT TO CHARACTER SET DEFAULT";

/// Runs `backlog` while the job is paused, and lists a column that the job has not reached yet. The job must stop until that is undone.
fn assert_update_cannot_skip(cluster: &mut TestCluster, rule: &str, backlog: &str) {
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&[backlog, "ALTER TABLE {}.t ADD w INT"]);
    set_rule(cluster, &format!("{rule}\ncolumns = [\"id\", \"v\", \"w\"]"));
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("resume");
    cluster.await_failure("PEER1711");

    set_rule(cluster, rule);
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("restart");
}

#[test]
#[ignore = "needs MySQL"]
fn p9_update_does_not_skip_the_deletes_of_a_shared_table() {
    let rule = "table = \"t\"\nmerge = true";
    let mut cluster = cluster_with(
        "sharedgap",
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 2)"],
        rule,
    );
    cluster.start_job();
    assert_update_cannot_skip(&mut cluster, rule, "DELETE FROM {}.t WHERE id = 2");
    assert_rows(&cluster, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_update_does_not_bypass_on_ddl() {
    let rule = "table = \"t\"";
    let mut cluster = cluster_with("policygap", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], rule);
    cluster.job.sink = "on_ddl = { truncate = \"skip\" }\n".into();
    cluster.start_job();
    assert_update_cannot_skip(&mut cluster, rule, "TRUNCATE {}.t");
    assert_rows(&cluster, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_update_does_not_skip_a_key_change_that_the_targets_own_column_must_follow() {
    let rule = "table = \"t\"";
    let mut cluster = cluster_with("owngap", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], rule);
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD own INT", "UPDATE {}.t SET own = 7"]);
    assert_update_cannot_skip(&mut cluster, rule, "UPDATE {}.t SET id = 2");
    assert_rows(&cluster, "2a");
    assert_eq!(cluster.target_number("SELECT own FROM {}.t"), 7);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_table_that_is_looked_up_still_gets_its_later_changes() {
    let rows = "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 2)";
    let cluster = cluster_with("nogap", &[TABLE, rows], "table = \"t\"\nmerge = true");
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD own INT", "UPDATE {}.t SET own = 7"]);
    cluster.run_while_paused(&[UNKNOWN_ALTER, "DELETE FROM {}.t WHERE id = 2", "UPDATE {}.t SET id = 3"]);
    assert_rows(&cluster, "3a");
    assert_eq!(cluster.target_number("SELECT own FROM {}.t"), 7);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_gap_or_staging_table_does_not_bypass_on_ddl() {
    for backlog in [
        [UNKNOWN_ALTER, "TRUNCATE {}.t"],
        [UNKNOWN_ALTER, "DROP TABLE {}.t"],
        ["ALTER TABLE {}.t ADD a INT AUTO_INCREMENT UNIQUE", "TRUNCATE {}.t"],
        ["ALTER TABLE {}.t ADD a INT AUTO_INCREMENT UNIQUE", "DROP TABLE {}.t"],
    ] {
        let mut cluster = cluster_with(
            "ddlgap",
            &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"],
            "where = \"id < 100\"",
        );
        cluster.job.sink = "on_ddl = { truncate = \"skip\", drop-table = \"skip\" }\n".into();
        cluster.start_job();
        cluster.run_while_paused(&backlog);
        cluster.await_failure("PEER1318");
        assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 1, "{backlog:?}");
        cluster.run_suggested_commands();
        cluster.await_state("streaming");
    }
}

/// Returns a paused job that keeps dropped tables. The source has replaced its table `t`, and has purged that from its log.
fn with_missed_drop() -> TestCluster {
    let source = start_series("8.0", "missed-drop", &[]);
    let mut cluster = TestCluster::builder("misseddrop").source(source).one_peer().build();
    cluster.job.sink = "on_ddl = { drop-table = \"skip\" }\n".into();
    cluster.on_source(&["DROP TABLE IF EXISTS {}.t", TABLE, "INSERT INTO {}.t VALUES (1, 'a', 7)"]);
    cluster.start_job();
    assert_rows(&cluster, "1a");
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&[
        "DROP TABLE {}.t",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v CHAR(1))",
        "INSERT INTO {}.t VALUES (1, 'b')",
    ]);
    cluster.purge_source_logs();
    cluster
}

#[test]
#[ignore = "needs MySQL"]
fn p15_resync_over_a_missed_drop_keeps_the_record_of_an_interrupted_statement() {
    let mut cluster = with_missed_drop();
    let meta = cluster.schema.meta.clone();
    cluster.on_target(&[&format!(
        "INSERT INTO {meta}.ddl_journal SELECT job, incarnation, 0, 'interrupted', '', 'intent', '', '' FROM {meta}.progress"
    )]);
    cluster.job_command("resume");
    cluster.run_suggested_commands();

    let fix = PrintedFix::await_for(&cluster, "PEER1315");
    assert_eq!(
        cluster.text(&servers().target, &format!("SELECT gtid FROM {meta}.ddl_journal")),
        "interrupted"
    );
    cluster.job.sink.clear();
    fix.edit("let `on_ddl` apply drop-table", cluster.file()).recover(&cluster);
    assert_rows(&cluster, "1b");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_resync_over_a_missed_drop_changes_nothing_until_it_is_approved() {
    let cluster = with_missed_drop();
    cluster.job_command("resume");
    cluster.run_suggested_commands();

    assert_stops(&cluster, "PEER1315");
    assert_eq!(cluster.text(&servers().target, "SELECT CONCAT(id, v, n) FROM {}.t"), "1a7");
    PrintedFix::await_for(&cluster, "PEER1315").recover(&cluster);
    assert_rows(&cluster, "1b");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_gap_needs_approval_if_its_cascades_reach_a_column_that_only_the_target_has() {
    let setup = [
        TABLE,
        "CREATE TABLE {}.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES {}.t (id) ON UPDATE CASCADE)",
        "CREATE TABLE {}.leaf (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES {}.child (id) ON UPDATE CASCADE)",
        "INSERT INTO {}.t VALUES (1, 'a', 1); INSERT INTO {}.child VALUES (1); INSERT INTO {}.leaf VALUES (1)",
    ];
    let cluster = cluster_with("leafgap", &setup, "");
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.leaf ADD own INT", "UPDATE {}.leaf SET own = 7"]);
    cluster.run_while_paused(&[UNKNOWN_ALTER, "UPDATE {}.t SET id = 2", "ALTER TABLE {}.t ADD w INT"]);
    cluster.await_failure("PEER1318");
    assert_eq!(cluster.target_number("SELECT own FROM {}.leaf"), 7);
    cluster.run_suggested_commands();
    assert_rows(&cluster, "2a");
}

const ARCHIVE: &str = "table = \"t\"\non_delete = { set = \"gone\" }";
/// Leaves row 2 only in an archive.
const CHURN: &str = "INSERT INTO {}.t VALUES (2, 'b', 2), (3, 'c', 3); DELETE FROM {}.t WHERE id = 2";

#[test]
#[ignore = "needs MySQL"]
fn p1_archive_that_enters_the_job_gets_the_rows_that_are_deleted_before_its_copy() {
    let rule = ARCHIVE.replace("\"t\"", "'/t|u/'");
    let setup = [&TABLE.replace(".t", ".u"), "CREATE TABLE {}.outside LIKE {}.u"];
    for entry in ["CREATE TABLE {}.t LIKE {}.outside", "RENAME TABLE {}.outside TO {}.t"] {
        let cluster = cluster_with("entering", &setup, &rule);
        cluster.start_job();
        cluster.run_while_paused(&[entry, CHURN]);
        assert_rows(&cluster, "2b,3c");
    }
    let shared = "table = '/t|u/'\non_delete = \"skip\"\nmerge = true";
    for (rule, later) in [
        (&*rule, "ALTER TABLE {}.t ADD w INT"),
        (&rule, "DROP TABLE {}.t"),
        (shared, "DO 0"),
    ] {
        let cluster = cluster_with("entering", &setup, rule);
        cluster.start_job();
        cluster.run_while_paused(&["RENAME TABLE {}.outside TO {}.t", CHURN, later]);
        cluster.await_failure("PEER1318");
        cluster.run_suggested_commands();
        cluster.await_state("streaming");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p1_resync_after_an_unlogged_index_keeps_the_backlog_of_an_archive() {
    let cluster = cluster_with("unloggedkey", &[TABLE], ARCHIVE);
    cluster.start_job();
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&[CHURN, "SET sql_log_bin = 0", "CREATE INDEX i ON {}.t (n)"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.job_command("resume");
    assert_rows(&cluster, "2b,3c");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_rename_to_another_rule_asks_before_it_drops_rows_that_the_job_found() {
    let rules = "table = \"u\"\nwhere = \"id < 9\"\n[[tables]]\nschema = \"{}\"";
    let mut cluster = cluster_with("foundrows", &[TABLE], rules);
    cluster.on_target(&["CREATE DATABASE {}", TABLE, "INSERT INTO {}.t VALUES (1, 'z', 1)"]);
    cluster.job.start = "now";
    cluster.start_job();
    cluster.on_source(&["RENAME TABLE {}.t TO {}.u"]);
    cluster.await_failure("PEER1318");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_new_table_that_is_looked_up_does_not_bypass_on_ddl() {
    let mut cluster = cluster_with(
        "likegap",
        &[
            "CREATE TABLE {}.model (id INT PRIMARY KEY, v CHAR(1))",
            "CREATE TABLE {}.first LIKE {}.model",
        ],
        "table = '/t|u|first/'",
    );
    cluster.job.sink = "on_ddl = { truncate = \"skip\" }\n".into();
    cluster.start_job();
    cluster.run_while_paused(&[
        "CREATE TABLE {}.t LIKE {}.model",
        "INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')",
        "DELETE FROM {}.t WHERE id = 2",
    ]);
    assert_rows(&cluster, "1a");

    cluster.run_while_paused(&[
        "CREATE TABLE {}.u LIKE {}.model",
        "INSERT INTO {}.u VALUES (1, 'a')",
        "TRUNCATE {}.u",
    ]);
    assert_stops(&cluster, "PEER1318");
    cluster.run_suggested_commands();
    cluster.on_source(&["INSERT INTO {}.t VALUES (3, 'c')"]);
    assert_rows(&cluster, "1a,3c");
}

#[test]
#[ignore = "needs MySQL"]
fn p9_table_does_not_leave_the_job_unnoticed_while_it_is_staged() {
    let cluster = cluster_with(
        "stagedout",
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"],
        "table = \"t\"\nwhere = \"id < 100\"",
    );
    cluster.start_job();
    cluster.run_while_paused(&[
        "ALTER TABLE {}.t ADD a INT AUTO_INCREMENT UNIQUE",
        "INSERT INTO {}.t (id) VALUES (2)",
        "RENAME TABLE {}.t TO {}.outside",
        TABLE,
        "INSERT INTO {}.t VALUES (3, 'c', 1)",
    ]);
    assert_stops(&cluster, "PEER1318");
    PrintedFix::await_for(&cluster, "PEER1318").recover(&cluster);
    assert_rows(&cluster, "3c");
    assert_eq!(cluster.target_number("SELECT SUM(id) FROM {}.outside"), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_exchange_that_the_target_refuses_becomes_a_resynchronization() {
    let source = start_series(&servers().target.series(), "refused-exchange", &[]);
    let cluster = TestCluster::builder("noexchange").source(source).one_peer().build();
    cluster.on_source(&[
        &format!("{TABLE} PARTITION BY HASH (id) PARTITIONS 2"),
        "CREATE TABLE {}.other (id INT PRIMARY KEY, v CHAR(1), n INT)",
        "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 1); INSERT INTO {}.other VALUES (4, 'd', 1)",
    ]);
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD own INT", "ALTER TABLE {}.other ADD own BIGINT"]);
    cluster.on_source(&["ALTER TABLE {}.t EXCHANGE PARTITION p0 WITH TABLE {}.other"]);
    assert_rows(&cluster, "1a,4d");
    assert_eq!(cluster.target_number("SELECT SUM(id) FROM {}.other"), 2);
    let meta = cluster.schema.meta.clone();
    assert_eq!(
        cluster.target_number(&format!("SELECT COUNT(*) FROM {meta}.ddl_journal WHERE state = 'intent'")),
        0
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p9_shard_that_is_renamed_in_a_gap_leaves_no_stale_rows() {
    let setup = [
        "CREATE TABLE {}.s1 (id INT PRIMARY KEY, v CHAR(1))",
        "CREATE TABLE {}.s2 LIKE {}.s1",
        "INSERT INTO {}.s1 VALUES (1, 'a')",
        "INSERT INTO {}.s2 VALUES (2, 'b')",
    ];
    let cluster = cluster_with("orphanedshard", &setup, SHARDS);
    cluster.start_job();
    cluster.on_source(&[
        "SET binlog_format = STATEMENT",
        "UPDATE {}.s1 SET v = 'c'",
        "RENAME TABLE {}.s2 TO {}.s7",
    ]);
    cluster.await_failure("PEER1318");
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    let remove = || cluster.on_target(&["DELETE FROM {}.t WHERE shard = 's2'"]);
    PrintedFix::await_for(&cluster, "PEER1315")
        .follow("to another table", remove)
        .recover(&cluster);
    assert_rows(&cluster, "1c,2b");
}
