//! The seeded tester of promises P14 and P15: no combination of features ends in a dead end, or loses data that a job does not own.
//!
//! A seed draws a `topology`, and `scenario` then draws writes, schema changes, commands, kills and accidents. When a job stops,
//! `operator` runs the commands that its error suggests. After each round, `oracle` compares the targets with the `model`.
//! A seed determines the steps, but not how they interleave with the jobs. `scripts/suites/combinations` lists the environment variables.

mod model;
mod operator;
mod oracle;
mod scenario;
mod site;
mod topology;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use itertools::Itertools;
use scenario::{Mode, Scenario};
use site::Sites;
use topology::Kind;

use crate::support::parallel::{WORKERS, on_workers};

#[test]
#[ignore = "needs MySQL and Percona Toolkit"]
fn p14_p15_suggested_commands_repair_the_targets() {
    run_seeds(Mode::Mixed);
}

#[test]
#[ignore = "needs MySQL and Percona Toolkit"]
fn p14_one_resync_ends_a_stop_whatever_the_source_does() {
    run_seeds(Mode::DuringStop);
}

fn run_seeds(mode: Mode) {
    let first = setting("FROM", 1);
    let seeds = (first..first + setting("SEEDS", 3)).filter(|seed| is_selected(Kind::of_seed(*seed)));
    let start = Instant::now();
    let mut results = on_workers(setting("WORKERS", WORKERS), Sites::new, seeds, |sites, seed| {
        run_seed(seed, mode, sites)
    });
    results.sort_by_key(|result| result.seed);
    print_summary(&results, start.elapsed());
    assert!(!results.is_empty(), "no seed was selected");
    assert!(results.iter().all(|result| result.verdict.is_ok()), "some seeds failed");
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("silent difference: {0}")]
    Difference(String),
    #[error("lost data that the job does not own: {0}")]
    Loss(String),
    #[error("dead end: {0}")]
    DeadEnd(String),
    #[error("advice that does not work: {0}")]
    BadAdvice(String),
    #[error("refused command: {0}")]
    Refusal(String),
    #[error("hang: {0}")]
    Hang(String),
    #[error("the tester panicked")]
    Panic,
}

type Outcome<T = ()> = Result<T, Failure>;

struct SeedResult {
    seed: u64,
    /// The error code of each stop whose commands were run.
    stops: Vec<String>,
    verdict: Outcome,
}

fn run_seed(seed: u64, mode: Mode, sites: &Sites) -> SeedResult {
    let start = Instant::now();
    let mut scenario = Scenario::new(seed, mode, sites);
    let verdict = catch_unwind(AssertUnwindSafe(|| scenario.run())).unwrap_or(Err(Failure::Panic));
    let title = format!("seed {seed} ({:?}, {:.1?})", Kind::of_seed(seed), start.elapsed());
    match &verdict {
        Ok(()) if variable("LOG").is_some() => println!("{title}: passed\n{}", scenario.report()),
        Ok(()) => println!("{title}: passed"),
        Err(failure) => println!("{title}: {failure}\n{}", scenario.report()),
    }
    SeedResult {
        seed,
        stops: scenario.finish(),
        verdict,
    }
}

fn print_summary(results: &[SeedResult], elapsed: Duration) {
    let mut by_kind: BTreeMap<Kind, Vec<&SeedResult>> = BTreeMap::new();
    for result in results {
        by_kind.entry(Kind::of_seed(result.seed)).or_default().push(result);
    }
    println!("| Topology | Seeds | Passed | Stops whose commands were run |\n|---|---|---|---|");
    for (kind, results) in by_kind {
        let passed = results.iter().filter(|result| result.verdict.is_ok()).count();
        let stops = results.iter().flat_map(|result| &result.stops).sorted().dedup_with_count();
        let stops = stops.map(|(count, code)| format!("{count} × {code}")).join(", ");
        println!("| {kind:?} | {} | {passed} | {stops} |", results.len());
    }
    println!("{} seeds in {elapsed:.0?}", results.len());
    for result in results {
        if let Err(failure) = &result.verdict {
            let reason = failure.to_string().split_whitespace().join(" ");
            println!(
                "failed: seed {} ({:?}): {reason:.400}",
                result.seed,
                Kind::of_seed(result.seed)
            );
        }
    }
}

fn is_selected(kind: Kind) -> bool {
    variable("TOPOLOGY").is_none_or(|name| name.eq_ignore_ascii_case(&format!("{kind:?}")))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(format!("COMBINATIONS_{name}")).ok()
}

fn setting(name: &str, default: u64) -> u64 {
    variable(name).map_or(default, |text| text.parse().expect("a number"))
}
