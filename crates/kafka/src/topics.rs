//! The topics that a job needs: finds them, creates the missing ones, and refuses those whose settings would lose or reject
//! records.
//!
//! Used before the first record of each stream, and by `check`. A topic that exists is never changed.

use std::collections::BTreeMap;

use peer_replication::diagnostic::{Action, ErrorCode, Remedy};
use peer_replication::job::Risk;
use peer_replication::job::kafka::{KafkaSink, MESSAGE_BYTES_DEFAULT, commands};

use crate::client::brokers::BrokerSettings;
use crate::client::cluster::{KafkaClient, NewTopicSpec, TopicFacts};
use crate::client::error::ClientError;
use crate::error::KafkaError;
use crate::format::record::TopicUse;
use crate::state::ledger::TopicId;

/// Settings of the meta topic. The segment size is the smallest that Confluent Cloud accepts.
const META_CONFIG: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("segment.bytes", "52428800")];
/// Further settings of the meta topic, unless the cluster refuses them. They keep it short, because every takeover reads all of
/// it and only closed segments are compacted.
const META_TUNING: [(&str, &str); 3] = [
    ("segment.ms", "600000"),
    ("min.cleanable.dirty.ratio", "0.1"),
    // This retention also applies to the markers of committed transactions.
    ("delete.retention.ms", "600000"),
];
/// The settings with which a job chooses how long records are kept.
const RETENTION_KEYS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];
const REPLICAS_DEFAULT: usize = 3;
/// Kafka's default, seven days.
const RETENTION_MS_DEFAULT: i64 = 7 * 24 * 3_600_000;

/// What the settings of a new topic take from the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterDefaults {
    replicas: u16,
    /// How long a topic keeps its records; `None` for ever.
    retention_ms: Option<i64>,
}

impl ClusterDefaults {
    pub(crate) async fn read(client: &KafkaClient) -> Result<Self, KafkaError> {
        Ok(Self::new(client.broker_count(), client.brokers.settings().await?))
    }

    /// Returns defaults without asking a broker, for a topic that exists.
    pub(crate) fn assumed(client: &KafkaClient) -> Self {
        Self::new(client.broker_count(), &BrokerSettings::default())
    }

    fn new(brokers: usize, settings: &BrokerSettings) -> Self {
        let units = [
            ("log.retention.ms", 1),
            ("log.retention.minutes", 60_000),
            ("log.retention.hours", 3_600_000),
        ];
        let stated = units
            .iter()
            .find_map(|(name, ms)| Some(settings.number(name)?.saturating_mul(*ms)));
        Self {
            replicas: brokers.clamp(1, REPLICAS_DEFAULT) as u16,
            retention_ms: Some(stated.unwrap_or(RETENTION_MS_DEFAULT)).filter(|ms| *ms >= 0),
        }
    }
}

/// What a job knows about a topic to which it has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WrittenTopic {
    /// `None` if the job accepts another topic with this name.
    pub id: Option<TopicId>,
    /// `None` if the job accepts any number.
    pub partitions: Option<u32>,
}

pub(crate) type WrittenTopics = BTreeMap<String, WrittenTopic>;

#[derive(Debug)]
pub(crate) struct RequiredTopic<'a> {
    sink: &'a KafkaSink,
    defaults: ClusterDefaults,
    /// How the format uses the topic; `None` for the meta topic.
    used: Option<&'a TopicUse>,
}

impl<'a> RequiredTopic<'a> {
    pub(crate) fn meta(sink: &'a KafkaSink, defaults: ClusterDefaults) -> Self {
        Self {
            sink,
            defaults,
            used: None,
        }
    }

    pub(crate) fn for_format(sink: &'a KafkaSink, defaults: ClusterDefaults, topics: &'a [TopicUse]) -> Vec<Self> {
        topics
            .iter()
            .map(|used| Self {
                sink,
                defaults,
                used: Some(used),
            })
            .collect()
    }

    pub(crate) fn name(&self) -> &'a str {
        self.used.map_or(&self.sink.meta_topic, |used| &used.name)
    }

    /// Returns the settings for creating the topic. Schema change and heartbeat topics get only the replication settings, because
    /// compaction would drop their history.
    pub(crate) fn spec(&self) -> NewTopicSpec {
        let settings = &self.sink.topics;
        let has_rows = self.used.is_some_and(|used| !used.needs_one_partition);
        let has_unique_keys = has_rows
            && self
                .used
                .is_some_and(|used| !used.has_keyless_records && !used.has_shared_keys);
        let mut config = settings.config.clone();
        config.retain(|key, _| has_rows || key == "min.insync.replicas");
        if self.used.is_none() {
            config.extend(META_CONFIG.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        // A topic that keeps all its records remembers its keys without compaction.
        if let Some(retention_ms) = self.defaults.retention_ms
            && has_unique_keys
            && !RETENTION_KEYS.iter().any(|key| config.contains_key(*key))
        {
            config.insert("cleanup.policy".into(), "compact".into());
            config
                .entry("min.compaction.lag.ms".into())
                .or_insert_with(|| retention_ms.to_string());
        }
        let replicas = settings.replication.unwrap_or(self.defaults.replicas);
        if replicas >= 3 {
            config.entry("min.insync.replicas".into()).or_insert_with(|| "2".into());
        }
        NewTopicSpec {
            name: self.name().to_owned(),
            partitions: if has_rows { settings.partitions } else { Some(1) },
            replicas,
            config,
        }
    }

    /// Fails unless `found` is the id and the partition count of the topic to which the job has written. A new topic with the same
    /// name lacks the earlier records, but looks complete to consumers.
    pub(crate) fn compare(&self, found: Option<(TopicId, u32)>, written: WrittenTopic) -> Result<(), KafkaError> {
        let resync = Action::from(Remedy::ResyncKeepingPosition).note("First let consumers discard the topic's rows.");
        let (problem, fix) = match found {
            None => (
                "the topic was deleted, along with the records that the job had written",
                self.creation(written.partitions).then(resync),
            ),
            Some((id, _)) if written.id.is_some_and(|known| known != id) => (
                "the topic was deleted and created again, so it lacks the records that the job had written",
                resync,
            ),
            Some((_, partitions)) if written.partitions.is_some_and(|known| known != partitions) => (
                "partitions were added to the topic, so the old and the new records of a key would be in different partitions",
                Action::edit_job(format!("add \"{}\" to `accept`", Risk::MovedKeys))
                    .note("First let consumers read to the end. New ones may get outdated rows."),
            ),
            Some(_) => return Ok(()),
        };
        Err(self.unsuitable(problem, fix))
    }

    /// Checks that the topic's settings are suitable. For an existing topic these are the settings in `found`; otherwise they are
    /// the settings that it would be created with.
    pub(crate) fn validate(&self, found: Option<&TopicFacts>) -> Result<(), KafkaError> {
        let NewTopicSpec { name, config, .. } = self.spec();
        let would_be_compacted = config.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let is_compacted = found.map_or(would_be_compacted, |found| found.is_compacted);
        let batch_bytes = self.sink.message_bytes().min(MESSAGE_BYTES_DEFAULT);
        let alter = |setting: &str| Action::shell(commands::alter_topic(self.sink, &name, setting));
        let (problem, fix) = match self.used {
            Some(_) if name == self.sink.meta_topic => (
                "the topic would hold both change records and the job's progress",
                "choose another `meta_topic`".into(),
            ),
            Some(used) if used.has_keyless_records && is_compacted => (
                "the topic is compacted, but would receive records without a key",
                match found {
                    Some(_) => alter("cleanup.policy=delete")
                        .note("Kafka then deletes records that are older than the topic's retention."),
                    None => Action::edit_job("remove \"cleanup.policy\" from `config` under [sink.topics]"),
                },
            ),
            None if found.is_some_and(|found| found.partitions != 1) => {
                ("the meta topic has several partitions", "choose another `meta_topic`".into())
            }
            None if found.is_some_and(|found| found.deletes_old_records || !is_compacted) => (
                "the meta topic deletes old records",
                Action::manual("check that only this job uses the topic").then(alter("cleanup.policy=compact")),
            ),
            _ if found.is_some_and(|found| found.record_bytes_max < batch_bytes) => (
                "the topic's max.message.bytes is smaller than the job's batches",
                alter(&format!("max.message.bytes={batch_bytes}")),
            ),
            _ if found.is_none() && !self.sink.topics.create => (
                "the topic does not exist, and the job has create = false",
                self.creation(None),
            ),
            _ => return Ok(()),
        };
        Err(self.unsuitable(problem, fix))
    }

    /// Returns the command that creates the topic. `partitions` overrides the job's setting.
    fn creation(&self, partitions: Option<u32>) -> Action {
        let spec = self.spec();
        let partitions = partitions.or(spec.partitions);
        Action::shell(commands::create_topic(
            self.sink,
            &spec.name,
            partitions,
            spec.replicas,
            &spec.config,
        ))
    }

    fn unsuitable(&self, problem: &str, fix: Action) -> KafkaError {
        KafkaError::refused(ErrorCode::KafkaTopic, format!("topic {}", self.name()), problem, fix)
    }
}

/// Describes the topics that exist, and ignores the others.
pub(crate) async fn describe(
    client: &KafkaClient,
    topics: &[RequiredTopic<'_>],
) -> Result<BTreeMap<String, TopicFacts>, KafkaError> {
    Ok(client
        .describe_topics(&topics.iter().map(|topic| topic.name().to_owned()).collect::<Vec<_>>())
        .await?)
}

/// Returns the creation settings for the topics that were not `found`.
pub(crate) fn missing(topics: &[RequiredTopic<'_>], found: &BTreeMap<String, TopicFacts>) -> Vec<NewTopicSpec> {
    topics
        .iter()
        .filter(|topic| !found.contains_key(topic.name()))
        .map(RequiredTopic::spec)
        .collect()
}

/// Creates the missing topics, and returns the descriptions of all topics in order. Creates nothing if any topic is unsuitable.
pub(crate) async fn ensure(
    client: &KafkaClient,
    topics: &[RequiredTopic<'_>],
    written: &WrittenTopics,
) -> Result<Vec<TopicFacts>, KafkaError> {
    let mut found = describe(client, topics).await?;
    for topic in topics {
        if let Some(written) = written.get(topic.name()) {
            topic.compare(found.get(topic.name()).map(|facts| (facts.id, facts.partitions)), *written)?;
        }
        topic.validate(found.get(topic.name()))?;
    }
    let missing = missing(topics, &found);
    if !missing.is_empty() {
        client.create_topics(&missing, false).await?;
        found = describe(client, topics).await?;
    }
    let not_yet =
        |name| ClientError::Uncertain(format!("topic `{name}` was created, but the broker does not show it yet").into()).into();
    topics
        .iter()
        .map(|topic| found.remove(topic.name()).ok_or_else(|| not_yet(topic.name())))
        .collect()
}

/// Creates the meta topic if it is missing.
pub(crate) async fn ensure_meta(client: &KafkaClient, sink: &KafkaSink, defaults: ClusterDefaults) -> Result<(), KafkaError> {
    let topic = [RequiredTopic::meta(sink, defaults)];
    if sink.topics.create && describe(client, &topic).await?.is_empty() {
        let mut tuned = topic[0].spec();
        tuned
            .config
            .extend(META_TUNING.map(|(key, value)| (key.to_owned(), value.to_owned())));
        match client.create_topics(&[tuned], false).await {
            // A managed service restricts these settings.
            Ok(()) | Err(ClientError::Refused(_) | ClientError::InvalidSetting(..)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    ensure(client, &topic, &WrittenTopics::new()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn new_topic(
        topics: &serde_json::Value,
        brokers: usize,
        settings: &[(&str, &str)],
        has_keyless_records: bool,
    ) -> NewTopicSpec {
        let sink = serde_json::from_value(json!({"meta_topic": "m", "topic_prefix": "p", "topics": topics})).unwrap();
        let settings = BrokerSettings(settings.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect());
        let used = [TopicUse {
            name: "t".into(),
            needs_one_partition: false,
            has_keyless_records,
            has_shared_keys: false,
        }];
        RequiredTopic::for_format(&sink, ClusterDefaults::new(brokers, &settings), &used)[0].spec()
    }

    #[test]
    fn compaction_keeps_as_much_history_as_the_retention() {
        let lag = |settings| {
            new_topic(&json!({}), 1, settings, false)
                .config
                .remove("min.compaction.lag.ms")
        };
        assert_eq!(lag(&[]).as_deref(), Some("604800000"));
        assert_eq!(lag(&[("log.retention.hours", "2")]).as_deref(), Some("7200000"));
        assert_eq!(lag(&[("log.retention.hours", "2"), ("log.retention.ms", "-1")]), None);
    }

    #[test]
    fn options_can_rule_compaction_out() {
        assert!(new_topic(&json!({}), 1, &[], true).config.is_empty());
        for key in RETENTION_KEYS {
            assert_eq!(new_topic(&json!({"config": {key: "1"}}), 1, &[], false).config.len(), 1);
        }
    }

    #[test]
    fn topics_get_three_replicas_or_one_on_each_broker() {
        let replicas = |brokers| new_topic(&json!({}), brokers, &[], false).replicas;
        assert_eq!([1, 2, 3, 9].map(replicas), [1, 2, 3, 3]);
    }
}
