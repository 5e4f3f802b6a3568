//! What `peer status` says about the speed of a job, with real peers: how large its commits are, and what slows them.

use crate::support;

use support::cluster::TestCluster;

/// Transactions of each table that wait while the job is paused.
const WAITING: u64 = 150;

#[test]
#[ignore = "needs MySQL"]
fn status_reports_commit_sizes_and_slow_keyless_tables() {
    // On a shared source, the transactions of other tests would count too.
    let cluster = TestCluster::builder("speedstatus")
        .tables(&["t", "log"])
        .private_source(&[])
        .one_peer()
        .build();
    cluster.on_source(&[
        "ALTER TABLE {}.log DROP PRIMARY KEY",
        "INSERT INTO {}.log VALUES (0, 'waits')",
    ]);
    cluster.start_job();
    cluster.job_command("pause");
    cluster.await_state("paused");
    let write = |at: u64| {
        let insert = format!("INSERT INTO {{}}.t VALUES ({at}, 'waits')");
        [insert, "UPDATE {}.log SET id = id + 1".to_owned()]
    };
    let statements: Vec<String> = (0..WAITING).flat_map(write).collect();
    let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
    cluster.on_source(&statements);
    cluster.job_command("resume");
    let status = cluster.await_status("all of it is applied and told", |status| {
        status["row_by_row"][0]["rows"] == WAITING && status["caught_up"] == true
    });

    let commits = &status["commits"];
    let (mean, largest) = (
        commits["transactions"]["mean"].as_f64().unwrap(),
        commits["transactions"]["largest"].as_u64().unwrap(),
    );
    assert!(mean > 1.0 && largest > 1 && largest <= 2 * WAITING, "{commits:#}");
    assert!(commits["rows"]["largest"].as_u64().unwrap() > 1, "{commits:#}");
    let told = status["row_by_row"].as_array().unwrap();
    assert_eq!(told.len(), 1, "{told:#?}");
    assert_eq!((&told[0]["table"], &told[0]["reason"]), (&"log".into(), &"no_key".into()));
    assert!(told[0]["why"].as_str().unwrap().contains("no primary key"), "{told:#?}");
    let output = cluster.peers.any().cli(&["status", &cluster.job.name]);
    let screen = String::from_utf8_lossy(&output.stdout);
    assert!(screen.contains("\ncommits ") && screen.contains("\nrow-wise "), "{screen}");
    cluster.await_equal();
}

/// A job that copies 45 MB over a link of 1 MB/s, with an empty table `t` beside it whose copy is done.
fn copying_over_a_slow_link(word: &str) -> TestCluster {
    // The lag is the age of the oldest transaction that waits. With those of other tests it would rise and fall around the limit.
    let mut cluster = TestCluster::builder(word)
        .tables(&["t", "big"])
        .private_source(&[])
        .one_peer()
        .build();
    cluster.on_source(&[
        "SET SESSION cte_max_recursion_depth = 45000",
        "INSERT INTO {}.big WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 45000) \
         SELECT n, REPEAT('r', 1000) FROM s",
    ]);
    cluster.job.extra = "[link]\nrate = \"1 MB/s\"\ncompression = \"none\"\n".into();
    cluster.submit();
    cluster.await_status("t is there and big is being copied", |status| {
        let tables = status["copy"]["tables_detail"].as_array().cloned().unwrap_or_default();
        let of = |name: &str| {
            tables
                .iter()
                .find(|table| table["table"] == name)
                .cloned()
                .unwrap_or_default()
        };
        of("t")["state"] == "done" && of("big")["rows"].as_u64() > Some(2000)
    });
    cluster
}

/// Lets the copy end, and compares.
fn finish_unthrottled(cluster: &TestCluster) {
    cluster.cli(&["set", &cluster.job.name, "link.rate=0"]);
    cluster.await_state("streaming");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn copy_pauses_while_the_stream_lags() {
    let cluster = copying_over_a_slow_link("speedhold");
    // 8 MB of changes, 8 s of the link, behind what is on its way.
    cluster.on_source(&[
        "INSERT INTO {}.t WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 128) \
         SELECT n, REPEAT('l', 64000) FROM s",
    ]);
    let status = cluster.await_status("the copy is held", |status| status["copy"]["held"].is_object());
    let held = &status["copy"]["held"];
    assert_eq!(held["lag_max_ms"], 10_000, "{held}");
    assert!(held["lag_ms"].as_u64().unwrap() > 10_000, "{held}");
    let status = cluster.await_status("the copy goes on", |status| status["copy"]["held"].is_null());
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.t"),
        128,
        "the changes went first: {status:#}"
    );
    let before = status["copy"]["rows"].as_u64().unwrap();
    cluster.await_status("more of the copy is there", |status| {
        status["copy"]["rows"].as_u64().unwrap_or(0) > before + 1000
    });
    finish_unthrottled(&cluster);
}
