//! `peer` and MySQL's own replica in turn on the same two servers, from the same backlog: `scripts/bench`.
//!
//! Both servers are fully durable. For a workload of changes everything is stopped, the backlog lies in the source's binlog, and the
//! clock runs from the start of the contestant until the target shows the last transaction; then the tables are compared. Ratios
//! count, not times: the machine is shared by servers and peers. Every workload is made from a fixed seed.

#![allow(clippy::unwrap_used)]

#[path = "../../tests/support/mod.rs"]
mod support;

mod bandwidth;
mod chart;
mod copy;
mod harness;
mod latency;
mod link;
mod many_jobs;
mod many_tables;
mod measure;
mod native;
mod pauses;
mod peers;
mod report;
mod resync;
mod tpcc;
mod transforms;
mod workload;

use std::path::PathBuf;

use report::Report;

/// What the command line asks for.
pub struct Options {
    /// Runs of each contestant; the median counts.
    pub runs: usize,
    /// Workloads are cut to this part of their transactions and rows.
    pub scale: f64,
    /// Names of what to run; empty: all.
    pub only: Vec<String>,
    /// Where the figures go as JSON.
    pub json: Option<String>,
    /// Where the ratios go as a picture.
    pub svg: Option<String>,
    /// Workers of MySQL's replica, a contestant each.
    pub workers: Vec<u32>,
    /// Another build of `peer`, which takes the place of the replica and of `mysqldump`.
    pub baseline: Option<PathBuf>,
    /// The target runs with `sync_binlog = 0` and `innodb_flush_log_at_trx_commit = 2`.
    pub is_relaxed: bool,
    /// Both the replica and `peer` compress with Zstandard.
    pub is_zstd: bool,
}

impl Options {
    fn read() -> Self {
        let mut options = Self {
            runs: 3,
            scale: 1.0,
            only: Vec::new(),
            json: None,
            svg: None,
            workers: vec![4, 16],
            baseline: None,
            is_relaxed: false,
            is_zstd: false,
        };
        let mut words = std::env::args().skip(1);
        while let Some(word) = words.next() {
            let mut value = |what: &str| words.next().unwrap_or_else(|| panic!("{word} needs {what}"));
            match word.as_str() {
                "--runs" => options.runs = value("a number").parse().expect("--runs takes a number"),
                "--scale" => options.scale = value("a number").parse().expect("--scale takes a number"),
                "--json" => options.json = Some(value("a file")),
                "--svg" => options.svg = Some(value("a file")),
                "--baseline" => options.baseline = Some(value("a file").into()),
                "--relaxed" => options.is_relaxed = true,
                "--zstd" => options.is_zstd = true,
                "--workers" => {
                    let list = value("numbers");
                    options.workers = list
                        .split_terminator(',')
                        .map(|n| n.parse().expect("--workers takes numbers"))
                        .collect();
                }
                // `cargo bench` adds it.
                "--bench" => {}
                name => options.only.push(name.to_ascii_lowercase()),
            }
        }
        if options.baseline.is_some() {
            options.workers.clear();
        }
        options
    }

    pub fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == &name.to_ascii_lowercase())
    }

    /// Returns whether the benchmark `whole`, or its part `whole-part`, is wanted.
    pub fn wants_part(&self, whole: &str, part: &str) -> bool {
        self.wants(whole) || self.wants(&format!("{whole}-{part}"))
    }

    /// Writes the files that were asked for, with what is known so far.
    fn save(&self, report: &Report) {
        for (file, text) in [(&self.json, report.json()), (&self.svg, report.svg())] {
            if let Some(file) = file {
                std::fs::write(file, text).unwrap_or_else(|error| panic!("{file}: {error}"));
            }
        }
    }

    pub fn scaled(&self, count: u64) -> u64 {
        ((count as f64 * self.scale) as u64).max(1)
    }
}

#[tokio::main]
async fn main() {
    let options = Options::read();
    link::run(options.scaled(10), |name| options.wants(name)).await;
    harness::set_durability(support::servers::servers().target, !options.is_relaxed).await;
    let mut report = Report::default();
    let builds = peers::builds(&options);
    for workload in workload::all(&options) {
        if options.wants(workload.name) {
            harness::run_workload(&workload, &options, &builds, &mut report).await;
            options.save(&report);
        }
    }
    if options.only.is_empty() || options.only.iter().any(|only| only.starts_with("line")) {
        bandwidth::run(&options).await;
    }
    if options.wants("resync") {
        resync::run(&options).await;
    }
    for workload in copy::all(&options) {
        if options.wants(workload.name) {
            copy::run(&workload, &options, &builds, &mut report).await;
        }
    }
    if options.wants("connections") {
        copy::with_slow_statements(&options, &builds, &mut report).await;
    }
    for rate in [50, 300] {
        if options.wants(&format!("latency-{rate}")) {
            latency::run(rate, &options, &builds, &mut report).await;
        }
    }
    if options.wants_part("many-jobs", "cost") || options.wants("many-jobs-frozen") {
        many_jobs::run(&options, &builds).await;
    }
    if options.wants("transforms") {
        transforms::run(&options, builds.last().expect("the build under test")).await;
    }
    if options.wants("many-tables") {
        many_tables::run().await;
    }
    if options.wants("pauses") {
        pauses::run().await;
    }
    report.print();
    options.save(&report);
}
