//! Runs the planner against a modelled target, without a server (docs/algorithms/planner.md#simulation).
//!
//! `PLANNER_SEEDS=FROM..TO` selects other sequences. A failure prints its seed, and every statement, plan and stop.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod cases;
mod model;
mod scenario;
#[path = "../../../../tests/support"]
mod support {
    pub mod random;
}

use std::panic::{AssertUnwindSafe, catch_unwind};

use itertools::iproduct;
use model::{Crashes, World};
use scenario::{Action, Change, Method, Setup, Shard};
use support::random::Random;

const HEADLINES_MAX: usize = 30;

/// Returns the report of a failure.
fn simulate(setup: &Setup, actions: &[Action], crashes: Crashes) -> Option<String> {
    let mut world = World::new(crashes);
    let outcome = catch_unwind(AssertUnwindSafe(|| scenario::run(&mut world, setup, actions)));
    let fault = outcome
        .unwrap_or_else(|panic| Err(panic.downcast_ref::<String>().cloned().unwrap_or_default()))
        .err()?;
    Some(format!("{fault}\n{setup:?}\n{actions:?}\n{}", world.history()))
}

fn assert_none_failed(failures: &[String]) {
    let headlines: Vec<&str> = failures
        .iter()
        .filter_map(|report| report.lines().next())
        .take(HEADLINES_MAX)
        .collect();
    let shortest = failures.iter().min_by_key(|report| report.len());
    assert!(
        failures.is_empty(),
        "{} failed\n{}\n\n{}",
        failures.len(),
        headlines.join("\n"),
        shortest.unwrap()
    );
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

/// Runs each event of the decision table on a table with these other rows, with a crash after each step.
fn run_cells(shard: Shard, has_foreign_rows: bool) {
    let setups = Setup::all()
        .into_iter()
        .filter(|setup| setup.shard == shard && (setup.admits_foreign_rows() || !has_foreign_rows));
    let failures = iproduct!(setups, Action::events()).filter_map(|(mut setup, event)| {
        setup.is_partitioned = matches!(event, Action::TruncatePartition | Action::ExchangePartition);
        let mut actions = vec![Action::Write, Action::AddForeignIndex, Action::AddForeignColumn, event];
        if has_foreign_rows {
            actions.insert(1, Action::AddForeignRow);
        }
        simulate(&setup, &actions, Crashes::AfterEachStep)
    });
    assert_none_failed(&failures.collect::<Vec<_>>());
}

#[test]
fn every_cell_is_safe_without_other_rows() {
    run_cells(Shard::None, false);
}

#[test]
fn every_cell_is_safe_with_another_shard() {
    run_cells(Shard::SameJob, false);
}

#[test]
fn every_cell_is_safe_with_foreign_rows() {
    run_cells(Shard::None, true);
    run_cells(Shard::OtherJob, true);
}

#[test]
fn random_sequences_lose_nothing_and_reach_no_dead_end() {
    run_seeds(scenario::selected_seeds(0..300));
}

#[test]
fn resync_over_a_missed_drop_stops_before_its_first_step() {
    let setup = Setup {
        on_ddl: "{ drop-table = \"skip\" }",
        ..Setup::all().remove(0)
    };
    let actions = [Action::Lag, Action::Drop, Action::Create, Action::LoseBacklog];
    let mut world = World::new(Crashes::Never);
    scenario::run(&mut world, &setup, &actions).unwrap();
    let history = world.history();
    let after_gap = history.split_once("the log is purged").unwrap().1;
    let next = after_gap.lines().nth(1).unwrap();
    assert!(next.contains("`on_ddl` keeps the rows of dropped tables"), "{history}");
}

#[test]
fn table_that_left_in_one_gap_is_not_overwritten_after_the_next() {
    let setup = Setup {
        on_ddl: "{ drop-table = \"skip\" }",
        ..Setup::all().remove(0)
    };
    let actions = [
        Action::Lag,
        Action::Drop,
        Action::LoseBacklog,
        Action::Lag,
        Action::Create,
        Action::LoseBacklog,
    ];
    assert_eq!(simulate(&setup, &actions, Crashes::Never), None);
}

#[test]
fn plan_says_what_it_destroys() {
    let mut world = World::new(Crashes::Never);
    scenario::run(
        &mut world,
        &Setup::all()[0],
        &[Action::Alter(Change::DropColumn, Method::InPlace)],
    )
    .unwrap();
    let plan = "1. record the statement in the journal\n\
                2. run ALTER TABLE `shop`.`t` DROP COLUMN `n`\n   destroys column n of shop.t\n\
                3. check the definition of shop.t\n";
    assert!(world.history().ends_with(plan), "{}", world.history());
}
