//! P24 under seeded chaos: random writes, statements that change rows without logging them, the real pt-online-schema-change, kills
//! and a broker restart. A consumer that only folds by key must end with the source's rows, and no seed may need a person.
//!
//! `KAFKA_SEEDS` is the number of seeds for each format, and `KAFKA_FIRST_SEED` the first.

use std::process::Command;

use itertools::Itertools;

use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::consumer::TextRow;
use crate::support::programs::tool;
use crate::support::random::Random;
use crate::support::wait::until;

const COLUMNS: &str =
    "id INT NOT NULL, k INT NOT NULL, price DECIMAL(10,2), weight DOUBLE, hash BIGINT UNSIGNED, day DATE, note VARCHAR(20)";
const NAMES: &str = "id, k, price, weight, hash, day, note";
const STEPS: u64 = 12;
/// The seeds that run together, on one broker.
const SEEDS_PER_WAVE: usize = 10;

/// One job with four tables: the main one, the partitioned `p`, its exchange table `x`, and the filtered `f`.
struct Scenario {
    seed: u64,
    random: Random,
    cluster: TestCluster,
    sink: String,
    /// The current name of the main table.
    main: &'static str,
    added_columns: Vec<String>,
    /// `f` has the filter `k < filter_bound`.
    filter_bound: u64,
    journal: Vec<String>,
}

impl Scenario {
    fn start(seed: u64, brokers: &[Broker], sink: &str) -> Self {
        let mut cluster = TestCluster::builder("fold").kafka(brokers[0].clone()).tables(&[]).build();
        cluster.job.sink = format!("brokers = {:?}", brokers.iter().map(Broker::address).collect_vec());
        let mut scenario = Self {
            seed,
            random: Random(seed),
            cluster,
            sink: format!("topics.partitions = 6\n{sink}"),
            main: "t",
            added_columns: Vec::new(),
            filter_bound: 9,
            journal: Vec::new(),
        };
        let create = |name| format!("CREATE TABLE {name} ({COLUMNS}, PRIMARY KEY (id))");
        let partitions =
            "PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (100), PARTITION high VALUES LESS THAN MAXVALUE)";
        scenario.run(&[create("t"), create("x"), create("f"), format!("{} {partitions}", create("p"))]);
        scenario.write(12);
        scenario.cluster.cli(&["submit", &scenario.job_file()]);
        scenario
    }

    fn job_file(&self) -> String {
        let path = self.cluster.kafka_job_file(&self.sink);
        let rule = self.cluster.expand(&format!(
            "[[tables]]\nschema = '{{}}'\ntable = 'f'\nwhere = 'k < {}'\n[[tables]]",
            self.filter_bound
        ));
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, text.replace("[[tables]]", &rule)).unwrap();
        path
    }

    fn run(&self, statements: &[String]) {
        let all = ["USE {}", "SET sql_mode = ''"]
            .into_iter()
            .chain(statements.iter().map(String::as_str));
        self.cluster.on_source(&all.collect_vec());
    }

    fn rows(&mut self, ids: u64) -> String {
        let mut row = |_| {
            let [id, k, cents, hash] = [ids, 10, 100_000, u64::MAX].map(|bound| self.random.below(bound));
            let day = ["NULL", "'0000-00-00'", "'2024-02-29'"][self.random.below(3) as usize];
            format!("({id}, {k}, {cents} / 100, {k}.75, {hash}, {day}, 'n{cents}')")
        };
        (0..15).map(&mut row).join(", ")
    }

    fn write(&mut self, count: usize) {
        let mut statements = Vec::new();
        for _ in 0..count {
            let table = [self.main, self.main, "p", "x", "f"][self.random.below(5) as usize];
            // The rows of `x` must fit in the partition `low`.
            let ids = if table == "x" { 100 } else { 200 };
            let [one, other] = [(); 2].map(|()| self.random.below(ids));
            statements.push(match self.random.below(6) {
                0 => format!("DELETE FROM {table} WHERE id % 7 = {one} % 7"),
                1 => format!("UPDATE {table} SET price = price + 1, note = NULL WHERE id > {one}"),
                2 => format!("UPDATE IGNORE {table} SET id = {other}, k = {one} % 10 WHERE id >= {one} ORDER BY id LIMIT 1"),
                _ => format!("REPLACE INTO {table} ({NAMES}) VALUES {}", self.rows(ids)),
            });
        }
        self.run(&statements);
    }

    fn step(&mut self, step: u64) {
        self.write(3);
        let main = self.main;
        let alter = |clause: &str| vec![format!("ALTER TABLE {main} {clause}")];
        let pick = |random: &mut Random, choices: &[&'static str]| choices[random.below(choices.len() as u64) as usize];
        let statements = match self.random.below(16) {
            0 => vec![format!("TRUNCATE {}", pick(&mut self.random, &[main, main, "p", "f"]))],
            1 => vec![
                format!("CREATE TABLE swapped LIKE {main}"),
                format!("INSERT INTO swapped SELECT * FROM {main} WHERE id % 3 > 0"),
                format!("REPLACE INTO swapped ({NAMES}) VALUES {}", self.rows(200)),
                format!("RENAME TABLE {main} TO retired, swapped TO {main}"),
                "DROP TABLE retired".to_owned(),
            ],
            2 => {
                let clause = self.alteration(step);
                return self.alter_online(&clause);
            }
            3 => alter(pick(
                &mut self.random,
                &[
                    "DROP PRIMARY KEY, ADD PRIMARY KEY (id, k)",
                    "DROP PRIMARY KEY, ADD PRIMARY KEY (k, id)",
                ],
            )),
            4..=6 => alter(&self.alteration(step)),
            7 => vec![format!(
                "ALTER TABLE p TRUNCATE PARTITION {}",
                pick(&mut self.random, &["low", "high"])
            )],
            8 => vec![
                "ALTER TABLE p DROP PARTITION high".to_owned(),
                "ALTER TABLE p ADD PARTITION (PARTITION high VALUES LESS THAN MAXVALUE)".to_owned(),
            ],
            9 => vec!["ALTER TABLE p EXCHANGE PARTITION low WITH TABLE x".to_owned()],
            10 => {
                self.added_columns.clear();
                vec![
                    format!("DROP TABLE {main}"),
                    format!("CREATE TABLE {main} ({COLUMNS}, PRIMARY KEY (id))"),
                ]
            }
            11 => {
                self.main = if main == "t" { "u" } else { "t" };
                vec![format!("RENAME TABLE {main} TO {}", self.main)]
            }
            12 => {
                self.filter_bound = self.filter_bound.saturating_sub(2);
                self.journal.push(format!("where k < {}", self.filter_bound));
                self.cluster.cli(&["submit", "--update", &self.job_file()]);
                return;
            }
            13 | 14 => {
                self.journal.push("kill".into());
                return self.cluster.peers.restart_all();
            }
            _ => {
                self.journal.push("check".into());
                return self.check();
            }
        };
        self.journal
            .extend(statements.iter().map(|statement| statement.chars().take(90).collect()));
        self.run(&statements);
    }

    fn alteration(&mut self, step: u64) -> String {
        let name = format!("c{step}");
        match self.random.below(8) {
            0 | 1 => {
                self.added_columns.push(name.clone());
                format!(
                    "ADD {name} {}",
                    ["CHAR(3) NOT NULL DEFAULT 'EUR'", "INT NULL"][self.random.below(2) as usize]
                )
            }
            2 if !self.added_columns.is_empty() => format!("DROP {}", self.added_columns.remove(0)),
            3 => format!("MODIFY price DECIMAL(12,{})", self.random.below(5)),
            4 => "MODIFY weight INT".to_owned(),
            5 => format!("MODIFY note VARCHAR({})", 3 + self.random.below(30)),
            6 => "MODIFY id BIGINT NOT NULL".to_owned(),
            _ => format!("ADD KEY {name} (k)"),
        }
    }

    /// Runs the real tool, and writes while it copies.
    fn alter_online(&mut self, clause: &str) {
        self.journal.push(format!("pt-online-schema-change {clause}"));
        let table = format!(
            "h=127.0.0.1,P={},u=root,A=utf8mb4,D={{}},t={}",
            self.cluster.source.port, self.main
        );
        let mut child = Command::new(tool(&["pt-online-schema-change"]))
            .args([
                "--execute",
                "--no-version-check",
                "--recursion-method=none",
                "--no-check-plan",
                "--no-analyze-before-swap",
            ])
            .args(["--chunk-size=40", "--chunk-size-limit=0", "--sleep=0.02", "--quiet"])
            // Every job's binary log reader counts as a running thread.
            .args(["--max-load=Threads_running=1000", "--critical-load=Threads_running=1000"])
            // The tool reads EXPLAIN, whose default format has changed in MySQL 9. It would stop at a zero date or a shortened value.
            .args([
                "--set-vars=explain_format=TRADITIONAL,sql_mode=''",
                "--alter",
                clause,
                &self.cluster.expand(&table),
            ])
            .spawn()
            .unwrap();
        let status = until("the tool has ended", || {
            let id = self.random.0 % 200;
            self.run(&[format!("UPDATE {} SET hash = hash DIV 2 + 1 WHERE id = {id}", self.main)]);
            child.try_wait().unwrap()
        });
        assert!(status.success(), "{}", self.story());
    }

    fn check(&self) {
        self.cluster.await_up_to_date();
        for table in ["t", "u", "swapped", "retired", "p", "x", "f"] {
            let expected = match table {
                "f" => self
                    .cluster
                    .source_rows(&format!("SELECT * FROM {{}}.f WHERE k < {}", self.filter_bound)),
                _ if [self.main, "p", "x"].contains(&table) => self.cluster.source_rows(&format!("SELECT * FROM {{}}.{table}")),
                _ => Vec::new(),
            };
            let found = self.cluster.consumed(table);
            let only =
                |one: &[TextRow], other: &[TextRow]| one.iter().filter(|row| !other.contains(row)).take(3).cloned().collect_vec();
            assert!(
                found == expected,
                "{table} lacks {:?}, and has {:?}\n{}",
                only(&expected, &found),
                only(&found, &expected),
                self.story()
            );
        }
    }

    fn story(&self) -> String {
        format!(
            "seed {} in {}:\n{}",
            self.seed,
            self.cluster.job.name,
            self.journal.join("\n")
        )
    }
}

/// Runs the seeds side by side, and kills one broker halfway. `midway` runs a few steps later.
fn run_wave(seeds: &[u64], brokers: &[Broker], sink: &str, midway: impl Fn(&Scenario)) {
    let mut scenarios = seeds.iter().map(|seed| Scenario::start(*seed, brokers, sink)).collect_vec();
    for step in 0..STEPS {
        for scenario in &mut scenarios {
            scenario.step(step);
        }
        if step == STEPS / 2 {
            let broker = brokers.last().unwrap();
            broker.signal("KILL");
            for scenario in &mut scenarios {
                scenario.write(3);
            }
            broker.script("start", &[]);
        }
        if step == STEPS - 4 {
            scenarios.iter().for_each(&midway);
        }
    }
    for scenario in &scenarios {
        scenario.check();
        let verified = scenario.cluster.try_cli(&["verify", "{}"]);
        assert!(verified.is_ok(), "{verified:?}\n{}", scenario.story());
        println!("seed {} passed", scenario.seed);
    }
}

fn run_seeds(format: &str) {
    let number = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("KAFKA_FIRST_SEED", 1);
    let seeds = (first..first + number("KAFKA_SEEDS", 4)).collect_vec();
    for wave in seeds.chunks(SEEDS_PER_WAVE) {
        let broker = Broker::own(&format!("{format}-{}", wave[0]));
        run_wave(wave, std::slice::from_ref(&broker), &format!("format = '{format}'"), |_| ());
        broker.script("remove", &[]);
    }
}

#[test]
#[ignore = "needs Kafka and Percona Toolkit"]
fn p24_debezium_consumer_ends_equal() {
    run_seeds("debezium-json");
}

#[test]
#[ignore = "needs Kafka and Percona Toolkit"]
fn p24_canal_consumer_ends_equal() {
    run_seeds("canal-json");
}

#[test]
#[ignore = "needs Kafka and Percona Toolkit"]
fn p24_maxwell_consumer_ends_equal() {
    run_seeds("maxwell-json");
}

#[test]
#[ignore = "needs Kafka and Percona Toolkit"]
fn p24_consumer_ends_equal_on_three_brokers() {
    let brokers = Broker::three("folding");
    run_wave(&[101, 102], &brokers, "", |scenario| {
        let described = brokers[0].script(
            "tool",
            &["topics", "--describe", "--topic", &scenario.cluster.expand("{}.{}.f")],
        );
        assert!(
            described.contains("ReplicationFactor: 3") && described.contains("min.insync.replicas=2"),
            "{described}"
        );
    });
}

#[test]
#[ignore = "needs Kafka and Percona Toolkit"]
fn p24_consumer_ends_equal_after_real_compaction() {
    let broker = Broker::own_with("compaction", &["log.cleaner.backoff.ms=200"]);
    let config =
        "'min.compaction.lag.ms' = '0', 'segment.ms' = '100', 'min.cleanable.dirty.ratio' = '0', 'delete.retention.ms' = '100'";
    run_wave(
        &[201, 202],
        std::slice::from_ref(&broker),
        &format!("topics.config = {{ {config} }}"),
        |scenario| {
            let cluster = &scenario.cluster;
            scenario.run(&[format!("REPLACE INTO p ({NAMES}) VALUES (500, 0, 0, 0, 0, NULL, 'first')")]);
            cluster.await_up_to_date();
            let mut updates = 0;
            until("compaction has removed the first record of a key", || {
                // A segment is closed, and can then be compacted, only when a later record arrives.
                updates += 1;
                scenario.run(&[format!("UPDATE p SET note = 'n{updates}' WHERE id = 500")]);
                let records = cluster.read_topic("{}.{}.p");
                records
                    .iter()
                    .all(|record| record.value["after"]["note"] != "first")
                    .then_some(())
            });
            scenario.run(&["TRUNCATE p".to_owned()]);
        },
    );
}
