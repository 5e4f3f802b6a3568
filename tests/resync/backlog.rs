//! One `peer resync` ends a stop, whatever the source has done since.

use super::{await_up_to_date, resync};
use crate::support::builder::ClusterBuilder;
use crate::support::cluster::TestCluster;
use crate::support::compare::schema_difference;
use crate::support::servers::{self, servers};

const ARCHIVE: &str = "on_delete = \"skip\"\n";
/// Needs a private source, because it stops every job that reads the server.
const STATEMENT_FORMAT: &[&str] = &["SET binlog_format = STATEMENT", "INSERT INTO {}.t VALUES (5, 's')"];

/// Starts a job for a whole schema with the table `t`. `rule` has further lines of its rule.
fn start(builder: ClusterBuilder, rule: &str) -> TestCluster {
    let mut cluster = builder.one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v CHAR(1))",
        "INSERT INTO {}.t VALUES (1, 'a')",
    ]);
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\n") + rule;
    cluster.start_job();
    cluster
}

fn stop_at_conflict(cluster: &TestCluster) {
    cluster.on_target(&["DELETE FROM {}.t WHERE id = 1"]);
    cluster.on_source(&["UPDATE {}.t SET v = 'b' WHERE id = 1"]);
    cluster.await_state("paused");
}

#[test]
#[ignore = "needs MySQL"]
fn p14_conflict_ends_although_tables_were_created_renamed_and_dropped() {
    let cluster = start(TestCluster::builder("backlogtables"), "");
    stop_at_conflict(&cluster);
    cluster.on_source(&[
        "CREATE TABLE {}.fresh LIKE {}.t",
        "INSERT INTO {}.fresh VALUES (2, 'c')",
        "CREATE TABLE {}.gone LIKE {}.t",
        "RENAME TABLE {}.t TO {}.renamed",
        "DROP TABLE {}.gone",
        "SET sql_log_bin = 0",
        "CREATE TABLE {}.unlogged LIKE {}.fresh",
        "INSERT INTO {}.unlogged VALUES (3, 'd')",
    ]);
    resync(&cluster, &cluster.job.name, &[]);
    let difference = schema_difference(&cluster.source, &servers().target, &cluster.schema.base);
    assert_eq!(cluster.runtime.block_on(difference), None);
}

#[test]
#[ignore = "needs MySQL"]
fn p14_request_for_a_new_table_does_not_disable_the_advice() {
    let cluster = start(TestCluster::builder("backlogadvice"), "");
    stop_at_conflict(&cluster);
    cluster.on_source(&["CREATE TABLE {}.fresh LIKE {}.t"]);
    cluster.cli(&["resync", &cluster.job.name, "--table", &cluster.expand("{}.fresh"), "--yes"]);
    cluster.run_suggested_commands();
    await_up_to_date(&cluster, &cluster.job.name);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn p14_backlog_may_span_a_restart_and_a_crash_of_the_source() {
    let cluster = start(TestCluster::builder("backlogrestart").private_source(&[]), ARCHIVE);
    let job = &cluster.job.name;
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.await_caught_up(&["t"]);
    cluster.cli(&["stop", job, "--fence"]);
    servers::while_stopped(job, |_| {});
    cluster.on_source(&["INSERT INTO {}.t VALUES (9, 'z')", "DELETE FROM {}.t WHERE id = 9"]);
    cluster.source.kill();
    servers::while_stopped(job, |_| {});
    cluster.on_source(&["ALTER TABLE {}.t ADD n INT DEFAULT 1"]);
    cluster.cli(&["resync", job, "--yes"]);
    cluster.job_command("resume");
    await_up_to_date(&cluster, job);
    assert_eq!(cluster.target_number("SELECT SUM(n) FROM {}.t"), 3);
}

#[test]
#[ignore = "needs MySQL"]
fn p14_backlog_that_cannot_be_applied_is_skipped_once() {
    let cluster = start(TestCluster::builder("backlogskipped").private_source(&[]), "");
    stop_at_conflict(&cluster);
    cluster.on_source(STATEMENT_FORMAT);
    resync(&cluster, &cluster.job.name, &[]);
    cluster.await_caught_up(&["t"]);
    cluster.on_source(&["SET binlog_format = STATEMENT", "DELETE FROM {}.t"]);
    cluster.await_failure("PEER1318");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_archive_skips_its_backlog_only_after_reporting_the_obstacle() {
    let cluster = start(TestCluster::builder("backlogarchive").private_source(&[]), ARCHIVE);
    stop_at_conflict(&cluster);
    cluster.on_source(&[
        "CREATE TABLE {}.fresh LIKE {}.t",
        "INSERT INTO {}.fresh VALUES (9, 'z')",
        "DELETE FROM {}.fresh",
    ]);
    cluster.on_source(STATEMENT_FORMAT);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_failure("PEER1318");
    cluster.run_suggested_commands();
    cluster.await_rows(servers().target, "1b,5s");
    assert_eq!(cluster.target_number("SELECT id FROM {}.fresh"), 9);
}

#[test]
#[ignore = "needs MySQL"]
fn p13_job_with_a_mask_skips_its_backlog_only_after_reporting_the_obstacle() {
    let cluster = start(
        TestCluster::builder("backlogmask").private_source(&[servers::LOG_COLUMN_NAMES]),
        "mask = { v = { value = \"x\" } }\n",
    );
    cluster.on_target(&["INSERT INTO {}.t VALUES (2, 't')"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 's')"]);
    cluster.await_state("paused");
    cluster.on_source(STATEMENT_FORMAT);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_failure("PEER1318");
    cluster.run_suggested_commands();
    cluster.await_rows(servers().target, "1x,2x,5x");
}

#[test]
#[ignore = "needs MySQL"]
fn p14_archive_keeps_its_backlog_after_a_schema_change_to_a_lost_table() {
    let cluster = start(TestCluster::builder("backloglost"), ARCHIVE);
    cluster.on_target(&["DROP TABLE {}.t"]);
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD n INT",
        "CREATE TABLE {}.fresh (id INT PRIMARY KEY)",
        "INSERT INTO {}.fresh VALUES (9)",
        "DELETE FROM {}.fresh",
    ]);
    cluster.await_failure("PEER1327");
    resync(&cluster, &cluster.job.name, &[]);
    cluster.await_caught_up(&["t"]);
    assert_eq!(cluster.target_number("SELECT id FROM {}.fresh"), 9);

    cluster.on_target(&["DROP TABLE {}.t"]);
    cluster.on_source(&["RENAME TABLE {}.t TO {}.renamed", "DROP TABLE {}.fresh"]);
    cluster.run_suggested_commands();
    cluster.await_status("the job asks before it drops the archive", |status| {
        status["failure"].to_string().contains("the archived rows")
    });
    cluster.run_suggested_commands();
    await_up_to_date(&cluster, &cluster.job.name);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn p14_skipped_renames_leave_nothing_in_the_way() {
    let cluster = start(TestCluster::builder("backlogrenames").private_source(&[]), "");
    for name in ["a", "b"] {
        cluster.on_source(&[
            &format!(
                "CREATE TABLE {{}}.{name} (id INT PRIMARY KEY, CONSTRAINT {name}_positive CHECK (id > 0), \
                 CONSTRAINT {name}_parent FOREIGN KEY (id) REFERENCES {{}}.t (id))"
            ),
            &format!("INSERT INTO {{}}.{name} VALUES (1)"),
        ]);
    }
    let renames = [
        ("{}.a TO {}.c, {}.b TO {}.a, {}.c TO {}.b", ["a", "b"]),
        ("{}.a TO {}.c", ["b", "c"]),
    ];
    for (pairs, tables) in renames {
        cluster.on_source(&[
            "SET binlog_format = STATEMENT",
            "UPDATE {}.t SET v = 'x'",
            &format!("RENAME TABLE {pairs}"),
        ]);
        cluster.await_failure("PEER1318");
        resync(&cluster, &cluster.job.name, &[]);
        cluster.await_caught_up(&tables);
    }
    // The target still has the old table with this name.
    cluster.on_source(&["CREATE TABLE {}.a (id INT PRIMARY KEY)", "INSERT INTO {}.a VALUES (7)"]);
    cluster.await_state("failed");
    resync(&cluster, &cluster.job.name, &[]);
    cluster.await_caught_up(&["t", "a", "b", "c"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_new_source_table_does_not_replace_a_table_of_the_target() {
    let cluster = start(TestCluster::builder("backlogforeign"), "");
    cluster.on_target(&["CREATE TABLE {}.own LIKE {}.t", "INSERT INTO {}.own VALUES (7, 'o')"]);
    stop_at_conflict(&cluster);
    cluster.on_source(&["CREATE TABLE {}.own LIKE {}.t"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_failure("PEER1315");
    cluster.on_target(&["RENAME TABLE {}.own TO {}.saved"]);
    cluster.job_command("restart");
    await_up_to_date(&cluster, &cluster.job.name);
    cluster.await_caught_up(&["t", "own"]);
    assert_eq!(cluster.target_number("SELECT id FROM {}.saved"), 7);
}
