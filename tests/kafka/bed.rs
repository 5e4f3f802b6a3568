//! One job from a real MySQL through real peers into a real broker, and the judge of what a consumer sees.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use peer::core::stream::gtid_set::GtidSet;
use serde_json::Value;

use crate::support::broker::{Broker, Consumed};
use crate::support::job_bed::JobBed;
use crate::support::servers::{Server, servers};
use crate::support::wait::until;
use crate::support::{accounts, guard};

pub const LIMIT: Duration = Duration::from_secs(30);

/// The job has the name of its schema, and takes all of that.
pub struct KafkaBed {
    bed: JobBed,
    pub broker: Broker,
    /// The lines of `[sink]` that say how the broker is reached.
    pub connection: String,
    /// More lines of `[[tables]]`.
    pub rule: &'static str,
}

impl Deref for KafkaBed {
    type Target = JobBed;

    fn deref(&self) -> &JobBed {
        &self.bed
    }
}

impl DerefMut for KafkaBed {
    fn deref_mut(&mut self) -> &mut JobBed {
        &mut self.bed
    }
}

impl KafkaBed {
    /// One peer, `one`, and a table `t (id INT PRIMARY KEY, v TEXT)`.
    pub fn new(word: &str) -> Self {
        Self::between(word, servers().source, Broker::shared())
    }

    pub fn between(word: &str, source: Server, broker: Broker) -> Self {
        let mut bed = JobBed::from_source(word, &["t"], source);
        bed.job.name = bed.schema.base.clone();
        bed.cluster.add("one", "shanghai", &[]);
        Self {
            bed,
            connection: format!("brokers = [\"{}\"]", broker.address()),
            broker,
            rule: "",
        }
    }

    /// Writes job.toml, which ends with these lines of `[sink]`, and returns its path.
    pub fn job_file(&self, sink: &str) -> String {
        let Self {
            bed, connection, rule, ..
        } = self;
        let (name, port, login) = (&bed.job.name, bed.source.port, accounts::login(bed.source, accounts::SOURCE));
        let text = format!(
            "name = \"{name}\"\n[source]\nhost = \"127.0.0.1\"\nport = {port}\n{login}start = \"{}\"\n\
             [[tables]]\nschema = \"{{}}\"\n{rule}\n[sink]\nkind = \"kafka\"\n{connection}\n{sink}\n",
            bed.job.start
        );
        let path = guard::folder().join(format!("{name}.toml"));
        std::fs::write(&path, bed.filled(&text)).unwrap();
        path.display().to_string()
    }

    /// Runs a command; `{}` in it is the job. The error has all that it printed.
    pub fn peer(&self, words: &[&str]) -> Result<Value, String> {
        let words = Vec::from_iter(words.iter().map(|word| self.filled(word)));
        self.cluster.any().json(&Vec::from_iter(words.iter().map(String::as_str)))
    }

    /// Runs the commands of Kafka's tools that stand in a text, against the listener that allows everything.
    pub fn run_printed(&self, text: &str) {
        for command in text.split("kafka-").skip(1) {
            let words = Vec::from_iter(command.split([';', '"']).next().unwrap().split(' '));
            self.broker
                .script("tool", &[&[words[0].trim_end_matches(".sh")], &words[3..]].concat());
        }
    }

    /// Submits the job with these lines of `[sink]`, and waits until it has copied its tables.
    pub fn stream(&self, sink: &str) {
        self.peer(&["submit", &self.job_file(sink)]).unwrap();
        self.await_applied();
    }

    /// Waits until the job has written all that the source has now.
    pub fn await_applied(&self) {
        let executed = self.runtime.block_on(self.source.executed());
        self.await_status("everything is written", |status| {
            assert_ne!(status["state"], "failed");
            let applied = GtidSet::parse(status["position"]["applied"].as_str().unwrap_or_default()).unwrap();
            status["state"] == "streaming" && executed.is_subset_of(&applied)
        });
    }

    /// Waits until the job has failed with this code, and returns the error.
    pub fn await_failure(&self, code: &str) -> Value {
        let status = self.await_state("failed");
        let error = status["errors"]
            .as_array()
            .unwrap()
            .iter()
            .find(|error| error["code"] == code);
        error.unwrap_or_else(|| panic!("no {code}: {status:#}")).clone()
    }

    /// Runs statements on the source while the job is paused, so that it meets them when all of them are done.
    pub fn behind_its_back(&self, statements: &[&str]) {
        self.act("pause");
        self.await_state("paused");
        self.on_source(statements);
        self.act("resume");
    }

    /// Inserts rows `from..=to` into `t` in one transaction. Each has 128 bytes that do not compress.
    pub fn fill(&self, from: u32, to: u32) {
        let numbers = format!("WITH RECURSIVE n(i) AS (SELECT {from} UNION ALL SELECT i + 1 FROM n WHERE i < {to})");
        self.on_source(&[
            "SET cte_max_recursion_depth = 10000000",
            &format!("INSERT INTO {{}}.t {numbers} SELECT i, SHA2(i, 512) FROM n"),
        ]);
    }

    /// Returns the committed records of a topic; `{}` in its name is the job or the schema.
    pub fn read(&self, topic: &str) -> Vec<Consumed> {
        self.runtime.block_on(self.broker.read(&self.filled(topic)))
    }

    /// Returns the records of a table once the job has caught up. There must be exactly so many.
    pub fn records(&self, table: &str, count: usize) -> Vec<Consumed> {
        self.await_applied();
        // The broker makes a transaction visible a moment after it has confirmed the commit.
        let read = || Some(self.read(&format!("{{}}.{{}}.{table}"))).filter(|records| records.len() >= count);
        let records = until(&format!("{count} records of {table}"), LIMIT / 3, read);
        assert_eq!(records.len(), count, "{:#?}", &records[..records.len().min(20)]);
        records
    }

    /// Waits until a consumer of `t` has the rows of the source. Each record must follow from the one before it.
    pub fn await_same_rows(&self) {
        self.await_applied();
        let sql = self.filled("SELECT id, v FROM {}.t");
        let rows: Vec<(i64, String)> = self
            .runtime
            .block_on(async { self.source.conn().await.query(sql).await.unwrap() });
        let rows = BTreeMap::from_iter(rows);
        until("the consumer has the source's rows", LIMIT / 3, || {
            (replay(&self.read("{}.{}.t")) == rows).then_some(())
        });
    }
}

/// Applies records, and fails at the first that shows that one was lost, doubled or reordered.
fn replay(records: &[Consumed]) -> BTreeMap<i64, String> {
    let mut rows = BTreeMap::new();
    for Consumed { key, value, .. } in records {
        let id = key["id"].as_i64().unwrap();
        let had = match value["after"]["v"].as_str() {
            Some(after) => rows.insert(id, after.to_owned()),
            None => rows.remove(&id),
        };
        assert_eq!(had.as_deref(), value["before"]["v"].as_str(), "{key} {value}");
    }
    rows
}

/// Returns each record as its operation and its row: `c {"id":1}`.
pub fn story(records: &[Consumed]) -> Vec<String> {
    let line = |Consumed { key, value, .. }: &Consumed| match value["op"].as_str() {
        Some("d") => format!("d {}", value["before"]),
        Some(operation) => format!("{operation} {}", value["after"]),
        None => format!("tombstone {key}"),
    };
    records.iter().map(line).collect()
}
