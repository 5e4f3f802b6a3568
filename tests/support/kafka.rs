//! The methods of `TestCluster` for a job that writes to Kafka.

use std::collections::BTreeMap;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use peer_replication::stream::TransactionSet;
use serde_json::Value;

use crate::support::broker::{Broker, ConsumedRecord};
use crate::support::cluster::TestCluster;
use crate::support::job::JobFile;
use crate::support::wait::until;
use crate::support::{accounts, guard};

impl TestCluster {
    pub fn broker(&self) -> &Broker {
        self.broker.as_ref().expect("the cluster was built with a broker")
    }

    /// Writes the file of a Kafka job over the whole schema, with these additional lines of `[sink]`, and returns its path.
    pub fn kafka_job_file(&self, sink: &str) -> String {
        let JobFile {
            name,
            start,
            table_rule,
            sink: connection,
            ..
        } = &self.job;
        let port = self.source.port;
        let login = accounts::login(self.source, accounts::SOURCE);
        let text = format!(
            "name = \"{name}\"\n[source]\nhost = \"127.0.0.1\"\nport = {port}\n{login}start = \"{start}\"\n\
             [[tables]]\nschema = \"{{}}\"\n{table_rule}\n[sink]\nkind = \"kafka\"\n{connection}\n{sink}\n"
        );
        let path = guard::folder().join(format!("{name}.toml"));
        std::fs::write(&path, self.expand(&text)).unwrap();
        path.display().to_string()
    }

    /// Runs the commands of Kafka's tools that stand in a text, against the listener that allows everything.
    pub fn run_kafka_commands(&self, text: &str) {
        // JSON has each command twice: in the sentence and as a step.
        let commands = text
            .split("kafka-")
            .skip(1)
            .map(|rest| rest.split([';', '"', '`']).next().unwrap());
        for command in commands.unique() {
            self.broker().run_tool(&format!("kafka-{command}"));
        }
    }

    /// Submits the job with these lines of `[sink]`, and waits until it has copied its tables.
    pub fn start_kafka_job(&self, sink: &str) {
        self.try_cli(&["submit", &self.kafka_job_file(sink), "--allow-missing"])
            .unwrap();
        self.await_applied();
    }

    /// Waits until the job has written all that the source has now.
    pub fn await_applied(&self) {
        let executed = self.runtime.block_on(self.source.executed());
        self.await_status("everything is written", |status| {
            assert_ne!(status["state"], "failed");
            let applied = TransactionSet::parse(status["position"]["applied"].as_str().unwrap_or_default()).unwrap();
            status["state"] == "streaming" && executed.is_subset_of(&applied)
        });
    }

    /// Waits until the job has failed with this code, and returns the error.
    pub fn await_error(&self, code: &str) -> Value {
        let status = self.await_state("failed");
        let error = status["errors"]
            .as_array()
            .unwrap()
            .iter()
            .find(|error| error["code"] == code);
        error.unwrap_or_else(|| panic!("no {code}: {status:#}")).clone()
    }

    /// Runs statements on the source while the job is paused, so that it meets them when all of them are done.
    pub fn run_while_paused(&self, statements: &[&str]) {
        self.job_command("pause");
        self.await_state("paused");
        self.on_source(statements);
        self.job_command("resume");
    }

    /// Inserts rows `from..=to` into `t` in one transaction. Each has 128 bytes that do not compress.
    pub fn insert_rows(&self, from: u32, to: u32) {
        let numbers = format!("WITH RECURSIVE n(i) AS (SELECT {from} UNION ALL SELECT i + 1 FROM n WHERE i < {to})");
        self.on_source(&[
            "SET cte_max_recursion_depth = 10000000",
            &format!("INSERT INTO {{}}.t {numbers} SELECT i, SHA2(i, 512) FROM n"),
        ]);
    }

    /// Returns the committed records of a topic; `{}` in its name is the job or the schema.
    pub fn read_topic(&self, topic: &str) -> Vec<ConsumedRecord> {
        self.runtime.block_on(self.broker().read(&self.expand(topic)))
    }

    /// Returns the records of a table once the job has caught up. There must be exactly so many.
    pub fn records(&self, table: &str, count: usize) -> Vec<ConsumedRecord> {
        self.await_applied();
        // The broker makes a transaction visible a moment after it has confirmed the commit.
        let read = || Some(self.read_topic(&format!("{{}}.{{}}.{table}"))).filter(|records| records.len() >= count);
        let records = until(&format!("{count} records of {table}"), read);
        assert_eq!(records.len(), count, "{:#?}", &records[..records.len().min(20)]);
        records
    }

    /// Waits until a consumer of `t` has the rows of the source. Each record must follow from the one before it.
    pub fn await_consumer_equal(&self) {
        self.await_applied();
        let sql = self.expand("SELECT id, v FROM {}.t");
        let rows: Vec<(i64, String)> = self
            .runtime
            .block_on(async { self.source.conn().await.query(sql).await.unwrap() });
        let rows: BTreeMap<_, _> = rows.into_iter().collect();
        until("the consumer has the source's rows", || {
            (replay(&self.read_topic("{}.{}.t")) == rows).then_some(())
        });
    }
}

/// Applies records, and fails at the first that shows that one was lost, doubled or reordered.
fn replay(records: &[ConsumedRecord]) -> BTreeMap<i64, String> {
    let mut rows = BTreeMap::new();
    for ConsumedRecord { key, value, .. } in records {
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
pub fn summarize(records: &[ConsumedRecord]) -> Vec<String> {
    let line = |ConsumedRecord { key, value, .. }: &ConsumedRecord| match value["op"].as_str() {
        Some("d") => format!("d {}", value["before"]),
        Some(operation) => format!("{operation} {}", value["after"]),
        None => format!("tombstone {key}"),
    };
    records.iter().map(line).collect()
}
