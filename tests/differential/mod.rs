//! The differential tester of promise P11: a job follows a random migration, and its target must end up equal to the source.
//!
//! The source is the oracle for rows and outlines. Full definitions are compared with the source's if both servers are of one series,
//! and with those of a native replica if there is one. Finally, `peer verify` must confirm the result.
//!
//! `scripts/suites/differential` lists the environment variables, and `script` describes the format of the files in `cases/`.

mod catalog;
mod consumer;
mod contents;
mod generator;
mod mediawiki;
mod outline;
mod pairs;
mod replica;
mod script;
pub mod session;
mod shrink;
mod trial;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::StdRng;
use script::Script;
use session::{SOURCE, Session, TARGET};
use trial::{Verdict, Worker};

use crate::support::parallel::{WORKERS, on_workers};

#[test]
#[ignore = "needs MySQL"]
fn p11_mysql_target_matches_the_source() {
    run_seeds(Variant::Plain, 12);
}

#[test]
#[ignore = "needs MySQL"]
fn p11_hostile_global_settings_change_nothing() {
    run_seeds(Variant::HostileSettings, 3);
}

#[test]
#[ignore = "needs Kafka"]
fn p11_kafka_consumer_matches_the_source() {
    run_seeds(Variant::Kafka, 4);
}

#[test]
#[ignore = "needs MySQL"]
fn p11_recorded_cases_still_pass() {
    run_cases(
        &std::env::var_os("DIFFERENTIAL_CASE").map_or_else(cases_folder, PathBuf::from),
        |_| true,
    );
}

fn cases_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/differential/cases")
}

/// Replays one script, or those that are directly in a folder and that `is_wanted` accepts.
fn run_cases(path: &Path, is_wanted: impl Fn(&Script) -> bool) {
    let mut files = match std::fs::read_dir(path) {
        Ok(entries) => entries
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.is_file())
            .collect(),
        Err(_) => vec![path.to_owned()],
    };
    files.sort();
    let read = |file: PathBuf| (Script::parse(&std::fs::read_to_string(&file).unwrap()), file);
    let cases: Vec<_> = files.into_iter().map(read).filter(|(script, _)| is_wanted(script)).collect();
    assert!(!cases.is_empty(), "no cases in {}", path.display());
    let failures = on_workers(setting("WORKERS", WORKERS), Worker::new, cases, |worker, (script, file)| {
        let (accepted, verdict) = worker.replay(&script);
        let name = file.file_name().unwrap().display().to_string();
        if let Some(step) = script.steps.iter().find(|step| !accepted.steps.contains(step)) {
            println!("{name}: INVALID: the source refused {step}");
            return Some(name);
        }
        println!("{name}: {verdict}");
        if setting("SHRINK", 0) == 1 {
            print_shrunk(worker, &name, &accepted, &verdict);
        }
        (verdict != Verdict::Equal).then_some(name)
    });
    let failures: Vec<_> = failures.into_iter().flatten().collect();
    assert!(failures.is_empty(), "these cases failed: {failures:?}");
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    Plain,
    Kafka,
    /// Each seed draws new global settings. The workers share the servers, so settings also change while a job runs.
    HostileSettings,
}

fn draw_global_settings(seed: u64, probability: f64) {
    let mut random = StdRng::seed_from_u64(seed);
    for (side, server) in [("source", *SOURCE), ("target", *TARGET)] {
        let settings = Session::open(server).draw_global_settings(&mut random, probability);
        println!("settings of seed {seed} on the {side}: {}", settings.join(", "));
    }
}

fn run_seeds(variant: Variant, default_count: u64) {
    if variant == Variant::HostileSettings {
        // Records the original values before any worker connects.
        draw_global_settings(0, 0.0);
    }
    let (from, count, start) = (setting("FROM", 1), setting("SEEDS", default_count), Instant::now());
    let mut results = on_workers(
        setting("WORKERS", WORKERS),
        Worker::new,
        from..from + count,
        |worker, seed| {
            let start = Instant::now();
            let mut trial = worker.begin(generator::options(seed, variant == Variant::Kafka));
            if variant == Variant::HostileSettings {
                draw_global_settings(seed, 0.5);
                trial.end_with_resync();
            }
            generator::generate(seed, &mut trial);
            let (script, verdict) = trial.finish();
            let statements = script.statements();
            println!("seed {seed} ({statements} statements, {:.1?}): {verdict}", start.elapsed());
            if let Some(folder) = std::env::var_os("DIFFERENTIAL_SAVE").filter(|_| verdict != Verdict::Equal) {
                std::fs::create_dir_all(&folder).unwrap();
                std::fs::write(Path::new(&folder).join(format!("seed-{seed}.sql")), script.to_string()).unwrap();
            }
            if setting("SHRINK", 1) == 1 {
                print_shrunk(worker, &format!("seed {seed}"), &script, &verdict);
            }
            SeedResult {
                seed,
                statements,
                verdict,
            }
        },
    );
    results.sort_by_key(|result| result.seed);
    print_summary(&results, start.elapsed());
    assert!(
        results.iter().all(|result| result.verdict == Verdict::Equal),
        "some seeds failed"
    );
}

struct SeedResult {
    seed: u64,
    statements: usize,
    verdict: Verdict,
}

/// `scripts/suites/differential` and `scripts/suites/server-matrix` read these lines.
fn print_summary(results: &[SeedResult], elapsed: Duration) {
    let count = |is_counted: fn(&Verdict) -> bool| results.iter().filter(|result| is_counted(&result.verdict)).count();
    println!(
        "summary: {} seeds, {} equal, {} differences, {} false alarms, {} stops, {} hangs ({} statements in {elapsed:.0?})",
        results.len(),
        count(|verdict| matches!(verdict, Verdict::Equal)),
        count(|verdict| matches!(verdict, Verdict::Difference(_))),
        count(|verdict| matches!(verdict, Verdict::FalseAlarm(_))),
        count(|verdict| matches!(verdict, Verdict::Stop { .. })),
        count(|verdict| matches!(verdict, Verdict::Hang(_))),
        results.iter().map(|result| result.statements).sum::<usize>(),
    );
    for result in results.iter().filter(|result| result.verdict != Verdict::Equal) {
        let reason = result.verdict.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        println!("failed: seed {}: {reason:.600}", result.seed);
    }
}

fn print_shrunk(worker: &mut Worker, name: &str, script: &Script, verdict: &Verdict) {
    // Every reproduction of a hang would take the full timeout.
    if matches!(
        verdict,
        Verdict::Difference(_) | Verdict::FalseAlarm(_) | Verdict::Stop { .. }
    ) {
        let (script, verdict) = shrink::shrink(worker, script, verdict, setting("SHRINK_RUNS", 60));
        println!("-- {name}, shrunk: {}\n{script}", verdict.to_string().replace('\n', "\n-- "));
    }
}

/// Reads the number in the environment variable `DIFFERENTIAL_<name>`.
fn setting(name: &str, default: u64) -> u64 {
    std::env::var(format!("DIFFERENTIAL_{name}")).map_or(default, |text| text.parse().expect("a number"))
}
