//! Which tables and rows a job carries and under which names: choice, mapping and skipped kinds, with real peers and servers.
//!
//! Every story looks at rows that were there before, rows written while it streams, and rows written around a kill.

use crate::support;

use mysql_async::prelude::Queryable;
use support::cluster::TestCluster;
use support::servers::{Server, servers};
use support::wait::until;

/// The rows of a query, one text each.
fn rows(cluster: &TestCluster, server: &Server, sql: &str) -> Result<Vec<String>, String> {
    let sql = cluster.expand(sql);
    cluster.runtime.block_on(async {
        let mut conn = server.conn().await;
        let found = conn.query::<String, _>(&sql).await.map_err(|error| error.to_string());
        conn.disconnect().await.unwrap();
        found
    })
}

fn on_target(cluster: &TestCluster, sql: &str) -> Result<Vec<String>, String> {
    rows(cluster, &servers().target, sql)
}

/// Waits until the target answers so.
fn await_target(cluster: &TestCluster, sql: &str, expected: &[&str]) {
    let expected = Ok(expected.iter().map(|row| (*row).to_owned()).collect());
    until(sql, || cluster.expect_equal(&on_target(cluster, sql), &expected));
}

/// A cluster with these statements run on the source and a job of this text behind its endpoints.
fn set_up(word: &str, statements: &[&str], job: &str) -> TestCluster {
    let mut cluster = TestCluster::builder(word).one_peer().build();
    cluster.on_source(statements);
    cluster.job.extra = cluster.expand(job);
    cluster
}

#[test]
#[ignore = "needs MySQL"]
fn table_rules_apply_in_copy_and_stream_and_after_a_kill() {
    let mut cluster = set_up(
        "mapped",
        &[
            "CREATE TABLE {}.orders_1 (id INT PRIMARY KEY, total DECIMAL(10,2), note TEXT, secret VARCHAR(20), \
             twice DECIMAL(12,2) AS (total * 2), KEY (secret), KEY t (total))",
            "CREATE TABLE {}.orders_2 LIKE {}.orders_1",
            "CREATE TABLE {}._tmp_1 (id INT PRIMARY KEY)",
            "CREATE TABLE {}.people (id INT PRIMARY KEY, name VARCHAR(40))",
            "INSERT INTO {}.orders_1 (id, total, note, secret) VALUES (1, 1.50, 'a', 'x'), (2, NULL, 'b', NULL)",
            "INSERT INTO {}.orders_2 (id, total) VALUES (7, 70)",
            "INSERT INTO {}.people VALUES (1, 'Ada')",
        ],
        "[[tables]]\nschema = \"{}\"\ntable = '/orders_(\\d+)/'\ncolumns = [\"total\", \"id\", \"twice\"]\n\
         to = { schema = \"{}_dr\", table = \"o_$1\", columns = { total = \"amount\" } }\n\
         [[tables]]\nschema = \"{}\"\n[[exclude]]\nschema = \"{}\"\ntable = \"/_tmp_.*/\"\n",
    );
    cluster.start_job();
    let orders = "SELECT CONCAT_WS(' ', id, IFNULL(amount, '-'), IFNULL(twice, '-')) FROM {}_dr.o_1 ORDER BY id";
    await_target(&cluster, orders, &["1 1.50 3.00", "2 - -"]);
    await_target(&cluster, "SELECT CONCAT_WS(' ', id, amount) FROM {}_dr.o_2", &["7 70.00"]);
    await_target(&cluster, "SELECT CONCAT_WS(' ', id, name) FROM {}.people", &["1 Ada"]);
    await_target(
        &cluster,
        "SELECT CAST(CONCAT_WS('.', TABLE_SCHEMA, TABLE_NAME) AS CHAR) FROM information_schema.TABLES \
         WHERE TABLE_SCHEMA IN ('{}', '{}_dr') ORDER BY TABLE_SCHEMA, TABLE_NAME",
        &[
            &cluster.expand("{}.people"),
            &cluster.expand("{}_dr.o_1"),
            &cluster.expand("{}_dr.o_2"),
        ],
    );
    await_target(
        &cluster,
        "SELECT CAST(CONCAT_WS(' ', COLUMN_NAME, COLUMN_KEY) AS CHAR) FROM information_schema.COLUMNS \
         WHERE TABLE_SCHEMA = '{}_dr' AND TABLE_NAME = 'o_1' ORDER BY ORDINAL_POSITION",
        &["amount MUL", "id PRI", "twice "],
    );

    cluster.on_source(&[
        "INSERT INTO {}.orders_1 (id, total, note) VALUES (3, 3, 'c')",
        "UPDATE {}.orders_1 SET note = 'only a column that does not travel' WHERE id = 1",
        "UPDATE {}.orders_1 SET total = 2.25 WHERE id = 2",
        "UPDATE {}.orders_1 SET id = 30 WHERE id = 3",
        "DELETE FROM {}.orders_2",
        "INSERT INTO {}._tmp_1 VALUES (1)",
    ]);
    await_target(&cluster, orders, &["1 1.50 3.00", "2 2.25 4.50", "30 3.00 6.00"]);
    await_target(&cluster, "SELECT CAST(COUNT(*) AS CHAR) FROM {}_dr.o_2", &["0"]);

    // A table that is made later is taken up when the stream comes to it, also after a kill.
    cluster.peers.kill_all();
    cluster.on_source(&[
        "CREATE TABLE {}.orders_3 LIKE {}.orders_1",
        "INSERT INTO {}.orders_3 (id) VALUES (1)",
        "UPDATE {}.orders_1 SET total = total + 1",
        "INSERT INTO {}.people VALUES (2, 'Bob')",
    ]);
    cluster.peers.restart_all();
    await_target(&cluster, orders, &["1 2.50 5.00", "2 3.25 6.50", "30 4.00 8.00"]);
    await_target(
        &cluster,
        "SELECT CONCAT_WS(' ', id, name) FROM {}.people ORDER BY id",
        &["1 Ada", "2 Bob"],
    );
    await_target(
        &cluster,
        "SELECT CONCAT_WS(' ', id, IFNULL(amount, '-')) FROM {}_dr.o_3",
        &["1 -"],
    );
}

#[test]
#[ignore = "needs MySQL"]
fn column_selection_keeps_duplicate_rows_of_a_keyless_table() {
    let cluster = set_up(
        "bag",
        &[
            "CREATE TABLE {}.bag (a INT, b INT, c INT)",
            "INSERT INTO {}.bag VALUES (1, 1, 1), (1, 1, 2), (2, 2, 2)",
        ],
        "[[tables]]\nschema = \"{}\"\ntable = \"bag\"\ncolumns = [\"b\", \"a\"]\nto = { table = \"sack\" }\n",
    );
    cluster.start_job();
    let sack = "SELECT CONCAT_WS(' ', b, a) FROM {}.sack ORDER BY a, b";
    await_target(&cluster, sack, &["1 1", "1 1", "2 2"]);
    cluster.on_source(&[
        "DELETE FROM {}.bag WHERE c = 1",
        "UPDATE {}.bag SET c = 9",
        "UPDATE {}.bag SET b = 5 WHERE a = 2",
        "INSERT INTO {}.bag VALUES (3, NULL, 3)",
    ]);
    await_target(&cluster, sack, &["1 1", "5 2", "3"]);
}

#[test]
#[ignore = "needs MySQL"]
fn skipped_operations_do_not_reach_the_target() {
    let cluster = set_up(
        "skips",
        &[
            "CREATE TABLE {}.log (id INT PRIMARY KEY, v TEXT)",
            "INSERT INTO {}.log VALUES (1, 'one'), (2, 'two')",
        ],
        "[[tables]]\nschema = \"{}\"\ntable = \"log\"\n[filter]\nskip = [\"dml.delete\"]\n",
    );
    cluster.start_job();
    cluster.on_source(&[
        "DELETE FROM {}.log WHERE id = 1",
        "UPDATE {}.log SET v = 'zwei' WHERE id = 2",
        "INSERT INTO {}.log VALUES (3, 'three')",
    ]);
    let log = "SELECT CONCAT_WS(' ', id, v) FROM {}.log ORDER BY id";
    await_target(&cluster, log, &["1 one", "2 zwei", "3 three"]);
    let status = cluster.await_status("all is applied", |status| status["caught_up"] == true);
    assert_eq!(status["state"], "streaming", "{status:#}");
}

#[test]
#[ignore = "needs MySQL"]
fn invalid_selection_reports_all_errors_and_changes_nothing() {
    let cluster = set_up(
        "refused",
        &[
            "CREATE TABLE {}.a (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE {}.b (id INT PRIMARY KEY, v INT)",
        ],
        "[[tables]]\nschema = \"{}\"\ntable = \"a\"\ncolumns = [\"v\", \"w\"]\n\
         [[tables]]\nschema = \"{}\"\ntable = \"b\"\ncolumns = [\"v\"]\n",
    );
    cluster.submit_unchecked();
    let status = cluster.await_state("failed");
    let text = status["errors"][0]["text"].to_string();
    for word in ["no column `w`", "without `id`"] {
        assert!(text.contains(word), "it does not say {word}: {status:#}");
    }
    let meta = cluster.schema.meta.clone();
    let schemas =
        format!("SELECT CAST(COUNT(*) AS CHAR) FROM information_schema.SCHEMATA WHERE SCHEMA_NAME IN ('{{}}', '{meta}')");
    assert_eq!(on_target(&cluster, &schemas).as_deref(), Ok(&["0".to_owned()][..]));
}

#[test]
#[ignore = "needs MySQL"]
fn mapping_two_tables_to_one_target_is_refused() {
    let cluster = set_up(
        "clash",
        &[
            "CREATE TABLE {}.a (id INT PRIMARY KEY)",
            "CREATE TABLE {}.b (id INT PRIMARY KEY)",
        ],
        "[[tables]]\nschema = \"{}\"\nto = { table = \"all_in_one\" }\n",
    );
    cluster.submit_unchecked();
    let status = cluster.await_state("failed");
    let text = status["errors"][0]["text"].to_string();
    assert!(text.contains(&cluster.expand("{}.a and {}.b")), "{status:#}");
}

#[test]
#[ignore = "needs MySQL"]
fn default_selection_excludes_system_and_meta_schemas() {
    let cluster = TestCluster::builder("whole").private_source(&[]).one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.a (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.a VALUES (1, 'one')",
        "CREATE DATABASE {}_two",
        "CREATE TABLE {}_two.b (id INT PRIMARY KEY)",
        "CREATE DATABASE {}_chain",
        "CREATE TABLE {}_chain.fence (id INT PRIMARY KEY) COMMENT 'peer-meta version 1'",
        "CREATE TABLE {}_chain.progress (id INT PRIMARY KEY)",
    ]);
    cluster.start_job();
    cluster.on_source(&["INSERT INTO {}_two.b VALUES (5)"]);
    await_target(&cluster, "SELECT CONCAT_WS(' ', id, v) FROM {}.a", &["1 one"]);
    await_target(&cluster, "SELECT CAST(id AS CHAR) FROM {}_two.b", &["5"]);
    let chain = on_target(&cluster, "SELECT CAST(COUNT(*) AS CHAR) FROM {}_chain.progress");
    assert!(chain.is_err(), "peer's own tables of another job were carried: {chain:?}");
    cluster.on_target(&["DROP DATABASE {}_two"]);
}

#[test]
#[ignore = "needs MySQL"]
fn plan_shows_how_each_table_is_mapped() {
    let cluster = set_up(
        "planned",
        &[
            "CREATE TABLE {}.orders_1 (id INT PRIMARY KEY, total INT)",
            "CREATE TABLE {}.people (id INT PRIMARY KEY)",
        ],
        "[[tables]]\nschema = \"{}\"\ntable = '/orders_(\\d+)/'\ncolumns = [\"id\", \"total\"]\n\
         to = { table = \"o_$1\", columns = { total = \"amount\" } }\n[[tables]]\nschema = \"{}\"\n",
    );
    let plan = cluster.cli(&["plan", &cluster.file()]);
    let column = |source: &str, target: &str| serde_json::json!({ "source": source, "target": target });
    let expected = serde_json::json!([
        { "source": cluster.expand("{}.orders_1"), "target": cluster.expand("{}.o_1"),
          "columns": [column("id", "id"), column("total", "amount")], "rows_estimate": 0, "where": null, "kind": "mirror" },
        { "source": cluster.expand("{}.people"), "target": cluster.expand("{}.people"), "columns": [],
          "rows_estimate": 0, "where": null, "kind": "mirror" },
    ]);
    assert_eq!((&plan["tables"], &plan["tables_faults"]), (&expected, &serde_json::json!([])));
    cluster.on_source(&["CREATE TABLE {}.o_1 (id INT PRIMARY KEY)"]);
    let plan = cluster.cli(&["plan", &cluster.file()]);
    assert!(plan["tables"].is_null(), "{plan:#}");
    assert_eq!(plan["tables_faults"][0]["code"], "PEER1122", "{plan:#}");
    cluster.on_source(&["DROP TABLE {}.people, {}.orders_1, {}.o_1"]);
    let text = String::from_utf8(cluster.peers.any().cli(&["plan", &cluster.file()]).stdout).unwrap();
    assert!(text.contains("no table of the source matches yet"), "{text}");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_filter_converts_case_as_the_collation_does() {
    let cluster = set_up(
        "turkish",
        &[
            "CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(5) COLLATE utf8mb4_turkish_ci)",
            "INSERT INTO {}.t VALUES (1, 'I'), (2, 'A')",
        ],
        "[[tables]]\nschema = \"{}\"\ntable = \"t\"\nwhere = \"LENGTH(LOWER(v)) = 2\"\n",
    );
    cluster.start_job();
    cluster.on_source(&["INSERT INTO {}.t VALUES (3, 'I'), (4, 'A')"]);
    cluster.await_rows(servers().target, "1I,3I");
}
