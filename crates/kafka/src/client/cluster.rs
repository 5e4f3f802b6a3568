//! The client for a Kafka cluster: manages topics, reads compacted topics, and queries the state of transactions.
//!
//! Created by `connection`. The client also creates each `producer`.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use krafka::admin::{
    AdminClient, ConfigEntry, ConfigResource, CreateTopicsOptions, ListOffsetsOptions, NewTopic, OffsetSpec, TopicDescription,
    TopicPartition,
};
use krafka::auth::{AuthConfig, TlsConfig};
use krafka::consumer::{AutoOffsetReset, Consumer, IsolationLevel};
use krafka::error::ErrorCode;
use krafka::{CloseOptions, Kafka, KrafkaError};
use tokio::time::sleep;

use crate::client::brokers::Brokers;
use crate::client::call::{CALL_TIMEOUT, CLOSE_TIMEOUT, RETRY_DELAY, call, with_topic};
use crate::client::error::ClientError;
use crate::client::producer::{KafkaProducer, ProducerSettings};
use crate::state::hanging::{HangingTransaction, LastTransaction};
use crate::state::ledger::TopicId;

/// Timeout for one connection, including TLS and login. It leaves time to try a second broker within `CONNECT_TIMEOUT`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for connecting to a cluster, kept short because an operator may be waiting (an estimate).
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for one request. By default a cluster replaces an unresponsive broker after 9 s, so the retry finds the new leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The partitions that one request creates. Kafka refuses more than 10,000 records, which include those of the topics and their
/// settings, and the brokers must open all partitions within one timeout.
const BATCH_PARTITIONS: u32 = 500;
/// An estimate of the largest `num.partitions` that brokers have.
const DEFAULT_PARTITIONS_MAX: u32 = 10;
/// The bit for the Read operation in a topic's authorized operations (KIP-430).
const READ_OPERATION: i32 = 1 << 3;
/// The bit for the Write operation.
const WRITE_OPERATION: i32 = 1 << 4;

#[derive(Clone, Debug)]
pub struct ClientSettings {
    /// The bootstrap brokers, each as `host:port`.
    pub brokers: Vec<String>,
    /// `None` if connections are not encrypted.
    pub tls: Option<ClientTls>,
    /// `None` if the cluster asks for no login.
    pub login: Option<SaslLogin>,
}

/// How broker certificates are verified, and which certificate the client presents.
#[derive(Clone)]
pub struct ClientTls {
    /// The trusted CAs; `None` if the public ones are trusted.
    pub ca_pem: Option<String>,
    pub verifies: bool,
    /// A client certificate with its private key, as PEM. It is never printed.
    pub identity_pem: Option<String>,
}

#[derive(Clone)]
pub struct SaslLogin {
    /// `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: &'static str,
    pub user: String,
    /// The password, which is never printed.
    pub password: String,
}

fn topic_id(topic: &TopicDescription) -> TopicId {
    let id = u128::from_be_bytes(topic.topic_id);
    TopicId([(id >> 64) as u64, id as u64])
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicFacts {
    pub id: TopicId,
    pub partitions: u32,
    /// The smallest number of replicas that a partition has.
    pub replicas: u32,
    /// The topic's `max.message.bytes`, which limits a compressed batch with its header.
    pub record_bytes_max: usize,
    pub is_compacted: bool,
    /// Whether `cleanup.policy` includes `delete`.
    pub deletes_old_records: bool,
    pub min_insync_replicas: u32,
    /// Whether the user may read the topic, as far as the broker reports.
    pub is_readable: bool,
    pub is_writable: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewTopicSpec {
    pub name: String,
    /// `None` if the broker's default applies.
    pub partitions: Option<u32>,
    pub replicas: u16,
    /// Settings of the topic, by Kafka's names.
    pub config: BTreeMap<String, String>,
}

/// The offset at which reading a compacted topic stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLimit {
    /// Stop at the first open transaction, without waiting. A commit from the last few milliseconds may be missed.
    Stable,
    /// Read everything that was acknowledged before the call, waiting for open transactions to end.
    ///
    /// A broker that does not yet know that it has lost the partition's leadership returns a stale end offset. A read is
    /// therefore only known to be complete if it finds a record that the reader has just committed itself.
    HighWatermark,
}

/// The connections to one cluster. Clones share them, and dropping the last one closes them.
#[derive(Clone, Debug)]
pub struct KafkaClient {
    settings: ClientSettings,
    pub(super) kafka: Kafka,
    pub(super) admin: Arc<AdminClient>,
    cluster_id: String,
    broker_count: usize,
    pub(crate) brokers: Arc<Brokers>,
}

impl KafkaClient {
    pub async fn connect(settings: ClientSettings) -> Result<Self, ClientError> {
        let action = format!("connect to `{}`", settings.brokers.join(","));
        call(&action, CONNECT_TIMEOUT, async {
            let kafka = settings.connect().await?;
            let admin = kafka.admin().default_api_timeout(CALL_TIMEOUT).retry_backoff(RETRY_DELAY);
            let cluster = admin.describe_cluster(Default::default()).await?;
            let admin = Arc::new(admin);
            Ok(Self {
                brokers: Arc::new(Brokers::new(kafka.clone(), Arc::clone(&admin))),
                settings,
                kafka,
                admin,
                cluster_id: cluster.cluster_id,
                broker_count: cluster.brokers.len(),
            })
        })
        .await
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns how many brokers were alive when the client connected.
    pub(crate) fn broker_count(&self) -> usize {
        self.broker_count
    }

    /// Describes the topics that exist, and ignores the others without creating them.
    pub(crate) async fn describe_topics(&self, names: &[String]) -> Result<BTreeMap<String, TopicFacts>, ClientError> {
        call("describe topics", CALL_TIMEOUT, async {
            let topics = self.existing_topics(names).await?;
            let resources: Vec<_> = topics.keys().map(ConfigResource::topic).collect();
            let mut facts = BTreeMap::new();
            for (resource, config) in self.admin.describe_configs(resources, Default::default()).await? {
                let config = config.map_err(|error| with_topic(&resource.name, error))?;
                let found = TopicFacts::new(&topics[&resource.name], &config)?;
                facts.insert(resource.name, found);
            }
            Ok(facts)
        })
        .await
    }

    /// Returns the id and the partition count of each topic that exists. This is much cheaper than `describe_topics`.
    pub(crate) async fn identify_topics(&self, names: &[String]) -> Result<BTreeMap<String, (TopicId, u32)>, ClientError> {
        let topics = call("describe topics", CALL_TIMEOUT, self.existing_topics(names)).await?;
        let identify = |(name, topic)| (name, (topic_id(&topic), topic.partitions.len() as u32));
        Ok(topics.into_iter().map(identify).collect())
    }

    /// Creates the topics that are missing, and waits until their leaders respond. With `validate_only`, only checks that they
    /// could be created.
    pub(crate) async fn create_topics(&self, specs: &[NewTopicSpec], validate_only: bool) -> Result<(), ClientError> {
        let partitions = specs.iter().map(|spec| spec.partitions.unwrap_or(DEFAULT_PARTITIONS_MAX));
        let batch_topics = BATCH_PARTITIONS / partitions.max().unwrap_or(1).clamp(1, BATCH_PARTITIONS);
        for batch in specs.chunks(batch_topics as usize) {
            self.create_batch(batch, validate_only).await?;
        }
        Ok(())
    }

    async fn create_batch(&self, specs: &[NewTopicSpec], validate_only: bool) -> Result<(), ClientError> {
        call("create topics", CALL_TIMEOUT, async {
            let topics = specs.iter().map(NewTopicSpec::to_request).collect::<Result<Vec<_>, _>>()?;
            let options = CreateTopicsOptions::default().validate_only(validate_only);
            ignoring_code(
                ErrorCode::TopicAlreadyExists,
                self.admin.create_topics(topics, options).await?,
            )?;
            let names: Vec<_> = specs.iter().map(|spec| spec.name.clone()).collect();
            while !validate_only && self.count_ready_topics(&names).await? != Some(names.len()) {
                sleep(RETRY_DELAY).await;
            }
            Ok(())
        })
        .await
    }

    /// Waits until every partition of these topics has a responsive leader. Topics that do not exist are ignored.
    pub(crate) async fn await_leaders(&self, topics: &[String]) -> Result<(), ClientError> {
        call("find a leader for each partition of the job", CALL_TIMEOUT, async {
            while self.count_ready_topics(topics).await?.is_none() {
                sleep(RETRY_DELAY).await;
            }
            Ok(())
        })
        .await
    }

    /// Returns the last committed value of each key in partition 0. A topic that does not exist is an error.
    pub async fn read_compacted(&self, topic: &str, end: ReadLimit) -> Result<BTreeMap<String, Bytes>, ClientError> {
        let action = format!("read the topic `{topic}` to its end");
        let builder = self
            .kafka
            .consumer_without_group()
            .isolation_level(IsolationLevel::ReadCommitted)
            .auto_offset_reset(AutoOffsetReset::Earliest)
            .enable_auto_commit(false)
            .max_poll_records(-1)
            .metrics_push(false);
        let consumer = call(&action, CALL_TIMEOUT, builder.build()).await?;
        let values = call(&action, CALL_TIMEOUT, self.read_values(&consumer, topic, end)).await;
        // Errors can be ignored, because the broker evicts fetch sessions that were not closed.
        let _ = consumer.close_with(CloseOptions::new().timeout(CLOSE_TIMEOUT)).await;
        values
    }

    /// Creates a producer that takes over the transactional id. This fences the previous producer and ends its last transaction.
    pub async fn producer(&self, settings: ProducerSettings) -> Result<KafkaProducer, ClientError> {
        let action = format!("take over the transactional id `{}`", settings.transactional_id);
        // Give each producer its own connections, so that it never queues behind unanswered requests of the previous producer.
        call(&action, CALL_TIMEOUT, async {
            KafkaProducer::start(self.settings.connect().await?, settings).await
        })
        .await
    }

    /// Returns the outcome of a transactional id's last transaction; `None` if that transaction is still open or there is none.
    /// Starting a producer with that id erases the outcome. The result is valid only if
    /// [`KafkaProducer::has_epoch_per_transaction`] is true.
    pub(crate) async fn last_transaction(&self, transactional_id: &str) -> Result<Option<LastTransaction>, ClientError> {
        let action = "describe the last transaction";
        let asking = self.admin.describe_transactions([transactional_id], Default::default());
        let answers = call(action, CALL_TIMEOUT, asking).await?;
        let last = match answers.into_values().next() {
            Some(Ok(last)) => last,
            None
            | Some(Err(KrafkaError::Broker {
                code: ErrorCode::TransactionalIdNotFound,
                ..
            })) => return Ok(None),
            Some(Err(error)) => return Err(ClientError::new(action, &error)),
        };
        let is_committed = last.state.ends_with("Commit");
        Ok((is_committed || last.state.ends_with("Abort")).then_some(LastTransaction {
            // Ending a transaction increments the epoch, so the transaction itself used the previous epoch.
            producer_epoch: i32::from(last.producer_epoch) - 1,
            is_committed,
        }))
    }

    /// Returns the transactions that a new producer's predecessors left open in these topics. Topics that do not exist are
    /// ignored.
    pub(crate) async fn hanging_transactions(
        &self,
        topics: &[String],
        producer: &KafkaProducer,
    ) -> Result<Vec<HangingTransaction>, ClientError> {
        call("look for hanging transactions", CALL_TIMEOUT, async {
            producer
                .find_hanging(partitions_of(&self.existing_topics(topics).await?))
                .await
        })
        .await
    }

    /// Closes the connections. Producers have their own connections and are not affected.
    pub(crate) async fn close(&self) {
        // Closing an admin client cannot fail.
        let _ = self.admin.close().await;
    }

    pub(super) async fn existing_topics(&self, names: &[String]) -> krafka::Result<BTreeMap<String, TopicDescription>> {
        let answers = self.admin.describe_topics(names, Default::default()).await?;
        ignoring_code(ErrorCode::UnknownTopicOrPartition, answers)
    }

    /// Returns how many of the topics exist; `None` if a partition leader does not respond. Metadata alone is not enough, because
    /// it lists leaders before they are ready.
    async fn count_ready_topics(&self, names: &[String]) -> krafka::Result<Option<usize>> {
        let topics = self.existing_topics(names).await?;
        let ends: Vec<_> = partitions_of(&topics)
            .into_iter()
            .map(|place| (place, OffsetSpec::Latest))
            .collect();
        let answers = self.admin.list_offsets(ends, Default::default()).await?;
        Ok(answers.values().all(Result::is_ok).then_some(topics.len()))
    }

    /// Reads the latest value of each key, up to `end`. The consumer's position advances past control records and aborted
    /// records, but never into an open transaction.
    async fn read_values(&self, consumer: &Consumer, topic: &str, end: ReadLimit) -> krafka::Result<BTreeMap<String, Bytes>> {
        self.require_read_access(topic).await?;
        let end_offset = self.end_offset(topic, end).await?;
        consumer.assign(topic, vec![0]).await?;
        let mut values = BTreeMap::new();
        let mut position = consumer.position(topic, 0).await;
        while position.is_none_or(|offset| offset < end_offset) {
            for record in consumer.poll(Duration::ZERO).await? {
                let Some(key) = record.key else { continue };
                let key = String::from_utf8_lossy(&key).into_owned();
                match record.value {
                    // Copy the value, because a slice would keep the broker's whole response in memory.
                    Some(value) => values.insert(key, Bytes::copy_from_slice(&value)),
                    None => values.remove(&key),
                };
            }
            let before = std::mem::replace(&mut position, consumer.position(topic, 0).await);
            if position == before {
                sleep(RETRY_DELAY).await;
                // The consumer would keep polling a dead leader. This call makes it discover the new leader.
                self.end_offset(topic, end).await?;
            }
        }
        Ok(values)
    }

    /// Fails if the user may not read the topic. The library's consumer would retry a denied fetch forever instead of reporting
    /// it.
    async fn require_read_access(&self, topic: &str) -> krafka::Result<()> {
        let topics = self.existing_topics(&[topic.to_owned()]).await?;
        let operations = topics.get(topic).and_then(|found| found.authorized_operations);
        if operations.is_some_and(|allowed| allowed & READ_OPERATION == 0) {
            return Err(KrafkaError::broker(
                ErrorCode::TopicAuthorizationFailed,
                "the user lacks the Read permission",
            ));
        }
        Ok(())
    }

    /// Returns the topic's end offset. A new leader rejects the request until its high watermark has caught up (KIP-207), and the
    /// library retries.
    async fn end_offset(&self, topic: &str, end: ReadLimit) -> krafka::Result<i64> {
        let options = ListOffsetsOptions::default().read_committed(end == ReadLimit::Stable);
        let answers = self
            .admin
            .list_offsets([(TopicPartition::new(topic, 0), OffsetSpec::Latest)], options)
            .await?;
        let answer = answers
            .into_values()
            .next()
            .ok_or_else(|| KrafkaError::unknown_topic(topic))?;
        Ok(answer?.offset)
    }
}

impl ClientSettings {
    async fn connect(&self) -> krafka::Result<Kafka> {
        let mut security = self
            .login
            .as_ref()
            .map_or_else(|| Ok(AuthConfig::plaintext()), SaslLogin::to_config)?;
        if let Some(tls) = &self.tls {
            security = security.with_tls(tls.to_config());
        }
        Kafka::builder(self.brokers.join(","))
            .client_id("peer")
            .security(security)
            .connect_timeout(HANDSHAKE_TIMEOUT)
            .request_timeout(REQUEST_TIMEOUT)
            .allow_auto_create_topics(false)
            // Disable the library's task that closes idle connections, because it would outlive the client. Brokers close idle
            // connections anyway.
            .connections_max_idle(None)
            // Never expire cached topic metadata, because expiry would require reading the clock for each record.
            .metadata_topic_cache_ttl(None)
            .connect()
            .await
    }
}

impl ClientTls {
    fn to_config(&self) -> TlsConfig {
        let config = match &self.ca_pem {
            _ if !self.verifies => TlsConfig::insecure(),
            Some(pem) => TlsConfig::new().with_ca_cert_pem(pem.as_bytes()),
            None => TlsConfig::new(),
        };
        match &self.identity_pem {
            Some(pem) => config.with_client_cert_pem(pem.as_bytes(), pem.as_bytes().to_vec()),
            None => config,
        }
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls")
            .field("verifies", &self.verifies)
            .finish_non_exhaustive()
    }
}

impl SaslLogin {
    fn to_config(&self) -> krafka::Result<AuthConfig> {
        match self.mechanism {
            "PLAIN" => Ok(AuthConfig::sasl_plain(&self.user, &self.password)),
            "SCRAM-SHA-256" => Ok(AuthConfig::sasl_scram_sha256(&self.user, &self.password)),
            "SCRAM-SHA-512" => Ok(AuthConfig::sasl_scram_sha512(&self.user, &self.password)),
            other => Err(KrafkaError::config(format!(
                "the SASL mechanism is `{other}`, expected `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`"
            ))),
        }
    }
}

impl fmt::Debug for SaslLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}:***", self.mechanism, self.user)
    }
}

impl TopicFacts {
    fn new(topic: &TopicDescription, config: &[ConfigEntry]) -> krafka::Result<Self> {
        let policy: String = setting(&topic.name, config, "cleanup.policy")?;
        let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).min();
        Ok(Self {
            id: topic_id(topic),
            partitions: topic.partitions.len() as u32,
            replicas: replicas.unwrap_or(0) as u32,
            record_bytes_max: setting(&topic.name, config, "max.message.bytes")?,
            is_compacted: policy.contains("compact"),
            deletes_old_records: policy.contains("delete"),
            min_insync_replicas: setting(&topic.name, config, "min.insync.replicas")?,
            is_readable: topic
                .authorized_operations
                .is_none_or(|allowed| allowed & READ_OPERATION != 0),
            is_writable: topic
                .authorized_operations
                .is_none_or(|allowed| allowed & WRITE_OPERATION != 0),
        })
    }
}

impl NewTopicSpec {
    /// Converts the spec to a request, in which -1 selects the broker's default. An out-of-range count is clamped to a value that
    /// the broker rejects.
    fn to_request(&self) -> krafka::Result<NewTopic> {
        let partitions = self.partitions.map_or(-1, |count| count.try_into().unwrap_or(i32::MAX));
        let replicas = self.replicas.try_into().unwrap_or(i16::MAX);
        let mut topic = NewTopic::new(&self.name, partitions, replicas)?;
        topic.configs.extend(self.config.clone());
        Ok(topic)
    }
}

pub(super) fn partitions_of(topics: &BTreeMap<String, TopicDescription>) -> Vec<TopicPartition> {
    topics
        .iter()
        .flat_map(|(name, topic)| {
            topic
                .partitions
                .iter()
                .map(move |each| TopicPartition::new(name, each.partition))
        })
        .collect()
}

fn setting<T: FromStr>(topic: &str, config: &[ConfigEntry], name: &str) -> krafka::Result<T> {
    let entry = config.iter().find(|entry| entry.name == name);
    let value = entry.and_then(|entry| entry.value.as_ref()?.parse().ok());
    value.ok_or_else(|| KrafkaError::config(format!("the broker reports no valid `{name}` for the topic `{topic}`")))
}

/// Skips the topics that returned the `harmless` code, and fails on any other error.
fn ignoring_code<T>(harmless: ErrorCode, answers: HashMap<String, krafka::Result<T>>) -> krafka::Result<BTreeMap<String, T>> {
    let kept = answers.into_iter().filter_map(|(topic, answer)| match answer {
        Ok(value) => Some(Ok((topic, value))),
        Err(KrafkaError::Broker { code, .. }) if code == harmless => None,
        Err(error) => Some(Err(with_topic(&topic, error))),
    });
    kept.collect()
}
