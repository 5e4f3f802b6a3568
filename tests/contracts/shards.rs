//! What one shard may do to the rows of another.

use super::evidence::{SHARDS, assert_rows, assert_stops, cluster_with, set_rule};
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::servers::{servers, start_series};

const MERGED: &str = "table = '/s\\d/'\nto = { table = \"t\" }\nmerge = true";
const LOW: &str = "table = \"s1\"\nto = { table = \"t\" }\nwhere = \"id < 10\"";
const HIGH: &str = "[[tables]]\nschema = \"{}\"\ntable = \"s2\"\nto = { table = \"t\" }\nwhere = \"id >= 10\"";

/// Creates the shards `s1` and `s2` with the rows `1a` and `11b`. `parts` follow their `id`.
fn two_shards(name: &str, parts: &str, rule: &str) -> TestCluster {
    let setup = [
        &format!("CREATE TABLE {{}}.s1 (id INT PRIMARY KEY, {parts})"),
        "CREATE TABLE {}.s2 LIKE {}.s1",
        "INSERT INTO {}.s1 (id, v) VALUES (1, 'a'); INSERT INTO {}.s2 (id, v) VALUES (11, 'b')",
    ];
    cluster_with(name, &setup, rule)
}

#[test]
#[ignore = "needs MySQL"]
fn p9_shard_notices_that_another_has_created_their_dropped_table_again() {
    let cluster = two_shards("recreated", "v CHAR(1)", SHARDS);
    cluster.start_job();
    assert_rows(&cluster, "1a,11b");
    cluster.on_target(&["DROP TABLE {}.t"]);
    cluster.cli(&["resync", &cluster.job.name, "--table", &cluster.expand("{}.s1"), "--yes"]);
    cluster.await_failure("PEER1315");
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a,11b");
    assert_eq!(
        cluster.target_number(&format!("SELECT COUNT(*) FROM {}.lost_rows", cluster.schema.meta)),
        0
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p15_source_wins_displaces_no_row_of_another_shard() {
    for rule in [&format!("{LOW}\n{HIGH}"), MERGED] {
        let mut cluster = two_shards("displaced", "v CHAR(1) UNIQUE", rule);
        cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
        cluster.start_job();
        cluster.on_source(&["INSERT INTO {}.s1 VALUES (2, 'b')"]);
        cluster.await_state("paused");
        cluster.await_rows(servers().target, "1a,11b");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p1_shard_that_adds_a_column_later_gets_its_own_values() {
    let cluster = two_shards("adopted", "v CHAR(1)", SHARDS);
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.s1 ADD w VARCHAR(9) NOT NULL DEFAULT ''",
        "ALTER TABLE {}.s1 MODIFY w TEXT NULL",
        "ALTER TABLE {}.s2 ADD w TEXT NULL",
    ]);
    assert_rows(&cluster, "1a,11b");
    assert_eq!(cluster.target_number("SELECT SUM(id) FROM {}.t WHERE w IS NULL"), 11);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_advice_for_a_conversion_rounds_no_value_of_another_shard() {
    let convert = |scale| format!("ALTER TABLE {{}}.s1 MODIFY d DECIMAL(9, {scale}) DEFAULT 1.25");
    let cluster = two_shards("canary", "v CHAR(1), d DECIMAL(9, 2) DEFAULT 1.25", SHARDS);
    cluster.start_job();
    cluster.on_source(&[&convert(1), "INSERT INTO {}.s2 (id, v) VALUES (12, 'c')"]);
    PrintedFix::await_for(&cluster, "PEER1315")
        .follow("on every shard", || cluster.on_source(&[&convert(2)]))
        .recover(&cluster);
    assert_rows(&cluster, "1a,11b,12c");
    assert_eq!(cluster.target_number("SELECT SUM(id) FROM {}.t WHERE d = 1.25"), 23);
    cluster.on_target(&["DROP DATABASE {}_before_peer"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_truncate_of_a_shared_table_keeps_the_later_deletes_of_other_shards() {
    let cluster = two_shards("truncated", "v CHAR(1)", MERGED);
    cluster.start_job();
    cluster.on_source(&["TRUNCATE {}.s1", "DELETE FROM {}.s2"]);
    cluster.run_suggested_commands();
    assert_rows(&cluster, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p9_shard_that_returns_is_not_copied_over_its_old_rows() {
    let both = format!("{LOW}\n{HIGH}");
    let mut cluster = two_shards("returns", "v CHAR(1)", &both);
    cluster.start_job();
    set_rule(&mut cluster, LOW);
    cluster.cli(&["submit", "--update", "--wait", &cluster.file()]);
    cluster.on_source(&["UPDATE {}.s2 SET id = 12"]);
    set_rule(&mut cluster, &both);
    cluster.cli(&["submit", "--update", &cluster.file()]);
    assert!(cluster.await_failure("PEER1315").to_string().contains("existing_table"));
    cluster.job.sink = "existing_table = \"sync\"\n".into();
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("restart");
    assert_rows(&cluster, "1a,12b");
}

#[test]
#[ignore = "needs MySQL"]
fn p11_shard_drops_a_nullable_column_that_has_no_default() {
    let cluster = two_shards("nodefault", "v CHAR(1), n INT", SHARDS);
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.s1 ALTER n DROP DEFAULT",
        "ALTER TABLE {}.s1 DROP n",
        "INSERT INTO {}.s1 VALUES (2, 'c')",
    ]);
    assert_rows(&cluster, "1a,2c,11b");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_shard_is_rotated_in_one_statement() {
    for (name, setting) in [("rotated", ""), ("rotatedmarks", "\non_delete = { set = \"deleted_at\" }")] {
        let cluster = two_shards(name, "v CHAR(1)", &format!("{SHARDS}{setting}"));
        cluster.start_job();
        cluster.on_source(&[
            "CREATE TABLE {}.fresh LIKE {}.s1",
            "INSERT INTO {}.fresh VALUES (2, 'c')",
            "RENAME TABLE {}.s1 TO {}.stale, {}.fresh TO {}.s1",
        ]);
        assert_rows(&cluster, if setting.is_empty() { "2c,11b" } else { "1a,2c,11b" });
    }
}

#[test]
#[ignore = "needs MySQL"]
fn table_is_set_aside_twice_although_the_job_cannot_see_the_first_backup() {
    let cluster = two_shards("twice", "v CHAR(1), n INT, m INT", SHARDS);
    cluster.start_job();
    for column in ["n", "m"] {
        let convert = |shard| cluster.on_source(&[&format!("ALTER TABLE {{}}.{shard} MODIFY {column} INT UNSIGNED")]);
        convert("s1");
        PrintedFix::await_for(&cluster, "PEER1315")
            .follow("on every shard", || convert("s2"))
            .recover(&cluster);
        assert_rows(&cluster, "1a,11b");
    }
    cluster.on_target(&["DROP DATABASE {}_before_peer", "DROP DATABASE {}_before_peer2"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_archive_keeps_its_foreign_key_when_the_parent_is_altered_and_renamed() {
    let source = start_series("5.7", "alterrename", &[]);
    let mut cluster = TestCluster::builder("alterrename").source(source).one_peer().build();
    cluster.on_source(&[
        "USE {}",
        "CREATE TABLE parent (id INT PRIMARY KEY)",
        "CREATE TABLE t (id INT PRIMARY KEY, v CHAR(1), CONSTRAINT f FOREIGN KEY (id) REFERENCES parent (id))",
        "INSERT INTO parent VALUES (1), (2); INSERT INTO t VALUES (1, 'a')",
    ]);
    set_rule(
        &mut cluster,
        "table = \"t\"\non_delete = \"skip\"\n[[tables]]\nschema = \"{}\"",
    );
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.parent ADD x INT, RENAME TO {}.renamed",
        "INSERT INTO {}.t VALUES (2, 'b')",
    ]);
    assert_rows(&cluster, "1a,2b");
    let parent = "SELECT referenced_table_name FROM information_schema.referential_constraints WHERE constraint_schema = '{}'";
    assert_eq!(cluster.text(&servers().target, parent), cluster.text(&source, parent));
}

#[test]
#[ignore = "needs MySQL"]
fn p9_shard_with_another_expression_stops_at_its_first_wrong_value() {
    let mut cluster = two_shards("expression", "v CHAR(1), g INT AS (id * 2) STORED", SHARDS);
    cluster.start_job();
    cluster.on_source(&[
        "CREATE TABLE {}.s3 (id INT PRIMARY KEY, v CHAR(1), g INT AS (id * 3) STORED)",
        "INSERT INTO {}.s3 (id, v) VALUES (21, 'c')",
    ]);
    assert_stops(&cluster, "PEER2046");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 2);

    set_rule(
        &mut cluster,
        &SHARDS.replace("table = \"t\"", "table = \"t\", plain_columns = [\"g\"]"),
    );
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("restart");
    assert_rows(&cluster, "1a,11b,21c");
    assert_eq!(cluster.target_number("SELECT SUM(g) FROM {}.t"), 2 + 22 + 63);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_shard_does_not_rename_its_column_onto_one_that_a_dropped_shard_has_left() {
    let cluster = two_shards("leftover", "v CHAR(1), n INT DEFAULT 5", &format!("{LOW}\n{HIGH}"));
    cluster.start_job();
    cluster.on_source(&["ALTER TABLE {}.s1 RENAME COLUMN n TO m"]);
    assert_rows(&cluster, "1a,11b");
    cluster.on_source(&["DROP TABLE {}.s1", "ALTER TABLE {}.s2 RENAME COLUMN n TO m"]);
    assert_stops(&cluster, "PEER1315");
    PrintedFix::await_for(&cluster, "PEER1315").recover(&cluster);
    assert_rows(&cluster, "11b");
    assert_eq!(cluster.target_number("SELECT m FROM {}.t"), 5);
}

#[test]
#[ignore = "needs MySQL"]
fn shards_with_different_definitions_pass_the_check() {
    let cluster = two_shards("unlike", "v CHAR(1)", SHARDS);
    cluster.on_source(&["ALTER TABLE {}.s2 ADD n INT, ADD KEY (v)"]);
    cluster.cli(&["submit", &cluster.file()]);
    assert_rows(&cluster, "1a,11b");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_merged_child_keeps_its_foreign_key_when_its_parent_is_set_aside() {
    let children = "[[tables]]\nschema = \"{}\"\ntable = \"child\"\nmerge = true";
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v CHAR(1)); INSERT INTO {}.t VALUES (1, 'a')",
        "CREATE TABLE {}.child (id INT PRIMARY KEY, CONSTRAINT f FOREIGN KEY (id) REFERENCES {}.t (id))",
    ];
    let cluster = cluster_with("asideparent", &setup, &format!("table = \"t\"\n{children}"));
    cluster.start_job();
    cluster.on_target(&["RENAME TABLE {}.t TO {}.backup"]);
    cluster.on_source(&["ALTER TABLE {}.child ADD n INT"]);
    cluster.await_caught_up(&["child"]);
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.job_command("resume");
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    assert_rows(&cluster, "1a,2b");
    let parent = "SELECT referenced_table_name FROM information_schema.referential_constraints WHERE constraint_schema = '{}'";
    assert_eq!(cluster.text(&servers().target, parent), "t");
}

#[test]
#[ignore = "needs MySQL"]
fn p9_advice_to_set_a_table_aside_names_a_job_that_has_finished() {
    let setup = [
        "CREATE TABLE {}.s1 (id INT PRIMARY KEY, v CHAR(1), n INT); INSERT INTO {}.s1 VALUES (1, 'a', 1)",
        "CREATE TABLE {}.t LIKE {}.s1; INSERT INTO {}.t VALUES (11, 'b', 1)",
    ];
    let cluster = cluster_with("finished", &setup, LOW);
    cluster.start_job();
    let ends = (cluster.source, servers().target);
    cluster.submit_other("once", ends, "\"snapshot-only\"", "where = \"id >= 10\"", &[]);
    cluster.await_job_state("once", "done");
    let convert = |table| cluster.on_source(&[&format!("ALTER TABLE {{}}.{table} MODIFY n INT UNSIGNED")]);
    convert("s1");
    let fix = PrintedFix::await_for(&cluster, "PEER1315").follow("on every shard", || convert("t"));
    assert!(fix.text().contains("also resynchronize once"), "{}", fix.text());
    fix.recover(&cluster);
    cluster.cli(&["resync", "once", "--yes"]);
    cluster.await_rows(servers().target, "1a,11b");
    cluster.on_target(&["DROP DATABASE {}_before_peer"]);
}
