//! The cost of an origin column and one hash: the copy and the backlog of W2, with and without them.

use std::time::Instant;

use crate::Options;
use crate::harness::{self, await_catch_up, create_tables, unlogged_session, write_backlog};
use crate::measure::median;
use crate::peers::{Build, rotated};
use crate::support::servers::servers;
use crate::support::wait::until;
use crate::workload::{self, Workload};

const JOB: &str = "transforms";
const RULE: &str = "[[tables]]\nschema = \"bench\"\ntable = '/sbtest\\d/'\n\
                    add = { shard = { from = \"schema\", origin = true } }\nmask = { pad = { hash = { secret = \"bench\" } } }\n";

pub async fn run(options: &Options, build: &Build) {
    let workload = workload::all(options)
        .into_iter()
        .find(|workload| workload.name == "W2")
        .unwrap();
    build.set_mask_key("bench");
    let mut source = unlogged_session(servers().source).await;
    harness::run(&mut source, "SET GLOBAL binlog_row_metadata = FULL").await;
    let mut runs = Vec::new();
    for at in 0..options.runs {
        for rule in rotated(&["", RULE], at) {
            runs.push((*rule, measure(&workload, build, rule).await));
        }
    }
    harness::run(&mut source, "SET GLOBAL binlog_row_metadata = DEFAULT").await;
    for (at, phase) in ["copy", "backlog"].into_iter().enumerate() {
        let [plain, transformed] = ["", RULE].map(|rule| median(runs.iter().filter(|run| run.0 == rule).map(|run| run.1[at])));
        let percent = 100.0 * plain / transformed;
        println!("{phase} of W2: {plain:.2} s, and {transformed:.2} s with an origin and a hash ({percent:.0} % of the speed)");
    }
}

/// Returns the seconds for the copy and for the backlog.
async fn measure(workload: &Workload, build: &Build, rule: &str) -> [f64; 2] {
    create_tables(servers().source, "bench", &workload.tables).await;
    harness::run(&mut unlogged_session(servers().target).await, "DROP DATABASE IF EXISTS bench").await;
    let file = build.job_file(JOB, "bench", "snapshot");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace("[[tables]]", &format!("{rule}[[tables]]"))).unwrap();
    let await_state = |state: &str| {
        until(state, || (build.ask(&["status", JOB])["state"] == state).then_some(()));
    };

    let start = Instant::now();
    build.ask(&["submit", &file, "--no-check"]);
    await_state("streaming");
    let copy = start.elapsed();

    build.ask(&["stop", JOB]);
    await_state("stopped");
    write_backlog(workload).await;
    let start = Instant::now();
    build.ask(&["resume", JOB]);
    await_catch_up(&workload.schemas).await;
    let backlog = start.elapsed();

    build.ask(&["verify", JOB]);
    build.ask(&["stop", JOB]);
    await_state("stopped");
    build.ask(&["purge", JOB, "--yes", "--target"]);
    [copy, backlog].map(|time| time.as_secs_f64())
}
