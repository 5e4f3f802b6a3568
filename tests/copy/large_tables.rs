//! What a copy does only after the first chunks of a table: it reads with several connections, and asks for fewer JSON value types.

use tokio_util::sync::CancellationToken;

use crate::support::cluster::TestCluster;
use crate::support::servers::{self, servers};
use crate::support::traffic::pace;

const ROWS: u32 = 24_000;

fn fill(cluster: &TestCluster, columns: &str, values: &str) {
    cluster.on_source(&[
        &format!("CREATE TABLE {{}}.t (id INT PRIMARY KEY, {columns})"),
        &format!("SET cte_max_recursion_depth = {ROWS}"),
        &format!("INSERT INTO {{}}.t WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < {ROWS}) SELECT i, {values} FROM s"),
    ]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_busy_table_is_read_with_several_connections() {
    let source = servers::start("parts", &["--general-log=ON", "--log-output=TABLE"]);
    let cluster = TestCluster::builder("parts").source(source).one_peer().build();
    fill(&cluster, "n INT, v TEXT", "0, REPEAT(SHA2(i, 256), 4)");
    let (stop, schema) = (CancellationToken::new(), cluster.schema.base.clone());
    let is_stopped = stop.clone();
    let writer = cluster.runtime.spawn(async move {
        for round in (1..).take_while(|_| !is_stopped.is_cancelled()) {
            // Each transaction spans all parts of a chunk, and moves a row from one part to another.
            let update = format!("UPDATE {schema}.t SET n = n + 1 WHERE id % 499 = {round} % 499");
            let (from, to) = (round * 1_009 % ROWS, (round * 1_009 + 2_000) % ROWS);
            let delete = format!("DELETE FROM {schema}.t WHERE id = {to}");
            let relocate = format!("UPDATE {schema}.t SET id = {to} WHERE id = {from}");
            source.run(&["BEGIN", &update, &delete, &relocate, "COMMIT"]).await;
            pace().await;
        }
    });
    cluster.submit_tables(&["t"]);
    cluster.await_state("streaming");
    stop.cancel();
    cluster.runtime.block_on(writer).unwrap();
    cluster.await_same_schema();
    let readers =
        "SELECT COUNT(DISTINCT thread_id) FROM mysql.general_log WHERE argument LIKE 'SELECT `id`, `n`, `v` FROM `{}`.`t`%'";
    assert!(cluster.text(&source, readers).parse::<u32>().unwrap() > 1);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_json_value_types_that_first_occur_late_in_a_table_are_kept() {
    let cluster = TestCluster::builder("latetypes").one_peer().build();
    fill(
        &cluster,
        "doc JSON",
        "JSON_OBJECT('price', 1.5e0, 'day', '2020-01-01', 'count', i)",
    );
    cluster.on_source(&[
        "UPDATE {}.t SET doc = JSON_SET(doc, '$.price', CAST(1.5 AS DECIMAL(5, 2))) WHERE id = 8000",
        "UPDATE {}.t SET doc = JSON_SET(doc, '$.day', DATE '2020-01-01') WHERE id = 12000",
        "UPDATE {}.t SET doc = JSON_SET(doc, '$.new', JSON_ARRAY(TIME '10:00', x'00', CAST(1 AS UNSIGNED))) WHERE id = 16000",
        "UPDATE {}.t SET doc = JSON_SET(doc, '$.count', CAST(7 AS UNSIGNED)) WHERE id = 20000",
    ]);
    cluster.submit_tables(&["t"]);
    cluster.await_state("streaming");
    cluster.await_same_schema();
    let types = ["price", "day", "count", "new[0]", "new[1]", "new[2]"].map(|path| format!("JSON_TYPE(doc->'$.{path}')"));
    let sql = format!(
        "SELECT GROUP_CONCAT(CONCAT_WS(' ', {}) ORDER BY id) FROM {{}}.t WHERE id % 4000 = 0",
        types.join(", ")
    );
    assert_eq!(cluster.text(&servers().target, &sql), cluster.text(&cluster.source, &sql));
}
