//! `peer resync` after purged logs, over an emulated line of 100 Mbit/s and 60 ms, against a new copy and pt-table-sync. The table has
//! a million incompressible rows of 1 kB, of which none or one in a thousand differ.

use std::time::{Duration, Instant};

use crate::bandwidth::{RATE, incompressible};
use crate::harness::{compare, create_tables, run as run_statement, shell, unlogged_session};
use crate::measure::median;
use crate::peers::Build;
use crate::report::UNDER_TEST;
use crate::support::emulated_link::Line;
use crate::support::line::Line as DelayedPort;
use crate::support::peers::binary_under_test;
use crate::support::programs;
use crate::support::servers::servers;
use crate::support::wait::until;
use crate::{Options, copy};

const JOB: &str = "resync";
const DELAY: Duration = Duration::from_millis(30);

/// Seconds, and bytes on the line in both directions.
type Cost = [f64; 2];

/// Changes a random thousandth of the source's rows without logging it, and returns how many.
async fn change_rows() -> u64 {
    let mut conn = unlogged_session(servers().source).await;
    run_statement(&mut conn, "UPDATE bench.t SET v = RANDOM_BYTES(1000) WHERE RAND() < 0.001").await;
    conn.affected_rows()
}

/// Stops the job, and purges a transaction that it needs.
async fn break_history(build: &Build) {
    build.ask(&["stop", JOB, "--fence"]);
    let source = servers().source;
    source.run(&["DROP TABLE IF EXISTS bench.missing", "FLUSH BINARY LOGS"]).await;
    let purge = format!("PURGE BINARY LOGS TO '{}'", source.log_end().await.0);
    while source.number("SELECT GTID_SUBSET(@@gtid_executed, @@gtid_purged)").await == 0 {
        source.run(&[&purge]).await;
    }
}

/// Runs the commands, and waits until the job is up to date. Also returns the number of rows that a resynchronization has written.
fn measure(build: &Build, commands: &[&[&str]]) -> (Cost, u64) {
    let began = Instant::now();
    let before = build.line().bytes();
    commands.iter().for_each(|command| drop(build.ask(command)));
    let status = until("the job is up to date", || {
        std::thread::sleep(Duration::from_millis(400));
        Some(build.ask(&["status", JOB])).filter(|status| status["caught_up"] == true)
    });
    let tables = status["copy"]["tables_detail"].as_array().unwrap();
    let written = tables.iter().filter_map(|table| table["resync"]["written"].as_u64()).sum();
    (
        [began.elapsed().as_secs_f64(), (build.line().bytes() - before) as f64],
        written,
    )
}

/// Runs pt-table-sync next to the source. Its connection to the target has the line's delay, but not its rate limit.
async fn pt_table_sync() -> Cost {
    let program = programs::tool(&["pt-online-schema-change"]).with_file_name("pt-table-sync");
    let target = servers().target;
    let delayed = DelayedPort::delayed(target.port, 2 * DELAY).await;
    let traffic = async || target.status("Bytes_sent").await + target.status("Bytes_received").await;
    let before = traffic().await;
    let began = Instant::now();
    // Exit code 2 means that rows differed.
    shell(&format!(
        "{} --execute --no-version-check --no-check-slave h=127.0.0.1,u=root,P={},D=bench,t=t P={} || [ $? = 2 ]",
        program.display(),
        servers().source.port,
        delayed.port
    ))
    .await;
    [began.elapsed().as_secs_f64(), (traffic().await - before) as f64]
}

fn print(label: &str, runs: &[Cost], [copy_seconds, copy_bytes]: Cost) {
    let [seconds, bytes] = [0, 1].map(|at| median(runs.iter().map(|run| run[at])));
    println!(
        "{label}: {seconds:.1} s, {:.1} times as fast as a copy; {:.2} MB, {:.3} % of a copy",
        copy_seconds / seconds,
        bytes / 1e6,
        bytes / copy_bytes * 100.0
    );
}

pub async fn run(options: &Options) {
    let tables = incompressible(options.scaled(1_000_000));
    let line = Line {
        rate: RATE,
        delay: DELAY,
        loss: 0,
    };
    let build = Build::start(UNDER_TEST, binary_under_test(), options, Some(line));
    create_tables(servers().source, "bench", &tables).await;
    copy::clear_target().await;
    let (copy, _) = measure(&build, &[&["submit", &build.job_file(JOB, "bench", "snapshot")]]);
    print("a new copy", &[copy], copy);
    for (label, differs) in [("nothing differs", false), ("0.1 % of the rows differ", true)] {
        let mut runs = Vec::new();
        for _ in 0..options.runs {
            break_history(&build).await;
            let changed = if differs { change_rows().await } else { 0 };
            let (cost, written) = measure(&build, &[&["resync", JOB, "--yes"], &["resume", JOB]]);
            assert_eq!(written, changed, "only the rows that differ are written");
            compare(&["bench".into()], &tables).await;
            runs.push(cost);
        }
        print(&format!("peer resync, {label}"), &runs, copy);
    }
    println!("peak memory of a peer: {} MiB", build.peak_mib());
    build.ask(&["purge", JOB, "--yes", "--target"]);
    for (label, differs) in [("nothing differs", false), ("0.1 % of the rows differ", true)] {
        if differs {
            change_rows().await;
        }
        print(&format!("pt-table-sync, one run, {label}"), &[pt_table_sync().await], copy);
        compare(&["bench".into()], &tables).await;
    }
}
