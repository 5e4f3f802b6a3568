//! Cases × ways: whatever is committed on the source is on the target, whichever way it travels.
//!
//! A case (`case.rs`) is a name, statements that make its tables and statements that write its rows. It runs three ways:
//! `copy` (everything is written before the job), `stream` (written while the job streams) and `kill` (the same, and the
//! peer of the sink gets SIGKILL in the middle of it). Many cases share one job, each has a schema of its own; the
//! verdict is per case: same tables, same definitions, same rows (`support::compare` says what the same means).
//!
//! To add cases: a file `cases/<topic>.rs` with `pub fn cases() -> Vec<Case>` and its line in `cases/mod.rs`. What a case
//! can set and do stands in `case.rs`. Statements name tables without a schema; `{schema}` is the schema of the case.
//!
//!   scripts/test --test integration fidelity --no-capture              the table: case | copy | stream | kill
//!   FIDELITY=json,bits scripts/test --test integration fidelity::every_case     only the cases whose names contain one of these
//!   scripts/test --test integration fidelity::every_case_arrives_in_the_stream     only this way

mod case;
mod cases;
mod runner;
use crate::support;

use std::collections::BTreeMap;

use case::{Case, Mode, Verdict};
use runner::run_cases;
use support::parallel::in_parallel;
use support::servers::{Dialect, Server, servers, start};

/// Each schema change restarts the stream, at a cost that grows with the tables of its job.
const CASES_PER_JOB: usize = 25;

/// The cases that `FIDELITY` names, or all.
fn selected_cases() -> Vec<Case> {
    let wanted = std::env::var("FIDELITY").unwrap_or_default();
    let wanted: Vec<&str> = wanted.split(',').filter(|word| !word.is_empty()).collect();
    let is_wanted = |case: &Case| wanted.is_empty() || wanted.iter().any(|word| case.name.contains(word));
    cases::all().into_iter().filter(is_wanted).collect()
}

/// Prints `case | copy | stream | kill` and, below it, what is not `ok`.
fn print(cases: &[Case], verdicts: &BTreeMap<(&str, Mode), Verdict>) {
    let cell = |case: &Case, mode| verdicts.get(&(case.name, mode)).map_or("-".into(), Verdict::word);
    let width = cases.iter().map(|case| case.name.len()).max().unwrap_or(0);
    let line = |name: &str, cells: [String; 3]| println!("{name:width$} | {:6} | {:6} | {:6}", cells[0], cells[1], cells[2]);
    line("case", Mode::ALL.map(|mode| mode.word().to_owned()));
    for case in cases {
        line(case.name, Mode::ALL.map(|mode| cell(case, mode)));
    }
    for ((name, mode), verdict) in verdicts {
        if let Verdict::Wrong(text) = verdict {
            println!("--- {name}, {}:\n{text}", mode.word());
        }
    }
}

#[test]
#[ignore = "needs MySQL"]
fn every_case_arrives_in_the_copy() {
    every_case_arrives(Mode::Copy);
}

#[test]
#[ignore = "needs MySQL"]
fn every_case_arrives_in_the_stream() {
    every_case_arrives(Mode::Stream);
}

#[test]
#[ignore = "needs MySQL"]
fn every_case_arrives_across_a_kill() {
    every_case_arrives(Mode::Kill);
}

fn every_case_arrives(mode: Mode) {
    let cases = tokio::runtime::Runtime::new().unwrap().block_on(supported_cases());
    check(servers().source, &cases, &[mode]);
}

/// The selected cases that this pair of servers supports.
async fn supported_cases() -> Vec<Case> {
    let mut cases = selected_cases();
    if servers().source.is_before_9().await {
        cases.retain(|case| case.name != "tagged_gtids");
    }
    if servers().source.dialect().await != Dialect::MySql {
        // A prepared transaction stays attached to its session there.
        cases.retain(|case| case.name != "xa");
    }
    if servers().source.dialect().await == Dialect::MariaDb {
        // Its row images must be complete (docs/reference/servers.md).
        cases.retain(|case| !["MINIMAL", "NOBLOB"].iter().any(|image| format!("{case:?}").contains(image)));
    }
    // Neither an older source nor an older target knows the type.
    if servers().source.is_before_9().await || servers().target.is_before_9().await {
        cases.retain(|case| case.name != "vectors");
    }
    if servers().target.is_before_9().await {
        // They hold a TIME of 838 hours in JSON, which no statement makes there (docs/guides/tables.md).
        cases.retain(|case| !["json_scalars", "json_from_columns"].contains(&case.name));
    }
    cases
}

#[test]
#[ignore = "needs MySQL"]
fn unlogged_innodb_cascades_are_replicated() {
    let mut cases = selected_cases();
    cases.retain(|case| case.name.starts_with("fk_"));
    let source = start("native", &["--innodb_native_foreign_keys=ON"]);
    check(source, &cases, &Mode::ALL);
}

fn check(source: Server, cases: &[Case], modes: &[Mode]) {
    assert!(!cases.is_empty(), "FIDELITY selects no case for this test");
    let mut verdicts = BTreeMap::new();
    for &mode in modes {
        let batches = in_parallel(cases.chunks(CASES_PER_JOB), |batch| run_cases(source, mode, batch));
        for (name, verdict) in batches.into_iter().flatten() {
            verdicts.insert((name, mode), verdict);
        }
    }
    print(cases, &verdicts);
    let wrong: Vec<_> = verdicts
        .iter()
        .filter(|(_, verdict)| verdict.is_wrong())
        .map(|(at, _)| at)
        .collect();
    assert!(wrong.is_empty(), "not equal on both sides: {wrong:?}");
}
