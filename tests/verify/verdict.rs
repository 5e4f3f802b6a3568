//! The exit code, status and continuous verification agree on one verdict.

use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::{accounts, servers};

/// Runs `peer verify`, and returns its exit code and its answer.
fn verify(cluster: &TestCluster) -> (Option<i32>, Value) {
    let output = cluster.peers.any().cli(&["verify", &cluster.job.name, "--json"]);
    (output.status.code(), serde_json::from_slice(&output.stdout).unwrap())
}

/// Resynchronizes a table, and returns the first status that is up to date again.
fn resync(cluster: &TestCluster, table: &str) -> Value {
    cluster
        .try_cli(&["resync", &cluster.job.name, "--table", table, "--yes"])
        .unwrap();
    cluster.await_progress("the resync has ended", |status| status["caught_up"] == true)
}

#[test]
#[ignore = "needs MySQL"]
fn p9_dropped_table_is_different_until_it_is_resynchronized() {
    let cluster = TestCluster::streaming("dropped", &["t", "u"]);
    cluster.on_target(&["DROP TABLE {}.t"]);
    let (code, answer) = verify(&cluster);
    assert_eq!(cluster.status()["comparison"], "differs");
    assert_eq!((code, answer["verdict"].as_str()), (Some(1), Some("different")));
    assert_eq!(answer["table_verdicts"][cluster.expand("{}.u")], "equal");

    assert_eq!(resync(&cluster, "{}.u")["comparison"], "differs");
    resync(&cluster, "{}.t");
    cluster.await_status("the difference is cleared", |status| status["comparison"].is_null());

    cluster.on_target(&["INSERT INTO {}.t VALUES (1, 'after the resync')"]);
    assert_eq!(verify(&cluster).0, Some(1));
    assert_eq!(cluster.status()["comparison"], "differs");
    assert_eq!(resync(&cluster, "{}.t")["comparison"], Value::Null);
}

#[test]
#[ignore = "needs MySQL"]
fn p9_definition_that_a_resync_leaves_stays_different() {
    let columns = "id INT PRIMARY KEY, v TEXT, CONSTRAINT positive CHECK (id > 0)";
    let cluster = TestCluster::builder("unchecked")
        .tables(&["t"])
        .columns(columns)
        .one_peer()
        .start();
    cluster.on_target(&["ALTER TABLE {}.t DROP CONSTRAINT positive, ADD CONSTRAINT own CHECK (v <> '')"]);
    assert_eq!(verify(&cluster).0, Some(1));
    assert_eq!(resync(&cluster, "{}.t")["comparison"], "differs");
    // The resynchronization has restored the job's check, and has left the target's.
    cluster.on_target(&["ALTER TABLE {}.t DROP CONSTRAINT own"]);
    assert_eq!(verify(&cluster).0, Some(0));
    assert_eq!(cluster.status()["comparison"], Value::Null);
}

#[test]
#[ignore = "needs MySQL"]
fn p9_table_that_may_not_be_read_is_reported_in_status() {
    servers::use_pair("8.0", "8.4");
    let cluster = TestCluster::builder("unreadable").tables(&["t"]).one_peer().start();
    let schema = format!(
        "SELECT MIN(Db) FROM mysql.db WHERE User = '{}' AND '{{}}' LIKE Db",
        accounts::TARGET
    );
    let schema = cluster.text(&servers::servers().target, &schema);
    cluster.on_target(&[&format!("REVOKE SELECT ON `{schema}`.* FROM {}", accounts::TARGET)]);
    let (code, answer) = verify(&cluster);
    assert_eq!((code, answer["verdict"].as_str()), (Some(1), Some("not_compared")));
    assert_eq!(cluster.status()["comparison"], "incomplete");
}

#[test]
#[ignore = "needs MariaDB"]
fn dry_run_of_a_paused_job_compares_a_table_that_the_stream_created() {
    servers::use_pair("mariadb-11", "8.4");
    let mut cluster = TestCluster::builder("widths").one_peer().build();
    cluster.on_source(&["CREATE TABLE {}.copied (id INT PRIMARY KEY)"]);
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\n");
    cluster.start_job();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.t VALUES (1, 'a')",
    ]);
    cluster.await_caught_up(&["t"]);
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_target(&["INSERT INTO {}.t VALUES (99, 'surplus')"]);
    let output = String::from_utf8(cluster.peers.any().cli(&["resync", &cluster.job.name, "--dry-run"]).stdout).unwrap();
    assert!(output.contains("id=99"), "{output}");
}

#[test]
#[ignore = "needs MySQL"]
fn p9_rows_that_were_not_compared_fail_the_command() {
    let cluster = TestCluster::builder("merged").tables(&["t"]).one_peer().build();
    cluster.cli(&[
        "submit",
        &cluster.edited_file(&[("table = \"t\"\n", "table = \"t\"\nmerge = true\n")]),
    ]);
    cluster.await_state("streaming");
    cluster.on_target(&["INSERT INTO {}.t VALUES (1, 'of an unknown writer')"]);
    let (code, answer) = verify(&cluster);
    assert_eq!((code, answer["verdict"].as_str()), (Some(1), Some("not_compared")));
}

#[test]
#[ignore = "needs MySQL"]
fn resync_clears_the_difference_of_a_continuous_pass() {
    let mut cluster = TestCluster::streaming("passes", &["t"]);
    cluster.on_target(&["INSERT INTO {}.t VALUES (1, 'surplus')"]);
    cluster.job.extra = "[verify]\nmode = \"continuous\"\n".into();
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.await_status("a pass has found the row", |status| {
        status["comparison"] == "differs" && status["verification"]["last_pass"]["differences"] == 1
    });
    resync(&cluster, "{}.t");
    cluster.await_status("the difference is cleared", |status| {
        status["comparison"].is_null() && status["verification"]["last_pass"]["is_resolved"] == true
    });
}
