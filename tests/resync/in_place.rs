//! A running job makes stale tables equal without replacing them.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio_util::sync::CancellationToken;

use super::{await_up_to_date, counts, fill, resync};
use crate::support::cluster::TestCluster;
use crate::support::random::Random;
use crate::support::servers::{Server, servers};

#[test]
#[ignore = "needs MySQL"]
fn only_differing_rows_are_sent_and_written() {
    // On a shared source, the GTIDs of other tests' transactions would cross the link too.
    let builder = TestCluster::builder("resyncdelta").tables(&["t"]).private_source(&[]);
    let cluster = builder
        .columns("id INT PRIMARY KEY, v VARBINARY(500), j JSON")
        .one_peer()
        .build();
    cluster.on_source(&[&fill("t", 5000, "2 * n, RANDOM_BYTES(500), JSON_OBJECT('n', n / 2)")]);
    cluster.start_job();
    cluster.on_target(&[
        "UPDATE {}.t SET v = 'stale' WHERE id IN (2, 5000)",
        "UPDATE {}.t SET j = NULL WHERE id = 7000",
        "DELETE FROM {}.t WHERE id = 10000",
        "INSERT INTO {}.t (id) VALUES (-1), (4001), (20000)",
    ]);
    let identity = "SELECT table_id FROM information_schema.innodb_tables WHERE name = '{}/t'";
    let table_id = cluster.target_number(identity);
    let copied = cluster.status()["totals"]["bytes_wire"].as_u64().unwrap();

    let status = resync(&cluster, &cluster.job.name, &[]);
    cluster.await_caught_up(&["t"]);
    assert_eq!(counts(&status, "t"), [4, 3, 0]);
    let sent = status["totals"]["bytes_wire"].as_u64().unwrap() - copied;
    assert!(sent < copied / 50, "{sent} of {copied} bytes");
    assert_eq!(cluster.target_number(identity), table_id, "the table was replaced");
}

/// Changes keys and unique values of `t`, and the keyless `bag`.
async fn write(server: Server, schema: String, stop: CancellationToken) {
    let mut conn = server.conn().await;
    let mut random = Random(45);
    while !stop.is_cancelled() {
        let [id, other] = [(); 2].map(|()| random.below(4000));
        let sql = match random.below(6) {
            0 => format!("DELETE FROM {schema}.t WHERE id = 'k{id}'"),
            1 => format!("UPDATE IGNORE {schema}.t SET id = 'k{other}' WHERE id = 'k{id}'"),
            2 => format!("UPDATE IGNORE {schema}.t SET u = {other} WHERE id = 'k{id}'"),
            3 => format!("INSERT IGNORE INTO {schema}.t VALUES ('k{id}', {other})"),
            4 => format!("INSERT INTO {schema}.bag VALUES ('{}', 0)", id % 20),
            _ => format!("DELETE FROM {schema}.bag WHERE id = '{}' LIMIT 1", id % 20),
        };
        conn.query_drop(sql).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
#[ignore = "needs MySQL"]
fn stale_unique_values_are_repaired_under_writes_and_a_kill() {
    let builder = TestCluster::builder("resyncbusy").tables(&["t", "bag"]);
    let mut cluster = builder.columns("id VARCHAR(9) PRIMARY KEY, u INT UNIQUE").one_peer().build();
    cluster.on_source(&[
        "ALTER TABLE {}.bag DROP PRIMARY KEY, DROP KEY u",
        &fill("t", 3000, "CONCAT('k', n), n"),
        &fill("bag", 100, "n % 20, 0"),
    ]);
    cluster.start_job();
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    cluster.on_target(&[
        "UPDATE {}.t SET u = -u WHERE u % 100 = 0",
        "UPDATE {}.t SET u = 3100 + u WHERE u < 0",
        "UPDATE {}.t SET id = UPPER(id) WHERE u % 70 = 1",
        "DELETE FROM {}.t WHERE u % 50 = 2",
        "DELETE FROM {}.bag LIMIT 30",
        "INSERT INTO {}.bag VALUES ('19', 0), ('stale', 1)",
    ]);
    let stop = CancellationToken::new();
    let writer = write(cluster.source, cluster.schema.base.clone(), stop.clone());
    let writer = cluster.runtime.spawn(writer);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    let lock = cluster.lock_on_target("bag");
    cluster.job_command("resume");
    cluster.await_status("the sink waits for the lock", |status| status["sink"].get("now").is_some());
    cluster.peers.restart_all();
    drop(lock);
    await_up_to_date(&cluster, &cluster.job.name);
    stop.cancel();
    cluster.runtime.block_on(writer).unwrap();
    cluster.await_caught_up(&["t", "bag"]);
}

#[test]
#[ignore = "needs MySQL"]
fn cascades_during_a_resync_reach_all_children() {
    let cluster = TestCluster::builder("resynccascade")
        .tables(&["t", "child"])
        .one_peer()
        .build();
    cluster.on_source(&[
        "ALTER TABLE {}.child ADD parent INT, ADD FOREIGN KEY (parent) REFERENCES {}.t (id) ON DELETE CASCADE",
        &fill("t", 10, "n, 'p'"),
        &fill("child", 10, "n, 'c', n"),
    ]);
    cluster.start_job();
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    cluster.on_target(&["SET foreign_key_checks = 0", "DELETE FROM {}.t WHERE id IN (3, 4)"]);
    cluster.on_source(&["DELETE FROM {}.t WHERE id IN (3, 5)"]);
    cluster.cli(&["resync", &cluster.job.name, "--table", &cluster.expand("{}.t"), "--yes"]);
    cluster.job_command("resume");
    await_up_to_date(&cluster, &cluster.job.name);
    cluster.await_caught_up(&["t", "child"]);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn target_seeded_from_an_old_backup_gets_the_definition_and_the_difference() {
    let mut cluster = TestCluster::builder("resyncseed").tables(&["t"]).one_peer().build();
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD n INT, ADD UNIQUE (v(5)), ADD KEY (n)",
        "INSERT INTO {}.t VALUES (1, 'a', NULL), (2, 'b', NULL), (3, 'c', 3)",
    ]);
    cluster.on_target(&[
        "CREATE SCHEMA IF NOT EXISTS {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.t VALUES (1, 'a'), (2, 'a'), (9, 'z')",
    ]);
    // The backup may also contain a meta schema.
    let meta = include_str!("../golden/v1/peer_meta.sql").replace("`peer_meta`", &cluster.schema.meta);
    cluster.on_target(&[&format!("CREATE SCHEMA IF NOT EXISTS {}", cluster.schema.meta)]);
    cluster.on_target(&meta.lines().collect::<Vec<_>>());
    cluster.job.sink = "existing_table = \"sync\"\n".into();
    cluster.start_job();
    assert_eq!(counts(&cluster.status(), "t"), [2, 1, 0]);
    cluster.await_rows(servers().target, "1a,2b,3c");
    cluster.cli(&["verify", &cluster.job.name]);
}

#[test]
#[ignore = "needs MySQL"]
fn exchanged_values_of_a_functional_unique_key_are_repaired() {
    let builder = TestCluster::builder("resyncfunctional").tables(&["t"]);
    let cluster = builder
        .columns("id INT PRIMARY KEY, v CHAR(1), UNIQUE ((LOWER(v)))")
        .one_peer()
        .start();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    cluster.await_caught_up(&["t"]);
    cluster.on_target(&["DELETE FROM {}.t", "INSERT INTO {}.t VALUES (1, 'b'), (2, 'a')"]);
    resync(&cluster, &cluster.job.name, &[]);
    cluster.await_rows(servers().target, "1a,2b");
    cluster.await_same_schema();
}
