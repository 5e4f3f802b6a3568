//! Three real peers, one at the source's side and two that may run the sink, and one job over the schemas of many cases.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::LazyLock;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use regex::Regex;
use serde_json::Value;

use crate::replication::fidelity::case::{Case, Mode, Verdict, Write};
use crate::support::cluster::TestCluster;
use crate::support::servers::{Dialect, Server, servers};
use crate::support::wait::{Pending, try_until};
use crate::support::{accounts, compare};

/// Statements get a lock or fail: nothing else writes the cases' tables.
const SESSION: &str =
    "SET sql_mode = REPLACE(REPLACE(@@sql_mode, 'NO_ZERO_IN_DATE', ''), 'NO_ZERO_DATE', ''), lock_wait_timeout = 20";

/// The sessions of the cases, open until the last one is written.
#[derive(Default)]
struct Sessions(HashMap<(usize, u8), Conn>);

/// One way's run: its schemas, and what went wrong with the cases' own statements.
struct Run<'a> {
    source: Server,
    mode: Mode,
    cases: &'a [Case],
    /// The cluster's schema, whose name is the prefix of each case's schema.
    base: String,
    sessions: Sessions,
    failed: HashMap<&'static str, String>,
}

/// Replicates the cases from `source` in one job, and returns the verdict of each.
pub fn run_cases(source: Server, mode: Mode, cases: &[Case]) -> Vec<(&'static str, Verdict)> {
    let mut cluster = TestCluster::builder(mode.word()).source(source).two_sites(1, 2).build();
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"/{}(_.*)?/\"\n");
    cluster.on_source(&[
        "SET GLOBAL max_connections = 2000",
        "CREATE TABLE {}.mark (id INT PRIMARY KEY)",
    ]);
    let mut run = cluster
        .runtime
        .block_on(Run::new(source, cluster.schema.base.clone(), mode, cases));
    if mode == Mode::Copy {
        cluster.runtime.block_on(run.write(|_| 0, Vec::len));
    }
    cluster.submit();
    // `ddl_partly_outside` renames a table into a schema that is not of the job, which needs rights there.
    let outside = format!(
        "GRANT ALL ON `x\\_{}%`.* TO {}",
        run.base.replace('_', "\\_"),
        accounts::TARGET
    );
    cluster.on_target(&[&outside]);
    let mut ended = await_condition(&cluster, "the job is streaming", |status| status["state"] == "streaming");
    if ended.is_ok() {
        match mode {
            Mode::Copy => {}
            Mode::Stream => cluster.runtime.block_on(run.write(|_| 0, Vec::len)),
            Mode::Kill => write_and_kill(&mut cluster, &mut run),
        }
        cluster.runtime.block_on(run.mark());
        ended = await_mark(&cluster);
    }
    let verdicts = cluster.runtime.block_on(run.verdicts(ended.err()));
    cluster.cli(&["purge", &cluster.job.name, "--yes"]);
    cluster.runtime.block_on(run.end());
    verdicts
}

/// Returns the job's status, or an error if the job has stopped prematurely.
fn running_status(cluster: &TestCluster) -> Result<Value, String> {
    let status = cluster.peers.any().status(&cluster.job.name).unwrap_or(Value::Null);
    match status["state"].as_str() {
        Some("failed" | "paused" | "stopped") => Err(format!(
            "the job is {}: {} {}",
            status["state"], status["reason"], status["errors"][0]["text"]
        )),
        _ => Ok(status),
    }
}

/// Waits until the row that was written last is on the target: then everything before it is.
fn await_mark(cluster: &TestCluster) -> Result<(), String> {
    await_condition(cluster, "the last row is on the target and the job has caught up", |status| {
        status["caught_up"] == true && cluster.target_number("SELECT COUNT(*) FROM {}.mark") == 1
    })
}

fn await_condition(cluster: &TestCluster, what: &str, condition: impl Fn(&Value) -> bool) -> Result<(), String> {
    try_until(what, || match running_status(cluster) {
        Ok(status) if !condition(&status) => Err(Pending::job(&status)),
        outcome => Ok(outcome.map(drop)),
    })?
}

/// Half of each case's writes, SIGKILL to the peer of the sink, the other half, SIGKILL to its successor.
fn write_and_kill(cluster: &mut TestCluster, run: &mut Run<'_>) {
    cluster.runtime.block_on(run.write(|_| 0, |writes| writes.len() / 2));
    let first = kill_sink(cluster);
    cluster.runtime.block_on(run.write(|writes| writes.len() / 2, Vec::len));
    revive(cluster, first);
    let second = kill_sink(cluster);
    revive(cluster, second);
}

/// Returns the name of the killed peer, or `None` if the job has stopped.
fn kill_sink(cluster: &mut TestCluster) -> Option<String> {
    let status = running_status(cluster).ok()?;
    let name = status["sink"]["peer"].as_str().expect("a peer runs the sink").to_owned();
    cluster.peers.peer_mut(&name).kill();
    Some(name)
}

/// Waits until another peer runs the sink, then starts the killed one again.
fn revive(cluster: &mut TestCluster, killed: Option<String>) {
    let Some(name) = killed else { return };
    // If the job has stopped, `await_mark` reports it.
    let _ = await_condition(cluster, "another peer runs the sink", |status| {
        status["sink"]["peer"].is_string() && status["sink"]["peer"] != name && status["state"] == "streaming"
    });
    let seed = cluster.peers.any().run_field("peer");
    cluster.peers.peer_mut(&name).restart(Some(&seed));
}

impl<'a> Run<'a> {
    /// Creates the schemas and tables of all cases.
    async fn new(source: Server, base: String, mode: Mode, cases: &'a [Case]) -> Self {
        let mut run = Self {
            source,
            mode,
            cases,
            base,
            sessions: Sessions::default(),
            failed: HashMap::new(),
        };
        for (at, case) in cases.iter().enumerate() {
            if case.skip_reason(mode).is_some() {
                continue;
            }
            let schema = run.schema_of(case);
            source.run(&[&format!("CREATE DATABASE {schema}")]).await;
            let tables = Write {
                session: 0,
                statements: case.tables.clone(),
            };
            run.run_write(at, &tables).await;
        }
        run
    }

    fn schema_of(&self, case: &Case) -> String {
        format!("{}_{}", self.base, case.name)
    }

    /// Writes a part of each case.
    async fn write(&mut self, from: impl Fn(&Vec<Write>) -> usize, to: impl Fn(&Vec<Write>) -> usize) {
        for (at, case) in self.cases.iter().enumerate() {
            if case.skip_reason(self.mode).is_some() {
                continue;
            }
            for write in &case.writes[from(&case.writes)..to(&case.writes)] {
                self.run_write(at, write).await;
            }
        }
    }

    async fn run_write(&mut self, at: usize, write: &Write) {
        let case = &self.cases[at];
        if self.failed.contains_key(case.name) {
            return;
        }
        let schema = self.schema_of(case);
        if let Err(talk) = self.sessions.run(self.source, at, case, &schema, write).await {
            self.failed.insert(case.name, talk);
        }
    }

    async fn mark(&mut self) {
        self.sessions.close().await;
        let sql = format!("INSERT INTO {}.mark VALUES (1)", self.base);
        self.source.run(&[&sql]).await;
    }

    /// The verdict of each case; `stopped` tells why the job did not come to the end.
    async fn verdicts(&self, stopped: Option<String>) -> Vec<(&'static str, Verdict)> {
        let mut verdicts = Vec::new();
        for case in self.cases {
            let verdict = match (case.skip_reason(self.mode), self.failed.get(case.name)) {
                (Some(reason), _) => Verdict::Skipped(reason),
                (_, Some(talk)) if self.source.dialect().await != Dialect::MySql => {
                    println!("{}: {talk}", case.name);
                    Verdict::Skipped("the source refuses it")
                }
                (_, Some(talk)) => Verdict::Wrong(talk.clone()),
                _ => match compare::schema_difference(&self.source, &servers().target, &self.schema_of(case)).await {
                    None => Verdict::Ok,
                    Some(difference) => Verdict::Wrong(difference),
                },
            };
            verdicts.push((case.name, verdict));
        }
        if let Some(stopped) = stopped {
            let shown = verdicts.iter_mut().find(|(_, verdict)| verdict.is_wrong());
            match shown {
                Some((_, Verdict::Wrong(text))) => *text = format!("{stopped}\n{text}"),
                _ => panic!("{} although all cases are equal: {stopped}", self.mode.word()),
            }
        }
        verdicts
    }

    async fn end(mut self) {
        self.sessions.close().await;
        // Cases make schemas of their own, too.
        let sql = format!(
            "SELECT schema_name FROM information_schema.schemata WHERE schema_name LIKE '%{}\\_%' AND schema_name NOT LIKE '%\\_meta%'",
            self.base
        );
        let drop_on = async |server: Server| {
            let mut conn = server.conn().await;
            let schemas: Vec<String> = conn.query(&sql).await.expect("schemas");
            conn.disconnect().await.expect("disconnects");
            let drops: Vec<String> = schemas.iter().map(|schema| format!("DROP DATABASE {schema}")).collect();
            server.run(&drops.iter().map(String::as_str).collect::<Vec<_>>()).await;
        };
        drop_on(self.source).await;
        drop_on(servers().target).await;
    }
}

/// Removes from a statement of MySQL 8 what is incidental to its case, so that another kind of source can run it too.
fn in_dialect(sql: &str, dialect: Dialect) -> String {
    static SERIES: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(?s)WITH RECURSIVE s \(n\) AS \(.*?n < (\d+)\)(.*) FROM s$").unwrap());
    const DIGIT: &str = "(SELECT 0 AS d UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 UNION SELECT 5 UNION SELECT 6 \
                         UNION SELECT 7 UNION SELECT 8 UNION SELECT 9)";
    const SPELLINGS: [(&str, &str); 7] = [
        (",TIME_TRUNCATE_FRACTIONAL", ""),
        ("TIME_TRUNCATE_FRACTIONAL", ""),
        ("'-13:59'", "'-12:59'"),
        ("'+14:00'", "'+13:00'"),
        (" SRID 4326", ""),
        (" SRID 0", ""),
        ("_0900_ai_ci", "_unicode_520_ci"),
    ];
    if dialect == Dialect::MySql {
        return sql.to_owned();
    }
    let numbers =
        format!("SELECT 1 + a.d + 10 * b.d + 100 * c.d + 1000 * e.d AS n FROM {DIGIT} a, {DIGIT} b, {DIGIT} c, {DIGIT} e");
    let sql = SERIES
        .replace(sql, format!("$2 FROM ({numbers}) s WHERE n <= $1"))
        .into_owned();
    SPELLINGS.iter().fold(sql, |sql, (mysql, other)| sql.replace(mysql, other))
}

impl Sessions {
    async fn run(&mut self, source: Server, at: usize, case: &Case, schema: &str, write: &Write) -> Result<(), String> {
        let dialect = source.dialect().await;
        let conn = match self.0.entry((at, write.session)) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(free) => {
                let mut conn = source.conn().await;
                let first = [SESSION.to_owned(), format!("USE {schema}")];
                for sql in first.iter().chain(&case.settings) {
                    conn.query_drop(in_dialect(sql, dialect))
                        .await
                        .map_err(|error| format!("{sql}: {error}"))?;
                }
                free.insert(conn)
            }
        };
        for sql in &write.statements {
            let sql = in_dialect(&sql.replace("{schema}", schema), dialect);
            conn.query_drop(&sql)
                .await
                .map_err(|error| format!("{}: {error}", sql.chars().take(300).collect::<String>()))?;
        }
        Ok(())
    }

    async fn close(&mut self) {
        for (_, conn) in self.0.drain() {
            conn.disconnect().await.expect("disconnects");
        }
    }
}
