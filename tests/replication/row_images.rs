//! Row images that lack what is needed, and rows as large as MySQL takes them: with real peers and servers.

use crate::support;

use support::cluster::TestCluster;
use support::servers::servers;
use support::wait::until;

/// Rows of the large transaction; `IMAGES_ROWS=5000000` for the whole measure, by hand.
const ROWS: &str = "100000";
/// Resident memory of a peer with both tasks, whatever the number of rows: the queues' bounds and what stands around them.
const PEAK_MIB_MAX: u64 = 600;

/// Waits until both servers answer the same to a query that has an answer.
fn await_same(cluster: &TestCluster, sql: &str) {
    until(sql, || {
        let (source, target) = (cluster.text(&cluster.source, sql), cluster.text(&servers().target, sql));
        (!source.is_empty() && source == target).then_some(())
    });
}

#[test]
#[ignore = "needs MySQL"]
fn blob_of_60_mib_arrives_in_copy_and_in_stream() {
    let mut cluster = TestCluster::builder("large").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, b LONGBLOB, u LONGTEXT, v INT)",
        "INSERT INTO {}.t VALUES (1, REPEAT(x'00ff275c', 15 << 20), 'u', 1)",
    ]);
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\n");
    cluster.start_job();
    let sum =
        "SELECT CONCAT_WS(' ', COUNT(*), SUM(LENGTH(b)), GROUP_CONCAT(SHA2(b, 256), SHA2(u, 256), v ORDER BY id)) FROM {}.t";
    await_same(&cluster, sum);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (2, REPEAT(x'80', 60 << 20), NULL, 2)",
        "UPDATE {}.t SET b = REPEAT(x'7f27', 30 << 20), v = 3 WHERE id = 1",
        "INSERT INTO {}.t VALUES (3, 'b', REPEAT('ä', 20 << 20), 2)",
    ]);
    await_same(&cluster, sum);
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 2", "UPDATE {}.t SET v = 9"]);
    await_same(&cluster, sum);
}

#[test]
#[ignore = "needs MySQL"]
fn json_document_of_10_mb_arrives_in_copy_and_in_stream() {
    let mut cluster = TestCluster::builder("documents").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, j JSON)",
        "INSERT INTO {}.t VALUES (1, CAST(CONCAT('[0', REPEAT(CONCAT(',{\"key\": [1.5, \"', REPEAT('ä', 250), '\", null]}'), 20000), ']') AS JSON))",
    ]);
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\n");
    cluster.start_job();
    let sum = "SELECT GROUP_CONCAT(id, ' ', LENGTH(j), ' ', SHA2(j, 256) ORDER BY id) FROM {}.t";
    await_same(&cluster, sum);
    cluster.on_source(&[
        "INSERT INTO {}.t SELECT 2, JSON_OBJECT('copy', j) FROM {}.t",
        "UPDATE {}.t SET j = JSON_SET(j, '$[7].key[1]', 'other') WHERE id = 1",
    ]);
    await_same(&cluster, sum);
}

#[test]
#[ignore = "needs MySQL"]
fn transaction_of_many_rows_arrives_whole_in_bounded_memory() {
    let rows = std::env::var("IMAGES_ROWS").unwrap_or_else(|_| ROWS.into());
    let cluster = TestCluster::streaming("many", &["t"]);
    let insert = format!(
        "INSERT INTO {{}}.t WITH RECURSIVE n AS (SELECT 1 AS id UNION ALL SELECT id + 1 FROM n WHERE id < {rows}) SELECT id, 'v' FROM n"
    );
    cluster.on_source(&["SET SESSION cte_max_recursion_depth = 10000000", &insert]);
    let sum = "SELECT CONCAT_WS(' ', COUNT(*), SUM(id), SUM(CRC32(v))) FROM {}.t";
    await_same(&cluster, sum);
    cluster.on_source(&["UPDATE {}.t SET v = id"]);
    await_same(&cluster, sum);
    let peak = cluster.peers.any().peak_mib();
    println!("{rows} rows in a transaction: a peer of both tasks had {peak} MiB at most");
    assert!(peak < PEAK_MIB_MAX, "{peak} MiB");
}

/// A filter on `v`, a source that logs no more than it must.
#[test]
#[ignore = "needs MySQL"]
fn row_image_without_the_filter_column_stops_the_job() {
    let mut cluster = TestCluster::builder("lacking").one_peer().build();
    cluster.on_source(&["CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(20))"]);
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\ntable = \"t\"\nwhere = \"v <> 'secret'\"\n");
    cluster.start_job();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.on_source(&["SET SESSION binlog_row_image = MINIMAL", "DELETE FROM {}.t WHERE id = 1"]);
    cluster.await_state("failed");
    let text = cluster.status().to_string();
    for part in [
        "PEER1318",
        "a row image without column `v`, which the filter needs",
        "binlog_row_image = FULL",
    ] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn target_triggers_are_refused_and_source_triggers_are_not_copied() {
    let cluster = TestCluster::builder("triggers").tables(&["t", "log"]).one_peer().build();
    cluster.on_source(&["CREATE TRIGGER {}.logged AFTER INSERT ON {}.t FOR EACH ROW INSERT INTO log VALUES (NEW.id, 'added')"]);
    cluster.on_target(&[
        "CREATE DATABASE {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
        "CREATE TRIGGER {}.twice AFTER INSERT ON {}.t FOR EACH ROW SET @n = NEW.id",
    ]);
    cluster.submit_unchecked();
    cluster.await_state("failed");
    let text = cluster.status().to_string();
    for part in ["PEER1315", "triggers: twice", "DROP TRIGGER"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    cluster.on_target(&["DROP TRIGGER {}.twice"]);
    cluster.job_command("restart");
    cluster.await_state("streaming");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    await_same(
        &cluster,
        "SELECT GROUP_CONCAT(t.id, t.v, log.id, log.v ORDER BY t.id) FROM {}.t JOIN {}.log USING (id)",
    );
    let triggers = "SELECT CAST(COUNT(*) AS CHAR) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = '{}'";
    assert_eq!(cluster.text(&servers().target, triggers), "0");
}

#[test]
#[ignore = "needs MySQL"]
fn target_triggers_are_saved_and_dropped_on_request() {
    let mut cluster = TestCluster::builder("droptriggers").tables(&["t"]).build();
    cluster.job.sink = "drop_triggers = true\n".into();
    let trigger = |name: &str| format!("CREATE TRIGGER {{}}.{name} AFTER INSERT ON {{}}.t FOR EACH ROW SET @n = NEW.id");
    cluster.on_target(&[
        "CREATE DATABASE {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
        "CREATE TABLE {}.other (id INT PRIMARY KEY)",
        &trigger("early"),
        "CREATE TRIGGER {}.stays AFTER INSERT ON {}.other FOR EACH ROW SET @n = NEW.id",
    ]);
    cluster.peers.add("one", "dc1", &[]);
    cluster.start_job();
    let left = "SELECT GROUP_CONCAT(TRIGGER_NAME) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = '{}'";
    assert_eq!(cluster.text(&servers().target, left), "stays");
    cluster.on_target(&[&trigger("late")]);
    support::wait::until("the late trigger is gone too", || {
        (cluster.text(&servers().target, left) == "stays").then_some(())
    });
    let kept = format!(
        "SELECT GROUP_CONCAT(trigger_name, ' ', definition LIKE '%AFTER INSERT ON%SET @n = NEW.id' ORDER BY id) FROM {}.dropped_trigger \
         WHERE job = '{}'",
        cluster.schema.meta, cluster.job.name
    );
    assert_eq!(cluster.text(&servers().target, &kept), "early 1,late 1");

    // The owner is fenced out after it has found a trigger, and before it drops that trigger (P4).
    let meta = &cluster.schema.meta;
    let lock = cluster.locked(&format!("LOCK TABLES {meta}.dropped_trigger WRITE"));
    cluster.on_target(&[&trigger("promoted")]);
    let waiter = support::wait::until("the owner has found the trigger", || {
        cluster.target_lock_waiters(&format!("`{meta}`.`dropped_trigger`")).pop()
    });
    cluster.on_target(&[&format!(
        "UPDATE {meta}.fence SET epoch = epoch + 1, owner_id = '', owner_name = 'stop --fence on another peer'"
    )]);
    // Like `stop --fence`, kill only what is registered.
    if cluster.target_number(&format!("SELECT COUNT(*) FROM {meta}.session WHERE connection_id = {waiter}")) > 0 {
        cluster.on_target(&[&format!("KILL {waiter}")]);
    }
    drop(lock);
    cluster.await_status("the owner has ended", |status| status["state"] != "streaming");
    assert!(cluster.text(&servers().target, left).contains("promoted"));
}
