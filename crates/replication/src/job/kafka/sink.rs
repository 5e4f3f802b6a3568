//! `[sink] kind = "kafka"` of a valid job: the cluster, its topics and its transactions.
//!
//! Built by `config::job_kafka` and used by `peer_kafka`. `job::kafka::spec` defines the record format.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::job::database::DatabaseSpec;
use crate::job::kafka::spec::RecordSpec;
use crate::serialization::choice::choice;

/// Batch size, in bytes, that every Kafka version accepts by default.
pub const MESSAGE_BYTES_DEFAULT: usize = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaSink {
    /// The first entry of `brokers`, with credentials and TLS settings. The user is empty if the cluster needs no authentication.
    pub endpoint: DatabaseSpec,
    /// Host and port of the remaining entries of `brokers`.
    pub other_brokers: Vec<(String, u16)>,
    pub sasl: SaslMechanism,
    /// The compacted topic with the job's fence, progress and table definitions.
    pub meta_topic: String,
    /// Prefix of the transactional id. The full id ends with the meta topic's name.
    pub transactional_id_prefix: String,
    /// Milliseconds after which the broker aborts an open transaction.
    pub transaction_timeout_ms: u64,
    /// How to handle a source transaction that is too large for a normal Kafka transaction.
    pub large_transactions: LargeTransactionPolicy,
    pub compression: RecordCompression,
    pub topics: TopicSettings,
    /// Format, topic names, keys and partitions of the records.
    pub records: RecordSpec,
    /// Whether record values are written to standard output instead of the brokers. Only `peer copy` sets this; a job file
    /// cannot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stdout: bool,
}

impl KafkaSink {
    /// Returns all brokers, each with the credentials.
    pub fn brokers(&self) -> Vec<DatabaseSpec> {
        let others = self.other_brokers.iter().map(|broker| self.endpoint.at(broker));
        [self.endpoint.clone()].into_iter().chain(others).collect()
    }

    /// Returns the transactional id. It does not depend on the job or its cluster, so all producers of one meta topic fence each
    /// other.
    pub fn transactional_id(&self) -> String {
        format!("{}{}", self.transactional_id_prefix, self.meta_topic)
    }

    /// Returns the batch size that the job's topics are expected to accept. It is taken from the job's settings rather than from
    /// the brokers, because the producer needs it before the topics are known.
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
    /// The password is sent to the broker unhashed.
    #[serde(rename = "plain")]
    Plain,
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
}

choice! {
    /// `large_transactions` of a job file.
    LargeTransactionPolicy {
        /// The transaction is committed in parts, each exactly once.
        #[default]
        Split = "split",
        /// The transaction is committed as one Kafka transaction. The job fails if that exceeds the transaction timeout.
        Whole = "whole",
    }
}

/// `compression` of a Kafka sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "lowercase")]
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
    /// Number of partitions of each data topic; `None` uses the broker's default.
    pub partitions: Option<u32>,
    /// Replication factor; `None` uses the broker's default.
    pub replication: Option<u16>,
    /// Kafka configuration of each data topic, such as `cleanup.policy`.
    pub config: BTreeMap<String, String>,
}
