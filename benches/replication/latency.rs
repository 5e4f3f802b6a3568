//! From the source's acknowledgement of a commit until the row is visible on the target.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;

use crate::Options;
use crate::harness::{self, create_tables, unlogged_session};
use crate::native::Replica;
use crate::peers::{Build, Jobs, rotated};
use crate::report::Report;
use crate::support::servers::servers;
use crate::workload::Table;

/// The pause between two polls of the target, for both contestants. A thread sleeps that long: the runtime's timers have whole milliseconds, as
/// much as what is measured.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Percentiles of one run, milliseconds.
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub struct Latency {
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub max: f64,
}

pub async fn run_rate(rate: u64, seconds: u64) -> Latency {
    let count = rate * seconds;
    let over = Arc::new(AtomicBool::new(false));
    let writing = async {
        let mut conn = servers().source.conn().await;
        let mut acknowledged = Vec::new();
        let start = Instant::now();
        for at in 0..count {
            let due = start + Duration::from_micros(1_000_000 * at / rate);
            tokio::time::sleep_until(due.into()).await;
            harness::run(&mut conn, "INSERT INTO bench.t (v) VALUES (1)").await;
            acknowledged.push((conn.last_insert_id().expect("a number"), Instant::now()));
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        over.store(true, Ordering::Relaxed);
        acknowledged
    };
    let polling = tokio::task::spawn_blocking({
        let (over, runtime) = (Arc::clone(&over), tokio::runtime::Handle::current());
        move || poll_target(&runtime, &over)
    });
    let (acknowledged, seen) = tokio::join!(writing, polling);
    let seen = seen.expect("the polling thread ends in good order");
    let mut waits: Vec<f64> = Vec::new();
    for (id, at) in acknowledged {
        let visible = seen
            .iter()
            .find(|(newest, _)| *newest >= id)
            .expect("every row arrives within 2 s")
            .1;
        waits.push(visible.saturating_duration_since(at).as_secs_f64() * 1000.0);
    }
    waits.sort_by(f64::total_cmp);
    let part = |share: f64| waits[((waits.len() - 1) as f64 * share) as usize];
    Latency {
        p50: part(0.5),
        p90: part(0.9),
        p99: part(0.99),
        max: part(1.0),
    }
}

/// The newest row that the target shows, whenever it is another one.
fn poll_target(runtime: &tokio::runtime::Handle, over: &AtomicBool) -> Vec<(u64, Instant)> {
    let mut conn = runtime.block_on(servers().target.conn());
    let mut seen: Vec<(u64, Instant)> = Vec::new();
    while !over.load(Ordering::Relaxed) {
        let newest: Option<u64> = runtime
            .block_on(conn.query_first("SELECT MAX(id) FROM bench.t"))
            .unwrap()
            .flatten();
        if let Some(newest) = newest.filter(|newest| seen.last().is_none_or(|(last, _)| newest > last)) {
            seen.push((newest, Instant::now()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    seen
}

pub async fn run(rate: u64, options: &Options, builds: &[Build], report: &mut Report) {
    let seconds = options.scaled(15);
    for at in 0..options.runs {
        if options.baseline.is_none() {
            prepare().await;
            let replica = Replica::prepare(4, options.is_zstd).await;
            replica.start().await;
            report.add_latency(rate, "replica, 4 workers", run_rate(rate, seconds).await);
            replica.end().await;
        }
        for build in rotated(builds, at) {
            report.add_latency(rate, build.name(), measure_build(build, rate, seconds).await);
        }
    }
    report.print_latency(rate);
}

pub async fn measure_build(build: &Build, rate: u64, seconds: u64) -> Latency {
    prepare().await;
    let jobs = Jobs::submit(build, &format!("latency-{rate}"), &["bench".into()]);
    let latency = run_rate(rate, seconds).await;
    jobs.stop();
    jobs.purge();
    latency
}

pub async fn prepare() {
    let tables = &[Table {
        name: "t".into(),
        columns: "id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, v INT NOT NULL".into(),
        rows: 0,
        row: String::new(),
    }];
    for server in [servers().source, servers().target] {
        create_tables(server, "bench", tables).await;
        harness::run(&mut unlogged_session(server).await, "RESET BINARY LOGS AND GTIDS").await;
    }
}
