//! `[sink] kind = "kafka"` of a valid job: the cluster, its topics and its transactions.
//!
//! Made by `config::job_kafka`, used by `kafka`. What the records look like is in `core::format::spec`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::core::format::spec::RecordSpec;
use crate::core::job::spec::DatabaseSpec;

/// Bytes of a batch that every version of Kafka takes unless it is told otherwise.
pub(crate) const MESSAGE_BYTES_DEFAULT: usize = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaSink {
    /// The first of `brokers`, with login and TLS. The user is empty if the cluster asks for no login.
    pub endpoint: DatabaseSpec,
    /// Host and port of the others of `brokers`.
    pub other_brokers: Vec<(String, u16)>,
    pub sasl: SaslMechanism,
    /// The compacted topic with the job's fence, progress and table definitions.
    pub meta_topic: String,
    /// What stands before the meta topic's name in the transactional id.
    pub transactional_id_prefix: String,
    /// Milliseconds after which the broker aborts an open transaction.
    pub transaction_timeout_ms: u64,
    /// What happens to a source transaction that is larger than a Kafka transaction should be.
    pub large_transactions: LargeTransactionPolicy,
    pub compression: RecordCompression,
    pub topics: TopicSettings,
    /// Format, topic names, keys and partitions of the records.
    pub records: RecordSpec,
}

impl KafkaSink {
    /// Returns all of `brokers`, each with the login.
    pub fn brokers(&self) -> Vec<DatabaseSpec> {
        let others = self.other_brokers.iter().map(|broker| self.endpoint.at(broker));
        [self.endpoint.clone()].into_iter().chain(others).collect()
    }

    /// Returns the transactional id. It has nothing of the job or its cluster, so that all who write one meta topic fence each other.
    pub fn transactional_id(&self) -> String {
        format!("{}{}", self.transactional_id_prefix, self.meta_topic)
    }

    /// Returns the size of a batch that the job's topics are expected to take. The producer has to know it before it knows the topics.
    pub fn message_bytes(&self) -> usize {
        let configured = self.topics.config.get("max.message.bytes");
        configured
            .and_then(|bytes| bytes.parse().ok())
            .unwrap_or(MESSAGE_BYTES_DEFAULT)
    }

    pub fn transaction_timeout(&self) -> Duration {
        Duration::from_millis(self.transaction_timeout_ms)
    }
}

/// `sasl` of a job file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaslMechanism {
    /// The broker gets the password itself.
    #[serde(rename = "plain")]
    Plain,
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
}

/// `large_transactions` of a job file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LargeTransactionPolicy {
    /// It is committed in parts, each exactly once.
    Split,
    /// It is one Kafka transaction, and the job fails if that takes longer than the transaction timeout.
    Whole,
}

/// `compression` of a Kafka sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordCompression {
    None,
    /// LZ4 frames.
    Lz4,
    Snappy,
    Gzip,
    Zstd,
}

/// `[sink.topics]` of a job file. Topics that exist are never changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSettings {
    pub create: bool,
    /// Partitions of a topic with rows; `None` if the broker decides.
    pub partitions: Option<u32>,
    /// Replicas of each partition; `None` if the broker decides.
    pub replication: Option<u16>,
    /// Kafka's own settings of a topic with rows, such as `cleanup.policy`.
    pub config: BTreeMap<String, String>,
}
