//! Whole jobs over an emulated line of 100 Mbit/s and 60 ms: the share of the line that they use, their latency, and the share that they
//! leave to a loss-based flow. `link` measures the transport alone.

use std::time::{Duration, Instant};

use peer_replication::link::Congestion;

use crate::harness::{await_catch_up, compare, create_tables, run as run_statement, unlogged_session};
use crate::measure::median;
use crate::peers::{Build, Jobs, binaries};
use crate::support::emulated_link::Line;
use crate::support::servers::servers;
use crate::workload::Table;
use crate::{Options, copy, latency, link};

pub const RATE: u64 = 12_500_000;
const ROW_BYTES: u64 = 1_000;
/// Rows in one transaction of the backlog.
const TRANSACTION_ROWS: u64 = 20;

pub fn incompressible(rows: u64) -> [Table; 1] {
    [Table {
        name: "t".into(),
        columns: format!("id INT NOT NULL PRIMARY KEY, v VARBINARY({ROW_BYTES}) NOT NULL"),
        rows,
        row: format!("{{n}}, RANDOM_BYTES({ROW_BYTES})"),
    }]
}

/// Returns the percentage of the line that these bytes take. For a job they are the rows' values, and the time includes its start.
fn share(bytes: u64, time: Duration) -> f64 {
    bytes as f64 / time.as_secs_f64() / RATE as f64 * 100.0
}

/// Copies the table, and returns its share of the line and that of `other`.
async fn copy_share(build: &Build, tables: &[Table], other: Option<&link::Flow>) -> [f64; 2] {
    copy::clear_target().await;
    let file = build.job_file("line-copy", "bench", "snapshot");
    let other_bytes = || other.map_or(0, link::Flow::bytes);
    let (began, before) = (Instant::now(), other_bytes());
    build.ask(&["submit", &file]);
    copy::await_copy(build, "line-copy", 2).await;
    let shares = [tables[0].rows * ROW_BYTES, other_bytes() - before].map(|bytes| share(bytes, began.elapsed()));
    build.ask(&["purge", "line-copy", "--yes", "--target"]);
    compare(&["bench".into()], tables).await;
    shares
}

/// Returns the share of the line in catching up, and the slowest `peer status` meanwhile, in milliseconds.
async fn catch_up_share(build: &Build, rows: u64) -> (f64, f64) {
    let (schemas, tables) = (["bench".to_owned()], incompressible(0));
    for server in [servers().source, servers().target] {
        create_tables(server, "bench", &tables).await;
    }
    let jobs = Jobs::submit(build, "line-backlog", &schemas);
    jobs.stop();
    let mut source = servers().source.conn().await;
    for first in (0..rows).step_by(TRANSACTION_ROWS as usize) {
        let row = |id| format!("({id}, RANDOM_BYTES({ROW_BYTES}))");
        let values: Vec<String> = (first..first + TRANSACTION_ROWS).map(row).collect();
        run_statement(&mut source, &format!("INSERT INTO bench.t VALUES {}", values.join(","))).await;
    }
    run_statement(&mut source, "INSERT INTO bench.done VALUES (1)").await;
    let began = Instant::now();
    jobs.resume();
    let (mut arriving, mut slowest) = (std::pin::pin!(await_catch_up(&schemas)), Duration::ZERO);
    while tokio::time::timeout(Duration::from_secs(1), &mut arriving).await.is_err() {
        let asked = Instant::now();
        build.ask(&["status", "line-backlog-0"]);
        slowest = slowest.max(asked.elapsed());
    }
    let share = share(rows * ROW_BYTES, began.elapsed());
    jobs.purge();
    compare(&schemas, &tables).await;
    (share, slowest.as_secs_f64() * 1e3)
}

pub async fn run(options: &Options) {
    let tables = incompressible(options.scaled(250_000));
    for loss in [0, 10, 100] {
        let delay = Duration::from_millis(30);
        let line = Line { rate: RATE, delay, loss };
        for (name, binary) in binaries(options) {
            let build = Build::start(name, binary, options, Some(line));
            let label = format!("line, {:.1} % loss, {name}", loss as f64 / 100.0);
            if options.wants_part("line", "copy") || options.wants_part("line", "shared") {
                create_tables(servers().source, "bench", &tables).await;
                run_statement(&mut unlogged_session(servers().source).await, "RESET BINARY LOGS AND GTIDS").await;
            }
            if options.wants_part("line", "copy") {
                let mut shares = Vec::new();
                for _ in 0..options.runs {
                    shares.push(copy_share(&build, &tables, None).await[0]);
                }
                println!("{label}: the copy uses {:.0} % {shares:.0?}", median(shares.clone()));
            }
            if options.wants_part("line", "shared") && loss == 0 {
                let flow = link::Flow::start(build.line(), 64 << 20, Congestion::Cubic).await;
                tokio::time::sleep(Duration::from_secs(3)).await;
                let mut runs = Vec::new();
                for _ in 0..options.runs {
                    runs.push(copy_share(&build, &tables, Some(&flow)).await);
                }
                let [own, other] = [0, 1].map(|at| median(runs.iter().map(|run| run[at])));
                println!("{label}: the copy uses {own:.0} %, and a Cubic flow keeps {other:.0} %");
            }
            if options.wants_part("line", "backlog") {
                let mut runs = Vec::new();
                for _ in 0..options.runs {
                    runs.push(catch_up_share(&build, tables[0].rows).await);
                }
                let (share, slowest) = (median(runs.iter().map(|run| run.0)), median(runs.iter().map(|run| run.1)));
                println!("{label}: catching up uses {share:.0} %, and `peer status` takes up to {slowest:.0} ms");
            }
            if options.wants_part("line", "latency") {
                let latency = latency::measure_build(&build, 50, options.scaled(15)).await;
                println!("{label}: latency in ms at 50 transactions a second: {latency:.1?}");
            }
        }
    }
}
