//! Generated columns that a server computes differently, or not at all.

use crate::support::cluster::TestCluster;
use crate::support::servers::{servers, use_pair};
use crate::support::wait::until;

#[test]
#[ignore = "needs MySQL"]
fn unportable_column_is_filled_from_the_source_unless_the_target_generates_it() {
    use_pair("mariadb-10.11", "8.4");
    let cluster = TestCluster::builder("unportable").one_peer().build();
    let tables = ["missing", "ordinary", "computed"];
    let create = |table: &str, how: &str| {
        format!("CREATE TABLE {{}}.{table} (id INT PRIMARY KEY, j TEXT, v VARCHAR(9) {how}) CHARSET utf8mb4")
    };
    let insert = |table: &str, id: u32| format!("INSERT INTO {{}}.{table} (id, j) VALUES ({id}, '[true]')");
    for table in tables {
        cluster.on_source(&[&create(table, "AS (JSON_VALUE(j, '$[0]')) VIRTUAL"), &insert(table, 1)]);
    }
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        &create("ordinary", ""),
        &create("computed", "AS (IF(j = '[true]', '1', '0')) VIRTUAL"),
    ]);
    cluster.submit_tables(&tables);
    cluster.await_state("streaming");
    for table in tables {
        cluster.on_source(&[
            &insert(table, 2),
            &format!("UPDATE {{}}.{table} SET j = '[false]' WHERE id = 2"),
        ]);
        let rows = format!("SELECT IFNULL(GROUP_CONCAT(id, '=', v ORDER BY id), '') FROM {{}}.{table}");
        until("the target has the source's values", || {
            (cluster.text(&servers().target, &rows) == "1=1,2=0").then_some(())
        });
    }
    let generated = "SELECT GROUP_CONCAT(table_name) FROM information_schema.columns \
                     WHERE table_schema = '{}' AND generation_expression <> ''";
    assert_eq!(cluster.text(&servers().target, generated), "computed");
    let report = cluster
        .try_cli(&["verify", "unportable"])
        .map_or_else(|text| text, |json| json.to_string());
    assert!(
        report.contains("generated on the source, and ordinary on the target"),
        "{report}"
    );
    cluster.on_source(&["ALTER TABLE {}.computed ADD r DOUBLE DEFAULT (RAND())"]);
    let default = "SELECT IFNULL(MAX(column_default), '') FROM information_schema.columns \
                   WHERE table_schema = '{}' AND column_name = 'r'";
    until("the new column has the source's values", || {
        // The two servers print a DOUBLE differently, so the values are not compared as text.
        let is_equal = cluster.text(&servers().target, default) == "rand()"
            && cluster.runtime.block_on(cluster.difference("computed")).is_none();
        is_equal.then_some(())
    });
    assert_eq!(cluster.text(&servers().target, generated), "computed");
}

#[test]
#[ignore = "needs MySQL"]
fn unportable_column_that_the_source_does_not_log_is_refused() {
    use_pair("mariadb-11", "8.4");
    let mut cluster = TestCluster::builder("unlogged").one_peer().build();
    let create =
        |value: &str| format!("CREATE TABLE {{}}.t (id INT PRIMARY KEY, j TEXT, v DOUBLE AS ({value}) STORED) CHARSET utf8mb4");
    cluster.on_source(&[
        &create("JSON_VALUE(j, '$[0]')"),
        "INSERT INTO {}.t (id, j) VALUES (1, '[true]')",
    ]);
    let refusal = cluster.refusal(&["check", &cluster.file_of(&["t"])]);
    assert!(refusal.contains("does not log its value in an UPDATE"), "{refusal}");
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\ntable = \"t\"\nto = { plain_columns = [\"v\"] }\n");
    let refusal = cluster.refusal(&["check", &cluster.file_of(&[])]);
    assert!(refusal.contains("does not log its value in an UPDATE"), "{refusal}");
    cluster.job.extra.clear();
    cluster.on_target(&["CREATE DATABASE IF NOT EXISTS {}", &create("IF(j = '[true]', '1', '0')")]);
    cluster.submit_tables(&["t"]);
    cluster.await_rows(servers().target, "11");
    cluster.on_source(&["UPDATE {}.t SET j = '[false]'"]);
    cluster.await_rows(servers().target, "10");
}

#[test]
#[ignore = "needs MySQL"]
fn virtual_column_that_cannot_be_computed_can_be_omitted() {
    let mut cluster = TestCluster::builder("uncomputable").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.t VALUES (1, '[1]'), (2, 'text')",
        "ALTER TABLE {}.t ADD head VARCHAR(9) AS (JSON_EXTRACT(v, '$[0]')) VIRTUAL",
    ]);
    let rule = "[[tables]]\nschema = \"{}\"\ntable = \"t\"\n";
    cluster.job.extra = cluster.expand(rule);
    cluster.submit();
    let status = cluster.await_state("failed").to_string();
    assert!(
        status.contains("`head`") && status.contains("correct the row on the source"),
        "{status}"
    );
    cluster.cli(&["purge", "uncomputable", "--yes"]);
    cluster.job.sink = "existing_table = \"drop\"\n".into();
    cluster.job.extra = cluster.expand(&format!("{rule}columns = [\"id\", \"v\"]\n"));
    // The job drops the table and creates it again, so it cannot be queried until the job streams.
    cluster.start_job();
    cluster.await_rows(servers().target, "1[1],2text");
    cluster.on_source(&["INSERT INTO {}.t (id, v) VALUES (3, '[3]')"]);
    cluster.await_rows(servers().target, "1[1],2text,3[3]");
}
