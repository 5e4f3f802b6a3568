//! A workload on the two servers: tables made, backlog written, target set back before each run, tables compared after it.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::Options;
use crate::measure::Meter;
use crate::native::Replica;
use crate::peers::{Build, Jobs, rotated};
use crate::report::Report;
use crate::support::random::Random;
use crate::support::servers::{Server, servers};
use crate::workload::{Backlog, Table, Workload};

const SEED: u64 = 20_261_121;
/// Statements that go to the source in one packet.
const PACKET: u64 = 200;
const SESSIONS: u64 = 8;
/// How often the target is asked for the last transaction.
const POLL: Duration = Duration::from_millis(5);
const LIMIT: Duration = Duration::from_secs(600);

/// A session whose statements are in no binlog.
pub async fn unlogged_session(server: Server) -> Conn {
    let mut conn = server.conn().await;
    run(
        &mut conn,
        "SET sql_log_bin = 0, cte_max_recursion_depth = 4294967295, unique_checks = 0, foreign_key_checks = 0",
    )
    .await;
    conn
}

/// Process id of a server, from its own pid file.
pub async fn pid(server: Server) -> u32 {
    let mut conn = server.conn().await;
    let file: String = conn.query_first("SELECT @@pid_file").await.unwrap().unwrap();
    let folder: String = conn.query_first("SELECT @@datadir").await.unwrap().unwrap();
    let path = std::path::Path::new(&folder).join(file);
    std::fs::read_to_string(path)
        .expect("a pid file")
        .trim()
        .parse()
        .expect("a pid")
}

pub async fn run(conn: &mut Conn, statement: &str) {
    conn.query_drop(statement)
        .await
        .unwrap_or_else(|e| panic!("{statement:.200}: {e}"));
}

/// Returns the error of whichever statement fails.
async fn execute_all(conn: &mut Conn, statements: &str) -> mysql_async::Result<()> {
    let mut answers = conn.query_iter(statements).await?;
    while !answers.is_empty() {
        answers.collect::<mysql_async::Row>().await?;
    }
    Ok(())
}

pub async fn shell(line: &str) {
    let mut command = tokio::process::Command::new("bash");
    let status = command
        .args(["-o", "pipefail", "-c", line])
        .stdin(std::process::Stdio::null())
        .status();
    assert!(status.await.expect("bash runs").success(), "{line}");
}

/// Makes the tables with their first rows, and a table for the last transaction.
pub async fn create_tables(server: Server, schema: &str, tables: &[Table]) {
    let mut conn = unlogged_session(server).await;
    run(&mut conn, &format!("DROP DATABASE IF EXISTS {schema}")).await;
    run(&mut conn, &format!("CREATE DATABASE {schema}; USE {schema}")).await;
    run(
        &mut conn,
        &format!("CREATE TABLE {schema}.done (id INT NOT NULL PRIMARY KEY)"),
    )
    .await;
    for table in tables {
        let name = format!("{schema}.{}", table.name);
        run(&mut conn, &format!("CREATE TABLE {name} ({})", table.columns)).await;
        if table.rows > 0 {
            let row = table.row.replace("{n}", "n");
            let numbers = format!(
                "WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {})",
                table.rows
            );
            run(&mut conn, &format!("INSERT INTO {name} {numbers} SELECT {row} FROM s")).await;
            run(&mut conn, &format!("ANALYZE NO_WRITE_TO_BINLOG TABLE {name}")).await;
        }
    }
    conn.disconnect().await.unwrap();
}

/// Keeps the target's tables as they are now, for `restore_target`.
async fn save_target(workload: &Workload) {
    let mut conn = unlogged_session(servers().target).await;
    for schema in &workload.schemas {
        run(&mut conn, &format!("DROP DATABASE IF EXISTS base_{schema}")).await;
        run(&mut conn, &format!("CREATE DATABASE base_{schema}")).await;
        for table in &workload.tables {
            let name = &table.name;
            run(&mut conn, &format!("CREATE TABLE base_{schema}.{name} LIKE {schema}.{name}")).await;
            run(
                &mut conn,
                &format!("INSERT INTO base_{schema}.{name} SELECT * FROM {schema}.{name}"),
            )
            .await;
        }
    }
    conn.disconnect().await.unwrap();
}

/// The target as it was before the backlog.
pub async fn restore_target(workload: &Workload) {
    let mut conn = unlogged_session(servers().target).await;
    for schema in &workload.schemas {
        run(&mut conn, &format!("TRUNCATE {schema}.done")).await;
        for table in &workload.tables {
            let name = format!("{schema}.{}", table.name);
            run(&mut conn, &format!("TRUNCATE {name}")).await;
            run(&mut conn, &format!("INSERT INTO {name} SELECT * FROM base_{name}")).await;
            run(&mut conn, &format!("ANALYZE NO_WRITE_TO_BINLOG TABLE {name}")).await;
        }
    }
    run(&mut conn, "FLUSH NO_WRITE_TO_BINLOG TABLES").await;
    conn.disconnect().await.unwrap();
}

pub async fn set_durability(server: Server, is_durable: bool) {
    let mut conn = server.conn().await;
    let (sync, flush) = if is_durable { (1, 1) } else { (0, 2) };
    run(
        &mut conn,
        &format!("SET GLOBAL sync_binlog = {sync}, GLOBAL innodb_flush_log_at_trx_commit = {flush}"),
    )
    .await;
}

pub async fn write_backlog(workload: &Workload) {
    set_durability(servers().source, false).await;
    let mut conn = servers().source.conn().await;
    run(&mut conn, &format!("USE {}", workload.schemas[0])).await;
    match workload.backlog {
        Backlog::Generated(make) => {
            let mut random = Random(SEED);
            for from in (0..workload.transactions).step_by(PACKET as usize) {
                let numbers = from..workload.transactions.min(from + PACKET);
                let packet: Vec<String> = numbers.map(|at| make(workload, at, &mut random)).collect();
                run(&mut conn, &packet.join(";")).await;
            }
        }
        Backlog::Concurrent(make) => {
            set_durability(servers().source, true).await;
            let session = async |number: u64| {
                let (mut conn, mut random) = (servers().source.conn().await, Random(SEED + number));
                run(&mut conn, "USE bench; SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await;
                // As in Percona's script. Otherwise the replica checks every foreign key again, which `peer` never does.
                run(&mut conn, "SET foreign_key_checks = 0").await;
                for at in (number..workload.transactions).step_by(SESSIONS as usize) {
                    let transaction = make(workload, at, &mut random);
                    while let Err(error) = execute_all(&mut conn, &transaction).await {
                        let is_deadlock = matches!(&error, mysql_async::Error::Server(error) if error.code == 1213);
                        assert!(is_deadlock, "{error}");
                    }
                }
            };
            futures_util::future::join_all((0..SESSIONS).map(session)).await;
        }
        Backlog::Sysbench(test) => {
            let (port, rows, events) = (servers().source.port, workload.tables[0].rows, workload.transactions);
            shell(&format!(
                "sysbench {test} --mysql-host=127.0.0.1 --mysql-port={port} --mysql-user=root --mysql-db=bench --tables=4 \
                 --table-size={rows} --events={events} --time=0 --threads=4 --rand-seed={SEED} --verbosity=2 run"
            ))
            .await;
        }
        Backlog::None => {}
    }
    for schema in &workload.schemas {
        run(&mut conn, &format!("INSERT INTO {schema}.done VALUES (1)")).await;
    }
    conn.disconnect().await.unwrap();
    set_durability(servers().source, true).await;
}

/// Waits until the target shows the last transaction of every schema.
pub async fn await_catch_up(schemas: &[String]) {
    let mut conn = servers().target.conn().await;
    let start = std::time::Instant::now();
    for schema in schemas {
        while conn
            .query_first::<u64, _>(format!("SELECT COUNT(*) FROM {schema}.done"))
            .await
            .unwrap()
            == Some(0)
        {
            assert!(start.elapsed() < LIMIT, "{schema} did not arrive within {LIMIT:?}");
            tokio::time::sleep(POLL).await;
        }
    }
    conn.disconnect().await.unwrap();
}

/// Fails when a table differs.
pub async fn compare(schemas: &[String], tables: &[Table]) {
    let (mut source, mut target) = (servers().source.conn().await, servers().target.conn().await);
    for schema in schemas {
        for table in tables {
            let sum = format!("CHECKSUM TABLE {schema}.{} EXTENDED", table.name);
            let one: (String, Option<u64>) = source.query_first(&sum).await.unwrap().unwrap();
            let other: (String, Option<u64>) = target.query_first(&sum).await.unwrap().unwrap();
            assert_eq!(one, other, "source and target differ");
        }
    }
}

/// Every contestant, in turn, `runs` times.
pub async fn run_workload(workload: &Workload, options: &Options, builds: &[Build], report: &mut Report) {
    let (source, target) = (servers().source, servers().target);
    for schema in &workload.schemas {
        create_tables(source, schema, &workload.tables).await;
        create_tables(target, schema, &workload.tables).await;
    }
    save_target(workload).await;
    run(&mut unlogged_session(source).await, "RESET BINARY LOGS AND GTIDS").await;
    let mut contestants = Vec::new();
    for build in builds {
        let mut jobs = Jobs::submit(build, workload.name, &workload.schemas);
        jobs.stop();
        jobs.mark().await;
        contestants.push(jobs);
    }
    write_backlog(workload).await;
    let (source_pid, target_pid) = (pid(source).await, pid(target).await);
    for at in 0..options.runs {
        for workers in &options.workers {
            restore_target(workload).await;
            let replica = Replica::prepare(*workers, options.is_zstd).await;
            let sent = source.status("Bytes_sent").await;
            let meter = Meter::start(source_pid, target_pid, Vec::new());
            replica.start().await;
            await_catch_up(&workload.schemas).await;
            let mut run = meter.end();
            run.wire_bytes = source.status("Bytes_sent").await - sent;
            report.add(workload, &format!("replica, {workers} workers"), run);
            replica.end().await;
            compare(&workload.schemas, &workload.tables).await;
        }
        for jobs in rotated(&contestants, at) {
            restore_target(workload).await;
            jobs.rewind().await;
            let wire = jobs.wire_bytes();
            let meter = Meter::start(source_pid, target_pid, jobs.build().pids());
            jobs.resume();
            await_catch_up(&workload.schemas).await;
            let mut run = meter.end();
            run.wire_bytes = jobs.wire_bytes().saturating_sub(wire);
            report.add(workload, jobs.build().name(), run);
            jobs.stop();
            compare(&workload.schemas, &workload.tables).await;
        }
    }
    contestants.iter().for_each(Jobs::purge);
    report.print_workload(workload.name);
}
