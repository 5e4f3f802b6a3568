//! The differential tester of promise P11: a job and a native replica follow the same random migration, and must end up identical.
//!
//! `scripts/differential` lists the environment variables, and `script` describes the format of the files in `cases/`.

mod catalog;
mod consumer;
mod contents;
mod generator;
mod replica;
mod script;
mod session;
mod shrink;
mod trial;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;

use script::Script;
use trial::{Verdict, Worker};

#[test]
#[ignore = "needs MySQL"]
fn p11_mysql_target_equals_a_native_replica() {
    run_seeds(false, 12);
}

#[test]
#[ignore = "needs Kafka"]
fn p11_kafka_consumer_matches_the_source() {
    run_seeds(true, 4);
}

#[test]
#[ignore = "needs MySQL"]
fn p11_recorded_cases_still_pass() {
    let path = std::env::var_os("DIFFERENTIAL_CASE");
    let path = path.map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/differential/cases"),
        PathBuf::from,
    );
    let mut files = match std::fs::read_dir(&path) {
        Ok(entries) => entries.map(|entry| entry.unwrap().path()).collect(),
        Err(_) => vec![path],
    };
    files.sort();
    let verdicts = in_parallel(files.into_iter(), |worker, file| {
        let script = Script::parse(&std::fs::read_to_string(&file).unwrap());
        let (accepted, verdict) = worker.replay(&script);
        let name = file.file_name().unwrap().display();
        let verdict = match script.steps.iter().find(|step| !accepted.steps.contains(step)) {
            Some(step) if verdict == Verdict::Equal => Verdict::NoOracle(format!("the source refused {step}")),
            _ => verdict,
        };
        println!("{name}: {verdict}");
        if setting("SHRINK", 0) == 1 {
            print_shrunk(worker, &name.to_string(), &accepted, &verdict);
        }
        verdict
    });
    assert!(verdicts.iter().all(|verdict| *verdict == Verdict::Equal), "some cases failed");
}

fn run_seeds(kafka: bool, default_count: u64) {
    let (from, count, start) = (setting("FROM", 1), setting("SEEDS", default_count), Instant::now());
    let results = in_parallel(from..from + count, |worker, seed| {
        let start = Instant::now();
        let mut trial = worker.begin(generator::options(seed, kafka));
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
        (statements, verdict)
    });
    let mut failures = BTreeMap::<_, u64>::new();
    for kind in results.iter().filter_map(|(_, verdict)| verdict.failure_kind()) {
        *failures.entry(kind).or_default() += 1;
    }
    let statements = results.iter().map(|(statements, _)| *statements);
    let no_oracle = results.iter().filter(|(_, verdict)| matches!(verdict, Verdict::NoOracle(_)));
    println!(
        "summary: {count} seeds from {from} in {:.0?}, {} accepted statements (at least {} per seed), {} without an oracle, {} failed {failures:?}",
        start.elapsed(),
        statements.clone().sum::<usize>(),
        statements.min().unwrap_or(0),
        no_oracle.count(),
        failures.values().sum::<u64>(),
    );
    assert!(failures.is_empty(), "some seeds failed");
}

fn print_shrunk(worker: &mut Worker, name: &str, script: &Script, verdict: &Verdict) {
    // Every reproduction of a hang would take the full timeout.
    if matches!(verdict, Verdict::Difference(_) | Verdict::Stop { .. }) {
        let (script, verdict) = shrink::shrink(worker, script, verdict, setting("SHRINK_RUNS", 60));
        println!("-- {name}, shrunk: {}\n{script}", verdict.to_string().replace('\n', "\n-- "));
    }
}

/// Distributes the items over the workers. The results are in order of completion.
fn in_parallel<I, R: Send>(items: impl Iterator<Item = I> + Send, run: impl Fn(&mut Worker, I) -> R + Sync) -> Vec<R> {
    let items = Mutex::new(items);
    let next = || items.lock().unwrap().next();
    let work = |number| {
        let mut worker = None;
        let results = std::iter::from_fn(next).map(|item| run(worker.get_or_insert_with(|| Worker::new(number)), item));
        results.collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..setting("WORKERS", 3))
            .map(|number| scope.spawn(move || work(number)))
            .collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

/// Reads the number in the environment variable `DIFFERENTIAL_<name>`.
fn setting(name: &str, default: u64) -> u64 {
    std::env::var(format!("DIFFERENTIAL_{name}")).map_or(default, |text| text.parse().expect("a number"))
}
