//! The golden SQL through a real peer into a real broker, judged by the golden files and by a reader in Java.

use std::collections::BTreeSet;

use krafka::admin::NewTopic;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::comparison::{TextRecord, compare};
use super::exceptions::{Difference, Rule};
use super::file::{FOLDER, GoldenFile};
use super::input::{BEFORE_COPY, STREAMED, in_schema, server_with_vectors, statements};
use crate::support::broker::{Broker, ConsumedRecord, script};
use crate::support::cluster::TestCluster;
use crate::support::wait::until;

/// Debezium publishes nothing for rows that a statement changes without logging them, so the job must not either.
const SINK: &str = "topic_prefix = 'dbz{}'\nauto_resync_rows = 0\nmissing_deletes = ['*']\n\
    [sink.debezium]\nschemas = true\nheaders = 'debezium'\nnull_as_default = true\n";

/// The settings of the file `extras`, which continue `SINK`.
const EXTRAS: &str = "transactions = true\nheartbeat = '1 s'\ntruncates = true\nquery = true\ncomments = true\ntombstones = false
[sink.key_columns]\n'{}.k_none' = ['w']\n'{}.gens' = ['a', 'id']\n";

/// These topics get several partitions. Their rows are inserted in the order of `id` and never change.
const PARTITIONED: [&str; 3] = ["dbz.g.times", "dbz.g.texts", "dbz.g.choices"];

/// Parts of what Java must have understood. Kafka Connect prints no blank after a comma; Debezium's maps do.
const UNDERSTOOD: [&str; 5] = [
    "dbz.g.nums Struct{id=102} Struct{after=Struct{id=102,de=9999999999,de10_4=123.4500,de65_30=1E-30,",
    "de=-9999999999,de10_4=-999999.9999,",
    "v_latin1=äöü€,v_gbk=中文,v_sjis=日本,v_utf16=ä中😀,",
    "dbz.g.ints Struct{id=1101} null",
    "{before={b=101, v=1, a=x}, after={b=101, v=2, a=x}, source={",
];

/// Servers are shared, so the job's schema stands for `g`, and `dbz` followed by that schema for `dbz`.
struct GoldenJob {
    writer: Conn,
    cluster: TestCluster,
}

impl GoldenJob {
    fn new() -> Self {
        let source = tokio::runtime::Runtime::new().unwrap().block_on(server_with_vectors());
        let cluster = TestCluster::builder("golden").source(source).kafka(Broker::shared()).build();
        let writer = cluster.runtime.block_on(source.conn());
        Self { writer, cluster }
    }

    fn run(&mut self, settings: &str) {
        self.execute("SET @o = 0");
        for sql in BEFORE_COPY.into_iter().flat_map(statements) {
            self.execute(&sql);
        }
        // Tables that are copied side by side end in any order, and the records tell which was the last.
        let sink = format!("{SINK}{settings}[source.snapshot]\nparallel = 1");
        let file = self.cluster.accepting_job_file("'lossy-values', 'shared-keys'", &sink);
        self.cluster.cli(&["submit", &file, "--allow-missing"]);
        self.cluster.await_applied();
        self.execute("SET @o = 100, binlog_rows_query_log_events = ON");
        for sql in STREAMED.into_iter().flat_map(statements) {
            self.execute(&sql);
            // The binlog may have no column names, so the job must see each definition before the next replaces it.
            if ["CREATE", "ALTER", "RENAME", "DROP"].iter().any(|verb| sql.starts_with(verb)) {
                self.cluster.await_applied();
            }
        }
        self.cluster.await_applied();
        until("the last row is visible", || self.records("dbz.g.done").pop());
    }

    fn create_partitioned_topics(&self) {
        let topics = PARTITIONED.map(|topic| NewTopic::new(self.real_topic(topic), 5, 1).unwrap());
        self.cluster.runtime.block_on(async {
            let admin = self.cluster.broker().connect().await.admin();
            admin.create_topics(topics, Default::default()).await.unwrap();
        });
    }

    fn execute(&mut self, sql: &str) {
        let sql = in_schema(sql, &self.cluster.schema.base);
        self.cluster.runtime.block_on(self.writer.query_drop(&sql)).expect(&sql);
    }

    fn real_topic(&self, topic: &str) -> String {
        self.cluster.expand(&topic.replace("dbz", "dbz{}").replace(".g.", ".{}."))
    }

    fn with_golden_names(&self, text: &str) -> String {
        text.replace(&self.cluster.expand("dbz{}"), "dbz")
            .replace(&self.cluster.schema.base, "g")
    }

    fn records(&self, topic: &str) -> Vec<TextRecord> {
        let mut records = self.cluster.read_topic(&self.real_topic(topic));
        if PARTITIONED.contains(&topic) {
            assert!(records.iter().any(|record| record.partition > 0), "{topic} is spread");
            records.sort_by_key(|record| record.key["payload"]["id"].as_i64());
        }
        let text = |bytes: bytes::Bytes| self.with_golden_names(str::from_utf8(&bytes).unwrap());
        let header = |(name, value): (String, String)| (name, self.with_golden_names(&value));
        let as_text = |record: ConsumedRecord| TextRecord {
            topic: topic.to_owned(),
            key: record.raw_key.map(text),
            value: record.raw_value.map(text),
            headers: record.headers.into_iter().map(header).collect(),
        };
        records.into_iter().map(as_text).collect()
    }

    /// Returns the records that were compared.
    fn assert_equals(&self, file: &GoldenFile) -> Vec<TextRecord> {
        let records: Vec<_> = topics_of(file.records(true))
            .into_iter()
            .flat_map(|topic| self.records(topic))
            .collect();
        let unexplained = compare(file, true, &records, &[("copy-order", Rule::Differs(copy_order))])
            .unexplained
            .join("\n");
        assert!(unexplained.is_empty(), "differences that are not listed:\n{unexplained}");
        records
    }

    /// Returns a line for each record. The reader fails at one that breaks its schema or is in the wrong partition.
    fn read_in_java(&self, topics: &BTreeSet<&str>) -> String {
        let reader = [
            "java".to_owned(),
            format!("{FOLDER}/OutsideReader.java"),
            self.cluster.broker().address(),
        ];
        let topics = topics.iter().map(|topic| self.real_topic(topic));
        self.with_golden_names(&script(reader.into_iter().chain(topics)))
    }
}

/// For `extras` Debezium did not copy the tables by name, as peer does, so others have the first and the last row.
fn copy_order(found: &Difference<'_>) -> bool {
    let [golden, ours] = [found.golden, found.ours].map(|place| place.replace("_in_data_collection", ""));
    found.file.ends_with("extras") && found.path == "value.source.snapshot" && golden == ours
}

fn topics_of(records: &[TextRecord]) -> BTreeSet<&str> {
    records.iter().map(|record| record.topic.as_str()).collect()
}

#[test]
#[ignore = "needs Kafka"]
fn job_writes_debezium_records_that_java_can_read() {
    let file = GoldenFile::read("3.7.1/default");
    let mut job = GoldenJob::new();
    job.create_partitioned_topics();
    job.run("");
    let records = job.assert_equals(&file);

    let understood = job.read_in_java(&topics_of(&records));
    assert_eq!(understood.lines().count(), records.len());
    for part in UNDERSTOOD {
        assert!(understood.contains(part), "expected `{part}` in:\n{understood}");
    }
}

#[test]
#[ignore = "needs Kafka"]
fn transactions_queries_and_heartbeats_match_debezium() {
    let mut job = GoldenJob::new();
    job.cluster.job.table_rule = "table = '/bits|defs|done|ev|ev2|gens|k_none|k_two|k_unique|late/'";
    job.run(EXTRAS);
    until("a heartbeat", || job.records("__debezium-heartbeat.dbz").pop());
    job.assert_equals(&GoldenFile::read("3.7.1/extras"));
}
