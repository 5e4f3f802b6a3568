//! `peer status JOB --tables`, and the metrics of tables.

use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::metrics::{scrape, scrape_path};
use crate::support::wait::until;

/// Returns the name, state, inserts, updates, deletes and verdict of each table, as a peer without the sink task lists them.
fn tables(cluster: &TestCluster, flags: &[&str]) -> Option<Value> {
    let args = [&["status", &cluster.job.name, "--tables"], flags].concat();
    let answer = cluster.peers.members[0].json(&args).ok()?;
    let row = |table: &Value| {
        let name = table["source"].as_str().unwrap().split_once('.').unwrap().1;
        let verdict = &table["last_verdict"]["verdict"];
        json!([
            name,
            table["state"],
            table["inserts"],
            table["updates"],
            table["deletes"],
            verdict
        ])
    };
    Some(answer["tables"].as_array()?.iter().map(row).collect())
}

#[track_caller]
fn await_tables(cluster: &TestCluster, expected: &Value) {
    until(&format!("the tables are {expected}"), || {
        let actual = tables(cluster, &[])?;
        println!("{actual}");
        (actual == *expected).then_some(())
    });
}

/// Includes changes that cancel each other out, and a transaction that is applied in parts.
fn write_changes(cluster: &TestCluster) {
    cluster.on_source(&[
        "BEGIN; INSERT INTO {}.a VALUES (7, 'x'); DELETE FROM {}.a WHERE id = 7; COMMIT",
        "SET cte_max_recursion_depth = 30000; INSERT INTO {}.b WITH RECURSIVE n (i) AS \
         (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 25000) SELECT i, 'x' FROM n",
        "UPDATE {}.b SET v = 'y' WHERE id <= 5",
    ]);
}

#[test]
#[ignore = "needs MySQL"]
fn tables_show_their_changes_and_verdicts_through_a_pause() {
    let cluster = TestCluster::builder("tablestats").tables(&["a", "b"]).two_sites(1, 1).build();
    cluster.on_source(&["INSERT INTO {}.a VALUES (1, 'copied')"]);
    cluster.start_job();
    write_changes(&cluster);
    await_tables(
        &cluster,
        &json!([["b", "streaming", 25_000, 5, 0, null], ["a", "streaming", 1, 0, 1, null]]),
    );

    cluster.on_target(&["UPDATE {}.a SET v = 'other'"]);
    assert!(cluster.try_cli(&["verify", "tablestats"]).is_err());
    cluster.job_command("pause");
    let compared = |state, b: Value| json!([["a", state, 1, 0, 1, "different"], ["b", state, 25_000, 5, 0, b]]);
    await_tables(&cluster, &compared("paused", json!("equal")));
    cluster.job_command("resume");
    await_tables(&cluster, &compared("streaming", Value::Null));
    assert_eq!(tables(&cluster, &["--filter", ".B"]).unwrap().as_array().unwrap().len(), 1);

    let [source_peer, sink_peer] = &cluster.peers.members[..] else {
        panic!("two peers")
    };
    let series = cluster.expand(r#"peer_applier_table_changes_total{replication="tablestats",table="{}.b",operation="update"}"#);
    assert_eq!(scrape_path(sink_peer, "metrics/tables").get(&series), Some(&5.0));
    assert!(scrape_path(source_peer, "metrics/tables").is_empty());
    assert!(scrape(sink_peer).keys().all(|series| !series.contains("table=")));
}

#[test]
#[ignore = "needs MySQL"]
fn p9_verdict_ends_with_anything_but_row_changes() {
    let names = ["altered", "replaced", "resynced", "spare", "unchanged"];
    let cluster = TestCluster::streaming("tableverdicts", &names);
    cluster.on_source(&[
        "INSERT INTO {}.replaced VALUES (1, 'x')",
        "INSERT INTO {}.unchanged VALUES (1, 'x')",
    ]);
    cluster.await_equal();
    cluster.job_command("verify");
    cluster.on_source(&[
        "ALTER TABLE {}.altered ADD w INT",
        "RENAME TABLE {}.replaced TO {}.t, {}.spare TO {}.replaced, {}.t TO {}.spare",
    ]);
    cluster.cli(&["resync", "tableverdicts", "--table", &cluster.expand("{}.resynced"), "--yes"]);
    let unknown = |name| json!([name, "streaming", 0, 0, 0, null]);
    let equal = json!(["unchanged", "streaming", 1, 0, 0, "equal"]);
    await_tables(&cluster, &[equal].into_iter().chain(names[..4].iter().map(unknown)).collect());

    cluster.on_target(&["DELETE FROM {}.unchanged"]);
    cluster.on_source(&["UPDATE {}.unchanged SET v = 'y'"]);
    cluster.await_state("paused");
    assert_eq!(
        tables(&cluster, &["--filter", ".unchanged"]).unwrap(),
        json!([["unchanged", "paused", 1, 0, 0, null]])
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p9_difference_does_not_pass_to_the_next_table_of_that_name() {
    let names = ["a", "b", "dropped", "kept"];
    let cluster = TestCluster::streaming("tablenames", &names);
    for name in ["a", "dropped", "kept"] {
        cluster.on_target(&[&format!("INSERT INTO {{}}.{name} VALUES (9, 'x')")]);
    }
    assert!(cluster.try_cli(&["verify", "tablenames"]).is_err());
    cluster.on_source(&[
        "RENAME TABLE {}.a TO {}.t, {}.b TO {}.a, {}.t TO {}.b",
        "DROP TABLE {}.dropped",
        "CREATE TABLE {}.dropped LIKE {}.a",
    ]);
    cluster.await_caught_up(&["a", "dropped"]);
    let row = |name: &str, verdict: Value| json!([name, "streaming", 0, 0, 0, verdict]);
    let others = names[..3].iter().map(|name| row(name, Value::Null));
    await_tables(
        &cluster,
        &[row("kept", json!("different"))].into_iter().chain(others).collect(),
    );

    let resync = |table: &str, version: u64| {
        cluster.cli(&["resync", "tablenames", "--table", &cluster.expand(table), "--yes"]);
        cluster.await_status("the resync has ended", |status| {
            status["version"] == version && status["caught_up"] == true
        })
    };
    resync("{}.a", 2);
    resync("{}.dropped", 3);
    assert_eq!(resync("{}.kept", 4)["comparison"], "differs", "`b` still has the row");
    resync("{}.b", 5);
    cluster.job_command("verify");
    cluster.await_status("no difference is left", |status| status["comparison"].is_null());
}

#[test]
#[ignore = "needs MySQL"]
fn p9_running_verification_replaces_an_earlier_equal() {
    let cluster = TestCluster::streaming("tablerunning", &["a", "b"]);
    write_changes(&cluster);
    cluster.await_equal();
    cluster.job_command("verify");
    cluster.on_target(&["INSERT INTO {}.a VALUES (9, 'x')"]);
    // At this rate, `b` takes minutes.
    let mut command = cluster.peers.any().command(&["verify", "tablerunning", "--rate", "100"]);
    let mut verifying = command.spawn().unwrap();
    until("`a` is different", || {
        (tables(&cluster, &["--filter", ".a"])?[0][5] == "different").then_some(())
    });
    assert_eq!(verifying.try_wait().unwrap(), None);
    verifying.kill().unwrap();
    verifying.wait().unwrap();
}

#[test]
#[ignore = "needs Kafka"]
fn tables_of_a_kafka_job_count_its_records() {
    let cluster = TestCluster::builder("tablekafka")
        .kafka(Broker::shared())
        .tables(&["a", "b"])
        .build();
    cluster.start_kafka_job("");
    write_changes(&cluster);
    await_tables(
        &cluster,
        &json!([["b", "streaming", 25_000, 5, 0, null], ["a", "streaming", 1, 0, 1, null]]),
    );
}

#[test]
#[ignore = "needs MySQL"]
fn many_tables_are_listed_in_pages_and_bounded_in_metrics() {
    let names: Vec<String> = (0..520).map(|number| format!("t{number:03}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let cluster = TestCluster::builder("tablepages").tables(&names).two_sites(1, 1).start();
    cluster.on_source(&["INSERT INTO {}.t519 VALUES (1, 'x')"]);
    let notable = until("the change is counted", || {
        tables(&cluster, &[]).filter(|tables| tables[0][0] == "t519")
    });
    assert_eq!(notable.as_array().unwrap().len(), 100);
    let all = tables(&cluster, &["--all"]).unwrap();
    let listed: Vec<&str> = all
        .as_array()
        .unwrap()
        .iter()
        .map(|table| table[0].as_str().unwrap())
        .collect();
    assert_eq!(listed, names);
    assert_eq!(scrape_path(&cluster.peers.members[1], "metrics/tables").len(), 3 * 100);
}
