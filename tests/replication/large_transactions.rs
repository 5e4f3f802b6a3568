//! Memory and time of transactions that are larger than memory, with real peers: one beside each server.
//!
//! The sizes here are small enough for the suite. `PEER_TEST_BIG_ROWS=5000000 PEER_TEST_BIG_MIB=2048 PEER_TEST_BINARY=target/release/peer
//! scripts/test --test integration large_transactions --no-capture` measures the large ones; every test prints what the peers needed at most.

use std::time::Instant;

use support::cluster::TestCluster;
use support::metrics::scrape;
use support::servers::servers;
use support::wait::{Pending, until};

use crate::support;

/// `limits.memory` that the peers of these tests have: the default.
const LIMIT_MIB: u64 = 64;
/// What a peer may have at most: code, stacks, tables of the allocator and of the connections, and its limit.
const PEAK_MIB_MAX: u64 = LIMIT_MIB + 126;

/// A size from the environment, or that of the suite.
fn size(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |text| {
        text.parse().unwrap_or_else(|_| panic!("{name}={text}: a number"))
    })
}

/// A peer in each site and a job from now on over table `t` of two columns.
fn streaming(word: &str) -> TestCluster {
    let mut cluster = TestCluster::builder(word).tables(&["t"]).build();
    cluster.job.source_site = Some("one");
    cluster.job.sink_site = Some("two");
    cluster.job.start = "now";
    cluster.peers.add("near-source", "one", &[]);
    cluster.peers.add("near-target", "two", &[]);
    cluster.peers.await_members(2);
    cluster.on_source(&["ALTER TABLE {}.t MODIFY v LONGTEXT"]);
    cluster.runtime.block_on(async {
        let table = format!("CREATE TABLE {0}.t (id INT PRIMARY KEY, v LONGTEXT)", cluster.schema.base);
        let database = format!("CREATE DATABASE IF NOT EXISTS {}", cluster.schema.base);
        servers().target.run(&[&database, &table]).await;
    });
    cluster.start_job();
    cluster
}

/// Rows `first` to `last` of one statement, with `bytes` of text in each.
fn insert(first: u64, last: u64, bytes: u64) -> String {
    let repeats = bytes.div_ceil(32);
    format!(
        "INSERT INTO {{}}.t WITH RECURSIVE s (n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM s WHERE n < {last}) \
         SELECT n, REPEAT(LEFT(SHA2(n, 256), 32), {repeats}) FROM s"
    )
}

/// Runs one transaction on the source.
fn transaction(cluster: &TestCluster, session: &str, statements: &[String]) {
    let begin = [
        "SET GLOBAL sync_binlog = 0, GLOBAL innodb_flush_log_at_trx_commit = 2, SESSION cte_max_recursion_depth = 4294967295",
        session,
        "USE {}",
        "BEGIN",
    ];
    let statements = statements.iter().map(String::as_str);
    let all: Vec<&str> = begin.into_iter().chain(statements).chain(["COMMIT"]).collect();
    cluster.on_source(&all);
}

/// Waits for all of the source's rows on the target, which come at once, and says what the peers needed.
fn assert_applied_in_bounded_memory(cluster: &TestCluster, what: &str) {
    let rows = "SELECT COUNT(*) FROM {}.t";
    let wanted: u64 = cluster
        .source_text(&cluster.expand(&rows.replace("COUNT(*)", "CAST(COUNT(*) AS CHAR)")))
        .parse()
        .unwrap();
    let start = Instant::now();
    let (mut seen, mut bytes) = (0, 0);
    until(what, || {
        let found = cluster.target_number(rows);
        assert!(found == 0 || found == wanted, "{found} of {wanted} rows are visible");
        let status = cluster.status();
        if let Some(rows) = status["transaction"]["rows"].as_u64() {
            assert!(rows <= wanted, "{rows} rows of {wanted} are applied");
            seen = rows.max(seen);
            bytes = status["transaction"]["bytes"].as_u64().unwrap_or(0).max(bytes);
        }
        if found == wanted { Ok(()) } else { Err(Pending::job(&status)) }
    });
    let sum = |server| {
        cluster.text(
            server,
            "SELECT CONCAT_WS(' ', COUNT(*), SUM(id), SUM(CRC32(CONCAT(id, v)))) FROM {}.t",
        )
    };
    assert_eq!(sum(&cluster.source), sum(&servers().target), "the rows differ");
    let peaks: Vec<(String, u64)> = cluster
        .peers
        .members
        .iter()
        .map(|peer| (peer.name.clone(), peer.peak_mib()))
        .collect();
    assert!(
        seen > 0 && bytes >= seen,
        "the progress of the transaction was not shown: {seen} rows, {bytes} bytes"
    );
    cluster.await_status("nothing is being applied", |status| status["transaction"].is_null());
    println!(
        "{what}: {wanted} rows in {:.1} s, at most {peaks:?} MiB",
        start.elapsed().as_secs_f64()
    );
    for (name, peak) in peaks {
        assert!(
            peak <= PEAK_MIB_MAX,
            "{what}: {name} had {peak} MiB, at most {PEAK_MIB_MAX} with a limit of {LIMIT_MIB}"
        );
    }
}

#[test]
#[ignore = "needs MySQL"]
fn memory_is_bounded_for_a_transaction_with_many_rows() {
    let cluster = streaming("bigrows");
    let rows = size("PEER_TEST_BIG_ROWS", 150_000);
    transaction(&cluster, "DO 0", &[insert(1, rows, 32)]);
    assert_applied_in_bounded_memory(&cluster, "narrow rows");
}

#[test]
#[ignore = "needs MySQL"]
fn memory_is_bounded_for_a_transaction_with_large_rows() {
    let cluster = streaming("bigbytes");
    let mib = size("PEER_TEST_BIG_MIB", 220);
    transaction(&cluster, "DO 0", &[insert(1, mib * 16, 64 << 10)]);
    assert_applied_in_bounded_memory(&cluster, "rows of 64 KiB");
}

#[test]
#[ignore = "needs MySQL"]
fn memory_is_bounded_for_a_compressed_transaction() {
    let cluster = streaming("bigpacked");
    let mib = size("PEER_TEST_BIG_MIB", 220);
    let session = "SET SESSION binlog_transaction_compression = ON";
    transaction(&cluster, session, &[insert(1, mib * 16, 64 << 10)]);
    assert_applied_in_bounded_memory(&cluster, "compressed rows of 64 KiB");
}

/// Waits until rows are queued in the sink, and the sink has then been blocked by the target for three seconds.
///
/// The sender may never block, because rows that compress well all fit in the link's window.
fn await_back_pressure(cluster: &TestCluster) {
    let sink_metric = |name: &str| {
        let series = format!("{name}{{task=\"{}/sink\"}}", cluster.job.name);
        scrape(cluster.peers.peer("bj-1")).remove(&series)
    };
    let blocked_seconds = || sink_metric("peer_applier_target_wait_seconds_total");
    until("rows are queued in the sink", || {
        sink_metric("peer_applier_queue_bytes").filter(|bytes| *bytes > 0.0)
    });
    let before = blocked_seconds().unwrap_or_default();
    until("the sink stays blocked by the target", || {
        blocked_seconds().filter(|seconds| *seconds >= before + 3.0)
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p7_memory_is_bounded_while_the_target_stalls() {
    const ROWS: u64 = 30_000;
    let cluster = TestCluster::builder("memory").tables(&["t"]).two_sites(1, 1).start();
    let stalled = cluster.lock_on_target("t");
    cluster.on_source(&[&format!(
        "INSERT INTO {{}}.t WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {ROWS}) \
         SELECT /*+ SET_VAR(cte_max_recursion_depth = 100000) */ i, REPEAT(SHA2(i, 256), 156) FROM n"
    )]);
    await_back_pressure(&cluster);
    drop(stalled);
    until("all rows are on the target", || {
        (cluster.target_number("SELECT COUNT(*) FROM {}.t") == ROWS).then_some(())
    });
    for peer in &cluster.peers.members {
        let peak = peer.peak_mib();
        eprintln!("{}: at most {peak} MiB", peer.name);
        assert!(
            peak <= PEAK_MIB_MAX,
            "{} took {peak} MiB, expected at most {PEAK_MIB_MAX}",
            peer.name
        );
    }
    let sum = "SELECT CAST(SUM(CRC32(v)) AS UNSIGNED) FROM {}.t";
    let of_source = cluster.runtime.block_on(cluster.source.number(&cluster.expand(sum)));
    assert_eq!(cluster.target_number(sum), of_source, "sum of checksums");
}
