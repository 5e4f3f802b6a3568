//! What a job needs to know before it deletes a row or a column, beyond the single events of the decision table.

use mysql_async::prelude::Queryable;

use super::cell::is_settled;
use super::statements::alter_online;
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::parallel::in_parallel;
use crate::support::servers::servers;
use crate::support::wait::{has_applied, until};

pub(super) const TABLE: &str = "CREATE TABLE {}.t (id INT PRIMARY KEY, v CHAR(1), n INT)";
pub(super) const SHARDS: &str = "table = '/s\\d/'\nto = { table = \"t\" }\nadd = { shard = { from = \"table\", origin = true } }";

pub(super) fn cluster_with(name: &str, statements: &[&str], rule: &str) -> TestCluster {
    let mut cluster = TestCluster::builder(name).one_peer().build();
    cluster.on_source(statements);
    set_rule(&mut cluster, rule);
    cluster
}

pub(super) fn set_rule(cluster: &mut TestCluster, rule: &str) {
    cluster.job.extra = cluster.expand(&format!("[[tables]]\nschema = \"{{}}\"\n{rule}\n"));
}

/// Waits until the job is up to date, and checks the rows of `t` at that moment.
#[track_caller]
pub(super) fn assert_rows(cluster: &TestCluster, expected: &str) {
    let executed = cluster.runtime.block_on(cluster.source.executed());
    cluster.await_progress("the job is up to date", |status| {
        is_settled(status) && has_applied(status, &executed)
    });
    assert_eq!(
        cluster.text(
            &servers().target,
            "SELECT GROUP_CONCAT(id, CAST(v AS CHAR) ORDER BY id) FROM {}.t"
        ),
        expected
    );
}

/// Fails at once if the job catches up instead.
pub(super) fn assert_stops(cluster: &TestCluster, code: &str) {
    let executed = cluster.runtime.block_on(cluster.source.executed());
    let status = cluster.await_status("the job stops, or is up to date", |status| {
        status["failure"].is_object() || is_settled(status) && has_applied(status, &executed)
    });
    assert_eq!(status["failure"]["code"], code, "{status:#}");
}

fn target_columns(cluster: &TestCluster) -> String {
    let columns = "GROUP_CONCAT(column_name, IF(is_nullable = 'NO', '!', '') ORDER BY column_name)";
    cluster.text(
        &servers().target,
        &format!("SELECT {columns} FROM information_schema.columns WHERE table_schema = '{{}}'"),
    )
}

#[test]
#[ignore = "needs MySQL"]
fn p15_job_owns_the_rows_of_its_present_and_former_condition_only() {
    let mut cluster = cluster_with(
        "boundary",
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 60)"],
        "where = \"n < 100\"",
    );
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (8, 'y', NULL), (9, 'z', 1000)"]);
    alter_online(&cluster, "t", "ADD KEY (v)");
    assert_rows(&cluster, "1a,2b,8y,9z");

    set_rule(&mut cluster, "where = \"n < 50\"");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    assert_rows(&cluster, "1a,8y,9z");
    cluster.on_target(&["INSERT INTO {}.t VALUES (7, 'x', 70)"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    assert_rows(&cluster, "1a,7x,8y,9z");

    // A wider condition does not make the rows that it covers the job's.
    set_rule(&mut cluster, "where = \"n < 100\"");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.await_failure("PEER1315");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE id = 7"), 1);
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a,2b,8y,9z");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_rows_that_the_job_found_survive_an_automatic_resync() {
    let mut cluster = cluster_with("found", &[TABLE], "");
    cluster.on_target(&["CREATE DATABASE {}", TABLE, "INSERT INTO {}.t VALUES (9, 'z', 9)"]);
    cluster.job.start = "now";
    cluster.start_job();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a', 1)"]);
    alter_online(&cluster, "t", "ADD UNIQUE (v)");
    assert!(cluster.await_failure("PEER1315").to_string().contains("merge = true"));
    set_rule(&mut cluster, "merge = true");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("restart");
    assert_rows(&cluster, "1a,9z");
}

#[test]
#[ignore = "needs MySQL"]
fn p9_surplus_row_is_found_in_a_shard_with_listed_columns() {
    let rule =
        |table, filter| format!("table = \"{table}\"\nto = {{ table = \"t\" }}\ncolumns = [\"id\", \"v\"]\nwhere = \"{filter}\"");
    let rules = format!(
        "{}\n[[tables]]\nschema = \"{{}}\"\n{}",
        rule("t", "id < 100"),
        rule("u", "id >= 100")
    );
    let cluster = cluster_with(
        "listed",
        &[TABLE, "CREATE TABLE {}.u LIKE {}.t", "INSERT INTO {}.u VALUES (100, 'a', 1)"],
        &rules,
    );
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (50, 'x')"]);
    cluster.assert_refused(&["verify", &cluster.job.name], r#""verdict":"different""#);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    assert_rows(&cluster, "100a");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_resync_obeys_on_ddl() {
    let mut cluster = cluster_with("obeyed", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 5)"], "");
    cluster.job.sink = "on_ddl = { alter-table = \"skip\", create-table = \"skip\" }\n".into();
    cluster.start_job();
    cluster.on_source(&["ALTER TABLE {}.t ADD seen INT", "CREATE TABLE {}.skipped (s INT PRIMARY KEY)"]);
    assert_rows(&cluster, "1a");
    cluster.on_source(&[
        "SET sql_log_bin = 0",
        "ALTER TABLE {}.t DROP n, ADD missed INT",
        "UPDATE {}.t SET v = 'b'",
    ]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    assert_rows(&cluster, "1b");
    assert_eq!(target_columns(&cluster), "id!,n,v");
    assert_eq!(cluster.target_number("SELECT n FROM {}.t"), 5);
}

#[test]
#[ignore = "needs MySQL"]
fn p9_resync_of_one_table_finds_a_column_that_was_added_without_logging() {
    let cluster = cluster_with("unlogged", &[TABLE], "");
    cluster.start_job();
    cluster.on_source(&["SET sql_log_bin = 0", "ALTER TABLE {}.t ADD c INT"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a', 1, 7)", "ALTER TABLE {}.t ADD KEY (v)"]);
    cluster.await_state("failed");
    cluster
        .try_cli(&["resync", &cluster.job.name, "--table", "{}.t", "--yes"])
        .unwrap();
    assert_rows(&cluster, "1a");
    assert_eq!(cluster.target_number("SELECT c FROM {}.t"), 7);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_row_that_a_replace_removes_is_marked_as_deleted() {
    let setup = [
        TABLE,
        "ALTER TABLE {}.t ADD UNIQUE (n)",
        "INSERT INTO {}.t VALUES (1, 'a', 1)",
    ];
    let mut cluster = cluster_with("replaced", &setup, "on_delete = { set = \"deleted_at\" }\nmerge = true");
    assert!(cluster.refusal(&["submit", &cluster.file()]).contains("PEER1125"));
    set_rule(&mut cluster, "on_delete = { set = \"deleted_at\" }");
    cluster.start_job();
    cluster.on_source(&[
        "REPLACE INTO {}.t VALUES (2, 'b', 1)",
        "SET binlog_row_image = MINIMAL",
        "REPLACE INTO {}.t (id, v, n) VALUES (3, 'c', 1)",
    ]);
    assert_rows(&cluster, "1a,2b,3c");
    assert_eq!(cluster.target_number("SELECT SUM(id) FROM {}.t WHERE deleted_at IS NULL"), 3);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_column_is_added_filled_and_required_on_shards_with_different_definitions() {
    let setup = [
        "CREATE TABLE {}.s1 (id INT PRIMARY KEY, v CHAR(1), n INT NOT NULL)",
        "CREATE TABLE {}.s2 (v CHAR(2), id INT PRIMARY KEY)",
        "INSERT INTO {}.s1 VALUES (1, 'a', 1)",
        "INSERT INTO {}.s2 VALUES ('bb', 2)",
    ];
    let cluster = cluster_with("required", &setup, SHARDS);
    cluster.start_job();
    for (shard, write) in [
        ("s1", "INSERT INTO {}.s2 VALUES ('c', 3)"),
        ("s2", "INSERT INTO {}.s1 VALUES (4, 'd', 4, 4)"),
    ] {
        cluster.on_source(&[
            &format!("ALTER TABLE {{}}.{shard} ADD c INT"),
            &format!("UPDATE {{}}.{shard} SET c = id"),
            &format!("ALTER TABLE {{}}.{shard} MODIFY c INT NOT NULL"),
            write,
        ]);
    }
    assert_rows(&cluster, "1a,2bb,3c,4d");
    assert_eq!(target_columns(&cluster), "c!,id!,n,shard!,v");
    assert!(!cluster.peers.any().log().contains("requires a resynchronization"));
    cluster.job_command("verify");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_wider_condition_does_not_overwrite_a_foreign_row_with_the_same_key() {
    let mut cluster = cluster_with(
        "samekey",
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 60)"],
        "where = \"n < 50\"",
    );
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (2, 'z', 1000)"]);
    set_rule(&mut cluster, "where = \"n < 100\"");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.await_failure("PEER1315");
    assert_eq!(cluster.target_number("SELECT n FROM {}.t WHERE id = 2"), 1000);
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a,2b");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_column_that_is_added_again_keeps_the_values_of_foreign_rows() {
    let cluster = cluster_with("readded", &[TABLE], "where = \"n = 1\"");
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (9, 'z', 9)"]);
    cluster.on_source(&["ALTER TABLE {}.t DROP v", "ALTER TABLE {}.t ADD v INT"]);
    assert!(cluster.await_failure("PEER1315").to_string().contains("CHANGE `v` `v_old`"));
    cluster.on_target(&["ALTER TABLE {}.t CHANGE v v_old CHAR(1)"]);
    cluster.job_command("restart");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 1, 5)"]);
    assert_rows(&cluster, "15");
    assert_eq!(cluster.target_number("SELECT id FROM {}.t WHERE v_old = 'z'"), 9);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_list_partition_gains_values_and_keeps_those_of_foreign_rows() {
    let table = format!("{TABLE} PARTITION BY LIST (id) (PARTITION p VALUES IN (1, 9))");
    let reorganize = |values: &str| format!("ALTER TABLE {{}}.t REORGANIZE PARTITION p INTO (PARTITION p VALUES IN ({values}))");
    let cluster = cluster_with("listvalues", &[&table], "where = \"n = 1\"");
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (9, 'z', 9)"]);
    cluster.on_source(&[
        &reorganize("1, 2, 9"),
        "INSERT INTO {}.t VALUES (2, 'b', 1)",
        &reorganize("1, 2, 3"),
    ]);
    assert_rows(&cluster, "2b,9z");
    cluster.on_source(&["INSERT INTO {}.t VALUES (3, 'c', 1)"]);
    assert!(cluster.await_failure("PEER1308").to_string().contains("add a partition"));
    cluster.on_target(&["ALTER TABLE {}.t ADD PARTITION (PARTITION q VALUES IN (3))"]);
    cluster.job_command("restart");
    assert_rows(&cluster, "2b,3c,9z");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_archived_rows_are_removed_only_by_the_operator() {
    let setup = [
        TABLE,
        "ALTER TABLE {}.t ADD UNIQUE (n)",
        "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 2)",
    ];
    let mut cluster = cluster_with("archived", &setup, "on_delete = \"skip\"");
    cluster.start_job();
    cluster.on_source(&["DELETE FROM {}.t", "INSERT INTO {}.t VALUES (3, 'c', 1)"]);
    assert!(
        cluster.await_state("paused")["failure"]
            .to_string()
            .contains("move the conflicting row")
    );
    cluster.on_target(&["DELETE FROM {}.t WHERE id = 1"]);
    cluster.job_command("resume");
    assert_rows(&cluster, "2b,3c");

    set_rule(&mut cluster, "");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.await_failure("PEER1315");
    cluster.await_rows(servers().target, "2b,3c");
    cluster.run_suggested_commands();
    assert_rows(&cluster, "3c");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_staging_asks_before_it_discards_a_part_of_the_targets_definition() {
    for (change, part) in [
        ("ADD CONSTRAINT own CHECK (n > 0)", "constraint `own`"),
        ("STATS_SAMPLE_PAGES = 50", "STATS_SAMPLE_PAGES option"),
        ("DROP PRIMARY KEY, ADD PRIMARY KEY (id, n)", "the primary key"),
    ] {
        let cluster = cluster_with("ownpart", &[TABLE], "");
        cluster.start_job();
        cluster.on_target(&[&format!("ALTER TABLE {{}}.t {change}")]);
        alter_online(&cluster, "t", "MODIFY id INT UNSIGNED NOT NULL");
        assert!(cluster.await_failure("PEER1318").to_string().contains(part));
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p15_staging_table_does_not_replace_a_table_that_was_altered_meanwhile() {
    let cluster = cluster_with("meanwhile", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.start_job();
    let reader = cluster.read_on_target("t");
    alter_online(&cluster, "t", "MODIFY id INT UNSIGNED NOT NULL");
    await_statement(&cluster, "RENAME TABLE");
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    drop(reader);
    cluster.on_target(&["ALTER TABLE {}.t ADD note INT DEFAULT 7"]);
    cluster.job_command("resume");
    assert!(cluster.await_failure("PEER1315").to_string().contains("RENAME TABLE"));
    assert_eq!(cluster.target_number("SELECT note FROM {}.t"), 7);
    cluster.on_target(&["RENAME TABLE {}.t TO {}.kept"]);
    cluster.job_command("restart");
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b', 1)"]);
    assert_rows(&cluster, "1a,2b");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_first_foreign_row_survives_a_swap_that_waits_for_its_transaction() {
    let cluster = cluster_with(
        "lateswap",
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"],
        "where = \"id < 100\"",
    );
    cluster.start_job();
    let writer = cluster.locked("BEGIN; SELECT id FROM {}.t WHERE id = 1 FOR UPDATE");
    alter_online(&cluster, "t", "MODIFY id INT UNSIGNED NOT NULL");
    await_statement(&cluster, "RENAME TABLE");
    writer.commit(&cluster.expand("INSERT INTO {}.t VALUES (900, 'z', 1)"));
    PrintedFix::await_for(&cluster, "PEER1315").recover(&cluster);
    assert_rows(&cluster, "1a");
    assert_eq!(cluster.target_number("SELECT MAX(id) FROM {}_before_peer.t"), 900);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_first_foreign_row_survives_a_statement_that_it_has_queued_behind() {
    let cluster = cluster_with(
        "queued",
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"],
        "where = \"id < 100\"",
    );
    cluster.start_job();
    let reader = cluster.read_on_target("t");
    cluster.on_source(&["TRUNCATE {}.t", "INSERT INTO {}.t VALUES (2, 'b', 1)"]);
    await_statement(&cluster, "TRUNCATE");
    cluster.on_target(&["INSERT INTO {}.t VALUES (900, 'z', 1)"]);
    drop(reader);
    assert_rows(&cluster, "2b,900z");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_statement_that_has_waited_for_its_lock_is_not_approved_by_that() {
    let rule = "where = \"id < 100\"\n[filter]\nskip = [\"dml.update\"]";
    let cluster = cluster_with("unapproved", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], rule);
    cluster.start_job();
    let reader = cluster.read_on_target("t");
    cluster.on_source(&["UPDATE {}.t SET v = 'b'", "ALTER TABLE {}.t CHANGE n m INT"]);
    await_statement(&cluster, "ALTER TABLE");
    cluster.on_target(&["INSERT INTO {}.t VALUES (900, 'z', 1)"]);
    drop(reader);
    assert_stops(&cluster, "PEER1318");
    cluster.await_rows(servers().target, "1a,900z");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_archive_asks_before_it_rounds_or_recomputes_a_value() {
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v CHAR(1), d DECIMAL(8, 3), n INT)",
        "INSERT INTO {}.t VALUES (1, 'a', 1.234, 7), (2, 'b', 1.234, 77)",
    ];
    let cluster = cluster_with("rounded", &setup, "on_delete = \"skip\"");
    cluster.start_job();
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 2", "ALTER TABLE {}.t MODIFY d DECIMAL(6, 1)"]);
    assert_stops(&cluster, "PEER1315");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE d = 1.234"), 2);
    PrintedFix::await_for(&cluster, "PEER1315").recover(&cluster);

    cluster.on_source(&["ALTER TABLE {}.t MODIFY n INT AS (id * 2) STORED"]);
    assert_stops(&cluster, "PEER1315");
    PrintedFix::await_for(&cluster, "PEER1315").recover(&cluster);
    assert_rows(&cluster, "1a,2b");
    assert_eq!(cluster.target_number("SELECT n_old + n FROM {}.t WHERE id = 2"), 81);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_column_of_a_skipped_statement_is_replicated_if_the_target_has_it_too() {
    let mut cluster = cluster_with("bothsides", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.job.sink = "on_ddl = { alter-table = \"skip\" }\n".into();
    cluster.start_job();
    let values = || {
        let sql = "SELECT GROUP_CONCAT(CONCAT_WS('/', early, late, own) ORDER BY id) FROM {}.t";
        cluster.text(&servers().target, sql)
    };
    cluster.on_target(&["ALTER TABLE {}.t ADD early INT, ADD own INT", "UPDATE {}.t SET own = 7"]);
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD early INT, ADD late INT, ADD own INT",
        "ALTER TABLE {}.t MODIFY own BIGINT",
        "INSERT INTO {}.t VALUES (2, 'b', 2, 3, 4, 5)",
    ]);
    assert_rows(&cluster, "1a,2b");
    cluster.on_target(&["ALTER TABLE {}.t ADD late INT"]);
    assert_eq!(values(), "7,3");

    cluster.cli(&["resync", &cluster.job.name, "--table", &cluster.expand("{}.t"), "--yes"]);
    until("the column has its values", || (values() == "7,3/4").then_some(()));
}

#[test]
#[ignore = "needs MySQL"]
fn statement_on_a_table_that_a_view_has_replaced_names_the_view() {
    let cluster = cluster_with("byview", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.start_job();
    cluster.on_target(&["RENAME TABLE {}.t TO {}.kept", "CREATE VIEW {}.t AS SELECT * FROM {}.kept"]);
    cluster.on_source(&["ALTER TABLE {}.t ADD w INT"]);
    PrintedFix::await_for(&cluster, "PEER1315")
        .follow("drop the view", || {
            cluster.on_target(&["DROP VIEW {}.t", "RENAME TABLE {}.kept TO {}.t"])
        })
        .recover(&cluster);
    cluster.await_caught_up(&["t"]);
}

/// Waits until the target has been running a statement on `t` that begins with `prefix` for a second.
fn await_statement(cluster: &TestCluster, prefix: &str) {
    let running = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE id <> CONNECTION_ID() AND time > 1 AND info LIKE '{prefix}%`{{}}`.`t`%'"
    );
    until("the job waits for a lock", || {
        (cluster.target_number(&running) > 0).then_some(())
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p15_truncate_keeps_a_foreign_row_that_is_not_committed_yet() {
    let cluster = cluster_with(
        "uncommitted",
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"],
        "where = \"n = 1\"",
    );
    cluster.start_job();
    let mut writer = cluster.runtime.block_on(servers().target.conn());
    let mut write = |sql| cluster.runtime.block_on(writer.query_drop(cluster.expand(sql))).unwrap();
    write("BEGIN; INSERT INTO {}.t VALUES (9, 'z', 9)");
    cluster.on_source(&["TRUNCATE {}.t"]);
    await_statement(&cluster, "");
    write("COMMIT");
    cluster.runtime.block_on(writer.disconnect()).unwrap();
    assert_rows(&cluster, "9z");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_manual_swap_asks_before_it_drops_what_only_the_target_has() {
    for (rule, lost) in [
        ("on_delete = \"skip\"", "the archived rows"),
        ("", "column `note`"),
        ("add = { site = { value = 1, origin = true } }", "column `note`"),
    ] {
        let cluster = cluster_with("swapped", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 2)"], rule);
        cluster.start_job();
        cluster.on_target(&["ALTER TABLE {}.t ADD note INT DEFAULT 7"]);
        cluster.on_source(&[
            "DELETE FROM {}.t WHERE id = 1",
            "CREATE TABLE {}.next LIKE {}.t",
            "INSERT INTO {}.next SELECT * FROM {}.t",
            "RENAME TABLE {}.t TO {}.former, {}.next TO {}.t",
            "DROP TABLE {}.former",
        ]);
        assert!(cluster.await_failure("PEER1318").to_string().contains(lost));
        assert_eq!(cluster.target_number("SELECT MAX(note) FROM {}.former"), 7);
        cluster.run_suggested_commands();
        assert_rows(&cluster, "2b");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p15_stream_does_not_change_a_foreign_row_that_the_resync_has_not_reached() {
    let mut cluster = cluster_with(
        "unreached",
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 60)"],
        "where = \"n < 50\"",
    );
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (2, 'z', 1000)"]);
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 2"]);
    set_rule(&mut cluster, "where = \"n < 100\"");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("resume");
    cluster.await_failure("PEER1315");
    assert_eq!(cluster.target_number("SELECT n FROM {}.t WHERE id = 2"), 1000);
    cluster.on_target(&["UPDATE {}.t SET id = 9 WHERE id = 2"]);
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a,9z");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_online_change_keeps_the_index_and_the_column_of_the_target() {
    let cluster = cluster_with("ownparts", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.start_job();
    cluster.on_target(&[
        "ALTER TABLE {}.t ADD UNIQUE own (v, n), ADD note TEXT",
        "UPDATE {}.t SET note = 'kept'",
    ]);
    alter_online(&cluster, "t", "CHANGE n m INT");
    assert_rows(&cluster, "1a");
    assert_eq!(
        cluster
            .target_number("SELECT COUNT(*) FROM information_schema.statistics WHERE table_schema = '{}' AND index_name = 'own'"),
        2
    );
    alter_online(&cluster, "t", "ADD note VARCHAR(9) INVISIBLE");
    cluster.await_status("the job stops", |status| status["failure"].is_object());
    assert_eq!(cluster.target_number("SELECT COUNT(note) FROM {}.t"), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_staging_does_not_break_a_foreign_key_from_outside_the_job() {
    let cluster = cluster_with("inbound", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.start_job();
    cluster.on_target(&["CREATE TABLE {}.notes (t INT, CONSTRAINT own FOREIGN KEY (t) REFERENCES {}.t (id))"]);
    alter_online(&cluster, "t", "MODIFY id INT UNSIGNED NOT NULL");
    assert!(
        cluster
            .await_failure("PEER1315")
            .to_string()
            .contains("DROP FOREIGN KEY `own`")
    );
    cluster.on_target(&["INSERT INTO {}.notes VALUES (1)", "ALTER TABLE {}.notes DROP FOREIGN KEY own"]);
    cluster.job_command("restart");
    assert_rows(&cluster, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p14_archive_continues_when_the_source_reuses_a_partition() {
    let table = format!("{TABLE} PARTITION BY LIST (id) (PARTITION p VALUES IN (1, 2), PARTITION q VALUES IN (3))");
    let cluster = cluster_with(
        "reused",
        &[&table, "INSERT INTO {}.t VALUES (1, 'a', 1)"],
        "on_delete = \"skip\"",
    );
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.t DROP PARTITION p",
        "ALTER TABLE {}.t ADD PARTITION (PARTITION p VALUES IN (2))",
        "INSERT INTO {}.t VALUES (2, 'b', 2)",
    ]);
    assert_rows(&cluster, "1a,2b");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_dropped_column_does_not_tighten_a_unique_key_of_the_target() {
    let cluster = cluster_with("tightened", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD UNIQUE own (v, n)"]);
    cluster.on_source(&["ALTER TABLE {}.t DROP n", "INSERT INTO {}.t VALUES (2, 'a')"]);
    assert!(cluster.await_failure("PEER1315").to_string().contains("DROP INDEX `own`"));
    cluster.on_target(&["ALTER TABLE {}.t DROP INDEX own"]);
    cluster.job_command("restart");
    assert_rows(&cluster, "1a,2a");
}

#[test]
#[ignore = "needs MySQL"]
fn p14_resync_follows_a_missed_conversion_of_a_parent_and_its_child() {
    let setup = [
        "USE {}",
        "CREATE TABLE p (v CHAR(1) PRIMARY KEY) CHARSET latin1",
        "CREATE TABLE t (id INT PRIMARY KEY, v CHAR(1), CONSTRAINT f FOREIGN KEY (v) REFERENCES p (v)) CHARSET latin1",
        "INSERT INTO p VALUES ('a')",
        "INSERT INTO t VALUES (1, 'a')",
    ];
    let cluster = cluster_with("recoded", &setup, "");
    cluster.start_job();
    cluster.on_source(&[
        "SET sql_log_bin = 0, foreign_key_checks = 0",
        "ALTER TABLE {}.p CONVERT TO CHARSET utf8mb4",
        "ALTER TABLE {}.t CONVERT TO CHARSET utf8mb4",
    ]);
    cluster.cli(&["resync", &cluster.job.name, "--yes", "--wait"]);
    cluster.job_command("verify");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_unique_key_of_the_target_displaces_no_row_of_the_source() {
    let mut cluster = cluster_with("displaced", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD UNIQUE own (v)"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'a', 2)"]);
    assert!(
        cluster.await_state("paused")["failure"]
            .to_string()
            .contains("DROP INDEX `own`")
    );
    cluster.on_target(&["ALTER TABLE {}.t DROP INDEX own"]);
    cluster.job_command("resume");
    assert_rows(&cluster, "1a,2a");
}

#[test]
#[ignore = "needs MySQL"]
fn source_wins_replaces_rows_that_collide_on_any_unique_key_of_the_source() {
    let mut cluster = cluster_with(
        "anykey",
        &[TABLE, "ALTER TABLE {}.t ADD UNIQUE (v), ADD UNIQUE by_hundred ((n DIV 100))"],
        "",
    );
    cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (7, 'a', 700), (8, 'y', 200), (9, 'c', 900)"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'a', 100), (2, 'b', 203)",
        "UPDATE {}.t SET v = 'c' WHERE id = 1",
    ]);
    assert_rows(&cluster, "1c,2b");
    assert_eq!(cluster.job_command("conflicts")["total"], 3);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_no_kind_of_update_resets_a_column_of_the_target() {
    let setup = [
        TABLE,
        "ALTER TABLE {}.t ADD j JSON",
        "INSERT INTO {}.t VALUES (1, 'a', 1, '[1]'), (2, 'b', 2, '[1234567890123456789]')",
    ];
    let mut cluster = cluster_with("ownvalues", &setup, "");
    cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
    cluster.start_job();
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    cluster.on_target(&[
        "ALTER TABLE {}.t ADD UNIQUE (n), ADD note INT",
        "INSERT INTO {}.t (id, v) VALUES (3, 'x')",
        "UPDATE {}.t SET note = id",
    ]);
    cluster.job_command("resume");
    let documents = "SELECT GROUP_CONCAT(j, n ORDER BY id) FROM {}.t";
    for change in [
        "INSERT INTO {}.t (id, v) VALUES (3, 'c')",
        "UPDATE {}.t SET n = n + 10",
        "UPDATE {}.t SET j = '[1234567890123456790]' WHERE id = 2",
        "BEGIN; UPDATE {}.t SET j = '[2]' WHERE id = 1; UPDATE {}.t SET j = '[1.0]' WHERE id = 1; COMMIT",
        "SET binlog_row_image = MINIMAL; UPDATE {}.t SET j = '[1]' WHERE id = 1",
        "SET binlog_row_image = NOBLOB; UPDATE {}.t SET j = '[5]'",
    ] {
        cluster.on_source(&[change]);
        assert_rows(&cluster, "1a,2b,3c");
        assert_eq!(
            cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE note = id"),
            3,
            "{change}"
        );
        assert_eq!(
            cluster.text(&servers().target, documents),
            cluster.text(&cluster.source, documents),
            "{change}"
        );
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p15_automatic_resync_does_not_replace_keyless_rows_with_values_of_the_target() {
    let setup = ["CREATE TABLE {}.t (id INT, v CHAR(1))", "INSERT INTO {}.t VALUES (1, 'a')"];
    let mut cluster = cluster_with("keylessnote", &setup, "table = \"t\"\ncolumns = [\"id\"]");
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD note INT", "UPDATE {}.t SET note = 7"]);
    set_rule(&mut cluster, "table = \"t\"");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.await_failure("PEER1315");
    assert_eq!(cluster.target_number("SELECT note FROM {}.t"), 7);
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_source_wins_displaces_no_row_outside_the_condition() {
    let mut cluster = cluster_with("winsinside", &[TABLE], "where = \"n = 1\"");
    cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (1, 'y', 1), (2, 'z', 9)"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a', 1)", "INSERT INTO {}.t VALUES (2, 'b', 1)"]);
    cluster.await_state("paused");
    cluster.await_rows(servers().target, "1a,2z");
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a,2b");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_columns_that_are_altered_on_the_target_of_a_running_job_get_the_right_values() {
    for change in ["ADD note INT AFTER v", "MODIFY v CHAR(1) CHARSET utf32"] {
        let rows: Vec<String> = (1..=100).map(|id| format!("({id}, 'a', {id})")).collect();
        let cluster = cluster_with(
            "shifted",
            &[TABLE, &format!("INSERT INTO {{}}.t VALUES {}", rows.join(","))],
            "",
        );
        cluster.start_job();
        cluster.on_target(&[&format!("ALTER TABLE {{}}.t {change}")]);
        cluster.on_source(&["UPDATE {}.t SET v = 'b', n = 0"]);
        let expected: Vec<String> = (1..=100).map(|id| format!("{id}b")).collect();
        assert_rows(&cluster, &expected.join(","));
        assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE n = 0"), 100);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p9_column_that_would_change_the_values_stops_the_job_before_it_commits_one() {
    let cases = [
        ("ENUM('a', 'b')", "ENUM('b', 'a')", "a"),
        ("ENUM('😀', '😁')", "ENUM('😁', '😀')", "😀"),
        ("ENUM('😀', 'b')", "ENUM('?', 'b') CHARSET latin1", "😀"),
        ("ENUM('a', 'é') CHARSET latin1", "ENUM('a', 'x', 'é') CHARSET latin1", "é"),
        ("SET('a', 'b')", "VARCHAR(9)", "b"),
        ("DECIMAL(6, 3)", "DECIMAL(6, 1)", "1.234"),
        ("TIME(3)", "TIME", "01:02:03.456"),
        ("DOUBLE", "DOUBLE(6, 1)", "1.25"),
        ("VARCHAR(9)", "VARCHAR(1)", "a  "),
    ];
    in_parallel(cases, |(source_type, target_type, value)| {
        let table = format!("CREATE TABLE {{}}.t (id INT PRIMARY KEY, v {source_type})");
        let insert = |id| format!("INSERT INTO {{}}.t VALUES ({id}, '{value}')");
        let cluster = cluster_with("lossy", &[&table], "");
        cluster.start_job();
        cluster.on_source(&[&insert(1)]);
        assert_rows(&cluster, &format!("1{value}"));

        cluster.on_target(&[&format!("SET sql_mode = ''; ALTER TABLE {{}}.t MODIFY v {target_type}")]);
        cluster.on_source(&[&insert(2)]);
        cluster.await_failure("PEER1315");
        assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 1, "{target_type}");
        cluster.run_suggested_commands();
        assert_rows(&cluster, &format!("1{value},2{value}"));
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p14_shard_with_the_old_order_of_members_is_resynchronized_after_its_own_change() {
    let setup = [
        "CREATE TABLE {}.s1 (id INT PRIMARY KEY, v ENUM('a', 'b'))",
        "CREATE TABLE {}.s2 LIKE {}.s1",
        "INSERT INTO {}.s1 VALUES (1, 'a')",
    ];
    let reorder = |table| format!("ALTER TABLE {{}}.{table} MODIFY v ENUM('b', 'a')");
    let cluster = cluster_with("members", &setup, SHARDS);
    cluster.start_job();
    cluster.on_source(&[&reorder("s1")]);
    cluster.await_failure("PEER1315");
    cluster.on_target(&[&reorder("t")]);
    cluster.job_command("restart");
    assert_rows(&cluster, "1a");

    cluster.on_source(&["INSERT INTO {}.s2 VALUES (2, 'a')"]);
    cluster.await_failure("PEER1315");
    cluster.on_source(&[&reorder("s2")]);
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a,2a");
}

#[test]
#[ignore = "needs MySQL"]
fn member_that_the_server_misprints_is_not_an_altered_column() {
    let cluster = cluster_with("misprint", &["CREATE TABLE {}.u (id INT PRIMARY KEY)"], "");
    cluster.start_job();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v ENUM('¥', 'a') CHARSET sjis)",
        "INSERT INTO {}.t VALUES (1, 'a')",
    ]);
    assert_rows(&cluster, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p14_gap_must_be_accepted_if_the_old_rule_no_longer_fits() {
    let rule = |column| format!("table = \"t\"\ncolumns = [\"id\", \"v\", \"{column}\"]\n");
    let mut cluster = cluster_with("acceptedgap", &[TABLE], &rule("n"));
    cluster.start_job();
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&["ALTER TABLE {}.t CHANGE n m INT", "INSERT INTO {}.t VALUES (1, 'a', 1)"]);
    set_rule(&mut cluster, &(rule("m") + "merge = true"));
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("resume");
    cluster.await_failure("PEER1711");
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_wider_condition_that_is_undone_claims_no_foreign_row() {
    for on_delete in ["apply", "skip"] {
        let rule = |bound| format!("where = \"n < {bound}\"\non_delete = \"{on_delete}\"");
        let mut cluster = cluster_with("undone", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], &rule(100));
        cluster.start_job();
        cluster.on_target(&["INSERT INTO {}.t VALUES (9, 'z', 500)"]);
        set_rule(&mut cluster, &rule(1000));
        cluster.cli(&["submit", "--update", &cluster.file()]);
        cluster.await_failure("PEER1315");
        cluster.on_source(&["TRUNCATE {}.t"]);
        set_rule(&mut cluster, &rule(100));
        cluster.cli(&["submit", "--update", &cluster.file()]);
        cluster.job_command("restart");
        if on_delete == "skip" {
            cluster.await_status("the archive needs an approval", |status| {
                status["state"] == "failed" && status["errors"].to_string().contains("PEER1318")
            });
            cluster.job_command("restart");
        }
        assert_rows(&cluster, "9z");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p1_drop_removes_the_rows_of_a_former_condition_too() {
    let rows = "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 60)";
    let mut cluster = cluster_with("formerdrop", &[TABLE, rows], "where = \"n < 100\"");
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (9, 'z', 500)"]);
    cluster.job_command("pause");
    cluster.await_state("paused");
    set_rule(&mut cluster, "where = \"n < 50\"");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.on_source(&["DROP TABLE {}.t"]);
    cluster.job_command("resume");
    assert_rows(&cluster, "9z");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_resync_of_another_table_approves_no_schema_change() {
    let setup = [TABLE, "CREATE TABLE {}.u LIKE {}.t", "INSERT INTO {}.t VALUES (1, 'a', 1)"];
    let cluster = cluster_with("unapproved", &setup, "on_delete = \"skip\"");
    cluster.start_job();
    cluster.on_source(&["DROP TABLE {}.t"]);
    cluster.await_failure("PEER1318");
    cluster.cli(&["resync", &cluster.job.name, "--table", &cluster.expand("{}.u"), "--yes"]);
    assert_eq!(cluster.status()["state"], "failed");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn p9_existing_table_with_another_expression_stops_at_its_first_wrong_value() {
    let create = |factor| format!("CREATE TABLE {{}}.t (id INT PRIMARY KEY, v CHAR(1), g INT AS (id * {factor}) STORED)");
    let insert = "INSERT INTO {}.t (id, v) VALUES (1, 'a')";
    let mut cluster = cluster_with("expression", &[&create(2), insert], "table = \"t\"");
    cluster.on_target(&["CREATE DATABASE IF NOT EXISTS {}", &create(3)]);
    cluster.cli(&["submit", &cluster.file()]);
    cluster.await_failure("PEER2046");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 0);

    set_rule(&mut cluster, "table = \"t\"\nto = { plain_columns = [\"g\"] }");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("restart");
    assert_rows(&cluster, "1a");
    assert_eq!(cluster.target_number("SELECT g FROM {}.t"), 2);
}
