//! Where a job begins: at a GTID set, at a position of the binlog, from scratch after a purge; and what it says when it cannot.
//!
//! Two of the walk-throughs of docs/guides/tutorials.md are stories here: two sources into one table, and purge and submit again.

use crate::support;

use mysql_async::prelude::Queryable;
use support::cluster::TestCluster;
use support::servers::{self, Server, servers};
use support::wait::until;

fn run(cluster: &TestCluster, server: &Server, statements: &[&str]) {
    let statements: Vec<String> = statements.iter().map(|sql| cluster.expand(sql)).collect();
    let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
    cluster.runtime.block_on(server.run(&statements));
}

fn executed(cluster: &TestCluster, server: &Server) -> String {
    cluster.text(server, "SELECT @@GLOBAL.gtid_executed").replace('\n', "")
}

/// Submits a job over table `t` of the cluster's schema.
fn submit(cluster: &TestCluster, name: &str, source: &Server, start: &str) {
    submit_with(cluster, name, source, start, &[]);
}

/// The same without the check, which would say what the task shall say.
fn submit_unchecked(cluster: &TestCluster, name: &str, source: &Server, start: &str) {
    submit_with(cluster, name, source, start, &["--no-check"]);
}

fn submit_with(cluster: &TestCluster, name: &str, source: &Server, start: &str, flags: &[&str]) {
    // Two sources into one table: somebody says that no key is in both.
    let merge = format!("merge = {}", matches!(name, "first" | "second"));
    cluster.submit_other(name, (*source, servers().target), start, &merge, flags);
}

/// A job that failed still owns its tables.
fn purge(cluster: &TestCluster, name: &str) {
    cluster
        .peers
        .any()
        .json(&["purge", name, "--yes"])
        .unwrap_or_else(|talk| panic!("{talk}"));
}

const TABLE: &str = "CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(20))";

#[test]
#[ignore = "needs MySQL"]
fn two_sources_feed_one_table_from_given_gtid_sets() {
    let mut cluster = TestCluster::builder("two_into_one").build();
    let (one, two) = (servers().source, servers::start("second-source", &[]));
    run(&cluster, &two, &["CREATE DATABASE {}"]);
    cluster.peers.add("one", "dc1", &[]);
    for server in [&one, &two] {
        run(&cluster, server, &[TABLE]);
    }
    let (begin_one, begin_two) = (executed(&cluster, &one), executed(&cluster, &two));
    run(
        &cluster,
        &one,
        &[
            "INSERT INTO {}.t VALUES (1, 'a'), (2, 'a')",
            "INSERT INTO {}.t VALUES (3, 'a')",
        ],
    );
    run(&cluster, &two, &["INSERT INTO {}.t VALUES (4, 'b'), (5, 'b'), (6, 'b')"]);
    submit(&cluster, "first", &one, &format!("{{ gtid = \"{begin_one}\" }}"));
    cluster.await_job_state("first", "streaming");
    cluster.await_rows(servers().target, "1a,2a,3a");
    submit(&cluster, "second", &two, &format!("{{ gtid = \"{begin_two}\" }}"));
    cluster.await_job_state("second", "streaming");
    cluster.await_rows(servers().target, "1a,2a,3a,4b,5b,6b");
    run(
        &cluster,
        &two,
        &["INSERT INTO {}.t VALUES (8, 'b')", "DELETE FROM {}.t WHERE id = 4"],
    );
    run(
        &cluster,
        &one,
        &["INSERT INTO {}.t VALUES (7, 'a')", "UPDATE {}.t SET v = 'A' WHERE id = 1"],
    );
    cluster.await_rows(servers().target, "1A,2a,3a,5b,6b,7a,8b");
}

#[test]
#[ignore = "needs MySQL"]
fn job_starts_at_a_binlog_position() {
    let mut cluster = TestCluster::builder("position").build();
    let source = servers().source;
    run(
        &cluster,
        &source,
        &[TABLE, "INSERT INTO {}.t VALUES (1, 'before')", "FLUSH BINARY LOGS"],
    );
    run(&cluster, &source, &["INSERT INTO {}.t VALUES (2, 'before')"]);
    let (file, position) = cluster.runtime.block_on(async {
        let mut conn = source.conn().await;
        // The binary log has statements in the character set of their clients: this one is no UTF-8.
        conn.query_drop("SET NAMES latin1").await.unwrap();
        let create = cluster.expand("CREATE TABLE {}.place (id INT) COMMENT 'caf");
        conn.query_drop([create.as_bytes(), b"\xe9'"].concat()).await.unwrap();
        // The end of the last file, by a statement that servers of every version know.
        let files: Vec<(String, u64, String)> = conn.query("SHOW BINARY LOGS").await.unwrap();
        conn.disconnect().await.unwrap();
        files.last().map(|(name, size, _)| (name.clone(), *size)).unwrap()
    });
    run(
        &cluster,
        &source,
        &["INSERT INTO {}.t VALUES (3, 'after')", "INSERT INTO {}.t VALUES (4, 'after')"],
    );
    cluster.peers.add("one", "dc1", &[]);
    submit(
        &cluster,
        "inside",
        &source,
        &format!("{{ file = \"{file}\", position = {} }}", position + 80),
    );
    let status = cluster.await_job_state("inside", "failed").to_string();
    assert!(
        status.contains("inside transaction") || status.contains("inside an event"),
        "{status}"
    );
    purge(&cluster, "inside");
    submit_unchecked(&cluster, "lost", &source, "{ file = \"binlog.999999\", position = 4 }");
    let status = cluster.await_job_state("lost", "failed").to_string();
    assert!(
        status.contains("purged or never existed") && status.contains("one of `binlog.0"),
        "{status}"
    );
    purge(&cluster, "lost");
    submit(
        &cluster,
        "position",
        &source,
        &format!("{{ file = \"{file}\", position = {position} }}"),
    );
    cluster.await_job_state("position", "streaming");
    cluster.await_rows(servers().target, "3after,4after");
}

#[test]
#[ignore = "needs MySQL"]
fn purged_or_unknown_start_gtids_are_reported() {
    let mut cluster = TestCluster::builder("purged").build();
    let source = servers::start("purged-source", &[]);
    run(&cluster, &source, &["CREATE DATABASE {}", TABLE]);
    let begin = executed(&cluster, &source);
    run(&cluster, &source, &["INSERT INTO {}.t VALUES (1, 'a')", "FLUSH BINARY LOGS"]);
    let last = cluster.text(&source, "SELECT SUBSTRING_INDEX(@@log_bin_basename, '/', -1)");
    run(&cluster, &source, &[&format!("PURGE BINARY LOGS TO '{last}.000002'")]);
    let purged = executed(&cluster, &source);
    cluster.peers.add("one", "dc1", &[]);
    submit_unchecked(&cluster, "purged", &source, &format!("{{ gtid = \"{begin}\" }}"));
    let status = cluster.await_job_state("purged", "failed").to_string();
    let number = purged.rsplit(['-', ':']).next().unwrap();
    assert!(
        status.contains("purged") && status.contains(&format!(":{number}")),
        "{purged}: {status}"
    );
    let uuid = cluster.text(&source, "SELECT @@server_uuid");
    submit_unchecked(&cluster, "ahead", &source, &format!("{{ gtid = \"{uuid}:1-999999\" }}"));
    let status = cluster.await_job_state("ahead", "failed").to_string();
    assert!(status.contains("has not executed") && status.contains("999999"), "{status}");
}

#[test]
#[ignore = "needs MySQL"]
fn resubmit_after_purge_starts_from_scratch() {
    let mut cluster = TestCluster::builder("again").build();
    let source = servers().source;
    run(&cluster, &source, &[TABLE, "INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.peers.add("one", "dc1", &[]);
    submit(&cluster, "again", &source, "\"snapshot\"");
    cluster.await_job_state("again", "streaming");
    run(&cluster, &source, &["INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.await_rows(servers().target, "1a,2b");
    let first = cluster.await_job_state("again", "streaming")["incarnation"].as_u64().unwrap();
    cluster.cli(&["purge", "again", "--yes"]);
    run(
        &cluster,
        &source,
        &["DELETE FROM {}.t WHERE id = 1", "INSERT INTO {}.t VALUES (3, 'c')"],
    );
    run(&cluster, &servers().target, &["DROP TABLE {}.t"]);
    submit(&cluster, "again", &source, "\"snapshot\"");
    let status = cluster.await_job_state("again", "streaming");
    assert!(status["incarnation"].as_u64().unwrap() > first, "{status:#}");
    cluster.await_rows(servers().target, "2b,3c");
    run(&cluster, &source, &["INSERT INTO {}.t VALUES (4, 'd')"]);
    cluster.await_rows(servers().target, "2b,3c,4d");
}

#[test]
#[ignore = "needs MySQL"]
fn copy_only_job_finishes_and_stays_done() {
    let mut cluster = TestCluster::builder("only").build();
    let source = servers().source;
    run(&cluster, &source, &[TABLE, "INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    cluster.peers.add("one", "dc1", &[]);
    submit(&cluster, "only", &source, "\"snapshot-only\"");
    cluster.await_job_state("only", "done");
    run(&cluster, &source, &["INSERT INTO {}.t VALUES (3, 'c')"]);
    cluster.peers.restart_all();
    cluster.await_job_state("only", "done");
    cluster.await_rows(servers().target, "1a,2b");
    // Asked again, it finds that nothing is left to do.
    cluster.cli(&["restart", "only"]);
    until("it ran again and is done", || {
        let status = cluster.peers.any().json(&["history", "only"]).ok()?;
        (status.to_string().matches("done").count() >= 2).then_some(())
    });
    cluster.await_job_state("only", "done");
    cluster.await_rows(servers().target, "1a,2b");
}

/// Rows that were logged before a schema change would be decoded with the definition after it.
fn assert_start_before_schema_change_is_refused(name: &str) {
    let cluster = TestCluster::builder(name).one_peer().build();
    let (source, target) = (cluster.source, servers().target);
    let starting_at = |start: &str| {
        let file = cluster.file_of(&["t", "later"]);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("\"snapshot\"", start)).unwrap();
        file
    };
    let create = "CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(20), w VARCHAR(20))";
    cluster.on_source(&[create]);
    cluster.on_target(&["CREATE DATABASE IF NOT EXISTS {}", create]);
    let (file, position) = cluster.runtime.block_on(source.log_end());
    let mut start = format!("{{ file = \"{file}\", position = {position} }}");
    for (id, change) in [(1, "ADD c INT"), (2, "MODIFY w VARCHAR(20) AFTER id")] {
        let insert = format!("INSERT INTO {{}}.t (id, v, w) VALUES ({id}, 'v', 'w')");
        let alter = format!("ALTER TABLE {{}}.t {change}");
        cluster.on_source(&[&insert, &alter]);
        cluster.on_target(&[&insert, &alter]);
        let refusal = cluster.refusal(&["check", &starting_at(&start)]);
        let digest = change.replace("20", "?");
        assert!(refusal.contains(&digest), "{refusal}");
        submit_unchecked(&cluster, "early", &source, &start);
        let error = &cluster.await_job_state("early", "failed")["errors"][0];
        assert!(error["text"].as_str().unwrap().contains(&digest), "{error}");
        // Continue from the position that the error suggests.
        let fix = error["fix"].as_str().unwrap();
        start = fix[fix.find('{').unwrap()..=fix.find('}').unwrap()].to_owned();
        purge(&cluster, "early");
    }
    cluster.on_source(&[
        "INSERT INTO {}.t (id, v) VALUES (3, 'v')",
        "CREATE TABLE {}.later (id INT PRIMARY KEY, a INT, b INT)",
        "INSERT INTO {}.later VALUES (1, 2, 3)",
        "ALTER TABLE {}.later MODIFY b INT AFTER id",
    ]);
    cluster.cli(&["submit", &starting_at(&start)]);
    cluster.await_rows(target, "1v,2v,3v");
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn start_before_a_schema_change_is_refused() {
    assert_start_before_schema_change_is_refused("past");
}

#[test]
#[ignore = "needs MySQL"]
fn start_before_a_schema_change_is_refused_on_mariadb() {
    servers::use_pair("mariadb-11", "mariadb-11");
    assert_start_before_schema_change_is_refused("past_mariadb");
}
