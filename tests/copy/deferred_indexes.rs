//! Tables that are copied without their plain indexes, between real peers: whatever happens meanwhile, they end with those of the source.

use std::time::Duration;

use serde_json::Value;
use support::cluster::TestCluster;
use support::servers::servers;

use crate::support;
use crate::support::control_clock::ControlClock;

/// The start of the statement that builds the indexes.
const INDEX_BUILD: &str = "ALTER TABLE `{}`";

/// Rows of a table that is large enough to get its indexes late.
const LARGE: u32 = 130_000;
/// Rows of a table that only its statistics call large. Most tests need no more, and indexes take long to build.
const SAID_TO_BE_LARGE: u32 = 20_000;

/// A job whose table `t` has many indexes and is large by its statistics.
fn set_up(word: &str) -> TestCluster {
    let cluster = set_up_with(word, SAID_TO_BE_LARGE, 100);
    cluster.on_source(&[
        "SET sql_log_bin = 0",
        &format!("UPDATE mysql.innodb_table_stats SET n_rows = {LARGE} WHERE database_name = '{{}}' AND table_name = 't'"),
        "FLUSH TABLE {}.t",
    ]);
    cluster
}

/// `t` has many indexes, `one` has one, `small` has two and few rows. The link takes about ten seconds for `t`.
fn set_up_with(word: &str, rows_of_t: u32, rows_of_one: u32) -> TestCluster {
    let mut cluster = TestCluster::builder(word).tables(&["t", "one", "small"]).build();
    cluster.job.extra = format!(
        "[link]\nrate = \"{} KB/s\"\ncompression = \"none\"\n",
        300 * rows_of_t / LARGE
    );
    let rows = |table: &str, count: u32| {
        format!(
            "INSERT INTO {{}}.{table} (id, v) WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {count}) \
             SELECT n, CRC32(n) FROM s"
        )
    };
    // Indexes over rows that are there are built several times faster than beside them.
    cluster.on_source(&[
        "SET SESSION cte_max_recursion_depth = 200000",
        &rows("t", rows_of_t),
        &rows("one", rows_of_one),
        &rows("small", 1_000),
        "ALTER TABLE {}.t STATS_AUTO_RECALC = 0, MODIFY v VARCHAR(20), ADD a INT DEFAULT 5, ADD UNIQUE KEY u (id, a), ADD KEY a (a), \
         ADD KEY `b``x` (a DESC, v(3)) COMMENT 'it''s (', ADD KEY hidden (v) INVISIBLE, ADD KEY made ((LOWER(v))), ADD FULLTEXT KEY w (v)",
        "ALTER TABLE {}.one ADD KEY v (v(10))",
        "ALTER TABLE {}.small ADD KEY v (v(10)), ADD KEY w (v(5))",
        "ANALYZE TABLE {}.t, {}.one, {}.small",
    ]);
    cluster
}

/// Names of a table's indexes on the target.
fn indexes(cluster: &TestCluster, table: &str) -> u64 {
    cluster.target_number(&format!(
        "SELECT COUNT(DISTINCT index_name) FROM information_schema.statistics WHERE table_schema = '{{}}' AND table_name = '{table}'"
    ))
}

/// Submits it to these peers and waits until `t` has rows and lacks indexes.
fn copying(mut cluster: TestCluster, peers: &[&str]) -> TestCluster {
    for name in peers {
        cluster.peers.add(name, "dc1", &[]);
    }
    cluster.peers.await_members(peers.len());
    cluster.submit();
    cluster.await_status("rows of t are there", |status| state_of(status, "t") == "copying");
    assert_eq!(indexes(&cluster, "t"), 4, "t is copied with PRIMARY, u, made and w");
    cluster
}

fn state_of(status: &Value, table: &str) -> String {
    let tables = status["copy"]["tables_detail"].as_array().cloned().unwrap_or_default();
    let found = tables.into_iter().find(|found| found["table"] == table).unwrap_or_default();
    found["state"].as_str().unwrap_or_default().to_owned()
}

fn remove_rate_limit(cluster: &TestCluster) {
    cluster.cli(&["set", &cluster.job.name, "link.rate=0"]);
}

fn await_indexing(cluster: &TestCluster) -> Value {
    cluster.await_status("the indexes of t are built and the job is still copying", |status| {
        state_of(status, "t") == "indexing" && status["state"] == "copying"
    })
}

/// Everything is there, indexes in their order included.
fn end(cluster: &TestCluster) {
    cluster.await_state("streaming");
    cluster.await_equal();
    let left = format!("SELECT COUNT(*) FROM {}.copy WHERE state <> 'done'", cluster.schema.meta);
    assert_eq!(cluster.target_number(&left), 0);
}

#[test]
#[ignore = "needs MySQL"]
fn emptied_table_gets_the_indexes_that_an_earlier_copy_left_out() {
    let mut cluster = set_up("idxleft");
    cluster.job.extra.clear();
    cluster.job.sink = "existing_table = \"truncate\"\n".into();
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(20), a INT DEFAULT 5, UNIQUE KEY u (id, a), KEY other_name (a))",
        "INSERT INTO {}.t (id, v) VALUES (1, 'old')",
    ]);
    cluster.peers.add("one", "dc1", &[]);
    cluster.submit();
    cluster.await_state("streaming");
    let names = "SELECT GROUP_CONCAT(DISTINCT index_name ORDER BY LOWER(index_name)) FROM information_schema.statistics \
                 WHERE table_schema = '{}' AND table_name = 't'";
    assert_eq!(cluster.text(&servers().target, names), "b`x,hidden,other_name,PRIMARY,u");
}

/// Kills the peer that runs the sink, waits for another one, and starts it again.
fn kill_sink(cluster: &mut TestCluster) {
    let name = cluster.await_task_peer("sink");
    cluster.peers.peer_mut(&name).kill();
    cluster.await_status("another sink", |status| {
        status["sink"]["peer"].is_string() && status["sink"]["peer"] != name.as_str()
    });
    let seed = cluster.peers.any().run_field("peer");
    cluster.peers.peer_mut(&name).restart(Some(&seed));
}

#[test]
#[ignore = "needs MySQL"]
fn only_large_tables_defer_their_indexes() {
    let cluster = copying(set_up_with("late", LARGE, LARGE), &["one"]);
    let reader = cluster.read_on_target("t");
    remove_rate_limit(&cluster);
    await_indexing(&cluster);
    assert_eq!(indexes(&cluster, "small"), 3);
    drop(reader);
    // Bounded, because on a busy machine these writes alone can keep the job from catching up.
    for at in (1..=300).take_while(|_| cluster.status()["state"] != "streaming") {
        cluster.on_source(&[
            &format!("UPDATE {{}}.t SET a = {at}, v = 'changed' WHERE id = {at} * 100"),
            &format!("DELETE FROM {{}}.t WHERE id = {at} * 100 + 1"),
            &format!("INSERT INTO {{}}.t VALUES (1000000 + {at}, 'new', {at})"),
        ]);
    }
    end(&cluster);
    assert_eq!(cluster.peers.any().log().matches("indexes built").count(), 2);
}

#[test]
#[ignore = "needs MySQL"]
fn p3_new_owner_finishes_the_deferred_indexes() {
    let mut cluster = copying(set_up("latekill"), &["a", "b"]);
    kill_sink(&mut cluster);
    let reader = cluster.read_on_target("t");
    remove_rate_limit(&cluster);
    await_indexing(&cluster);
    support::wait::until("the target works on the indexes", || {
        (cluster.target_lock_waiters(INDEX_BUILD).len() == 1).then_some(())
    });
    kill_sink(&mut cluster);
    drop(reader);
    end(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn deferred_indexes_can_be_dropped_or_renamed_on_the_source() {
    let cluster = copying(set_up("lateddl"), &["one"]);
    cluster.on_source(&[
        "ALTER TABLE {}.t DROP KEY a, RENAME KEY hidden TO still_hidden",
        "INSERT INTO {}.t VALUES (1000000, 'new', 7)",
    ]);
    remove_rate_limit(&cluster);
    end(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn indexes_are_built_online_despite_old_alter_table() {
    let cluster = copying(set_up("latecopy"), &["one"]);
    cluster.on_target(&["SET GLOBAL old_alter_table = ON"]);
    cluster.on_source(&["UPDATE {}.t SET a = 9 WHERE id < 1000"]);
    remove_rate_limit(&cluster);
    cluster.await_state("streaming");
    cluster.on_target(&["SET GLOBAL old_alter_table = OFF"]);
    end(&cluster);
    assert!(!cluster.peers.any().log().contains("the indexes cannot be built online"));
}

#[test]
#[ignore = "needs MySQL"]
fn copy_only_job_is_done_only_after_its_indexes_are_built() {
    let mut cluster = set_up("lateonly");
    cluster.job.start = "snapshot-only";
    let cluster = copying(cluster, &["one"]);
    let reader = cluster.read_on_target("t");
    remove_rate_limit(&cluster);
    await_indexing(&cluster);
    cluster.job_command("pause");
    cluster.await_state("paused");
    // The server looks each second whether the session that waits is still there.
    let clock = ControlClock::start();
    support::wait::until("its ALTER has ended too", || {
        cluster.target_lock_waiters(INDEX_BUILD).is_empty().then_some(())
    });
    clock.assert_within(Duration::from_secs(30), "the ALTER ends with the pause");
    cluster.job_command("resume");
    await_indexing(&cluster);
    drop(reader);
    cluster.await_state("done");
    cluster.assert_equal();
}
