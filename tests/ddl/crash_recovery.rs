//! Kills of the sink's peer around schema changes: each is carried out once, nothing is lost.

use std::time::Duration;

use serde_json::Value;
use support::cluster::TestCluster;
use support::peers::PeerGroup;
use support::servers::servers;
use support::wait::{has_applied, until};

use crate::support;

/// Waits until the job's status is as wanted; it never fails meanwhile.
fn await_job(cluster: &TestCluster, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    until(what, || {
        let status = cluster.peers.any().status(&cluster.job.name).ok()?;
        assert_ne!(status["state"], "failed", "{status:#}");
        wanted(&status).then_some(status)
    })
}

/// A streaming job between three peers, any of which may run either task.
fn set_up(word: &str) -> TestCluster {
    streaming(TestCluster::builder(word).tables(&["t", "u"]).build())
}

fn streaming(mut cluster: TestCluster) -> TestCluster {
    for name in ["a", "b", "c"] {
        cluster.peers.add(name, "dc1", &[]);
    }
    cluster.peers.await_members(3);
    cluster.submit();
    await_job(&cluster, "the job is streaming", |status| status["state"] == "streaming");
    cluster
}

/// Kills the peer that runs the sink task and waits for another one; the killed one comes back.
fn kill_sink(cluster: &mut TestCluster) {
    let status = await_job(cluster, "a sink", |status| status["sink"]["peer"].is_string());
    let name = status["sink"]["peer"].as_str().unwrap().to_owned();
    cluster.peers.peer_mut(&name).kill();
    await_job(cluster, "another sink", |status| {
        status["sink"]["peer"].is_string() && status["sink"]["peer"] != name.as_str()
    });
    restart(&mut cluster.peers, &name);
    // It has a new port and one seed. If that seed were killed now, it and the third peer would never find each other.
    cluster.peers.await_members(cluster.peers.members.len());
}

fn restart(peers: &mut PeerGroup, name: &str) {
    let seed = peers.any().run_field("peer");
    peers.peer_mut(name).restart(Some(&seed));
}

fn await_all(cluster: &TestCluster) {
    let executed = cluster.runtime.block_on(cluster.source.executed());
    await_job(cluster, "the target has everything", |status| has_applied(status, &executed));
}

/// Waits until the target has all that the source has: before that, tables cannot be compared, their names and columns change.
fn await_equal(cluster: &TestCluster) {
    await_all(cluster);
    cluster.await_equal();
}

/// Waits until the target has begun a change of this cluster's tables and waits for a lock.
fn await_waiting(cluster: &TestCluster) {
    until("the target works on the change", || cluster.target_lock_waiters("{}").pop());
}

#[test]
#[ignore = "needs MySQL"]
fn p3_alter_interrupted_by_a_crash_runs_once() {
    let mut cluster = set_up("ddlwhile");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    cluster.await_equal();
    let lock = cluster.lock_on_target("t");
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD COLUMN n INT DEFAULT 5",
        "INSERT INTO {}.t VALUES (2, 'two', 6)",
        "ALTER TABLE {}.t ADD COLUMN m INT DEFAULT 8",
        "INSERT INTO {}.t VALUES (3, 'three', 6, 9)",
    ]);
    await_waiting(&cluster);
    kill_sink(&mut cluster);
    drop(lock);
    await_equal(&cluster);
}

/// A streaming job with these rules between three peers, after these statements on the source.
fn set_up_with(word: &str, statements: &[&str], rules: &str) -> TestCluster {
    let mut cluster = TestCluster::builder(word).build();
    cluster.on_source(statements);
    cluster.job.extra = cluster.expand(rules);
    streaming(cluster)
}

/// Waits until the target has all that the source has; then both queries give the same text.
fn await_texts(cluster: &TestCluster, on_source: &str, on_target: &str) {
    await_all(cluster);
    let expected = cluster.text(&cluster.source, on_source);
    assert_eq!(cluster.text(&servers().target, on_target), expected);
}

#[test]
#[ignore = "needs MySQL"]
fn p3_unexpected_definition_after_a_crash_stops_the_job() {
    let mut cluster = TestCluster::streaming("ddlneither", &["t"]);
    let lock = cluster.lock_on_target("t");
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD COLUMN n INT DEFAULT 5",
        "INSERT INTO {}.t VALUES (2, 'two', 6)",
    ]);
    await_waiting(&cluster);
    cluster.peers.peer_mut("one").kill();
    cluster.on_target(&[&format!("KILL {}", cluster.target_lock_waiters("{}")[0])]);
    drop(lock);
    cluster.on_target(&["ALTER TABLE {}.t ADD COLUMN other INT"]);
    cluster.peers.peer_mut("one").restart(None);
    let failed = cluster.await_state("failed");
    let error = &failed["errors"][0];
    assert_eq!(error["code"], "PEER1321", "{failed:#}");
    let text = error["text"].as_str().unwrap();
    for shown in ["neither", "`other` int", "`n` int", "ADD COLUMN n INT"] {
        assert!(text.contains(shown), "{shown}: {text}");
    }
    cluster.on_target(&["ALTER TABLE {}.t DROP COLUMN other"]);
    cluster.job_command("restart");
    await_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn p3_merged_table_is_altered_once_after_a_crash() {
    let make = |table: &str| format!("CREATE TABLE {{}}.{table} (id INT PRIMARY KEY, v TEXT)");
    let rules = "[[tables]]\nschema = \"{}\"\ntable = '/live|old/'\nto = { table = \"every\" }\nmerge = true\n";
    let rows = [
        "INSERT INTO {}.live VALUES (1, 'one')",
        "INSERT INTO {}.old VALUES (2, 'two')",
    ];
    let mut cluster = set_up_with("ddlmerged", &[&make("live"), &make("old"), rows[0], rows[1]], rules);
    let lock = cluster.lock_on_target("every");
    cluster.on_source(&[
        "ALTER TABLE {}.live ADD x INT DEFAULT 7, ADD KEY by_x (x)",
        "INSERT INTO {}.live VALUES (3, 'three', 8)",
        "INSERT INTO {}.old VALUES (4, 'four')",
        "ALTER TABLE {}.old ADD x INT DEFAULT 7, ADD KEY by_x (x)",
        "BEGIN; DELETE FROM {}.old WHERE id = 2; INSERT INTO {}.live VALUES (2, 'moved', 9); COMMIT",
        "ALTER TABLE {}.old DROP KEY by_x",
        "ALTER TABLE {}.live DROP KEY by_x",
    ]);
    await_waiting(&cluster);
    kill_sink(&mut cluster);
    drop(lock);
    let all = |from: &str| format!("SELECT GROUP_CONCAT(CONCAT_WS('|', id, v, x) ORDER BY id) FROM {from}");
    await_texts(
        &cluster,
        &all("(SELECT * FROM {}.live UNION ALL SELECT * FROM {}.old) every"),
        &all("{}.every"),
    );
    let indexes = "SELECT COUNT(*) FROM information_schema.statistics WHERE table_schema = '{}' AND table_name = 'every'";
    assert_eq!(cluster.target_number(indexes), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn p3_skipped_ddl_stays_skipped_after_a_crash() {
    let rules = "[[tables]]\nschema = \"{}\"\ntable = \"t\"\n[filter]\nskip = [\"ddl.alter-table\", \"ddl.create-index\"]\n";
    let mut cluster = set_up_with("ddlskipped", &["CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)"], rules);
    for round in 1..4 {
        cluster.on_source(&[
            &format!("ALTER TABLE {{}}.t ADD COLUMN n{round} INT DEFAULT 5 FIRST"),
            &format!("INSERT INTO {{}}.t (id, v) VALUES ({round}, 'round')"),
            &format!("CREATE INDEX by_{round} ON {{}}.t (n{round})"),
            &format!("UPDATE {{}}.t SET v = CONCAT(v, n{round})"),
        ]);
        kill_sink(&mut cluster);
    }
    let all = "SELECT GROUP_CONCAT(CONCAT_WS('|', id, v) ORDER BY id) FROM {}.t";
    await_texts(&cluster, all, all);
    let columns =
        "SELECT GROUP_CONCAT(column_name ORDER BY ordinal_position) FROM information_schema.columns WHERE table_schema = '{}'";
    assert_eq!(cluster.text(&servers().target, columns), "id,v");
}

#[test]
#[ignore = "needs MySQL"]
fn p3_restarted_copy_keeps_other_shards_rows() {
    let mut cluster = TestCluster::builder("merging").build();
    cluster.on_source(&[
        "CREATE TABLE {}.live (id INT, v TEXT)",
        "CREATE TABLE {}.old (id INT, v TEXT)",
        "INSERT INTO {}.live VALUES (1, 'of live')",
    ]);
    let rows = "INSERT INTO {}.old WITH RECURSIVE n(i) AS (SELECT 100 UNION ALL SELECT i + 1 FROM n WHERE i < 900) SELECT i, CONCAT(SHA2(i, 512), SHA2(i + 7, 512), SHA2(i + 9, 512)) FROM n";
    cluster.on_source(&[rows]);
    for step in 1..10 {
        cluster.on_source(&[&format!(
            "INSERT INTO {{}}.old SELECT id + {step} * 1000, CONCAT(SHA2(id + {step}, 512), v) FROM {{}}.old WHERE id < 1000"
        )]);
    }
    cluster.job.extra = cluster.expand(
        "[[tables]]\nschema = \"{}\"\ntable = '/live|old/'\nto = { table = \"every\" }\nmerge = true\n[link]\nrate = \"150 KB/s\"\n[source.snapshot]\nparallel = 1\n",
    );
    for name in ["a", "b"] {
        cluster.peers.add(name, "dc1", &[]);
    }
    cluster.peers.await_members(2);
    cluster.submit();
    // The status follows the target by a moment.
    await_job(&cluster, "rows of both are there, and it copies", |status| {
        let found = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{}' AND table_name = 'every'";
        cluster.target_number(found) == 1
            && cluster.target_number("SELECT COUNT(*) FROM {}.every WHERE id = 1") == 1
            && cluster.target_number("SELECT COUNT(*) FROM {}.every") > 1
            && status["state"] == "copying"
    });
    let status = cluster.status();
    let name = status["sink"]["peer"].as_str().unwrap().to_owned();
    cluster.peers.peer_mut(&name).kill();
    let failed = until("the job stops before rows of others go", || {
        let status = cluster.peers.any().status(&cluster.job.name).ok()?;
        assert_ne!(status["state"], "streaming", "the copy had ended before the kill: {status:#}");
        (status["state"] == "failed").then_some(status)
    });
    let text = failed["errors"][0]["text"].to_string();
    assert!(text.contains("must restart"), "{failed:#}");
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.every WHERE id = 1"),
        1,
        "nothing is lost"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p3_mapped_table_is_altered_once_after_a_crash() {
    let mut cluster = set_up_with(
        "ddlmapped",
        &[
            "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT, x INT)",
            "INSERT INTO {}.t VALUES (1, 'one', 1)",
        ],
        "[[tables]]\nschema = \"{}\"\ntable = \"t\"\nwhere = \"id < 100\"\nto = { table = \"m\", columns = { v = \"w\" } }\n",
    );
    let lock = cluster.lock_on_target("m");
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD COLUMN n INT DEFAULT 5, DROP COLUMN x",
        "INSERT INTO {}.t VALUES (2, 'two', 6), (200, 'not there', 6)",
        "ALTER TABLE {}.t DROP COLUMN n, ADD COLUMN n INT DEFAULT 8 FIRST, ADD INDEX (n)",
        "INSERT INTO {}.t VALUES (9, 3, 'three')",
        "UPDATE {}.t SET v = 'gone' WHERE id = 200",
    ]);
    await_waiting(&cluster);
    kill_sink(&mut cluster);
    drop(lock);
    await_all(&cluster);
    let rows = |columns: &str, table: &str| {
        format!("SELECT GROUP_CONCAT(CONCAT_WS('|', {columns}) ORDER BY id) FROM {{}}.{table} WHERE id < 100")
    };
    let on_source = cluster.text(&cluster.source, &rows("n, id, v", "t"));
    assert_eq!(on_source, "8|1|one,8|2|two,9|3|three");
    assert_eq!(cluster.text(&servers().target, &rows("n, id, w", "m")), on_source);
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.m"), 3);
}

#[test]
#[ignore = "needs MySQL"]
fn p3_table_swap_runs_once_after_a_crash() {
    let mut cluster = set_up("ddlswap");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'of t')", "INSERT INTO {}.u VALUES (2, 'of u')"]);
    cluster.await_equal();
    let lock = cluster.lock_on_target("t");
    cluster.on_source(&[
        "RENAME TABLE {}.t TO {}.tmp, {}.u TO {}.t, {}.tmp TO {}.u",
        "INSERT INTO {}.t VALUES (3, 'of u, called t')",
    ]);
    await_waiting(&cluster);
    kill_sink(&mut cluster);
    drop(lock);
    await_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn p3_random_kills_neither_lose_nor_repeat_ddl() {
    let mut cluster = set_up("ddlrandom");
    for round in 0..4u64 {
        cluster.on_source(&[
            &format!("INSERT INTO {{}}.t (id, v) VALUES ({round}, 'before')"),
            &format!("ALTER TABLE {{}}.t ADD COLUMN c{round} INT DEFAULT {round}"),
            &format!("UPDATE {{}}.t SET c{round} = c{round} + 1"),
            "RENAME TABLE {}.t TO {}.tmp, {}.u TO {}.t, {}.tmp TO {}.u",
            &format!("INSERT INTO {{}}.t (id, v) VALUES ({}, 'exchanged')", 100 + round),
            &format!("CREATE INDEX by_{round} ON {{}}.u (id, v(5))"),
            "RENAME TABLE {}.t TO {}.tmp, {}.u TO {}.t, {}.tmp TO {}.u",
            "TRUNCATE {}.u",
            &format!("INSERT INTO {{}}.u VALUES ({round}, 'anew')"),
        ]);
        std::thread::sleep(Duration::from_millis(90 * round));
        if round % 2 == 0 {
            kill_sink(&mut cluster);
        }
    }
    await_equal(&cluster);
}
