//! P3, P5 to P9 with real peers and real servers: placement, holds, memory, rate, lag, and errors that stop a job.

use std::time::{Duration, Instant};

use serde_json::Value;
use support::cluster::TestCluster;
use support::peers::unused_address;
use support::relay::Relay;
use support::wait::until;

use crate::support;
use crate::support::control_clock::ControlClock;

/// The newest error, or the reason it failed for.
fn failure(cluster: &TestCluster) -> String {
    let status = cluster.await_state("failed");
    let text = status["errors"][0]["text"].as_str().unwrap_or_default().to_owned();
    format!(
        "{text}; {}; {}",
        status["reason"].as_str().unwrap_or_default(),
        status["failure"]["fix"]
    )
}

fn assert_contains(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "it does not say `{word}`: {text}");
    }
}

// --- P5: placement

#[test]
#[ignore = "needs MySQL"]
fn p5_unplaceable_job_explains_why_and_starts_when_a_peer_joins() {
    let mut cluster = TestCluster::builder("nowhere").tables(&["t"]).build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    cluster.job.sink_site = Some("beijing");
    cluster.peers.add("paris-1", "paris", &[]);
    cluster.peers.add("rome-1", "rome", &[]);
    cluster.peers.await_members(2);
    cluster.submit();
    let status = cluster.await_state("unplaced");
    for peer in ["paris-1", "rome-1"] {
        let lines = status["placement"].as_array().unwrap();
        let line = lines
            .iter()
            .find(|line| line["task"] == "sink" && line["peer"] == peer)
            .unwrap_or_else(|| panic!("nothing is said of {peer}: {status:#}"));
        assert_ne!(line["verdict"], "eligible", "{line}");
        assert_contains(line["rule"].as_str().unwrap(), &["node.datacenter", "beijing"]);
    }
    assert!(status["sink"]["peer"].is_null(), "{status:#}");
    cluster.peers.add("bj-1", "beijing", &[]);
    let status = cluster.await_state("streaming");
    assert_eq!(status["sink"]["peer"], "bj-1");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p5_placement_obeys_datacenter_class_meta_and_name() {
    let tables = ["by_datacenter", "by_class", "by_meta", "by_name"];
    let mut cluster = TestCluster::builder("obeys").tables(&tables).build();
    cluster.peers.add("a", "dc1", &["--class", "small", "--meta", "rack=r1"]);
    cluster.peers.add("b", "dc2", &["--class", "big", "--meta", "rack=r7"]);
    cluster.peers.await_members(2);
    let rules = [
        ("by_datacenter", "node.datacenter", "dc1", "dc2"),
        ("by_class", "node.class", "small", "big"),
        ("by_meta", "meta.rack", "r1", "r7"),
        ("by_name", "node.unique.name", "a", "b"),
    ];
    for (table, attribute, here, there) in rules {
        let rule =
            |task: &str, value: &str| format!("[[{task}.constraint]]\nattribute = \"${{{attribute}}}\"\nvalue = \"{value}\"\n");
        cluster.job.name = table.replace('_', "-");
        cluster.job.extra = format!("{}{}", rule("source", here), rule("sink", there));
        cluster.submit_tables(&[table]);
    }
    for (table, ..) in rules {
        cluster.job.name = table.replace('_', "-");
        let status = cluster.await_state("streaming");
        assert_eq!(
            (status["source"]["peer"].as_str(), status["sink"]["peer"].as_str()),
            (Some("a"), Some("b")),
            "{table}"
        );
    }
}

// --- P6 and P3: holds and restarts

#[test]
#[ignore = "needs MySQL"]
fn p6_acknowledged_stop_survives_a_restart_of_all_peers() {
    let mut cluster = TestCluster::builder("stop").tables(&["t"]).build();
    cluster.job.source_site = Some("work");
    cluster.job.sink_site = Some("work");
    cluster.peers.add("idle", "elsewhere", &[]);
    cluster.peers.add("worker", "work", &[]);
    cluster.peers.await_members(2);
    cluster.start_job();
    // `act` asks the first peer: the one that runs nothing.
    assert_eq!(cluster.job_command("stop")["desired"], "stop");
    let is_stopped = |status: &Value| status["state"] == "stopped" && status["sink"]["peer"].is_null();
    for peer in &cluster.peers.members {
        cluster.await_status_on(peer, &format!("{} sees it stopped", peer.name), is_stopped);
    }
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'while stopped')"]);
    cluster.peers.restart_all();
    for peer in &cluster.peers.members {
        cluster.await_status_on(peer, &format!("{} still sees it stopped", peer.name), is_stopped);
    }
    cluster.await_control_job("worker");
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.t"),
        0,
        "a stopped job applied a row"
    );
    assert_eq!(cluster.status()["state"], "stopped");
    cluster.job_command("resume");
    cluster.await_state("streaming");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p3_job_resumes_after_all_peers_restart() {
    let mut cluster = TestCluster::builder("allpeers").tables(&["t"]).two_sites(1, 1).build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'copied')"]);
    cluster.submit();
    let before = cluster.await_state("streaming");
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'followed')"]);
    cluster.peers.kill_all();
    cluster.on_source(&["INSERT INTO {}.t VALUES (3, 'nobody there')", "DELETE FROM {}.t WHERE id = 1"]);
    cluster.peers.restart_all();
    let after = cluster.await_state("streaming");
    cluster.await_equal();
    assert!(
        after["sink"]["epoch"].as_u64() > before["sink"]["epoch"].as_u64(),
        "the fence was not acquired again: {after:#}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p6_paused_job_applies_nothing_until_resumed() {
    let cluster = TestCluster::streaming("pause", &["t"]);
    cluster.job_command("pause");
    cluster.await_status("the job is paused and nothing runs", |status| {
        status["state"] == "paused" && status["sink"]["peer"].is_null()
    });
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'while paused')"]);
    cluster.await_control_job("one");
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.t"),
        0,
        "a paused job applied a row"
    );
    cluster.job_command("resume");
    cluster.await_state("streaming");
    cluster.await_equal();
    let epoch = cluster.status()["sink"]["epoch"].as_u64();
    cluster.job_command("restart");
    cluster.await_status("it streams under a new epoch", |status| {
        status["state"] == "streaming" && status["sink"]["epoch"].as_u64() > epoch
    });
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'after the restart')"]);
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p10_resubmit_after_purge_requires_empty_target_tables() {
    let cluster = TestCluster::streaming("purge", &["t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one'), (2, 'two')"]);
    cluster.await_equal();
    let first = cluster.status()["incarnation"].as_u64();
    let peer = cluster.peers.any();
    peer.json(&["purge", "purge", "--yes"]).unwrap();
    assert_eq!(peer.json(&["jobs"]).unwrap()["jobs"], serde_json::json!([]));
    let meta = cluster.schema.meta.clone();
    until("the target forgot the progress", || {
        let rows = cluster.target_number(&format!("SELECT COUNT(*) FROM {meta}.progress WHERE job <> ''"));
        (rows == 0).then_some(())
    });

    assert_eq!(cluster.submit_unchecked()["result"], "accepted");
    assert_contains(&failure(&cluster), &["table", ".t", "existing rows", "RENAME TABLE"]);
    cluster.on_target(&["TRUNCATE TABLE {}.t"]);
    cluster.job_command("restart");
    let again = cluster.await_state("streaming");
    assert!(again["incarnation"].as_u64() > first, "{again:#}");
    assert_eq!(again["copy"]["rows"], 2, "{again:#}");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p6_rate_update_creates_a_version_and_keeps_streaming() {
    let mut cluster = TestCluster::streaming("update", &["t"]);
    cluster.job.extra = "[link]\nrate = \"3 MB/s\"\n".into();
    let updated = cluster.cli(&["submit", &cluster.file(), "--update"]);
    assert_eq!((&updated["result"], &updated["version"]), (&"updated".into(), &2.into()));
    cluster.await_status("version 2 streams", |status| {
        status["version"] == 2 && status["state"] == "streaming"
    });
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'under version 2')"]);
    cluster.await_equal();
}

// --- P8: rate

#[test]
#[ignore = "needs MySQL"]
fn p8_link_respects_its_rate_limit() {
    const RATE: f64 = 300_000.0;

    let mut cluster = TestCluster::builder("rate").tables(&["t"]).build();
    cluster.job.source_site = Some("shanghai");
    cluster.job.sink_site = Some("beijing");
    cluster.job.extra = "[link]\nrate = \"300 KB/s\"\n".into();
    let port = unused_address().to_string();
    let relay = Relay::start(&port, false);
    cluster
        .peers
        .add("sh-1", "shanghai", &["--listen", &port, "--advertise", &relay.front]);
    cluster.peers.add("bj-1", "beijing", &[]);
    cluster.peers.await_members(2);
    cluster.start_job();
    let idle = (Instant::now(), relay.bytes_out());
    // 3 MB in base64 that no compression makes smaller.
    cluster.on_source(&[
        "INSERT INTO {}.t WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2200) \
        SELECT /*+ SET_VAR(cte_max_recursion_depth = 10000) */ i, TO_BASE64(RANDOM_BYTES(1024)) FROM n",
    ]);
    // The measurement runs from the last sample before the rows until they have all arrived. A busy machine can only lengthen it.
    let (mut start, mut before) = idle;
    until("the rows are on their way", || {
        let (now, bytes) = (Instant::now(), relay.bytes_out());
        if bytes > idle.1 + 50_000 {
            return Some(());
        }
        (start, before) = (now, bytes);
        None
    });
    until("the rows are on the target", || {
        match cluster.target_number("SELECT COUNT(*) FROM {}.t") {
            2200 => Ok(()),
            _ => Err(cluster.pending(format!("the relay has carried {} bytes", relay.bytes_out()))),
        }
    });
    let carried = relay.bytes_out() - before;
    let rate = carried as f64 / start.elapsed().as_secs_f64();
    println!("{carried} bytes at {rate:.0} bytes per second");
    assert!(carried > 2_000_000, "the relay has carried only {carried} bytes of the rows");
    assert!(
        rate <= RATE * 1.15,
        "{rate:.0} bytes per second, expected at most 1.15 times {RATE}"
    );
    cluster.await_equal();
}

// --- P9: lag

#[test]
#[ignore = "needs MySQL"]
fn p9_lag_grows_while_either_side_is_stuck_and_returns_to_zero() {
    let mut cluster = TestCluster::builder("lag").tables(&["t"]).build();
    cluster.job.source_site = Some("shanghai");
    cluster.job.sink_site = Some("beijing");
    cluster.peers.add("bj-1", "beijing", &[]);
    cluster.peers.add("sh-1", "shanghai", &[]);
    cluster.peers.await_members(2);
    cluster.submit();
    let is_level = |status: &Value| status["lag_ms"] == 0 && status["caught_up"] == true;
    cluster.await_status("lag is zero when idle", is_level);

    let stuck = cluster.lock_on_target("t");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'stuck')"]);
    let is_lagging = |status: &Value| status["lag_ms"].as_u64() >= Some(500);
    let first = cluster.await_status("the lag is reported", is_lagging)["lag_ms"].as_u64();
    cluster.await_status("the lag grows", |status| {
        assert_eq!(status["caught_up"], false, "nothing is on the target: {status:#}");
        status["lag_ms"].as_u64() >= first.map(|first| first + 3000)
    });
    drop(stuck);
    cluster.await_status("lag is zero again", is_level);
    cluster.await_equal();

    cluster.peers.peer("sh-1").signal("STOP");
    let frozen_for = ControlClock::start();
    until("the status shows that the source is stuck", || {
        let is_due = frozen_for.elapsed() >= Duration::from_secs(5);
        let status = cluster.status();
        let is_shown = (status["lag_ms"].is_null() || status["lag_ms"].as_u64() >= Some(3000)) && status["caught_up"] == false;
        assert!(is_shown || !is_due, "lag with a frozen source: {status:#}");
        is_due.then_some(())
    });
    cluster.peers.peer("sh-1").signal("CONT");
    cluster.await_status("lag is zero after the source came back", is_level);
}

// --- P1: errors that stop a job, and their fixes

#[test]
#[ignore = "needs MySQL"]
fn p1_duplicate_key_pauses_the_job_until_repaired() {
    let cluster = TestCluster::streaming("planted", &["t"]);
    cluster.on_target(&["INSERT INTO {}.t VALUES (7, 'planted')"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (6, 'fits')", "INSERT INTO {}.t VALUES (7, 'real')"]);
    let status = cluster.await_state("paused");
    let text = status["failure"]["text"].as_str().unwrap_or_default();
    assert_contains(text, &[&cluster.expand("{}.t"), "7"]);
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE id = 7 AND v = 'planted'"),
        1,
        "the planted row was touched"
    );
    cluster.on_target(&["DELETE FROM {}.t WHERE id = 7"]);
    cluster.job_command("resume");
    cluster.await_state("streaming");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p1_incompressible_transaction_that_fills_the_window_arrives() {
    let cluster = TestCluster::streaming("window", &["t"]);
    let value: Vec<String> = (1..80).map(|part| format!("SHA2(i * {part}, 512)")).collect();
    let value = format!("CONCAT({})", value.join(", "));
    cluster.on_source(&[
        "ALTER TABLE {}.t MODIFY v MEDIUMTEXT",
        &format!("INSERT INTO {{}}.t WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 900) SELECT i, {value} FROM n"),
    ]);
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p1_unrelated_ddl_is_skipped_and_failing_ddl_is_reported() {
    let cluster = TestCluster::streaming("ddl", &["t"]);
    cluster.on_source(&[
        "CREATE TABLE {}.other (id INT PRIMARY KEY)",
        "INSERT INTO {}.other VALUES (1)",
        "ALTER TABLE {}.other ADD COLUMN more INT",
        "INSERT INTO {}.t VALUES (1, 'behind the ddl')",
    ]);
    cluster.await_equal();
    assert_eq!(cluster.status()["state"], "streaming");
    cluster.on_source(&["ALTER TABLE {}.t DISCARD TABLESPACE"]);
    let uuid: String = cluster.source_text("SELECT @@server_uuid");
    assert_contains(&failure(&cluster), &[&uuid, "DISCARD TABLESPACE"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_statement_format_change_fails_the_job_with_its_gtid() {
    let cluster = TestCluster::streaming("odd", &["t"]);
    let uuid: String = cluster.source_text("SELECT @@server_uuid");
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'as a row')",
        "SET SESSION binlog_format = STATEMENT; INSERT INTO {}.t VALUES (2, 'as a statement')",
    ]);
    assert_contains(&failure(&cluster), &[&uuid, ".t VALUES (?, ?)"]);
    assert_eq!(
        cluster.target_number("SELECT SUM(id) FROM {}.t"),
        1,
        "what came before is applied, nothing else"
    );
}
