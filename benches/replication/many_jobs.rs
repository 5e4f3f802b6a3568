//! What 1, 10 and 100 jobs on one source and one target cost: while idle, while one of them has writes, and while the target of one
//! is frozen.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::time::sleep;

use crate::Options;
use crate::harness::{await_catch_up, create_tables, pid, run as execute, set_durability, shell, unlogged_session};
use crate::latency::{self, Latency};
use crate::measure::{Meter, median};
use crate::peers::{Build, Jobs};
use crate::report::BASELINE;
use crate::support::servers::{self, Server, servers};
use crate::workload::Table;

/// Longer than a job keeps an idle connection.
const SETTLING_TIME: Duration = Duration::from_secs(13);
const INSERTS: u64 = 20_000;
/// MySQL's default.
const MAX_CONNECTIONS: u64 = 151;
/// Transactions per second whose latency is measured.
const RATE: u64 = 50;

pub async fn run(options: &Options, builds: &[Build]) {
    let both = [servers().source, servers().target];
    for server in both {
        server
            .run(&[&format!("SET GLOBAL max_connections = {MAX_CONNECTIONS}")])
            .await;
    }
    println!(
        "build     jobs  dumps  conns src  conns tgt  logins/s  idle cpu peers  idle binlog MB/day  MB sent  cpu src  cpu peers"
    );
    for build in builds {
        latency::prepare().await;
        let mut all = vec![Jobs::submit(build, "busy", &["bench".into()])];
        let mut count = 1;
        // A build that needs three connections per job cannot run 100.
        for total in [1, 10, 100]
            .into_iter()
            .filter(|total| *total < 50 || build.name() != BASELINE)
        {
            let schemas: Vec<String> = (count..total).map(|number| format!("tenant_{number}")).collect();
            for schema in &schemas {
                create_tables(both[0], schema, &[]).await;
                create_tables(both[1], schema, &[]).await;
            }
            all.push(Jobs::submit(build, &format!("idle{total}"), &schemas));
            count = total;
            println!(
                "{:<9} {total:>4}  {}  {}",
                build.name(),
                idle(build, options).await,
                busy(build, options).await
            );
        }
        if build.name() != BASELINE && options.wants_part("many-jobs", "frozen") {
            frozen(build, options).await;
        }
        for jobs in &all {
            jobs.stop();
            jobs.purge();
        }
    }
}

async fn meter(build: &Build) -> Meter {
    Meter::start(pid(servers().source).await, pid(servers().target).await, build.pids())
}

async fn idle(build: &Build, options: &Options) -> String {
    let (source, target) = (servers().source, servers().target);
    sleep(SETTLING_TIME).await;
    let logins = async || source.status("Connections").await + target.status("Connections").await;
    let (_, logged) = target.log_end().await;
    let meter = meter(build).await;
    let logins_before = logins().await;
    sleep(Duration::from_secs(options.scaled(20))).await;
    // Two of them are those that have just asked.
    let logins = logins().await - logins_before - 2;
    let run = meter.end();
    let megabytes = (target.log_end().await.1 - logged) as f64 / 1e6;
    format!(
        "{:>5}  {:>9}  {:>9}  {:>8.1}  {:>12.1} %  {:>18.0}",
        source
            .sessions(|process| process.command.starts_with("Binlog Dump"))
            .await
            .len(),
        source.status("Threads_connected").await - 1,
        target.status("Threads_connected").await - 1,
        logins as f64 / run.seconds,
        100.0 * run.cpu_peers / run.seconds,
        megabytes * 86_400.0 / run.seconds,
    )
}

/// Single-row inserts that only one job needs.
async fn busy(build: &Build, options: &Options) -> String {
    let source = servers().source;
    let mut runs = Vec::new();
    for _ in 0..options.runs {
        let mut conn = source.conn().await;
        for server in [source, servers().target] {
            execute(&mut unlogged_session(server).await, "DELETE FROM bench.done").await;
        }
        set_durability(source, false).await;
        let sent = source.status("Bytes_sent").await;
        let meter = meter(build).await;
        for _ in 0..options.scaled(INSERTS) {
            execute(&mut conn, "INSERT INTO bench.t (v) VALUES (1)").await;
        }
        execute(&mut conn, "INSERT INTO bench.done VALUES (1)").await;
        await_catch_up(&["bench".into()]).await;
        let mut run = meter.end();
        run.wire_bytes = source.status("Bytes_sent").await - sent;
        runs.push(run);
        set_durability(source, true).await;
    }
    format!(
        "{:>7.1}  {:>7.2}  {:>9.2}",
        median(runs.iter().map(|run| run.wire_bytes as f64 / 1e6)),
        median(runs.iter().map(|run| run.cpu_source)),
        median(runs.iter().map(|run| run.cpu_peers)),
    )
}

/// Measures one job's latency while another job, which has a target of its own, receives 500 kB/s. That target is then frozen.
async fn frozen(build: &Build, options: &Options) {
    let other = servers::start("frozen", &[]);
    let tables = [Table {
        name: "t".into(),
        columns: "id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, v MEDIUMBLOB".into(),
        rows: 0,
        row: String::new(),
    }];
    for server in [servers().source, other] {
        create_tables(server, "bulk", &tables).await;
    }
    build.ask(&[
        "submit",
        &build.job_file_through(other.port, "bulk", "bulk", "now", ""),
        "--wait",
    ]);
    let other_pid = pid(other).await;
    let before = latency_under_load(options.scaled(30)).await;
    shell(&format!("kill -STOP {other_pid}")).await;
    let during = latency_under_load(options.scaled(120)).await;
    shell(&format!("kill -CONT {other_pid}")).await;
    for (when, Latency { p50, p99, .. }) in [("running", before), ("frozen", during)] {
        println!("latency while the other target is {when}: p50 {p50:.1} ms, p99 {p99:.1} ms");
    }
    catch_up(other).await;
    build.ask(&["stop", "bulk"]);
}

async fn latency_under_load(seconds: u64) -> Latency {
    let loading = async {
        let mut conn = servers().source.conn().await;
        loop {
            execute(&mut conn, "INSERT INTO bulk.t (v) VALUES (REPEAT(RANDOM_BYTES(1000), 50))").await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        latency = latency::run_rate(RATE, seconds) => latency,
        () = loading => unreachable!("the load does not end"),
    }
}

/// Waits until the thawed target has caught up, and its job shares the dump again.
async fn catch_up(other: Server) {
    let source = servers().source;
    source.run(&["INSERT INTO bulk.done VALUES (1)"]).await;
    let start = std::time::Instant::now();
    let mut conn = other.conn().await;
    while conn
        .query_first::<u64, _>("SELECT id FROM bulk.done")
        .await
        .unwrap()
        .is_none()
        || source
            .sessions(|process| process.command.starts_with("Binlog Dump"))
            .await
            .len()
            > 1
    {
        assert!(start.elapsed() < Duration::from_secs(180), "the job does not rejoin");
        sleep(Duration::from_millis(200)).await;
    }
    println!(
        "the job has caught up and rejoined after {:.0} s",
        start.elapsed().as_secs_f64()
    );
}
