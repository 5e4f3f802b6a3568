//! Added columns, masks and soft deletes (docs/guides/transforms.md).

mod masks;
mod shards;
mod soft_deletes;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::servers::{Server, servers};
use crate::support::wait::{has_applied, until};

/// Builds a cluster of one peer whose job has these rules, and runs the statements on the source.
fn cluster_with(name: &str, statements: &[&str], rules: &str) -> TestCluster {
    let mut cluster = TestCluster::builder(name).one_peer().build();
    cluster.on_source(statements);
    cluster.job.extra = cluster.expand(rules);
    cluster
}

/// Returns the sorted rows of a query, each with its values joined by spaces; `None` if the server refuses the query.
fn rows(cluster: &TestCluster, server: &Server, sql: &str) -> Option<Vec<String>> {
    let text = |row: mysql_async::Row| {
        let values = row.unwrap().into_iter().map(mysql_async::from_value::<Option<String>>);
        values.map(|value| value.unwrap_or("NULL".into())).join(" ")
    };
    cluster.runtime.block_on(async {
        let mut conn = server.conn().await;
        let found: Result<Vec<mysql_async::Row>, _> = conn.query(cluster.expand(sql)).await;
        conn.disconnect().await.unwrap();
        Some(found.ok()?.into_iter().map(text).sorted().collect())
    })
}

fn target_rows(cluster: &TestCluster, sql: &str) -> Vec<String> {
    rows(cluster, &servers().target, sql).expect(sql)
}

/// Waits until a query on the target returns these rows.
fn await_target(cluster: &TestCluster, sql: &str, expected: &[impl AsRef<str>]) {
    let expected: Vec<String> = expected.iter().map(|row| row.as_ref().to_owned()).sorted().collect();
    until(sql, || {
        let found = rows(cluster, &servers().target, sql).ok_or_else(|| cluster.pending("the query fails"))?;
        if found == expected {
            return Ok(());
        }
        let missing = expected
            .iter()
            .filter(|row| found.binary_search(row).is_err())
            .take(5)
            .collect_vec();
        let extra = found
            .iter()
            .filter(|row| expected.binary_search(row).is_err())
            .take(5)
            .collect_vec();
        Err(cluster.pending(format!("missing {missing:?}, extra {extra:?}")))
    });
}

/// Waits until the second query returns on the target what the first returns on the source now.
fn await_same(cluster: &TestCluster, on_source: &str, on_target: &str) {
    await_target(
        cluster,
        on_target,
        &rows(cluster, &cluster.source, on_source).expect(on_source),
    );
}

/// Waits until the job has applied everything, and no table is being copied or resynchronized.
fn await_settled(cluster: &TestCluster) {
    let executed = cluster.runtime.block_on(cluster.source.executed());
    cluster.await_status("every table is complete", |status| {
        has_applied(status, &executed)
            && status["state"] == "streaming"
            && status["caught_up"] == true
            && status["copy"]["tables_done"] == status["copy"]["tables"]
    });
}

/// Runs `peer verify`, and returns each difference as `table key kind` together with the report.
fn verify(cluster: &TestCluster, flags: &[&str]) -> (Vec<String>, Value) {
    let output = cluster
        .peers
        .any()
        .cli(&[&["verify", &cluster.job.name, "--json"], flags].concat());
    let view: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let mut differences = Vec::new();
    for table in view["report"]["tables"].as_array().unwrap_or_else(|| panic!("{view:#}")) {
        let name = table["source"].as_str().unwrap().split_once('.').unwrap().1;
        for row in table["named"].as_array().unwrap() {
            differences.push(format!(
                "{name} {} {}",
                row["key"].as_str().unwrap(),
                row["kind"].as_str().unwrap()
            ));
        }
    }
    let tables = view["report"]["tables"].as_array().unwrap();
    let expected = if !differences.is_empty() {
        "different"
    } else if tables.iter().any(|table| table["extra_rows"] == "none") {
        assert!(
            tables
                .iter()
                .all(|table| table["is_done"] == true && table["failure"].is_null()),
            "{view:#}"
        );
        "not_compared"
    } else {
        "equal"
    };
    assert_eq!(view["verdict"], expected, "{view:#}");
    assert_eq!(output.status.success(), expected == "equal");
    differences.sort();
    (differences, view["report"].clone())
}

fn assert_equal(cluster: &TestCluster) {
    await_settled(cluster);
    let (differences, report) = verify(cluster, &[]);
    assert!(differences.is_empty(), "{report:#}");
}

/// Replaces the job's rules.
fn update_rules(cluster: &mut TestCluster, rules: &str) {
    cluster.job.extra = cluster.expand(rules);
    cluster.cli(&["submit", "--update", &cluster.file()]);
}
