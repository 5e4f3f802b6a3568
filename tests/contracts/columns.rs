//! Changes of columns that must leave the target's own values as they are.

use mysql_async::prelude::Queryable;

use super::evidence::{TABLE, assert_rows, assert_stops, cluster_with};
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::servers::servers;
use crate::support::wait::until;

const ARCHIVE: &str = "on_delete = \"skip\"";

fn values(cluster: &TestCluster, columns: &str) -> String {
    let sql = format!("SELECT GROUP_CONCAT(CONCAT_WS('/', {columns}) ORDER BY id) FROM {{}}.t");
    cluster.text(&servers().target, &sql)
}

fn verification(cluster: &TestCluster) -> String {
    String::from_utf8(cluster.peers.any().cli(&["verify", &cluster.job.name]).stdout).unwrap()
}

#[test]
#[ignore = "needs MySQL"]
fn p1_required_column_of_a_skipped_statement_is_adopted_only_with_its_implicit_default() {
    let mut cluster = cluster_with("implicit", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.job.sink = "on_ddl = { alter-table = \"skip\" }\n".into();
    cluster.start_job();
    let addition = "SET sql_mode = ''; ALTER TABLE {}.t ADD amount DECIMAL(4, 1) NOT NULL, ADD body TEXT NOT NULL, \
                    ADD label ENUM('x', 'y') NOT NULL, ADD day DATE NOT NULL, ADD flag BIT(1) NOT NULL, \
                    ADD raw BINARY(2) NOT NULL, ADD doc JSON NOT NULL";
    cluster.on_target(&[addition]);
    cluster.on_source(&[
        addition,
        "UPDATE {}.t SET amount = 2, body = 'b', label = 'y', day = '2020-01-02', flag = 1, raw = 'zz', doc = '3'",
    ]);
    assert_rows(&cluster, "1a");
    assert_eq!(
        values(&cluster, "amount, body, label, day, flag + 0, HEX(raw), doc"),
        "2.0/b/y/2020-01-02/1/7A7A/3"
    );

    cluster.on_target(&["ALTER TABLE {}.t ADD own INT NOT NULL", "UPDATE {}.t SET own = 7"]);
    cluster.on_source(&["ALTER TABLE {}.t ADD own INT NOT NULL"]);
    assert_rows(&cluster, "1a");
    let report = verification(&cluster);
    assert!(report.contains("not compared: column `own`"), "{report}");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_value_that_only_the_collation_equates_with_the_default_counts_as_written() {
    let mut cluster = cluster_with("collated", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.job.sink = "on_ddl = { alter-table = \"skip\" }\n".into();
    cluster.start_job();
    let addition = "ALTER TABLE {}.t ADD own CHAR(1) DEFAULT 'x', ADD unused CHAR(1) DEFAULT 'x'";
    cluster.on_target(&[addition, "UPDATE {}.t SET own = 'X'"]);
    cluster.on_source(&[addition, "UPDATE {}.t SET v = 'b', own = 'y', unused = 'y'"]);
    assert_rows(&cluster, "1b");
    assert_eq!(values(&cluster, "own, unused"), "X/y");

    let addition = "ALTER TABLE {}.t ADD padded VARCHAR(1) COLLATE utf8mb4_general_ci NOT NULL";
    cluster.on_target(&[addition, "UPDATE {}.t SET padded = ' '"]);
    cluster.on_source(&[addition]);
    assert_rows(&cluster, "1b");
    let report = verification(&cluster);
    assert!(report.contains("`padded`"), "{report}");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_swap_asks_before_it_deletes_a_row_with_a_foreign_column() {
    let setup = [
        TABLE,
        "INSERT INTO {}.t VALUES (1, 'a', 1), (2, 'b', 2)",
        "CREATE TABLE {}.fresh LIKE {}.t; INSERT INTO {}.fresh VALUES (1, 'c', 1)",
        "CREATE TABLE {}.s1 LIKE {}.t",
    ];
    // A pattern with `to` keeps the job file from showing which source tables write to `t`.
    let rules = "table = \"t\"\n[[tables]]\nschema = \"{}\"\ntable = '/s\\d/'\nto = { table = \"shards\" }\nmerge = true";
    let cluster = cluster_with("swappedout", &setup, rules);
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD own INT", "UPDATE {}.t SET own = id + 6"]);
    cluster.on_source(&["RENAME TABLE {}.t TO {}.stale, {}.fresh TO {}.t"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1315");
    assert!(fix.text().contains(&cluster.expand("--table {}.t")), "{}", fix.text());
    assert_eq!(values(&cluster, "own"), "7,8");
    fix.recover(&cluster);
    assert_rows(&cluster, "1c");
    assert_eq!(values(&cluster, "own"), "7");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_value_that_is_not_committed_yet_counts_as_written() {
    let mut cluster = cluster_with("latevalue", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', 1)"], "");
    cluster.job.sink = "on_ddl = { alter-table = \"skip\" }\n".into();
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD own INT"]);
    let mut writer = cluster.runtime.block_on(servers().target.conn());
    let mut write = |sql| cluster.runtime.block_on(writer.query_drop(cluster.expand(sql))).unwrap();
    write("BEGIN; UPDATE {}.t SET own = 7 WHERE id = 1");
    cluster.on_source(&["ALTER TABLE {}.t ADD own INT", "INSERT INTO {}.t VALUES (2, 'b', 2, NULL)"]);
    assert_rows(&cluster, "1a,2b");
    write("COMMIT");
    cluster.runtime.block_on(writer.disconnect()).unwrap();
    cluster.on_source(&["UPDATE {}.t SET v = 'c', own = 9 WHERE id = 1"]);
    assert_rows(&cluster, "1c,2b");
    assert_eq!(values(&cluster, "v, own"), "c/7,b");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_statement_that_replaces_nulls_cannot_be_skipped() {
    let mut cluster = cluster_with("nonulls", &[TABLE, "INSERT INTO {}.t VALUES (1, 'a', NULL)"], "");
    cluster.job.sink = "on_ddl = { alter-table = \"skip\" }\n".into();
    cluster.start_job();
    cluster.on_source(&["SET sql_mode = ''", "ALTER TABLE {}.t MODIFY n INT NOT NULL"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1318");
    cluster.job.sink = "on_ddl = { alter-table = \"apply\" }\n".into();
    fix.edit("set alter-table = \"apply\"", cluster.file()).recover(&cluster);
    assert_rows(&cluster, "1a");
    assert_eq!(values(&cluster, "v, n"), "a/0");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_auto_increment_gives_no_number_to_an_archived_row() {
    let rows = "INSERT INTO {}.t VALUES (1, 'a', NULL), (2, 'b', 5)";
    let cluster = cluster_with("unnumbered", &[TABLE, rows], ARCHIVE);
    cluster.start_job();
    cluster.on_source(&[
        "DELETE FROM {}.t WHERE id = 1",
        "ALTER TABLE {}.t MODIFY n INT NOT NULL AUTO_INCREMENT, ADD KEY (n)",
    ]);
    assert_rows(&cluster, "1a,2b");
    assert_eq!(values(&cluster, "v, n"), "a,b/5");

    cluster.on_source(&["ALTER TABLE {}.t MODIFY n INT NOT NULL"]);
    assert_rows(&cluster, "1a,2b");
    cluster.on_source(&["ALTER TABLE {}.t ADD number INT AUTO_INCREMENT UNIQUE"]);
    assert_rows(&cluster, "1a,2b");
    assert_eq!(values(&cluster, "v, n, number"), "a,b/5/1");
    let report = verification(&cluster);
    assert!(report.contains("has all of the source's rows"), "{report}");
}

#[test]
#[ignore = "needs MySQL"]
fn p3_statement_that_moves_values_within_the_same_definition_runs_once() {
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v CHAR(1), a INT, b INT)",
        "INSERT INTO {}.t VALUES (1, 'a', 10, 100), (2, 'b', 20, 200)",
    ];
    let mut cluster = cluster_with("shifted", &setup, ARCHIVE);
    cluster.start_job();
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 2"]);
    assert_rows(&cluster, "1a,2b");
    let lock = cluster.read_on_target("t");
    cluster.on_source(&["ALTER TABLE {}.t DROP a, CHANGE b a INT, ADD b INT"]);
    until("the statement waits for its lock", || cluster.target_lock_waiters("{}").pop());
    cluster.peers.peer("one").signal("STOP");
    drop(lock);
    until("the statement has run", || {
        (values(&cluster, "a, b") == "100,200").then_some(())
    });
    cluster.peers.peer_mut("one").kill();
    cluster.peers.peer_mut("one").restart(None);
    let fix = PrintedFix::await_for(&cluster, "PEER1318");
    let job = cluster.job.name.as_str();
    let resync = cluster.try_cli(&["resync", job, "--table", "{}.t", "--yes"]).unwrap();
    assert_eq!(resync["needs_consent"], true);
    let advice = String::from_utf8(cluster.peers.any().cli(&["set", job, "apply.connections=2"]).stdout).unwrap();
    assert!(
        advice.contains("your consent") && !advice.contains("peer restart"),
        "{advice}"
    );
    let later = format!("{}:1", cluster.source_text("SELECT UUID()"));
    let refusal = cluster.try_cli(&["skip", job, &later, "--reason", "a typo"]).unwrap_err();
    assert!(refusal.contains("waits for your decision"), "{refusal}");
    assert_stops(&cluster, "PEER1318");
    fix.follow("look at the values", || assert_eq!(values(&cluster, "a, b"), "100,200"))
        .recover(&cluster);
    assert_rows(&cluster, "1a,2b");
    assert_eq!(values(&cluster, "a, b"), "100,200");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_resync_replaces_a_table_whose_foreign_key_does_not_fit_its_old_column() {
    let setup = [
        "CREATE TABLE {}.parent (id INT PRIMARY KEY); INSERT INTO {}.parent VALUES (1)",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v CHAR(1), n INT NOT NULL, CONSTRAINT f FOREIGN KEY (n) REFERENCES {}.parent (id))",
        "INSERT INTO {}.t VALUES (1, 'a', 1)",
    ];
    let cluster = cluster_with("setnull", &setup, "");
    cluster.start_job();
    cluster.on_source(&[
        "SET sql_log_bin = 0",
        "ALTER TABLE {}.t DROP FOREIGN KEY f, MODIFY n INT",
        "ALTER TABLE {}.t ADD CONSTRAINT f FOREIGN KEY (n) REFERENCES {}.parent (id) ON DELETE SET NULL",
        "INSERT INTO {}.t VALUES (2, 'b', NULL)",
    ]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_rows(servers().target, "1a,2b");
    let rule = "SELECT delete_rule FROM information_schema.referential_constraints WHERE constraint_schema = '{}'";
    assert_eq!(cluster.text(&servers().target, rule), "SET NULL");
}
