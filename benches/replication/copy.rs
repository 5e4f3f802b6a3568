//! The first copy, against mydumper with myloader and against `mysqldump | mysql`.

use std::time::Duration;

use mysql_async::prelude::Queryable;

use crate::Options;
use crate::harness::{compare, create_tables, pid, run as run_statement, shell, unlogged_session};
use crate::measure::{Meter, Run};
use crate::peers::{Build, rotated};
use crate::report::Report;
use crate::support::guard;
use crate::support::line::Line;
use crate::support::servers::servers;
use crate::workload::{Backlog, Table, Workload, oltp_tables};

const POLL: Duration = Duration::from_millis(5);

/// What `with_slow_statements` adds to each statement, and to each 64 KiB of a long one.
const STATEMENT_DELAY: Duration = Duration::from_millis(20);

fn copy_workload(name: &'static str, about: &'static str, tables: Vec<Table>) -> Workload {
    Workload {
        name,
        about,
        schemas: vec!["bench".into()],
        rows: tables.iter().map(|table| table.rows).sum(),
        transactions: 0,
        tables,
        backlog: Backlog::None,
    }
}

pub fn all(options: &Options) -> [Workload; 3] {
    let plain = oltp_tables(options.scaled(250_000));
    let mut indexed = plain.clone();
    for table in &mut indexed {
        table.columns.push_str(", KEY c_1 (c), KEY pad_1 (pad)");
    }
    [
        copy_workload("copy", "4 tables with an index, from nothing", plain),
        copy_workload("copy-indexed", "4 tables with three indexes, from nothing", indexed),
        copy_workload(
            "copy-tpcc",
            "the tables of TPC-C, from nothing",
            crate::tpcc::workload(options).tables,
        ),
    ]
}

pub async fn run(workload: &Workload, options: &Options, builds: &[Build], report: &mut Report) {
    fill_source(workload).await;
    let (source_pid, target_pid) = (pid(servers().source).await, pid(servers().target).await);
    for at in 0..options.runs {
        for (name, line) in competitors(&workload.tables)
            .into_iter()
            .filter(|_| !options.workers.is_empty())
        {
            clear_target().await;
            let _ = std::fs::remove_dir_all(guard::folder().join("dump"));
            let meter = Meter::start(source_pid, target_pid, Vec::new());
            shell(&line).await;
            report.add(workload, name, meter.end());
            compare(&workload.schemas, &workload.tables).await;
        }
        for build in rotated(builds, at) {
            let file = build.job_file(workload.name, "bench", "snapshot");
            report.add(workload, build.name(), copy(build, workload, &file).await);
        }
    }
    report.print_workload(workload.name);
}

/// Copies through a proxy that delays each statement, as a target with many slow cores would, with several limits of connections.
pub async fn with_slow_statements(options: &Options, builds: &[Build], report: &mut Report) {
    let workload = copy_workload("connections", "a copy to a slow target", oltp_tables(options.scaled(100_000)));
    fill_source(&workload).await;
    let proxy = Line::slow(servers().target.port, STATEMENT_DELAY).await;
    let build = builds.last().expect("the build under test");
    for connections in [1, 2, 4, 16].repeat(options.runs) {
        let apply = format!("[apply]\nconnections = {connections}\n");
        let file = build.job_file_through(proxy.port, workload.name, "bench", "snapshot", &apply);
        report.add(
            &workload,
            &format!("up to {connections}"),
            copy(build, &workload, &file).await,
        );
    }
    report.print_workload(workload.name);
}

async fn fill_source(workload: &Workload) {
    create_tables(servers().source, "bench", &workload.tables).await;
    run_statement(&mut unlogged_session(servers().source).await, "RESET BINARY LOGS AND GTIDS").await;
}

/// Runs the job in `file`, which has the name of the workload.
async fn copy(build: &Build, workload: &Workload, file: &str) -> Run {
    clear_target().await;
    let meter = Meter::start(pid(servers().source).await, pid(servers().target).await, build.pids());
    build.ask(&["submit", file]);
    await_copy(build, workload.name, workload.tables.len() + 1).await;
    let run = meter.end();
    compare(&workload.schemas, &workload.tables).await;
    build.ask(&["purge", workload.name, "--yes", "--target"]);
    run
}

pub async fn clear_target() {
    let mut conn = unlogged_session(servers().target).await;
    for statement in [
        "DROP DATABASE IF EXISTS bench",
        "CREATE DATABASE bench",
        "SET GLOBAL local_infile = OFF",
    ] {
        run_statement(&mut conn, statement).await;
    }
}

/// Waits until the copy of every table stands on the target.
pub async fn await_copy(build: &Build, job: &str, tables: usize) {
    let mut conn = servers().target.conn().await;
    let meta = build.meta_schema();
    let query = format!("SELECT COUNT(*) FROM {meta}.copy WHERE job = '{job}' AND state = 'done'");
    loop {
        // The tables of peer itself are made by the first acquire.
        let done: Option<usize> = conn.query_first(&query).await.unwrap_or(None);
        if done == Some(tables) {
            return;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the other tools, each with its shell command. All write the target's binary log, as `peer` does.
fn competitors(tables: &[Table]) -> [(&'static str, String); 2] {
    let [dump, client] = ["PEER_BENCH_DUMP", "PEER_BENCH_CLIENT"].map(|name| std::env::var(name).unwrap());
    let [from, to] =
        [servers().source, servers().target].map(|server| format!("--user=root --host=127.0.0.1 --port={}", server.port));
    let folder = guard::folder().join("dump").display().to_string();
    let rows = tables.iter().map(|table| table.rows).max().unwrap_or(0) / 8;
    [
        (
            "mydumper, myloader",
            format!(
                "mydumper {from} -B bench -o {folder} -t 4 --rows {rows} --no-locks -v 1 && \
                 myloader {to} -d {folder} -t 4 --enable-binlog -v 1"
            ),
        ),
        (
            "mysqldump | mysql",
            format!("{dump} {from} --single-transaction --set-gtid-purged=OFF bench | {client} {to} bench"),
        ),
    ]
}
