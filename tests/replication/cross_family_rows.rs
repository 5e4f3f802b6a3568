//! Rows that servers store or sort differently: JSON and VECTOR on MariaDB, keys in another order, and rows that violate their
//! table's own definition.

use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::servers::{self, servers};
use crate::support::wait::has_applied;

fn cluster_for_pair(source: &str, target: &str) -> TestCluster {
    servers::use_pair(source, target);
    TestCluster::builder("families").tables(&["t"]).one_peer().build()
}

/// Submits a job for the whole schema that compares each old row before it changes the row.
fn stream(cluster: &TestCluster) {
    let file = cluster.rewritten_file(|text| text.replace("table = \"t\"\n", "") + "\n[apply]\ncheck = \"image\"\n");
    cluster.cli(&["submit", &file]);
    await_applied(cluster);
}

fn await_applied(cluster: &TestCluster) {
    let executed = cluster.runtime.block_on(cluster.source.executed());
    cluster.await_status("the job has applied everything", |status| {
        assert!(status["failure"].is_null(), "{status:#}");
        status["state"] == "streaming" && has_applied(status, &executed)
    });
}

/// Runs `peer verify`, and checks how many rows it compares and how many of them differ.
#[track_caller]
fn assert_verified(cluster: &TestCluster, flags: &[&str], rows: u64, differences: u64) {
    let output = cluster.peers.any().cli(&[&["verify", "families", "--json"], flags].concat());
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    let tables = report["report"]["tables"].as_array().expect("tables");
    assert!(tables.iter().all(|table| table["is_done"] == true), "{report:#}");
    let sum = |field: &str| tables.iter().filter_map(|table| table[field].as_u64()).sum::<u64>();
    assert_eq!(
        (sum("rows"), sum("differences"), sum("unsettled")),
        (rows, differences, 0),
        "{report:#}"
    );
}

#[track_caller]
fn assert_same_text(cluster: &TestCluster, sql: &str) {
    assert_eq!(
        cluster.text(&servers().target, sql),
        cluster.text(&cluster.source, sql),
        "{sql}"
    );
}

/// Inserts 400 documents into `docs`, with the IDs after `base`.
fn insert_documents(base: u32) -> String {
    format!(
        "INSERT INTO {{}}.docs WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 400) \
         SELECT {base} + n, JSON_OBJECT('doubles', JSON_ARRAY(1e0, -0e0, (RAND(n) - 0.5) * POW(10, n % 44 - 22), \
         256e0 + (2 * n + 1) / 32768e0, POW(2, 50) + n / 4e0, POW(2, 5 * n - 1000)), 'big', 18446744073709551615, \
         'decimal', 123456789012345678901234567890.10, 'at', NOW(6), 'bytes', REPEAT(x'fe', n), \
         'é \"', CONCAT('😀\\\\\\t', CHAR(n % 128 USING utf8mb4)), 'list', JSON_ARRAY(1, 2, 3)) FROM s"
    )
}

#[test]
#[ignore = "needs MariaDB"]
fn json_is_stored_as_text_on_mariadb_and_compared_by_value() {
    let cluster = cluster_for_pair("8.4", "mariadb-11");
    cluster.on_source(&[
        "CREATE TABLE {}.docs (id INT PRIMARY KEY, j JSON)",
        &insert_documents(0),
        "INSERT INTO {}.docs VALUES (-1, NULL), (-2, 'null'), (-3, CONCAT(REPEAT('[', 90), REPEAT(']', 90)))",
        "INSERT INTO {}.docs VALUES (-4, '{\"a\": 1.5, \"b\": 2}'), (-5, JSON_ARRAY(DATE'2020-01-01'))",
        "CREATE TABLE {}.bag (j JSON, f DOUBLE)",
        "INSERT INTO {}.bag VALUES ('[1]', 1), ('[1.0]', 1), ('[1.0]', 1), ('{\"bb\": \"é\"}', 2)",
    ]);
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.docs (id INT PRIMARY KEY, j JSON)",
        "SET GLOBAL local_infile = ON",
    ]);
    stream(&cluster);
    cluster.on_source(&[
        &insert_documents(1000),
        "UPDATE {}.docs SET j = JSON_SET(j, '$.at', 1.0) WHERE id BETWEEN 1 AND 30",
        "UPDATE {}.docs SET j = '[\"2020-01-01\"]' WHERE id = -5",
        "DELETE FROM {}.docs WHERE id BETWEEN 31 AND 35",
        "DELETE FROM {}.bag WHERE JSON_TYPE(j->'$[0]') = 'DOUBLE' LIMIT 1",
        "SET binlog_row_value_options = PARTIAL_JSON",
        "UPDATE {}.docs SET j = JSON_SET(j, '$.a', 'new', '$.\"é \\\\\"\"', 2, '$.list[last]', 4, '$.list[9]', 5) WHERE id > 1390",
        "UPDATE {}.docs SET j = JSON_REMOVE(j, '$.big', '$.list[0]') WHERE id > 1380",
        "UPDATE {}.docs SET j = JSON_REPLACE(j, '$.list[last - 1]', 7, '$.decimal[0]', 8) WHERE id > 1370",
        "UPDATE {}.bag SET j = JSON_SET(j, '$.a', 1) WHERE f = 2",
        "UPDATE {}.bag SET f = 3 WHERE f = 2",
    ]);
    await_applied(&cluster);
    for table in ["docs", "bag"] {
        assert_same_text(&cluster, &format!("SELECT CAST(SUM(CRC32(j)) AS CHAR) FROM {{}}.{table}"));
    }
    assert_verified(&cluster, &[], 803, 0);

    cluster.on_target(&[
        "SET check_constraint_checks = 0",
        "UPDATE {}.docs SET j = '{\"b\":2,\"a\":15e-1}' WHERE id = -4",
        "UPDATE {}.docs SET j = REPLACE(j, '890.10', '891.10') WHERE id = 50",
        "UPDATE {}.docs SET j = LEFT(j, 20) WHERE id = 51",
        "UPDATE {}.bag SET j = '[2]' WHERE j = '[1]'",
    ]);
    assert_verified(&cluster, &["--repair", "apply"], 803, 4);
    assert_verified(&cluster, &[], 803, 0);

    cluster.on_target(&["UPDATE {}.docs SET j = '\"local\"' WHERE id = -2"]);
    cluster.on_source(&["UPDATE {}.docs SET j = '1' WHERE id = -2"]);
    cluster.await_status("the conflict stops the job", |status| !status["failure"].is_null());
    assert!(cluster.job_command("conflicts").to_string().contains("local"));
}

#[test]
#[ignore = "needs MariaDB"]
fn verify_compares_keys_that_the_servers_sort_differently() {
    let cluster = cluster_for_pair("mariadb-11", "8.4");
    cluster.on_source(&[
        "CREATE TABLE {}.ids (id UUID PRIMARY KEY, n INT)",
        "INSERT INTO {}.ids SELECT INSERT(INSERT(MD5(seq), 13, 1, '1'), 17, 1, '8'), seq FROM mysql.seq_1_to_11000",
        "CREATE TABLE {}.names (name VARCHAR(9) PRIMARY KEY) CHARSET utf8mb4 COLLATE utf8mb4_uca1400_as_ci",
        "INSERT INTO {}.names VALUES ('a'), ('b'), ('x')",
    ]);
    stream(&cluster);
    assert_verified(&cluster, &[], 11_003, 0);
    cluster.on_target(&[
        "DELETE FROM {}.ids WHERE n = 1",
        "UPDATE {}.ids SET n = 0 WHERE n = 2",
        "INSERT INTO {}.ids VALUES (UNHEX(MD5('extra')), 0)",
        // Only the source ignores trailing spaces.
        "INSERT INTO {}.names VALUES ('x ')",
        "UPDATE {}.names SET name = 'A' WHERE name = 'a'",
    ]);
    assert_verified(&cluster, &["--repair", "apply"], 11_003, 6);
    assert_verified(&cluster, &[], 11_003, 0);
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb_accepts_vectors_and_rows_that_violate_a_check() {
    let cluster = cluster_for_pair("mariadb-11", "mariadb-11");
    let insert = |table: &str, range: &str| {
        format!(
            "INSERT INTO {{}}.{table} SELECT seq, '', VEC_FromText(CONCAT('[', seq, REPEAT(',0', 99), ']')) FROM mysql.seq_{range}"
        )
    };
    cluster.on_source(&[
        "SET check_constraint_checks = 0",
        "CREATE TABLE {}.points (id INT PRIMARY KEY, j JSON NOT NULL, v VECTOR(100) NOT NULL, VECTOR KEY (v))",
        "CREATE TABLE {}.bag (id INT, j JSON NOT NULL, v VECTOR(100))",
        &insert("points", "1_to_20"),
        &insert("bag", "1_to_3"),
    ]);
    stream(&cluster);
    cluster.on_source(&[
        "SET check_constraint_checks = 0",
        &insert("points", "21_to_60"),
        &insert("bag", "4_to_5"),
        "UPDATE {}.points SET v = REVERSE(v) WHERE id = 2",
        "UPDATE {}.bag SET id = 9 WHERE id = 1",
        "DELETE FROM {}.bag WHERE id = 2",
    ]);
    await_applied(&cluster);
    assert_same_text(&cluster, "SELECT MD5(GROUP_CONCAT(MD5(v) ORDER BY id)) FROM {}.points");
    cluster.on_target(&["DELETE FROM {}.points WHERE id = 3"]);
    assert_verified(&cluster, &["--repair", "apply"], 64, 1);
    assert_verified(&cluster, &[], 64, 0);
}

#[test]
#[ignore = "needs MySQL"]
fn uncomputable_virtual_column_is_verified_and_named_by_the_copy() {
    let cluster = TestCluster::builder("families").tables(&["t"]).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'no JSON'), (2, 'no JSON')"]);
    stream(&cluster);
    cluster.on_target(&["UPDATE {}.t SET v = 'damaged' WHERE id = 2"]);
    cluster.on_source(&["ALTER TABLE {}.t ADD x INT AS (JSON_EXTRACT(v, '$.a')) VIRTUAL"]);
    await_applied(&cluster);
    let report = cluster.refusal(&["verify", "families"]);
    assert!(report.contains("damaged"), "{report}");

    cluster.cli(&["resync", "families", "--table", &cluster.expand("{}.t"), "--yes"]);
    let status = cluster.await_state("failed").to_string();
    assert!(
        status.contains("generated column `x`") && status.contains("correct the row"),
        "{status}"
    );
}
