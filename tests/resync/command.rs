//! What `peer resync` prints: its answer, `--wait` and `--dry-run`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{counts, fill};
use crate::support::cluster::TestCluster;
use crate::support::servers::servers;
use crate::support::wait::until;

/// Runs `peer resync`, checks its exit code and that it prints each of `expected`, and returns its output.
fn assert_resync(cluster: &TestCluster, options: &[&str], code: i32, expected: &[&str]) -> String {
    let output = cluster.peers.any().cli(&[&["resync", &cluster.job.name], options].concat());
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    for words in expected {
        assert!(text.contains(words), "{words}: {text}");
    }
    text
}

#[test]
#[ignore = "needs MySQL"]
fn p9_wait_reports_its_own_resync_and_not_an_earlier_one() {
    let cluster = TestCluster::streaming("resyncwait", &["t", "u"]);
    let job = &cluster.job.name;
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    cluster.await_caught_up(&["t"]);
    cluster.on_target(&["DELETE FROM {}.t", "INSERT INTO {}.u VALUES (9, 'x')"]);
    assert_resync(
        &cluster,
        &["--yes", "--wait"],
        0,
        &["2 tables: 2 rows written, 1 deleted", ".u: 0 rows written, 1 deleted"],
    );

    cluster.on_target(&["DELETE FROM {}.t WHERE id = 1"]);
    let table = cluster.expand("{}.t");
    assert_resync(
        &cluster,
        &["--table", &table, "--yes", "--wait"],
        0,
        &["1 table: 1 row written, 0 deleted"],
    );

    // The new sink of a failed job begins with the counts of the previous resync.
    cluster.on_target(&["DROP TABLE {}.u", "INSERT INTO {}.t VALUES (8, 'x'), (9, 'x')"]);
    cluster.on_source(&["INSERT INTO {}.u VALUES (1, 'a')"]);
    cluster.await_state("failed");
    assert_eq!(counts(&cluster.cli(&["resync", job, "--yes", "--wait"]), "t"), [0, 2, 0]);
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.u"), 1);

    let history = cluster.job_command("history").to_string();
    assert!(history.contains("all tables") && !history.contains("resyncs"), "{history}");
    assert_eq!(cluster.job_command("plan")["result"], "unchanged");
    assert_eq!(cluster.job_command("check")["ok"], true);
}

#[test]
#[ignore = "needs MySQL"]
fn wait_ends_if_the_job_is_paused_or_fails() {
    let cluster = TestCluster::streaming("resyncheld", &["t", "u"]);
    cluster.job_command("pause");
    assert_resync(&cluster, &["--yes"], 0, &["will resynchronize all tables", "peer resume"]);
    assert_resync(&cluster, &["--yes", "--wait"], 1, &["paused", "peer resume"]);
    cluster.job_command("resume");
    assert_resync(&cluster, &["--yes"], 0, &["--watch"]);
    assert_resync(&cluster, &["--yes", "--wait"], 0, &["0 rows written"]);

    cluster.on_target(&["DROP TABLE {}.u"]);
    cluster.on_source(&["INSERT INTO {}.u VALUES (1, 'a')"]);
    cluster.await_state("failed");
    assert_resync(&cluster, &["--table", &cluster.expand("{}.t"), "--yes", "--wait"], 1, &[]);
    assert_eq!(cluster.status()["state"], "failed");
}

#[test]
#[ignore = "needs MySQL"]
fn dry_run_prints_a_few_rows_and_exports_all() {
    let columns = "id INT PRIMARY KEY, v MEDIUMTEXT CHARACTER SET latin1";
    let cluster = TestCluster::builder("resyncdry")
        .tables(&["t"])
        .columns(columns)
        .two_sites(1, 1)
        .start();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    cluster.await_rows(servers().target, "1a,2b");
    assert_resync(&cluster, &["--dry-run"], 0, &["no difference"]);

    cluster.on_target(&["DELETE FROM {}.t", "INSERT INTO {}.t VALUES (2, 'old'), (3, 'größe')"]);
    let expected = [
        "1 to insert, 1 to update, 1 to delete",
        "insert  id=1, v='a'",
        "update  id=2: v 'old' -> 'b'",
        "delete  id=3, v='größe'",
    ];
    assert_resync(&cluster, &["--dry-run"], 1, &expected);

    // More data than a report can hold, a row that is larger than the export's buffer, and one that is too large to be read.
    cluster.on_target(&[
        &fill("t", 1_199, "n + 5, REPEAT('x', 1000)"),
        "INSERT INTO {}.t VALUES (4, REPEAT('é', 200000)), (5, REPEAT('x', 500000))",
    ]);
    cluster.job_command("pause");
    cluster.await_state("paused");
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("rows.jsonl");
    let options = ["--dry-run", "--output", path.to_str().unwrap()];
    let text = assert_resync(
        &cluster,
        &options,
        1,
        &["1 to insert, 1 to update, 1202 to delete", "lacks the values of 1 row"],
    );
    assert!(text.lines().filter(|line| line.starts_with("  ")).count() < 15, "{text}");
    assert_resync(&cluster, &options, 1, &["another path"]);

    let lines = std::fs::read_to_string(&path).unwrap();
    let rows: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let keys: BTreeSet<_> = rows.iter().map(|row| row["key"].as_str()).collect();
    assert_eq!([rows.len(), keys.len()], [1_204; 2]);
    let row = |key: &str| rows.iter().find(|row| row["key"] == key).unwrap();
    assert_eq!(row("id=2")["source"], json!({"id": 2, "v": "b"}));
    assert_eq!(row("id=2")["target"], json!({"id": 2, "v": "old"}));
    assert!(row("id=4")["target"]["v"] == "é".repeat(200_000));
    assert!(row("id=5")["error"].is_string());
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 1_203);

    // A killed export leaves either every row under the requested name, or nothing.
    std::fs::remove_file(&path).unwrap();
    let arguments = [&["resync", &cluster.job.name], &options[..]].concat();
    let mut export = cluster.peers.any().command(&arguments).spawn().unwrap();
    until("the export has begun", || folder.path().read_dir().unwrap().next()).unwrap();
    export.kill().unwrap();
    export.wait().unwrap();
    if let Ok(text) = std::fs::read_to_string(&path) {
        assert_eq!(text.lines().count(), rows.len());
    }
}

#[test]
#[ignore = "needs MySQL"]
fn wait_fails_for_a_misspelled_table_in_a_replicated_schema() {
    let cluster = TestCluster::builder("resynctypo").tables(&["t"]).one_peer().build();
    cluster.cli(&["submit", &cluster.edited_file(&[("table = \"t\"\n", "")]), "--wait"]);
    cluster.on_source(&["CREATE TABLE {}.items (id INT PRIMARY KEY)"]);
    assert_resync(
        &cluster,
        &["--table", &cluster.expand("{}.items"), "--yes", "--wait"],
        0,
        &["1 table"],
    );

    let options = ["--table", &cluster.expand("{}.itmes"), "--yes", "--wait"];
    assert_resync(&cluster, &options, 1, &["PEER1741", ".itmes"]);
    assert_resync(&cluster, &[&options[..], &["--json"]].concat(), 1, &["PEER1741"]);
}
