//! A change in statement format that only reads the job's tables is skipped; one that may hide a write stops the job.

use crate::support;

use std::process::Command;

use support::accounts;
use support::cluster::TestCluster;
use support::programs::tool;
use support::servers::{Role, servers, start_as};

fn as_statement(cluster: &TestCluster, sql: &str) {
    cluster.on_source(&["SET SESSION binlog_format = STATEMENT", sql]);
}

/// Waits until the job fails with an error that contains `words`.
fn await_failure(cluster: &TestCluster, words: &str) {
    cluster.await_status(words, |status| {
        status["state"] == "failed" && status["errors"].to_string().contains(words)
    });
}

/// Table `{}_out.x` is outside the job.
fn with_other_table(word: &str) -> TestCluster {
    let cluster = TestCluster::streaming(word, &["t"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'a')",
        "CREATE DATABASE {}_out",
        "CREATE TABLE {}_out.x (id INT, v TEXT)",
    ]);
    cluster
}

fn grant(cluster: &TestCluster) {
    cluster.on_source(&[&format!("GRANT SELECT, TRIGGER ON {{}}_out.x TO {}", accounts::SOURCE)]);
}

#[test]
#[ignore = "needs Percona Toolkit"]
fn p11_pt_table_checksum_does_not_stop_a_job() {
    let mut cluster = TestCluster::builder("checksum")
        .source(start_as(Role::Source, "checksum", &[]))
        .one_peer()
        .build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT, f FLOAT, at TIMESTAMP NULL, b BIT(3), j JSON)",
        "CREATE TABLE {}.child (id VARBINARY(4) PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES t (id))",
        "INSERT INTO {}.t (id, v) WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300) SELECT i, 'a' FROM n",
        "INSERT INTO {}.child SELECT UNHEX(HEX(0xff0000 + id * 39)), id FROM {}.t",
        "ANALYZE TABLE {}.t, {}.child",
    ]);
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"/{}|percona/\"\n");
    cluster.start_job();
    // Both programs are in the same package.
    let program = tool(&["pt-online-schema-change"]).with_file_name("pt-table-checksum");
    // The second run deletes the checksums of the first.
    for _ in 0..2 {
        let output = Command::new(&program)
            .args([
                "--recursion-method=none",
                "--no-version-check",
                "--chunk-size=100",
                "--binary-index",
                // The tool takes its row estimates from EXPLAIN, and makes one chunk without them.
                "--set-vars=explain_format=TRADITIONAL",
                "--databases",
            ])
            .arg(&cluster.schema.base)
            .arg(format!("h=127.0.0.1,P={},u=root", cluster.source.port))
            .output()
            .expect("percona-toolkit is installed");
        assert!(output.status.success(), "{output:?}");
    }
    let chunks: u32 = cluster.source_text("SELECT COUNT(*) FROM percona.checksums").parse().unwrap();
    assert!(chunks > 6, "{chunks}");
    cluster.on_source(&["INSERT INTO {}.t (id, v) VALUES (1000, 'after')"]);
    cluster.await_same_schema();
    let copied = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'percona'";
    assert_eq!(cluster.target_number(copied), 0);
}

#[test]
#[ignore = "needs MySQL"]
fn statement_that_only_reads_replicated_tables_is_skipped() {
    let cluster = with_other_table("reads");
    as_statement(&cluster, "INSERT INTO {}_out.x SELECT id, UPPER(v) FROM {}.t");
    await_failure(&cluster, "GRANT SELECT, TRIGGER ON");
    assert!(
        !cluster.status().to_string().contains("UPPER(v)"),
        "a foreign statement is not quoted"
    );
    grant(&cluster);
    as_statement(&cluster, "DELETE FROM {}_out.x WHERE id IN (SELECT id FROM {}.t)");
    cluster.on_source(&["FLUSH BINARY LOGS", "TRUNCATE {}_out.x", "INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.job_command("restart");
    cluster.await_rows(servers().target, "1a,2b");
    cluster.on_source(&["CREATE TRIGGER {}_out.hidden AFTER INSERT ON {}_out.x FOR EACH ROW INSERT INTO {}.t VALUES (3, 'c')"]);
    as_statement(&cluster, "INSERT INTO {}_out.x VALUES (1, 'a')");
    await_failure(&cluster, "has a trigger");
    // The catalogue no longer shows the trigger, but the log does.
    cluster.on_source(&["FLUSH BINARY LOGS", "DROP TRIGGER {}_out.hidden"]);
    cluster.job_command("restart");
    await_failure(&cluster, "may have changed since");
    cluster.on_source(&["DROP DATABASE {}_out"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_view_that_calls_a_function_cannot_hide_a_write() {
    let cluster = with_other_table("viewcall");
    grant(&cluster);
    cluster.on_source(&[
        "CREATE FUNCTION {}_out.f() RETURNS INT DETERMINISTIC BEGIN INSERT INTO {}.t VALUES (3, 'c'); RETURN 1; END",
        "CREATE VIEW {}_out.v AS SELECT {}_out.f() AS id",
        &format!("GRANT SELECT ON {{}}_out.v TO {}", accounts::SOURCE),
    ]);
    as_statement(&cluster, "INSERT INTO {}_out.x (id) SELECT id FROM {}_out.v");
    await_failure(&cluster, "is a view");
    cluster.on_source(&["DROP DATABASE {}_out"]);
}
