//! XA on the source: rows arrive at their XA COMMIT, once, whatever dies in between (docs/algorithms/xa.md).

use std::process::Command;

use mysql_async::prelude::Queryable;
use serde_json::Value;
use support::cluster::TestCluster;
use support::guard;
use support::servers::{Server, servers};
use support::wait::until;
use tokio::runtime::Runtime;

use crate::advice::printed_fix::PrintedFix;
use tokio_util::sync::CancellationToken;

use crate::support;

/// Rolls back what a test that fails leaves prepared: nobody could drop its tables.
struct XaCleanup(Server);

impl Drop for XaCleanup {
    fn drop(&mut self) {
        Runtime::new().unwrap().block_on(end_all(self.0));
    }
}

async fn end_all(server: Server) {
    let mut conn = server.conn().await;
    let left: Vec<(i64, usize, usize, String)> = conn.query("XA RECOVER CONVERT XID").await.unwrap();
    for (format, global, _, data) in left {
        let (global, branch) = data[2..].split_at(global * 2);
        let xid = format!("X'{global}',X'{branch}',{format}");
        conn.query_drop(format!("XA ROLLBACK {xid}")).await.unwrap();
    }
    conn.disconnect().await.unwrap();
}

/// Prepares a transaction, in a session that ends with it. `xid` is written as XA START takes it.
fn prepare(cluster: &TestCluster, xid: &str, statements: &[&str]) {
    let (start, end, prepare) = (
        format!("XA START {xid}"),
        format!("XA END {xid}"),
        format!("XA PREPARE {xid}"),
    );
    let all = [&[start.as_str()], statements, &[end.as_str(), prepare.as_str()]].concat();
    cluster.on_source(&all);
}

fn commit(cluster: &TestCluster, xid: &str) {
    cluster.on_source(&[&format!("XA COMMIT {xid}")]);
}

/// Waits until the job has failed, for longer than it waits for prepared transactions, and says why.
fn failure(cluster: &TestCluster) -> String {
    until("the job is failed", || {
        let status = cluster.status();
        (status["state"] == "failed").then(|| status["errors"][0].to_string())
    })
}

/// Waits until the target has all that is committed on the source now, and everything is equal.
fn await_equal(cluster: &TestCluster) {
    cluster.await_equal();
    assert_ne!(cluster.status()["state"], "failed", "{:#}", cluster.status());
}

/// Waits for a row that is written now to arrive, so that everything before it was looked at.
fn pass(cluster: &TestCluster, id: u32) {
    cluster.on_source(&[&format!("INSERT INTO {{}}.t VALUES ({id}, 'behind')")]);
    until("the row behind", || (rows(cluster, "t", &id.to_string()) == 1).then_some(()));
}

fn rows(cluster: &TestCluster, table: &str, ids: &str) -> u64 {
    cluster.target_number(&format!("SELECT COUNT(*) FROM {{}}.{table} WHERE id IN ({ids})"))
}

#[test]
#[ignore = "needs MySQL"]
fn xa_rows_arrive_on_commit_and_never_on_rollback() {
    let cluster = TestCluster::streaming("xaorder", &["t", "u"]);
    let _ends = XaCleanup(cluster.source);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'one'), (2, 'two')",
        "CREATE TABLE {}.elsewhere (id INT PRIMARY KEY)",
    ]);
    prepare(
        &cluster,
        "'a'",
        &[
            "INSERT INTO {}.t VALUES (10, 'xa')",
            "UPDATE {}.t SET v = 'changed' WHERE id = 1",
            "DELETE FROM {}.t WHERE id = 2",
        ],
    );
    prepare(&cluster, "'b'", &["INSERT INTO {}.t VALUES (11, 'never')"]);
    prepare(&cluster, "'elsewhere'", &["INSERT INTO {}.elsewhere VALUES (1)"]);
    pass(&cluster, 100);
    assert_eq!(rows(&cluster, "t", "10, 11"), 0, "rows that are not committed arrived");
    let waiting = |status: &Value| status["prepared"]["transactions"] == 3 && status["caught_up"] == true;
    let status = cluster.await_progress("three are prepared, nothing else is missing", waiting);
    assert_eq!(
        (status["prepared"]["xid"].as_str(), &status["lag_ms"]),
        (Some("X'61',X'',1"), &Value::from(0)),
        "{status:#}"
    );
    let screen = String::from_utf8(cluster.peers.any().cli(&["status", &cluster.job.name]).stdout).unwrap();
    assert!(screen.contains("3 XA transactions are waiting"), "{screen}");

    cluster.on_source(&["XA ROLLBACK 'b'", "XA COMMIT 'elsewhere'", "XA COMMIT 'a'"]);
    cluster.on_source(&[
        "XA START 'one'; INSERT INTO {}.t VALUES (12, 'one phase'); XA END 'one'; XA COMMIT 'one' ONE PHASE",
        "SET SESSION binlog_transaction_compression = ON; XA START 'small'; INSERT INTO {}.t VALUES (13, 'compressed'); SAVEPOINT s; \
         INSERT INTO {}.t VALUES (14, 'taken back'); ROLLBACK TO s; XA END 'small'; XA PREPARE 'small'; XA COMMIT 'small'",
        "XA START 'no rows'; SELECT COUNT(*) FROM {}.t; XA END 'no rows'; XA PREPARE 'no rows'; XA COMMIT 'no rows'",
        "XA START 'gone'; INSERT INTO {}.t VALUES (15, 'never prepared'); XA END 'gone'; XA ROLLBACK 'gone'",
    ]);
    await_equal(&cluster);
    let done = |status: &Value| status["prepared"].is_null() && status["caught_up"] == true;
    let status = cluster.await_progress("nothing is prepared", done);
    let executed = cluster.source_text("SELECT @@GLOBAL.gtid_executed").replace('\n', "");
    assert_eq!(
        status["position"]["applied"],
        executed.as_str(),
        "both ids of each transaction are applied"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn interleaved_xids_and_ddl_are_replicated() {
    let cluster = TestCluster::streaming("xanames", &["t", "u"]);
    let _ends = XaCleanup(cluster.source);
    let names = [
        "'it''s'",
        "'it''s','b'",
        "X'00ff'",
        "'x','',2",
        "'y','',4294967295",
        "'XA COMMIT','x',0",
        "'ü','`'",
        "'',''",
        "X'30313233343536373839303132333435363738393031323334353637383930313233343536373839303132333435363738393031323334353637383930313233'",
    ];
    for (at, name) in names.iter().enumerate() {
        prepare(&cluster, name, &[&format!("INSERT INTO {{}}.t VALUES ({at}, 'xa')")]);
    }
    // The stream restarts after the change, so prepared transactions are sent again.
    cluster.on_source(&[
        "ALTER TABLE {}.u ADD COLUMN n INT DEFAULT 5",
        "INSERT INTO {}.u VALUES (1, 'after', 6)",
        "CREATE TABLE {}.away (id INT PRIMARY KEY)",
    ]);
    pass(&cluster, 100);
    assert_eq!(rows(&cluster, "t", "0, 1, 2, 3, 4, 5, 6, 7, 8"), 0);
    for (at, name) in names.iter().enumerate().rev() {
        if at == 3 {
            cluster.on_source(&[&format!("XA ROLLBACK {name}")]);
        } else {
            commit(&cluster, name);
        }
    }
    cluster.on_source(&["ALTER TABLE {}.t ADD COLUMN n INT", "UPDATE {}.t SET n = id"]);
    // A name may be used again.
    prepare(&cluster, names[0], &["INSERT INTO {}.t VALUES (200, 'again', 1)"]);
    commit(&cluster, names[0]);
    await_equal(&cluster);
}

fn own_server(bed_name: &str, verb: &str) {
    let folder = guard::folder().join(format!("mysql-{bed_name}"));
    let output = Command::new(guard::script("mysql")).arg(verb).arg(&folder).output().unwrap();
    assert!(output.status.success(), "{verb}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs MySQL"]
fn prepared_transaction_survives_source_and_peer_restarts() {
    let mut cluster = TestCluster::builder("xakill").tables(&["t"]).private_source(&[]).build();
    let _ends = XaCleanup(cluster.source);
    for name in ["a", "b"] {
        cluster.peers.add(name, "dc1", &[]);
    }
    cluster.peers.await_members(2);
    cluster.submit();
    cluster.await_progress("the job is streaming", |status| status["state"] == "streaming");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one'), (2, 'two'), (3, 'three'), (4, 'four')"]);
    let hold = |cluster: &TestCluster, round: u32| {
        prepare(
            cluster,
            &format!("'c{round}'"),
            &[&format!("UPDATE {{}}.t SET v = 'c{round}' WHERE id = {}", round + 1)],
        );
        prepare(
            cluster,
            &format!("'r{round}'"),
            &[&format!("INSERT INTO {{}}.t VALUES ({}, 'rolled back')", 50 + round)],
        );
        pass(cluster, 100 + round);
        cluster.await_progress("two are prepared", |status| status["prepared"]["transactions"] == 2);
    };
    let end = |cluster: &TestCluster, round: u32| {
        cluster.on_source(&[&format!("XA COMMIT 'c{round}'"), &format!("XA ROLLBACK 'r{round}'")]);
        await_equal(cluster);
        cluster.await_progress("nothing is prepared", |status| status["prepared"].is_null());
    };

    hold(&cluster, 0);
    own_server("xakill", "stop");
    own_server("xakill", "start");
    end(&cluster, 0);

    for (round, task) in [(1, "sink"), (2, "source")] {
        hold(&cluster, round);
        let name = cluster.await_task_peer(task);
        cluster.peers.peer_mut(&name).kill();
        let is_other = |status: &Value| status["sink"]["peer"].is_string() && status["sink"]["peer"] != name.as_str();
        cluster.await_progress("the other peer has the sink", is_other);
        let seed = cluster.peers.any().run_field("peer");
        cluster.peers.peer_mut(&name).restart(Some(&seed));
        if round == 1 {
            cluster.await_progress("they are prepared still", |status| status["prepared"]["transactions"] == 2);
        }
        end(&cluster, round);
    }

    // Both die, and what was prepared ends while nobody looks.
    hold(&cluster, 3);
    cluster.peers.kill_all();
    cluster.on_source(&[
        "XA COMMIT 'c3'",
        "XA ROLLBACK 'r3'",
        "INSERT INTO {}.t VALUES (200, 'meanwhile')",
    ]);
    cluster.peers.restart_all();
    await_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn transactions_prepared_before_the_job_starts_arrive_on_commit() {
    let mut cluster = TestCluster::builder("xabefore").tables(&["t", "u"]).build();
    let _ends = XaCleanup(cluster.source);
    cluster.peers.add("one", "dc1", &[]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one'), (2, 'two')"]);
    prepare(
        &cluster,
        "'before'",
        &["INSERT INTO {}.t VALUES (3, 'xa')", "UPDATE {}.t SET v = 'xa' WHERE id = 1"],
    );
    // Of somebody else, and of no concern to either job: it is never ended.
    cluster.on_source(&["CREATE TABLE {}.elsewhere (id INT PRIMARY KEY)"]);
    prepare(&cluster, "'forgotten'", &["INSERT INTO {}.elsewhere VALUES (1)"]);
    cluster.on_target(&["CREATE DATABASE {}", "CREATE TABLE {}.u (id INT PRIMARY KEY, v TEXT)"]);
    for (name, start, table) in [("xasnapshot", "snapshot", "t"), ("xanow", "now", "u")] {
        (cluster.job.name, cluster.job.start) = (name.into(), start);
        cluster.submit_tables(&[table]);
        cluster.await_progress("the job is streaming", |status| status["state"] == "streaming");
    }
    prepare(&cluster, "'beside'", &["INSERT INTO {}.t VALUES (4, 'xa')"]);
    pass(&cluster, 100);
    assert_eq!(rows(&cluster, "t", "3, 4"), 0, "what is prepared is not copied");
    cluster.peers.restart_all();
    cluster.on_source(&[
        "XA COMMIT 'before'",
        "XA COMMIT 'beside'",
        "INSERT INTO {}.u VALUES (1, 'now')",
    ]);
    await_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer2063_job_waits_for_a_prepared_transaction_purged_from_the_binlog() {
    let mut cluster = TestCluster::builder("xapurged").tables(&["t"]).private_source(&[]).build();
    let _ends = XaCleanup(cluster.source);
    cluster.peers.add("one", "dc1", &[]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    prepare(&cluster, "'old'", &["INSERT INTO {}.t VALUES (2, 'xa')"]);
    cluster.on_source(&["FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY"]);
    cluster.submit();
    let names_it = |status: &Value| {
        status["reason"]
            .as_str()
            .is_some_and(|reason| reason.contains("X'6f6c64',X'',1"))
    };
    cluster.await_progress("the job says what it waits for", names_it);
    PrintedFix::await_for(&cluster, "PEER2063")
        .follow("its XID: X'6f6c64',X'',1", || commit(&cluster, "'old'"))
        .recover(&cluster);
    await_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn added_table_receives_previously_prepared_rows() {
    let mut cluster = TestCluster::streaming("xalate", &["t", "u"]);
    let _ends = XaCleanup(cluster.source);
    cluster.peers.kill_all();
    cluster.on_source(&[
        "DROP TABLE {}.u",
        "CREATE TABLE {}.u (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.u VALUES (1, 'one')",
    ]);
    // The job looks at the table when this is in the executed set and not visible.
    prepare(
        &cluster,
        "'late'",
        &["INSERT INTO {}.u VALUES (2, 'xa')", "UPDATE {}.u SET v = 'xa' WHERE id = 1"],
    );
    prepare(&cluster, "'never'", &["INSERT INTO {}.u VALUES (3, 'never')"]);
    cluster.peers.restart_all();
    pass(&cluster, 100);
    until("the table is copied", || {
        (cluster.target_number("SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{}' AND table_name = 'u'")
            == 1
            && rows(&cluster, "u", "1") == 1)
            .then_some(())
    });
    assert_eq!(rows(&cluster, "u", "2, 3"), 0);
    cluster.on_source(&["XA COMMIT 'late'", "XA ROLLBACK 'never'"]);
    await_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn start_position_between_prepare_and_commit_is_refused() {
    let mut cluster = TestCluster::builder("xastart").tables(&["t"]).build();
    let _ends = XaCleanup(cluster.source);
    cluster.peers.add("one", "dc1", &[]);
    prepare(&cluster, "'early'", &["INSERT INTO {}.t VALUES (1, 'xa')"]);
    let executed = cluster.source_text("SELECT @@GLOBAL.gtid_executed").replace('\n', "");
    commit(&cluster, "'early'");
    cluster.on_target(&["CREATE DATABASE {}", "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)"]);
    cluster.job.start = "now";
    let path = cluster.file();
    let text = std::fs::read_to_string(&path).unwrap();
    let text = text.replace("start = \"now\"", &format!("start = {{ gtid = \"{executed}\" }}"));
    std::fs::write(&path, text).unwrap();
    cluster.cli(&["submit", &path]);
    let text = failure(&cluster);
    assert!(
        text.contains("XA COMMIT X'6561726c79',X'',1") && text.contains("cannot be read from the binary log"),
        "{text}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn copy_is_exact_under_concurrent_xa_transactions() {
    let mut cluster = TestCluster::builder("xacopy").tables(&["t"]).build();
    let _ends = XaCleanup(cluster.source);
    cluster.peers.add("one", "dc1", &[]);
    cluster.on_source(&["SET SESSION cte_max_recursion_depth = 100000; INSERT INTO {}.t \
         WITH RECURSIVE n AS (SELECT 1 i UNION ALL SELECT i + 1 FROM n WHERE i < 40000) SELECT i * 10, REPEAT('v', 200) FROM n"]);
    let stop = CancellationToken::new();
    std::thread::scope(|scope| {
        let _stopping = stop.clone().drop_guard();
        for writer in 0..4u32 {
            let (cluster, stop) = (&cluster, &stop);
            scope.spawn(move || cluster.runtime.block_on(write_xa(cluster, writer, stop)));
        }
        let writers = cluster.expand("SELECT COUNT(DISTINCT id % 5) FROM {}.t WHERE v LIKE 'added %'");
        until("every writer has committed", || {
            (cluster.runtime.block_on(cluster.source.number(&writers)) == 4).then_some(())
        });
        cluster.submit();
        cluster.await_progress("the job is streaming", |status| status["state"] == "streaming");
    });
    await_equal(&cluster);
}

/// XA transactions over the whole table, one after the other, some of them rolled back, each ended by another session.
async fn write_xa(cluster: &TestCluster, writer: u32, stop: &CancellationToken) {
    let mut first = servers().source.conn().await;
    let mut second = servers().source.conn().await;
    let table = cluster.expand("{}.t");
    let mut number = writer * 7919;
    while !stop.is_cancelled() {
        support::traffic::pace().await;
        number = number.wrapping_add(104_729);
        let (id, xid) = (number % 40_000 * 10, format!("'w{writer}','{number}'"));
        let added = id + 1 + writer;
        let changes = [
            format!("XA START {xid}"),
            format!("UPDATE {table} SET v = 'xa {number}' WHERE id = {id}"),
            format!("DELETE FROM {table} WHERE id = {added}"),
            format!("INSERT INTO {table} VALUES ({added}, 'added {number}')"),
            format!("UPDATE {table} SET id = id + 5 WHERE id = {added} AND {number} % 3 = 0"),
            format!("XA END {xid}"),
            format!("XA PREPARE {xid}"),
        ];
        // A row of another writer's may be in the way; such a transaction is rolled back.
        let mut is_prepared = true;
        for change in changes {
            is_prepared &= first.query_drop(change).await.is_ok();
        }
        let end = if is_prepared && !number.is_multiple_of(5) {
            "COMMIT"
        } else {
            "ROLLBACK"
        };
        let session = if is_prepared { &mut second } else { &mut first };
        let ended = session.query_drop(format!("XA {end} {xid}")).await;
        assert!(ended.is_ok() || !is_prepared, "{ended:?}");
    }
    for conn in [first, second] {
        conn.disconnect().await.unwrap();
    }
}

/// Rows `first` to `last` of 60 KiB, one statement.
fn large_rows(first: u32, last: u32) -> String {
    format!(
        "INSERT INTO {{}}.t WITH RECURSIVE s (n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM s WHERE n < {last}) \
         SELECT n, REPEAT(SHA2(n, 256), 960) FROM s"
    )
}

/// What a table holds, without its rows.
fn sum_of(cluster: &TestCluster, server: &Server) -> String {
    cluster.text(server, "SELECT CONCAT_WS(' ', COUNT(*), SUM(id), SUM(CRC32(v))) FROM {}.t")
}

#[test]
#[ignore = "needs MySQL"]
fn xa_transaction_larger_than_memory_survives_crashes() {
    let mut cluster = TestCluster::streaming("xalarge", &["t"]);
    let _ends = XaCleanup(cluster.source);
    // 115 MB of rows.
    let session = "SET SESSION cte_max_recursion_depth = 100000";
    prepare(&cluster, "'large'", &["USE {}", session, &large_rows(10_001, 11_900)]);
    pass(&cluster, 1);
    cluster.peers.restart_all();
    pass(&cluster, 2);
    cluster.await_progress("it is prepared still", |status| status["prepared"]["transactions"] == 1);
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 2);
    commit(&cluster, "'large'");
    let all = |wanted: u64| {
        until("all rows at once", || {
            let found = cluster.target_number("SELECT COUNT(*) FROM {}.t");
            assert!(found == wanted || found == wanted - 1_900, "{found} rows are visible");
            (found == wanted).then_some(())
        });
    };
    all(1_902);
    cluster.on_source(&[
        "USE {}",
        session,
        "XA START 'one'",
        &large_rows(20_001, 21_900),
        "XA END 'one'",
        "XA COMMIT 'one' ONE PHASE",
    ]);
    all(3_802);
    assert_eq!(sum_of(&cluster, &cluster.source), sum_of(&cluster, &servers().target));
    let peak = cluster.peers.any().peak_mib();
    println!("at most {peak} MiB in the peer that runs both tasks");
    assert!(peak < 250, "{peak} MiB");
}
