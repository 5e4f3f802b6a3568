//! Several jobs on one source and one target: they share a binlog dump and their idle connections, and a slow one delays no other.

use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::job::JobFile;
use crate::support::random::Random;
use crate::support::servers::{self, Server, servers};
use crate::support::wait::{has_applied, until};

/// Each has a job of the same name.
const TABLES: [&str; 4] = ["slow", "ta", "tb", "tc"];
const FELL_BEHIND: &str = "fell behind the shared binlog dump";

/// Starts one peer and one job for each table.
fn start(name: &str, source: Server) -> TestCluster {
    let columns = "id INT AUTO_INCREMENT PRIMARY KEY, v MEDIUMBLOB";
    let builder = TestCluster::builder(name).source(source).columns(columns);
    let cluster = builder.tables(&TABLES).one_peer().build();
    for table in TABLES {
        let job = JobFile {
            source_site: None,
            sink_site: None,
            ..JobFile::new(table)
        };
        cluster.cli(&["submit", &cluster.write_job(&job, &[table])]);
    }
    for job in TABLES {
        cluster.await_job_state(job, "streaming");
    }
    cluster
}

fn dumps(cluster: &TestCluster) -> Vec<u64> {
    let sessions = cluster.source.sessions(|process| process.command.starts_with("Binlog Dump"));
    cluster.runtime.block_on(sessions)
}

fn await_one_dump(cluster: &TestCluster) {
    until("all jobs share one dump", || (dumps(cluster).len() == 1).then_some(()));
}

fn await_applied(cluster: &TestCluster, jobs: &[&str]) {
    let executed = cluster.runtime.block_on(cluster.source.executed());
    for job in jobs {
        TestCluster::await_job(cluster.peers.any(), job, "the job has caught up", |status| {
            assert_ne!(status["state"], "failed", "{status:#}");
            has_applied(status, &executed)
        });
        assert_eq!(cluster.runtime.block_on(cluster.difference(job)), None);
    }
}

/// Returns a statement that inserts 32 MB of incompressible rows into `slow`, which is more than a source task buffers.
fn large_insert() -> String {
    let sixteen = (0..16).map(|_| "SELECT 1 AS n").collect::<Vec<_>>().join(" UNION ALL ");
    let value = ["RANDOM_BYTES(1000)"; 8].join(", ");
    format!("INSERT INTO {{}}.slow (v) SELECT CONCAT({value}) FROM ({sixteen}) a, ({sixteen}) b, ({sixteen}) c")
}

/// A job falls behind in the middle of a transaction, which it must still apply exactly once, on the same stream.
fn slow_job_falls_back_and_rejoins(cluster: &TestCluster) {
    await_one_dump(cluster);
    cluster.cli(&["set", "slow", "link.rate=10 kB/s"]);
    let stream = |cluster: &TestCluster| cluster.peers.any().log().matches("source task started").count();
    let streams = stream(cluster);
    let ta = "INSERT INTO {}.ta (v) VALUES ('same transaction')";
    cluster.on_source(&[
        "BEGIN",
        &large_insert(),
        ta,
        "UPDATE {}.slow SET v = 'last' WHERE id = 1",
        "COMMIT",
    ]);
    cluster.on_source(&[
        "INSERT INTO {}.tb (v) VALUES ('later')",
        "INSERT INTO {}.slow (v) VALUES ('later')",
    ]);
    await_applied(cluster, &TABLES[1..]);
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.slow"),
        0,
        "the slow job is still behind"
    );
    cluster.cli(&["set", "slow", "link.rate=0"]);
    await_applied(cluster, &TABLES);
    assert!(cluster.peers.any().log().contains(FELL_BEHIND));
    assert_eq!(stream(cluster), streams, "no stream was restarted");
    await_one_dump(cluster);
}

/// Writes, XA transactions, schema changes, rotations, pauses and kills in a seeded order. The jobs leave the shared dump at each of
/// their schema changes and pauses, and rejoin it while XA transactions are prepared.
fn jobs_leave_and_rejoin(cluster: &mut TestCluster, seed: u64) {
    let mut random = Random(seed);
    let mut prepared: Vec<(String, &str)> = Vec::new();
    for step in 0..60 {
        let [one, other] = [(); 2].map(|()| TABLES[usize::try_from(random.below(4)).unwrap()]);
        let insert = |table: &str| format!("INSERT INTO {{}}.{table} (v) VALUES ('{step}')");
        let is_locked = prepared.iter().any(|(_, table)| *table == one);
        match random.below(12) {
            0..3 => cluster.on_source(&["BEGIN", &insert(one), "SAVEPOINT s", &insert(other), "COMMIT"]),
            3 | 4 => {
                let xid = format!("'x{step}'");
                let [start, end, prepare] = ["START", "END", "PREPARE"].map(|verb| format!("XA {verb} {xid}"));
                cluster.on_source(&[&start, &insert(one), &end, &prepare]);
                prepared.push((xid, one));
            }
            5 | 6 if !prepared.is_empty() => end_prepared(cluster, &prepared.remove(0).0, step % 3 != 0),
            7 | 8 if !is_locked => cluster.on_source(&[&format!("ALTER TABLE {{}}.{one} ADD c{step} INT DEFAULT {step}")]),
            9 => {
                cluster.cli(&["pause", one]);
                cluster.on_source(&[&insert(one), &insert(other)]);
                cluster.cli(&["resume", one]);
            }
            10 => cluster.on_source(&["FLUSH BINARY LOGS"]),
            11 if step % 4 == 0 => cluster.peers.restart_all(),
            _ => await_one_dump(cluster),
        }
    }
    for (xid, _) in prepared {
        end_prepared(cluster, &xid, true);
    }
    await_applied(cluster, &TABLES);
    await_one_dump(cluster);
}

fn end_prepared(cluster: &TestCluster, xid: &str, commits: bool) {
    let verb = if commits { "COMMIT" } else { "ROLLBACK" };
    // Older servers release a prepared transaction only when they have closed its session.
    until("the transaction is detached", || {
        cluster.runtime.block_on(async {
            let mut conn = cluster.source.conn().await;
            mysql_async::prelude::Queryable::query_drop(&mut conn, format!("XA {verb} {xid}"))
                .await
                .ok()
        })
    });
}

fn share_and_rejoin(name: &str, source: Server) {
    let mut cluster = start(name, source);
    slow_job_falls_back_and_rejoins(&cluster);
    let seed = std::env::var("SHARED_READER_SEED").map_or(1, |seed| seed.parse().unwrap());
    jobs_leave_and_rejoin(&mut cluster, seed);
}

#[test]
#[ignore = "needs MySQL"]
fn jobs_share_a_dump_with_gtids() {
    share_and_rejoin(
        "sharegtid",
        servers::start("sharegtid", &["--binlog-transaction-compression=ON"]),
    );
}

#[test]
#[ignore = "needs MySQL"]
fn jobs_share_a_dump_with_file_positions() {
    let flags = ["--gtid-mode=OFF", "--binlog-rows-query-log-events=ON"];
    share_and_rejoin("sharefile", servers::start("sharefile", &flags));
}

#[test]
#[ignore = "needs MariaDB"]
fn jobs_share_a_dump_with_mariadb_gtids() {
    share_and_rejoin("sharemaria", servers::start_series("mariadb-11", "sharemaria", &[]));
}

#[test]
#[ignore = "needs MySQL"]
fn idle_jobs_keep_no_connections_and_receive_no_foreign_transactions() {
    let cluster = start("shareidle", servers::start("shareidle", &[]));
    let writers = format!("SELECT COUNT(*) FROM {}.session", cluster.schema.meta);
    until("the writers are closed", || {
        (cluster.target_number(&writers) == 0).then_some(())
    });
    until("the jobs share a dump and a session", || {
        let sessions = cluster.source.sessions(|process| process.user == accounts::SOURCE);
        (cluster.runtime.block_on(sessions).len() == 2).then_some(())
    });
    let received = |job: &str| cluster.cli(&["status", job])["totals"]["transactions"].as_u64().unwrap();
    let before = received("tb");
    cluster.on_source(&vec!["INSERT INTO {}.ta (v) VALUES ('a')"; 2_000]);
    await_applied(&cluster, &TABLES);
    assert!(received("tb") - before < 1_000, "{} items", received("tb") - before);
    let executed = cluster.runtime.block_on(cluster.source.executed()).to_string();
    let position = format!("SELECT gtid_set FROM {}.progress WHERE job = 'tb'", cluster.schema.meta);
    until("the idle job saves its position", || {
        (cluster.text(&servers().target, &position) == executed).then_some(())
    });
    assert_eq!(cluster.target_number(&format!("{writers} WHERE job = 'tb'")), 0);
}

#[test]
#[ignore = "needs MySQL"]
fn jobs_survive_the_loss_of_the_heartbeat_session() {
    let cluster = start("sharebeat", servers().source);
    let meta = &cluster.schema.meta;
    let epochs = || cluster.target_number(&format!("SELECT SUM(epoch) FROM {meta}.fence"));
    let before = epochs();
    let lock = cluster.locked(&format!("LOCK TABLES {meta}.heartbeat READ"));
    let waiter = |other_than: u64| {
        let found = || cluster.target_lock_waiters(meta).into_iter().find(|id| *id != other_than);
        until("a heartbeat waits for the lock", found)
    };
    let first = waiter(0);
    cluster.on_target(&[&format!("KILL {first}")]);
    waiter(first);
    drop(lock);
    cluster.on_source(&["INSERT INTO {}.ta (v) VALUES ('a')"]);
    await_applied(&cluster, &TABLES);
    assert_eq!(epochs(), before, "no job was restarted");
}

/// A target that crashes with relaxed durability, or is restored, loses commits together with their position.
#[test]
#[ignore = "needs MySQL"]
fn p9_idle_job_notices_that_the_target_has_lost_a_commit() {
    let cluster = TestCluster::streaming("lostcommit", &["t"]);
    let meta = &cluster.schema.meta;
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_caught_up(&["t"]);
    // At the default isolation level, the copy would be a locking read.
    cluster.on_target(&[
        "SET SESSION transaction_isolation = 'READ-COMMITTED'",
        &format!("CREATE TABLE {meta}.saved AS SELECT * FROM {meta}.progress"),
    ]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.await_caught_up(&["t"]);
    until("the writer is closed", || {
        (cluster.target_number(&format!("SELECT COUNT(*) FROM {meta}.session")) == 0).then_some(())
    });
    let restore = format!("REPLACE INTO {meta}.progress SELECT * FROM {meta}.saved");
    cluster.on_target(&["BEGIN", "DELETE FROM {}.t WHERE id = 2", &restore, "COMMIT"]);
    cluster.await_rows(servers().target, "1a,2b");
}

#[test]
#[ignore = "needs MySQL"]
fn check_warns_before_jobs_use_up_the_connections() {
    let cluster = start("sharelimit", servers::start("sharelimit", &[]));
    cluster.on_source(&["CREATE TABLE {}.fifth (id INT PRIMARY KEY)"]);
    let finding = || {
        let checked = cluster.cli(&["check", &cluster.file_of(&["fifth"])]);
        let mut checks = checked["checks"].as_array().unwrap().iter();
        let found = checks.find(|check| check["object"] == "connections on the source");
        found.unwrap_or_else(|| panic!("{checked:#}")).clone()
    };
    cluster.on_source(&["SET GLOBAL max_connections = 100"]);
    assert_eq!(finding()["severity"], "ok");
    let account = cluster.source_text(&format!(
        "SELECT CONCAT(QUOTE(user), '@', QUOTE(host)) FROM mysql.user WHERE user = '{}'",
        accounts::SOURCE
    ));
    // Five jobs may need nine connections.
    cluster.on_source(&[&format!("ALTER USER {account} WITH MAX_USER_CONNECTIONS 8")]);
    let warning = finding();
    assert_eq!(warning["severity"], "warn", "{warning:#}");
    cluster.on_source(&[warning["fix"].as_str().unwrap()]);
    assert_eq!(finding()["severity"], "ok");
}

#[test]
#[ignore = "needs MySQL"]
fn new_job_reads_on_the_peer_that_already_reads_its_source() {
    let tables = ["t0", "t1", "t2", "t3"];
    let cluster = TestCluster::builder("shareplace").tables(&tables).two_sites(3, 1).build();
    let source_peer = |table: &str, extra: &str| {
        let extra = extra.to_owned();
        let job = JobFile {
            extra,
            ..JobFile::new(table)
        };
        cluster.cli(&["submit", &cluster.write_job(&job, &[table])]);
        let is_placed = |status: &serde_json::Value| status["state"] == "streaming" && status["source"]["peer"].is_string();
        let status = TestCluster::await_job(cluster.peers.any(), table, "the job streams", is_placed);
        status["source"]["peer"].as_str().unwrap().to_owned()
    };
    let first = source_peer("t0", "");
    assert_eq!(source_peer("t1", ""), first);
    for job in ["t0", "t1"] {
        cluster.cli(&["stop", job]);
        cluster.await_job_state(job, "stopped");
    }
    let rule = format!("[[source.constraint]]\nattribute = \"${{node.unique.name}}\"\noperator = \"!=\"\nvalue = \"{first}\"\n");
    let other = source_peer("t2", &rule);
    assert_ne!(other, first, "a constraint takes precedence");
    assert_eq!(source_peer("t3", ""), other);
}
