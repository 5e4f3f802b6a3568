//! `[sink] kind = "kafka"` of a valid job: the cluster, its topics and its transactions.
//!
//! Used by `peer_kafka`. `job::kafka::spec` defines the record format.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::ddl::DdlPolicy;
use crate::job::database::DatabaseSpec;
use crate::job::kafka::spec::RecordSpec;
use crate::serialization::choice::choice;
use crate::serialization::quantity::{DAY, MINUTE, SECOND, Time};
use crate::serialization::text_format::TextFormat;

/// Batch size, in bytes, that every Kafka version accepts by default.
pub const MESSAGE_BYTES_DEFAULT: usize = 1_000_000;

/// `[sink]` of a job that writes to Kafka. Serialize it only as part of a job, which adds the keys of the brokers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaSink {
    /// The first entry of `brokers`, with credentials and TLS settings. The user is empty if the cluster needs no authentication.
    #[serde(skip)]
    pub endpoint: DatabaseSpec,
    /// Host and port of the remaining entries of `brokers`.
    #[serde(skip)]
    pub other_brokers: Vec<(String, u16)>,
    /// The SASL mechanism.
    #[serde(default)]
    pub sasl: SaslMechanism,
    /// The topic that stores the job's position, owner and table definitions. Never delete this topic while the job exists. The
    /// name must not begin with `__`.
    #[schemars(length(min = 1), example = &"team.peer.orders")]
    #[schemars(extend("x-format" = TextFormat::UnreservedTopicName))]
    #[schemars(extend("x-explicit" = true))]
    #[schemars(extend("x-implied" = "`peer.` and the job's name"))]
    pub meta_topic: String,
    /// The transactional ID is this prefix followed by the name of the meta topic.
    #[schemars(length(min = 1), example = &"team.", extend("x-format" = TextFormat::UnreservedTopicName))]
    #[serde(default)]
    pub transactional_id_prefix: String,
    /// The timeout of a Kafka transaction. Must not exceed the broker's `transaction.max.timeout.ms`.
    #[schemars(example = &"5 m", extend("x-explicit" = true))]
    #[serde(default = "default_transaction_timeout_ms")]
    #[serde(rename = "transaction_timeout", with = "Time::<{ 3 * SECOND }, DAY>")]
    pub transaction_timeout_ms: u64,
    /// `split` commits a large source transaction in parts of 64 MiB or 2 s. With `whole`, the job fails if a transaction takes
    /// longer than `transaction_timeout`.
    #[serde(default)]
    pub large_transactions: LargeTransactionPolicy,
    /// The compression of record batches.
    #[serde(default)]
    pub compression: RecordCompression,
    /// How schema changes are handled: either one action for all kinds of change, or an inline table with an action for each
    /// kind. A skipped `TRUNCATE` or `DROP` deletes no keys. `ALTER TABLE` cannot be skipped.
    #[schemars(extend("examples" = [{ "drop-table": "pause" }]))]
    #[schemars(extend("x-format" = TextFormat::RenameAction))]
    #[schemars(extend("x-see" = "../guides/kafka.md"))]
    #[serde(default)]
    pub on_ddl: DdlPolicy,
    /// The largest table, in rows, that the job reconciles with its topic after a schema change. A larger one is marked as stale
    /// until `peer resync`.
    #[schemars(range(max = 1_000_000_000_000_u64), example = 50_000_000, extend("x-see" = "../guides/kafka.md"))]
    #[serde(default = "default_auto_resync_rows")]
    pub auto_resync_rows: u64,
    /// The topics whose consumers may miss deletes. `peer resume --accept-missing-deletes` adds one, and `"*"` stands for
    /// all. A named topic stays in the list through updates.
    #[schemars(extend("examples" = [["orders.shop.events"]], "x-see" = "../guides/kafka.md"))]
    #[serde(default)]
    pub missing_deletes: Vec<String>,
    #[serde(flatten)]
    pub records: RecordSpec,
    /// How missing topics are created.
    #[serde(default)]
    pub topics: TopicSettings,
    /// Whether record values are written to standard output instead of the brokers. Only `peer copy` sets this.
    #[schemars(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stdout: bool,
}

/// As in Kafka's own clients.
fn default_transaction_timeout_ms() -> u64 {
    MINUTE
}

/// A table of this size takes minutes to reconcile, and under 1 GiB of disk.
fn default_auto_resync_rows() -> u64 {
    10_000_000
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

    pub fn lists_missing_deletes(&self, topic: &str) -> bool {
        self.missing_deletes.iter().any(|listed| listed == topic || listed == "*")
    }

    pub fn transaction_timeout(&self) -> Duration {
        Duration::from_millis(self.transaction_timeout_ms)
    }
}

choice! {
    /// `sasl` of a job file.
    pub enum SaslMechanism {
        #[default]
        ScramSha512 = "scram-sha-512",
        ScramSha256 = "scram-sha-256",
        /// The password is sent to the broker unhashed.
        Plain = "plain",
    }
}

choice! {
    /// `large_transactions` of a job file.
    pub enum LargeTransactionPolicy {
        /// The transaction is committed in parts, each exactly once.
        #[default]
        Split = "split",
        /// The transaction is committed as one Kafka transaction. The job fails if that exceeds the transaction timeout.
        Whole = "whole",
    }
}

choice! {
    /// `compression` of a Kafka sink.
    pub enum RecordCompression {
        /// LZ4 frames.
        #[default]
        Lz4 = "lz4",
        Zstd = "zstd",
        Snappy = "snappy",
        Gzip = "gzip",
        None = "none",
    }
}

/// How missing topics are created. Existing topics are never altered.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "topics", title = "`[sink.topics]`")]
#[serde(default)]
pub struct TopicSettings {
    /// Creates missing topics. With `false`, `peer check` prints the commands that create them.
    #[default = true]
    pub create: bool,
    /// The number of partitions of a new topic.
    #[schemars(range(min = 1, max = 10_000), example = 6, extend("x-default" = "the broker's"))]
    pub partitions: Option<u32>,
    /// The replication factor of a new topic. With three or more replicas, the job also sets `min.insync.replicas=2`.
    #[schemars(range(min = 1, max = 100), example = 3, extend("x-default" = "3, or the number of brokers"))]
    pub replication: Option<u16>,
    /// Kafka settings for the topics that hold rows. Unless they include `cleanup.policy` or a retention, a topic whose records
    /// have keys is compacted.
    #[schemars(extend("examples" = [{ "cleanup.policy": "delete" }]))]
    pub config: BTreeMap<String, String>,
}
