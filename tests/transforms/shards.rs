//! Added columns, and shards that an origin column keeps apart.

use std::time::Duration;

use itertools::Itertools;

use super::{assert_equal, await_same, await_settled, await_target, cluster_with, target_rows, update_rules, verify};
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::servers::{servers, start};
use crate::support::writer::Writer;

const MERGED: &str = "[[tables]]\nschema = \"{}\"\ntable = '/o_\\d/'\nto = { table = \"o\" }\n";
const ORIGIN: &str = "add = { shard = { from = \"table\", origin = true } }\n";

/// Creates the shards `o_0`, `o_1` and so on, each with the same ids and unique values.
fn create_shards(cluster: &TestCluster, shards: usize, rows: usize) {
    let values = (1..=rows).map(|id| format!("({id}, {id}, 0)")).join(", ");
    for shard in 0..shards {
        cluster.on_source(&[
            &format!("CREATE TABLE {{}}.o_{shard} (id INT AUTO_INCREMENT PRIMARY KEY, u INT, v INT NOT NULL, UNIQUE KEY (u))"),
            &format!("INSERT INTO {{}}.o_{shard} VALUES {values}"),
        ]);
    }
}

fn await_shards(cluster: &TestCluster, shards: &[usize], columns: &str) {
    let select = |shard| format!("SELECT 'o_{shard}', {columns} FROM {{}}.o_{shard}");
    let all = shards.iter().map(select).join(" UNION ALL ");
    await_same(cluster, &all, &format!("SELECT shard, {columns} FROM {{}}.o"));
}

fn write(count: u64) -> String {
    let table = format!("o_{}", count % 4);
    let id = count / 4 * 7919 % 3000 + 1;
    match count / 4 % 4 {
        0 => format!("INSERT INTO {table} (v) VALUES ({count})"),
        1 => format!("DELETE FROM {table} WHERE id = {id}"),
        2 => format!("UPDATE {table} SET u = {} WHERE id = {id}", 10_000 + count / 4),
        _ => format!("UPDATE {table} SET v = v + 1 WHERE id BETWEEN {id} AND {id} + 20"),
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p15_shards_with_the_same_ids_merge_under_writes_kills_and_a_rolling_change() {
    let mut cluster = cluster_with("origin", &[], "");
    create_shards(&cluster, 4, 3000);
    cluster.job.extra = cluster.expand(MERGED);
    assert!(cluster.refusal(&["submit", &cluster.file()]).contains("origin = true"));
    cluster.job.extra = cluster.expand(&format!("{MERGED}{ORIGIN}"));

    let writer = Writer::start(cluster.source, &cluster.schema.base, Duration::from_millis(2), write);
    cluster.cli(&[
        "submit",
        &cluster.edited_file(&[("start =", "snapshot = { chunk_rows = 50 }\nstart =")]),
    ]);
    cluster.await_progress("the copy has begun", |status| status["copy"]["rows"].as_u64() > Some(0));
    for shard in 0..4 {
        cluster.peers.restart_all();
        cluster.on_source(&[
            &format!("ALTER TABLE {{}}.o_{shard} ADD w INT NOT NULL DEFAULT 5"),
            &format!("UPDATE {{}}.o_{shard} SET w = id + {shard} WHERE id < 100"),
        ]);
        await_target(
            &cluster,
            &format!("SELECT COUNT(*) > 0 FROM {{}}.o WHERE shard = 'o_{shard}' AND w <> 5"),
            &["1"],
        );
    }
    assert_equal(&cluster);
    writer.stop();
    await_shards(&cluster, &[0, 1, 2, 3], "id, u, v, w");

    cluster.on_target(&[
        "REPLACE INTO {}.o VALUES ('o_1', 1, -1, -1, 0), ('o_2', 1, -1, -1, 0), ('o_2', 900000, -2, 0, 0), ('gone', 1, 1, 1, 1)",
    ]);
    let found = verify(&cluster, &[]).0;
    assert_eq!(found.len(), 3, "{found:?}");
    assert!(found[0].starts_with("o_1 id=1 ") && found[1].starts_with("o_2 id=1 ") && found[2] == "o_2 id=900000 extra");
    let others = "SELECT * FROM {}.o WHERE shard <> 'o_2'";
    let before = target_rows(&cluster, others);
    cluster.cli(&["resync", &cluster.job.name, "--table", &cluster.expand("{}.o_2"), "--yes"]);
    await_same(
        &cluster,
        "SELECT id, v FROM {}.o_2",
        "SELECT id, v FROM {}.o WHERE shard = 'o_2'",
    );
    await_settled(&cluster);
    assert_eq!(target_rows(&cluster, others), before);
    assert_eq!(verify(&cluster, &[]).0, found[..1]);
}

#[test]
#[ignore = "needs MySQL"]
fn shard_is_truncated_dropped_renamed_and_added_again_by_itself() {
    let mut cluster = cluster_with("lifecycle", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 4, 3);
    cluster.start_job();
    cluster.on_source(&[
        "TRUNCATE {}.o_0",
        "INSERT INTO {}.o_0 VALUES (2, 2, 2)",
        "DROP TABLE {}.o_1",
        "RENAME TABLE {}.o_2 TO {}.o_5",
        "CREATE TABLE {}.o_1 LIKE {}.o_0",
        "INSERT INTO {}.o_1 VALUES (1, 1, 9)",
    ]);
    await_shards(&cluster, &[0, 1, 3, 5], "id, u, v");

    // A shard that leaves the job keeps its rows. When it returns, they are brought up to date.
    update_rules(
        &mut cluster,
        &format!("{MERGED}{ORIGIN}[[exclude]]\nschema = \"{{}}\"\ntable = \"o_3\"\n"),
    );
    await_settled(&cluster);
    cluster.on_source(&["DELETE FROM {}.o_3 WHERE id = 1", "UPDATE {}.o_3 SET v = 7"]);
    await_settled(&cluster);
    assert_eq!(
        target_rows(&cluster, "SELECT id, v FROM {}.o WHERE shard = 'o_3'"),
        ["1 0", "2 0", "3 0"]
    );
    update_rules(&mut cluster, &format!("{MERGED}{ORIGIN}"));
    await_shards(&cluster, &[0, 1, 3, 5], "id, u, v");
    assert_equal(&cluster);

    // Its rows also keep their values when all remaining shards narrow or drop a column.
    update_rules(
        &mut cluster,
        &format!("{MERGED}{ORIGIN}[[exclude]]\nschema = \"{{}}\"\ntable = \"o_3\"\n"),
    );
    await_settled(&cluster);
    cluster.on_target(&["UPDATE {}.o SET u = 1000 + id WHERE shard = 'o_3'"]);
    for shard in [0, 1, 5] {
        cluster.on_source(&["SET sql_mode = ''", &format!("ALTER TABLE {{}}.o_{shard} MODIFY u TINYINT")]);
        cluster.on_source(&[
            &format!("ALTER TABLE {{}}.o_{shard} DROP v"),
            &format!("INSERT INTO {{}}.o_{shard} VALUES (9, 9)"),
        ]);
    }
    await_settled(&cluster);
    let kept = target_rows(&cluster, "SELECT u, v FROM {}.o WHERE shard = 'o_3'");
    assert_eq!(kept, ["1002 7", "1003 7"]);

    cluster.on_source(&["DROP TABLE {}.o_1, {}.o_5", "ALTER TABLE {}.o_0 DROP u, ADD u TINYINT"]);

    await_same(
        &cluster,
        "SELECT id, u FROM {}.o_0",
        "SELECT id, u FROM {}.o WHERE shard = 'o_0'",
    );
    assert_eq!(target_rows(&cluster, "SELECT u, v FROM {}.o WHERE shard = 'o_3'"), kept);
}

#[test]
#[ignore = "needs MySQL"]
fn p14_resync_exchanges_unique_values_although_a_dropped_column_remains() {
    let cluster = cluster_with("retired", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 2, 2);
    cluster.start_job();
    cluster.on_source(&[
        "SET sql_log_bin = 0",
        "ALTER TABLE {}.o_0 DROP v",
        "UPDATE {}.o_0 SET u = u + 10",
        "UPDATE {}.o_0 SET u = 13 - u",
    ]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    await_shards(&cluster, &[0, 1], "id, u");
}

#[test]
#[ignore = "needs MySQL"]
fn p14_column_is_renamed_on_one_shard_at_a_time_while_the_others_are_written() {
    let cluster = cluster_with("rename", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 3, 3);
    cluster.on_source(&["UPDATE {}.o_1 SET v = id", "UPDATE {}.o_2 SET v = -id"]);
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.o_0 RENAME COLUMN v TO w",
        "UPDATE {}.o_1 SET v = 11 WHERE id = 1",
        "ALTER TABLE {}.o_1 RENAME COLUMN v TO w",
        "UPDATE {}.o_1 SET w = 12 WHERE id = 2",
        "UPDATE {}.o_2 SET v = 21 WHERE id = 1",
    ]);
    assert_equal(&cluster);

    cluster.on_source(&[
        "INSERT INTO {}.o_0 VALUES (4, 4, 4)",
        "INSERT INTO {}.o_2 VALUES (4, 4, 24)",
        "ALTER TABLE {}.o_2 RENAME COLUMN v TO w",
    ]);
    await_shards(&cluster, &[0, 1, 2], "id, u, w");
    assert_equal(&cluster);

    // The old values do not return with the name.
    cluster.on_source(&["ALTER TABLE {}.o_2 ADD v INT"]);
    await_same(
        &cluster,
        "SELECT id, v FROM {}.o_2",
        "SELECT id, v FROM {}.o WHERE shard = 'o_2'",
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p15_shard_keeps_its_values_in_a_column_that_another_shard_has_renamed() {
    let cluster = cluster_with("pending", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 2, 1);
    cluster.start_job();
    cluster.on_source(&[
        "UPDATE {}.o_1 SET v = 7",
        "ALTER TABLE {}.o_0 RENAME COLUMN v TO w",
        "ALTER TABLE {}.o_1 ADD x INT",
        "ALTER TABLE {}.o_0 DROP w",
        "ALTER TABLE {}.o_0 ADD v INT",
    ]);
    await_shards(&cluster, &[0, 1], "id, v");
    assert_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn p14_shard_is_resynchronized_if_it_does_not_follow_a_rename() {
    let cluster = cluster_with("diverge", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 3, 2);
    cluster.on_source(&["UPDATE {}.o_1 SET v = id", "UPDATE {}.o_2 SET v = -id"]);
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.o_0 RENAME COLUMN v TO w",
        "ALTER TABLE {}.o_1 RENAME COLUMN v TO z",
    ]);
    await_target(&cluster, "SELECT z FROM {}.o WHERE shard = 'o_1'", &["1", "2"]);
    cluster.on_source(&["ALTER TABLE {}.o_2 DROP v, ADD w INT NOT NULL DEFAULT 0"]);

    await_target(&cluster, "SELECT w FROM {}.o WHERE shard = 'o_2'", &["0", "0"]);
}

#[test]
#[ignore = "needs MySQL"]
fn column_name_may_be_reused_during_a_rename() {
    let cluster = cluster_with("reused", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 2, 2);
    cluster.on_source(&["UPDATE {}.o_0 SET v = id", "UPDATE {}.o_1 SET v = -id"]);
    cluster.start_job();
    for shard in 0..2 {
        cluster.on_source(&[
            &format!("ALTER TABLE {{}}.o_{shard} RENAME COLUMN v TO w"),
            &format!("ALTER TABLE {{}}.o_{shard} ADD v INT DEFAULT 5"),
        ]);
    }
    await_shards(&cluster, &[0, 1], "id, w, v");
}

#[test]
#[ignore = "needs MySQL"]
fn rolling_change_continues_after_a_resync_has_added_the_column() {
    let cluster = cluster_with("midroll", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 2, 2);
    cluster.start_job();
    cluster.on_source(&["SET sql_log_bin = 0", "ALTER TABLE {}.o_0 ADD c INT NOT NULL"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    await_target(&cluster, "SELECT DISTINCT c FROM {}.o", &["0"]);
    cluster.on_source(&["INSERT INTO {}.o_1 VALUES (3, 3, 3)"]);
    assert_equal(&cluster);
    cluster.on_source(&[
        "ALTER TABLE {}.o_1 ADD c INT NOT NULL",
        "INSERT INTO {}.o_1 VALUES (4, 4, 4, 4)",
    ]);
    await_shards(&cluster, &[0, 1], "id, c");
}

#[test]
#[ignore = "needs MySQL"]
fn shard_that_adds_a_column_with_another_default_is_resynchronized() {
    let cluster = cluster_with("accepted", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 2, 3);
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.o_0 ADD c INT DEFAULT 1",
        "ALTER TABLE {}.o_1 ADD c INT DEFAULT 2",
    ]);

    await_shards(&cluster, &[0, 1], "id, c");
}

#[test]
#[ignore = "needs MySQL"]
fn check_and_submit_agree_on_an_update_that_removes_the_origin() {
    let mut cluster = cluster_with("recheck", &[], &format!("{MERGED}{ORIGIN}"));
    create_shards(&cluster, 2, 1);
    cluster.start_job();
    cluster.cli(&["check", &cluster.file()]);
    cluster.job.extra = cluster.expand(MERGED);
    assert!(cluster.refusal(&["submit", "--update", &cluster.file()]).contains("PEER1122"));
    assert!(cluster.refusal(&["check", &cluster.file()]).contains("PEER1122"));
}

#[test]
#[ignore = "needs MySQL"]
fn conflict_between_shards_names_both_and_its_advice_works() {
    let mut cluster = cluster_with("collide", &[], &format!("{MERGED}merge = true\n"));
    create_shards(&cluster, 2, 1);
    cluster.on_source(&["UPDATE {}.o_1 SET id = 2, u = 2"]);
    cluster.start_job();
    cluster.on_source(&["INSERT INTO {}.o_1 VALUES (1, 9, 9)"]);
    let status = cluster.await_status("the conflict", |status| status["errors"][0]["fix"].is_string());
    let [text, fix] = ["text", "fix"].map(|field| status["errors"][0][field].as_str().unwrap());
    assert!(text.contains(".o_0") && text.contains(".o_1"), "{text}");
    assert!(fix.contains("origin = true"), "{fix}");
    assert!(!status.to_string().contains("--keep source"), "{status:#}");

    cluster.on_target(&["DROP TABLE {}.o"]);
    update_rules(&mut cluster, &format!("{MERGED}{ORIGIN}"));
    cluster.job_command("resume");
    await_shards(&cluster, &[0, 1], "id, u, v");
    assert_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn jobs_of_two_servers_merge_only_with_different_origins() {
    let other = start("origin2", &[]);
    let rule = |site| format!("add = {{ site = {{ value = {site}, origin = true }} }}");
    let create = "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)";
    let first = format!("[[tables]]\nschema = \"{{}}\"\ntable = \"t\"\n{}\n", rule(1));
    let cluster = cluster_with("sites", &[create, "INSERT INTO {}.t VALUES (1, 'a')"], &first);
    cluster.run(&other, &["CREATE DATABASE {}", create, "INSERT INTO {}.t VALUES (1, 'b')"]);
    cluster.start_job();
    let ends = (other, servers().target);
    cluster.submit_other("same", ends, "\"snapshot\"", &rule(1), &["--no-check"]);
    let status = cluster.await_job_state("same", "failed");
    assert!(
        status["errors"][0]["fix"].as_str().unwrap().contains("its own origin"),
        "{status:#}"
    );
    cluster.cli(&["purge", "same", "--yes"]);

    cluster.submit_other("second", ends, "\"snapshot\"", &rule(2), &[]);
    await_target(&cluster, "SELECT * FROM {}.t", &["1 1 a", "2 1 b"]);
    cluster.run(&other, &["TRUNCATE {}.t", "INSERT INTO {}.t VALUES (2, 'c')"]);
    await_target(&cluster, "SELECT * FROM {}.t", &["1 1 a", "2 2 c"]);
    assert_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn commit_time_follows_changes_and_is_never_compared() {
    let rule = "[[tables]]\nschema = \"{}\"\ncolumns = [\"id\", \"v\"]\n\
                add = { region = { value = \"é'\\\\u\" }, changed_at = { from = \"commit-time\" } }\n[apply]\ncheck = \"image\"\n";
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v INT, hidden INT)",
        "INSERT INTO {}.t VALUES (1, 0, 0), (2, 0, 0), (3, 0, 0)",
    ];
    let cluster = cluster_with("stamped", &setup, rule);
    cluster.start_job();
    assert_equal(&cluster);
    cluster.on_target(&["UPDATE {}.t SET changed_at = '2001-01-01'"]);
    cluster.on_source(&[
        "UPDATE {}.t SET hidden = 1 WHERE id = 1",
        "UPDATE {}.t SET v = 1 WHERE id = 2",
        "DELETE FROM {}.t WHERE id = 3",
        "INSERT INTO {}.t VALUES (4, 0, 0)",
    ]);
    let recent = "SELECT id, region, changed_at BETWEEN NOW() - INTERVAL 5 MINUTE AND NOW(6) FROM {}.t";
    await_target(&cluster, recent, &["1 é'\\u 0", "2 é'\\u 1", "4 é'\\u 1"]);
    assert_equal(&cluster);
    cluster.on_target(&["UPDATE {}.t SET region = 'us' WHERE id = 2"]);
    assert_eq!(verify(&cluster, &["--repair", "dry"]).0, ["t id=2 different"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    await_target(&cluster, recent, &["1 é'\\u 0", "2 é'\\u 1", "4 é'\\u 1"]);
}

#[test]
#[ignore = "needs Kafka"]
fn kafka_records_have_the_origin_in_their_key_and_masked_values() {
    let mut cluster = TestCluster::builder("origin").kafka(Broker::shared()).build();
    cluster.on_source(&["CREATE TABLE {}.t2 LIKE {}.t", "INSERT INTO {}.t VALUES (1, 'abcd')"]);
    cluster.job.table_rule = "to = { table = \"t\" }\nadd = { shard = { from = \"table\", origin = true } }\n\
                              mask = { v = { keep_last = 1 } }";
    assert!(
        cluster
            .refusal(&["submit", &cluster.kafka_job_file("debezium.query = true")])
            .contains("real values")
    );
    cluster.start_kafka_job("key_columns = { \"{}.t\" = [\"id\"] }\ndebezium.truncates = true");
    cluster.on_source(&["TRUNCATE {}.t", "INSERT INTO {}.t2 VALUES (1, 'xyz')"]);
    cluster.await_applied();
    cluster.await_up_to_date();
    assert_eq!(cluster.consumed_column("t", "shard"), ["t2"]);
    let records = cluster.records("t", 4);
    let shown = records
        .iter()
        .filter(|record| record.value["after"].is_object())
        .map(|record| format!("{} {}", record.key, record.value["after"]["v"]));
    assert_eq!(
        shown.map(|line| line.replace('"', "")).sorted().collect_vec(),
        ["{id:1,shard:t2} **z", "{id:1,shard:t} ***d"]
    );

    let file = cluster.kafka_job_file("key_columns = { \"{}.t\" = [\"id\"] }\ndebezium.truncates = true");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace("add = { shard", "add = { part")).unwrap();
    assert!(cluster.refusal(&["submit", "--update", &file]).contains("different keys"));
}
