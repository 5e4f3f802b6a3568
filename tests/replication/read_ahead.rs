//! Catch-up on a target whose data does not fit in its buffer pool.

use itertools::Itertools;

use crate::support::cluster::TestCluster;
use crate::support::compare::schema_difference;
use crate::support::servers::{self, Server};
use crate::support::wait::{has_applied, until};

const ROWS: u32 = 16_000;
const READS_AHEAD: &str = "the job reads ahead";

/// Copies about 16 MB to `target`.
fn copy(cluster: &TestCluster, target: Server) {
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, u INT UNIQUE, k INT, pad VARCHAR(900), KEY (k))",
        &format!("SET cte_max_recursion_depth = {ROWS}"),
        &format!(
            "INSERT INTO {{}}.t WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < {ROWS}) \
             SELECT i, i, CRC32(i) % 1000, REPEAT('x', 900) FROM s"
        ),
    ]);
    cluster.submit_other("slow", (cluster.source, target), "\"snapshot\"", "", &[]);
    cluster.await_job_state("slow", "streaming");
}

/// Applies a backlog that touches every page. Each call needs another `number`.
fn catch_up(cluster: &TestCluster, target: Server, number: u32) {
    cluster.cli(&["pause", "slow"]);
    cluster.await_job_state("slow", "paused");
    let statements = (number * 400 + 1..=number * 400 + 400).flat_map(|round| {
        let id = |step: u32| (round * 10 + step) * 1_009 % ROWS + 1;
        let (gone, heir) = (id(0), id(1));
        [
            format!("UPDATE {{}}.t SET k = k + 1 WHERE id IN ({})", (2..10).map(id).join(", ")),
            // Unique values move between rows that are written in different slices.
            format!("DELETE FROM {{}}.t WHERE id = {gone}"),
            format!("UPDATE IGNORE {{}}.t SET u = {gone} WHERE id = {heir}"),
            format!("INSERT IGNORE INTO {{}}.t VALUES (-{round}, {heir}, 0, ''), ({ROWS} + {round}, NULL, 0, '')"),
        ]
    });
    cluster.on_source(&statements.collect_vec().iter().map(String::as_str).collect_vec());
    let executed = cluster.runtime.block_on(cluster.source.executed());
    cluster.cli(&["resume", "slow"]);
    until("the job catches up", || {
        let status = cluster.peers.any().status("slow").ok()?;
        assert_ne!(status["state"], "failed", "{status:#}");
        has_applied(&status, &executed).then_some(())
    });
    let difference = schema_difference(&cluster.source, &target, &cluster.schema.base);
    assert_eq!(cluster.runtime.block_on(difference), None);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_job_reads_ahead_for_a_slow_disk() {
    let target = servers::start_with_slow_disk("slowdisk", &["--innodb-buffer-pool-size=6M"]);
    let cluster = TestCluster::builder("slowdisk").one_peer().build();
    copy(&cluster, target);
    // The job detects a slow disk by timing lookups. A backlog lasts for only one such probe, which a busy processor can distort.
    let reads_ahead = |backlog| {
        catch_up(&cluster, target, backlog);
        cluster.peers.any().log().contains(READS_AHEAD)
    };
    assert!((0..3).any(reads_ahead));
}

#[test]
#[ignore = "needs MySQL"]
fn job_does_not_read_ahead_for_data_in_memory() {
    let target = servers::start_with_slow_disk("largepool", &["--innodb-buffer-pool-size=128M"]);
    let cluster = TestCluster::builder("largepool").one_peer().build();
    copy(&cluster, target);
    catch_up(&cluster, target, 0);
    assert!(!cluster.peers.any().log().contains(READS_AHEAD));
}
