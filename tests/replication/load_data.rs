//! Files loaded on the source: their rows arrive as any others; in statement format they stop the job. Tables of other engines beside.

use crate::support;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use mysql_async::prelude::Queryable;
use serde_json::Value;
use support::cluster::TestCluster;
use support::wait::until;

/// Loads `text` as a file of the client's, with `settings` set before.
fn load(cluster: &TestCluster, settings: &str, text: &str, sql: &str) {
    let (sql, data) = (cluster.expand(sql), Bytes::copy_from_slice(text.as_bytes()));
    let loading = async {
        let mut conn = cluster.source.conn().await;
        conn.query_drop("SET GLOBAL local_infile = ON").await.unwrap();
        conn.query_drop(settings).await.unwrap();
        conn.set_infile_handler(async move { Ok(stream::iter([Ok(data)]).boxed()) });
        conn.query_drop(&sql).await.expect(&sql);
        conn.disconnect().await.unwrap();
    };
    cluster.runtime.block_on(loading);
}

#[test]
#[ignore = "needs MySQL"]
fn load_data_replicates_in_row_format_and_fails_in_statement_format() {
    let cluster = TestCluster::streaming("load", &["t"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'there'), (2, 'there')",
        "CREATE DATABASE {}_out",
        "CREATE TABLE {}_out.m (id INT PRIMARY KEY, v TEXT) ENGINE = MyISAM",
    ]);
    let rows: String = (1..=20_000).map(|id| format!("{id}\tloaded {id}\n")).collect();
    let replaced = "LOAD DATA LOCAL INFILE 'rows' REPLACE INTO TABLE {}.t";
    load(&cluster, "SET SESSION binlog_format = ROW", &rows, replaced);
    let ignored = "LOAD DATA LOCAL INFILE 'rows' IGNORE INTO TABLE {}.t FIELDS TERMINATED BY ';' (@id, @v) SET id = @id + 20000, v = UPPER(@v)";
    load(
        &cluster,
        "SET SESSION binlog_format = ROW",
        "-1;not this\n1;ünd\n2;\\N\n",
        ignored,
    );
    cluster.on_source(&[
        "INSERT INTO {}_out.m VALUES (1, 'of another engine')",
        "UPDATE {}_out.m SET v = 'x'",
        "BEGIN; INSERT INTO {}.t VALUES (30000, 'beside'); DELETE FROM {}.t WHERE id < 10; COMMIT",
        "DELETE FROM {}_out.m",
    ]);
    cluster.await_equal();
    let elsewhere = "LOAD DATA LOCAL INFILE 'rows' INTO TABLE {}_out.m (id)";
    load(&cluster, "SET SESSION binlog_format = STATEMENT", "7\n8\n", elsewhere);
    cluster.on_source(&["INSERT INTO {}.t VALUES (40000, 'behind')"]);
    cluster.await_equal();
    let text = "LOAD DATA LOCAL INFILE 'rows' INTO TABLE {}.t (id)";
    load(&cluster, "SET SESSION binlog_format = STATEMENT", "50000\n", text);
    let failed: Value = until("the job is failed", || {
        let status = cluster.status();
        (status["state"] == "failed").then_some(status)
    });
    let report = failed["errors"][0].to_string();
    assert!(
        report.contains("LOAD DATA LOCAL INFILE") && report.contains("statement format"),
        "{report}"
    );
    cluster.on_source(&["DROP DATABASE {}_out"]);
}
