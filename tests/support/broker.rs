//! A real Kafka broker, and what a consumer of committed records reads from it.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use krafka::Kafka;
use krafka::admin::{ListOffsetsOptions, OffsetSpec, TopicPartition};
use krafka::consumer::{AutoOffsetReset, IsolationLevel};
use peer_kafka::client::{ClientSettings, KafkaClient};
use serde_json::Value;

use super::wait::until_ready;
use crate::support::guard;

#[derive(Clone)]
pub struct Broker {
    pub folder: PathBuf,
    /// The listener without a login. The one with TLS and SASL is two ports further, and the one with mutual TLS three.
    pub port: u16,
}

/// One committed record. A key or value that is absent is `null`.
#[derive(Clone, Debug)]
pub struct ConsumedRecord {
    pub partition: i32,
    pub key: Value,
    pub value: Value,
    pub headers: Vec<(String, String)>,
    pub raw_key: Option<bytes::Bytes>,
    pub raw_value: Option<bytes::Bytes>,
}

impl Broker {
    /// The broker of all tests that do not break it.
    pub fn shared() -> Self {
        let (folder, port) = guard::shared_server("kafka-shared", |folder| Self::start_in(folder.to_owned(), &["--secure"]).port);
        Self { folder, port }
    }

    /// A broker for one test, which finds transactions that are too old within a second.
    pub fn own(name: &str) -> Self {
        Self::own_with(name, &[])
    }

    /// Like `own`, with further settings.
    pub fn own_with(name: &str, further: &[&str]) -> Self {
        let settings = [
            "--",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms=1000",
            "broker.session.timeout.ms=3000",
            "broker.heartbeat.interval.ms=500",
        ];
        Self::start_in(guard::folder().join(format!("kafka-{name}")), &[&settings, further].concat())
    }

    /// A broker of an earlier release.
    pub fn of_release(version: &str) -> Self {
        let folder = guard::folder().join(format!("kafka-{version}"));
        let mut command = Command::new(guard::script("kafka"));
        let output = command
            .env("PEER_KAFKA_VERSION", version)
            .arg("start")
            .arg(&folder)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let port = String::from_utf8(output.stdout)
            .unwrap()
            .trim()
            .parse()
            .expect("the script prints the port");
        Self { folder, port }
    }

    /// A cluster for one test, which keeps three replicas of every partition.
    pub fn three(name: &str) -> Vec<Self> {
        let folder = guard::folder().join(format!("kafka-{name}"));
        let ports = script(["cluster", folder.to_str().unwrap()].iter());
        let broker = |(node, port): (u8, &str)| Self {
            folder: folder.join(node.to_string()),
            port: port.parse().expect("the script prints the ports"),
        };
        (1..).zip(ports.split_whitespace()).map(broker).collect()
    }

    fn start_in(folder: PathBuf, arguments: &[&str]) -> Self {
        let mut broker = Self { folder, port: 0 };
        broker.port = broker
            .script("start", arguments)
            .trim()
            .parse()
            .expect("the script prints the port");
        broker
    }

    /// Runs `scripts/kafka VERB FOLDER ARGUMENTS` and returns what it prints.
    pub fn script(&self, verb: &str, arguments: &[&str]) -> String {
        script([verb, self.folder.to_str().unwrap()].iter().chain(arguments))
    }

    /// Runs a printed `kafka-NAME.sh` command, which must name this broker, against the listener that allows everything.
    pub fn run_tool(&self, line: &str) {
        let words = shlex::split(line).expect(line);
        let mut listeners = (self.port..self.port + 4).map(|port| format!("127.0.0.1:{port}"));
        assert!(
            words[1] == "--bootstrap-server" && listeners.any(|address| address == words[2]),
            "{line}"
        );
        let mut arguments = vec![words[0].trim_start_matches("kafka-").trim_end_matches(".sh")];
        arguments.extend(words[3..].iter().map(String::as_str));
        self.script("tool", &arguments);
    }

    /// Sends KILL, STOP or CONT.
    pub fn signal(&self, signal: &str) {
        let pid = std::fs::read_to_string(self.folder.join("pid")).unwrap();
        assert!(
            Command::new("kill")
                .args(["-s", signal, pid.trim()])
                .status()
                .unwrap()
                .success()
        );
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub async fn client(&self) -> KafkaClient {
        KafkaClient::connect(ClientSettings {
            brokers: vec![self.address()],
            tls: None,
            login: None,
        })
        .await
        .unwrap()
    }

    pub async fn connect(&self) -> Kafka {
        Kafka::builder(self.address())
            .allow_auto_create_topics(false)
            .connect()
            .await
            .unwrap()
    }

    /// Returns what is committed in a topic up to its first open transaction, partition after partition.
    pub async fn read(&self, topic: &str) -> Vec<ConsumedRecord> {
        let kafka = self.connect().await;
        let described = kafka.admin().describe_topics([topic], Default::default()).await.unwrap();
        let Some(Ok(described)) = described.into_values().next() else {
            return Vec::new();
        };
        let mut records = Vec::new();
        for partition in (0..).take(described.partitions.len()) {
            let reading = until_ready("the partition is read to its end", read_partition(&kafka, topic, partition));
            records.extend(reading.await.unwrap());
        }
        records
    }
}

/// Runs `scripts/kafka` and returns what it prints.
pub fn script(arguments: impl Iterator<Item = impl AsRef<OsStr>>) -> String {
    // Linux divides the processor between sessions. In the session of all tests and peers, Kafka's tools miss their own deadlines.
    let mut command = Command::new("setsid");
    let output = command
        .arg("--wait")
        .arg(guard::script("kafka"))
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn read_partition(kafka: &Kafka, topic: &str, partition: i32) -> krafka::Result<Vec<ConsumedRecord>> {
    let question = [(TopicPartition::new(topic, partition), OffsetSpec::Latest)];
    let ends = kafka
        .admin()
        .list_offsets(question, ListOffsetsOptions::default().read_committed(true))
        .await?;
    let end = ends.into_values().next().unwrap()?.offset;
    let builder = kafka
        .consumer_without_group()
        .isolation_level(IsolationLevel::ReadCommitted)
        .auto_offset_reset(AutoOffsetReset::Earliest);
    let consumer = builder
        .enable_auto_commit(false)
        .max_poll_records(-1)
        .metrics_push(false)
        .build()
        .await?;
    consumer.assign(topic, vec![partition]).await?;
    let json = |bytes: Option<&[u8]>| bytes.map_or(Value::Null, |bytes| serde_json::from_slice(bytes).unwrap());
    let mut records = Vec::new();
    while consumer.position(topic, partition).await.unwrap_or(0) < end {
        records.extend(consumer.poll(Duration::from_millis(5)).await?.into_iter().map(|record| {
            ConsumedRecord {
                partition,
                key: json(record.key.as_deref()),
                value: json(record.value.as_deref()),
                headers: record
                    .headers
                    .iter()
                    .map(|(name, value)| (name.clone(), String::from_utf8_lossy(value.as_deref().unwrap()).into_owned()))
                    .collect(),
                raw_key: record.key,
                raw_value: record.value,
            }
        }));
    }
    Ok(records)
}
