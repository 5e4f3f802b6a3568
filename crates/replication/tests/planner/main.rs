//! Runs the planner against a modelled target, without a server (docs/algorithms/planner.md#simulation).
//!
//! `PLANNER_SEEDS=FROM..TO` selects other sequences. A failure prints its seed, and every statement, plan and stop.

mod model;
mod scenario;
#[path = "../../../../tests/support"]
mod support {
    pub mod random;
}

use std::panic::{AssertUnwindSafe, catch_unwind};

use itertools::iproduct;
use model::{Crashes, World};
use scenario::{Action, Setup};
use support::random::Random;

const HEADLINES_MAX: usize = 30;

/// Returns the report of a failure.
fn simulate(setup: &Setup, actions: &[Action], crashes: Crashes) -> Option<String> {
    let mut world = World::new(crashes);
    let outcome = catch_unwind(AssertUnwindSafe(|| scenario::run(&mut world, setup, actions)));
    let fault = outcome.unwrap_or_else(|panic| Err(panic.downcast_ref::<String>().cloned().unwrap_or_default())).err()?;
    Some(format!("{fault}\n{setup:?}\n{actions:?}\n{}", world.history()))
}

fn assert_none_failed(failures: &[String]) {
    let headlines: Vec<&str> = failures.iter().filter_map(|report| report.lines().next()).take(HEADLINES_MAX).collect();
    let shortest = failures.iter().min_by_key(|report| report.len());
    assert!(failures.is_empty(), "{} failed\n{}\n\n{}", failures.len(), headlines.join("\n"), shortest.unwrap());
}

fn run_seeds(seeds: std::ops::Range<u64>) {
    let failures = seeds.filter_map(|seed| {
        let (setup, actions) = scenario::random_sequence(seed);
        let crashes = match seed % 3 {
            0 => Crashes::Never,
            1 => Crashes::AfterEachStep,
            _ => Crashes::Sometimes(Random(seed)),
        };
        Some(format!("seed {seed}: {}", simulate(&setup, &actions, crashes)?))
    });
    assert_none_failed(&failures.collect::<Vec<_>>());
}

#[test]
fn every_event_is_safe_for_all_attributes_with_a_crash_after_each_step() {
    let cells = iproduct!(Setup::all(), [false, true], Action::events());
    let failures = cells.filter(|(setup, has_foreign_rows, _)| !has_foreign_rows || setup.admits_foreign_rows()).filter_map(
        |(mut setup, has_foreign_rows, event)| {
            setup.is_partitioned = matches!(event, Action::TruncatePartition | Action::ExchangePartition);
            let mut actions = vec![Action::Write, Action::AddForeignIndex, event, Action::Write];
            if has_foreign_rows {
                actions.splice(1..1, [Action::AddForeignRow, Action::AddForeignColumn]);
            }
            simulate(&setup, &actions, Crashes::AfterEachStep)
        },
    );
    assert_none_failed(&failures.collect::<Vec<_>>());
}

#[test]
fn random_sequences_lose_nothing_and_reach_no_dead_end() {
    let seeds = std::env::var("PLANNER_SEEDS").unwrap_or_else(|_| "0..500".into());
    let (from, to) = seeds.split_once("..").unwrap();
    run_seeds(from.parse().unwrap()..to.parse().unwrap());
}
