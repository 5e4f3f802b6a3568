//! Runs a sample of the planner's simulated sequences on real servers, to show that its model is true. Each sequence must pass the
//! same oracle, and end with the same tables. `PLANNER_SEEDS=FROM..TO` selects other sequences.

#[expect(dead_code, unused_imports, reason = "the simulation uses the rest")]
#[path = "../../crates/replication/tests/planner"]
mod simulation {
    pub mod model;
    pub mod scenario;
}

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use peer_replication::diagnostic::Remedy;
use serde_json::Value;

use self::simulation::model::{Crashes, World};
use self::simulation::scenario::{self, Action, Setup, Shard, Snapshot, Statement, Stop, Testbed, short_name};
use super::cell::is_settled;
use crate::support::cluster::TestCluster;
use crate::support::parallel::{WORKERS, on_workers};
use crate::support::servers::{self, Server, servers};
use crate::support::wait::has_applied;

struct RealServers {
    cluster: TestCluster,
    is_submitted: bool,
    is_held: bool,
}

impl RealServers {
    /// Returns `None` if the server refuses the statement.
    fn query(&self, server: Server, sql: &str) -> Option<Vec<mysql_async::Row>> {
        self.cluster.runtime.block_on(async {
            let mut conn = server.conn().await;
            let rows = conn.query(self.cluster.expand(sql)).await;
            conn.disconnect().await.unwrap();
            rows.ok()
        })
    }

    fn execute(&self, server: Server, statement: &Statement) -> bool {
        let sql = match statement {
            Statement::Ddl(sql) => sql.clone(),
            Statement::Insert(table, row) => {
                let values = row.iter().map(|(column, value)| format!("{column} = {value}"));
                format!("INSERT INTO {table} SET {}", values.format(", "))
            }
            Statement::Update {
                table,
                id,
                column,
                value,
            } => format!("UPDATE {table} SET {column} = {value} WHERE id = {id}"),
            Statement::Delete { table, id } => format!("DELETE FROM {table} WHERE id = {id}"),
            Statement::Fill { from, to, columns } => {
                let (old, new): (Vec<String>, Vec<String>) = columns.iter().cloned().unzip();
                format!("INSERT INTO {to} ({}) SELECT {} FROM {from}", new.join(", "), old.join(", "))
            }
        };
        self.cluster.runtime.block_on(async {
            let mut conn = server.conn().await;
            conn.query_drop(self.cluster.expand("USE {}")).await.unwrap();
            let outcome = conn.query_drop(sql).await;
            conn.disconnect().await.unwrap();
            outcome.is_ok()
        })
    }

    fn snapshot(&self, server: Server, table: &str) -> Option<Snapshot> {
        let columns = self.query(server, &format!("SHOW COLUMNS FROM {table}"))?;
        let columns: Vec<String> = columns.iter().map(|column| column.get(0).unwrap()).collect();
        let values = |row: &mysql_async::Row| {
            let value = |(position, column): (usize, &String)| {
                let text = row.get::<Option<String>, _>(position).unwrap()?;
                Some((column.clone(), if column == "deleted_at" { 1 } else { text.parse().unwrap() }))
            };
            columns.iter().enumerate().filter_map(value).collect()
        };
        let rows = self.query(server, &format!("SELECT * FROM {table} ORDER BY id"))?;
        let rows = rows.iter().map(values).collect();
        Some(Snapshot { columns, rows })
    }

    /// Returns the schema and name of each table in the job's schema and in its backups.
    fn target_names(&self) -> Vec<(String, String)> {
        let sql = "SELECT table_schema, table_name FROM information_schema.tables \
                   WHERE table_schema = '{}' OR table_schema LIKE '{}\\_before\\_peer%'";
        let rows = self.query(servers().target, sql).unwrap();
        rows.into_iter().map(mysql_async::from_row).collect()
    }

    fn stop(&self, failure: &Value) -> Stop {
        let screen = String::from_utf8(self.cluster.peers.any().cli(&["status", &self.cluster.job.name]).stdout).unwrap();
        let lines = screen.lines().take_while(|line| !line.is_empty());
        let sql = lines.filter_map(|line| {
            let line = line.trim().trim_start_matches("fix").trim_start_matches(':');
            Some(line.strip_suffix("; -- on the target")?.trim().to_owned())
        });
        Stop {
            job: 0,
            text: format!("{} {}", failure["text"], failure["action"]),
            sql: sql.collect(),
            remedy: serde_json::from_value::<Option<Remedy>>(failure["action"]["remedy"].clone()).unwrap(),
        }
    }
}

impl Testbed for RealServers {
    fn on_source(&mut self, statement: &Statement) -> bool {
        self.execute(self.cluster.source, statement)
    }

    fn on_target(&mut self, statement: &Statement) -> bool {
        self.execute(servers().target, statement)
    }

    fn submit(&mut self, setup: &Setup) {
        let rules = setup.rules(&self.cluster.schema.base).remove(0);
        self.cluster.job.extra = rules.iter().map(|rule| format!("[[tables]]\n{rule}")).join("");
        let guard = if setup.is_two_way { "loop = \"guard\"\n" } else { "" };
        let existing = if setup.syncs_existing_tables {
            "existing_table = \"sync\"\n"
        } else {
            ""
        };
        self.cluster.job.sink = format!("on_ddl = {}\n{guard}{existing}", setup.on_ddl);
        let update = self.is_submitted.then_some("--update");
        self.cluster
            .cli(&["submit", &self.cluster.file()].into_iter().chain(update).collect_vec());
        self.is_submitted = true;
    }

    fn request_resync(&mut self) {
        self.cluster.cli(&["resync", &self.cluster.job.name, "--yes"]);
    }

    fn hold(&mut self) {
        self.cluster.job_command("pause");
        self.cluster.await_state("paused");
        self.is_held = true;
    }

    fn purge_log(&mut self) {
        self.cluster.purge_source_logs();
    }

    fn settle(&mut self, _completes_copies: bool) -> Option<Stop> {
        if std::mem::take(&mut self.is_held) {
            self.cluster.job_command("resume");
        }
        let executed = self.cluster.runtime.block_on(self.cluster.source.executed());
        let status = self.cluster.await_status("the job is up to date, or stops", |status| {
            status["failure"].is_object() || is_settled(status) && has_applied(status, &executed)
        });
        status["failure"].is_object().then(|| self.stop(&status["failure"]))
    }

    fn follow(&mut self, stop: &Stop) {
        self.cluster.on_target(&stop.sql.iter().map(String::as_str).collect_vec());
        let status = self.cluster.status();
        let steps = status["failure"]["action"]["continuation"].as_array().unwrap();
        // The operator has already submitted an edited job.
        for step in steps.iter().filter(|step| step["verb"] != "submit") {
            let options = step["options"].as_array().unwrap().iter().filter_map(Value::as_str);
            let verb = step["verb"].as_str().unwrap();
            self.cluster
                .cli(&[verb, &self.cluster.job.name].into_iter().chain(options).collect_vec());
        }
    }

    fn source_table(&mut self, name: &str) -> Option<Snapshot> {
        self.snapshot(self.cluster.source, &format!("{{}}.{name}"))
    }

    fn target_tables(&mut self) -> BTreeMap<String, Snapshot> {
        let read = |(schema, table): (String, String)| {
            let snapshot = self.snapshot(servers().target, &format!("{schema}.{table}"))?;
            Some((short_name(&self.cluster.schema.base, &schema, &table), snapshot))
        };
        self.target_names().into_iter().filter_map(read).collect()
    }
}

impl Drop for RealServers {
    fn drop(&mut self) {
        for (schema, _) in self.target_names() {
            if schema != self.cluster.schema.base {
                self.cluster.on_target(&[&format!("DROP DATABASE IF EXISTS {schema}")]);
            }
        }
    }
}

fn compare_with_model(source: Server, setup: &Setup, actions: &[Action]) {
    let mut world = World::new(Crashes::Never);
    let expected = scenario::run(&mut world, setup, actions).unwrap();
    let mut real = RealServers {
        cluster: TestCluster::builder("sequence").source(source).one_peer().build(),
        is_submitted: false,
        is_held: false,
    };
    // What an archive keeps of a backlog depends on whether a copy overtakes it. The oracle has checked those rows.
    let comparable = |mut tables: BTreeMap<String, Snapshot>| {
        if actions.contains(&Action::Lag) {
            tables.values_mut().for_each(|table| table.rows.clear());
        }
        tables
    };
    assert_eq!(
        scenario::run(&mut real, setup, actions).map(comparable),
        Ok(comparable(expected)),
        "{setup:?}\n{actions:?}\nThe model did this:\n{}",
        world.history()
    );
}

#[test]
#[ignore = "needs MySQL"]
fn simulated_sequences_end_alike_on_real_servers() {
    // Real jobs do not take turns, and a real copy does not wait.
    let is_deterministic = |(_, (setup, actions)): &(u64, (Setup, Vec<Action>))| {
        setup.shard != Shard::OtherJob && !actions.contains(&Action::CatchUpWithoutCopy)
    };
    let seeds = scenario::selected_seeds(0..60).map(|seed| (seed, scenario::random_sequence(seed)));
    let outcomes = on_workers(
        WORKERS,
        |worker| servers::start(&format!("sequences{worker}"), &[]),
        seeds.filter(is_deterministic),
        |source, (seed, (setup, actions))| {
            let check = || compare_with_model(*source, &setup, &actions);
            catch_unwind(AssertUnwindSafe(check)).map_err(|_| seed)
        },
    );
    let failures: Vec<u64> = outcomes.iter().filter_map(|outcome| outcome.err()).collect();
    println!("{} sequences, {} failed", outcomes.len(), failures.len());
    assert!(!outcomes.is_empty() && failures.is_empty(), "failed seeds: {failures:?}");
}
