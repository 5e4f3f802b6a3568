//! The topics that a job needs: finds them, creates the missing ones, and refuses those whose settings would lose or reject
//! records.
//!
//! Used before the first record of each stream, and by `check`. A topic that exists is never changed.

use std::collections::BTreeMap;

use peer_replication::diagnostic::{Action, ErrorCode, Remedy};
use peer_replication::job::kafka::{KafkaSink, MESSAGE_BYTES_DEFAULT, commands};
use tracing::warn;

use crate::client::cluster::{KafkaClient, NewTopicSpec, TopicFacts};
use crate::client::error::ClientError;
use crate::error::KafkaError;
use crate::format::record::TopicUse;

/// Settings of the meta topic. Segments are small, because every takeover reads the whole topic and only closed segments are
/// compacted.
const META_CONFIG: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "2097152"),
    ("segment.ms", "600000"),
    ("min.cleanable.dirty.ratio", "0.1"),
    // This retention also applies to the markers of committed transactions.
    ("delete.retention.ms", "600000"),
];

#[derive(Debug)]
pub(crate) struct RequiredTopic<'a> {
    sink: &'a KafkaSink,
    /// How the format uses the topic; `None` for the meta topic.
    used: Option<&'a TopicUse>,
}

impl<'a> RequiredTopic<'a> {
    pub(crate) fn meta(sink: &'a KafkaSink) -> Self {
        Self { sink, used: None }
    }

    pub(crate) fn for_format(sink: &'a KafkaSink, topics: &'a [TopicUse]) -> Vec<Self> {
        topics.iter().map(|used| Self { sink, used: Some(used) }).collect()
    }

    pub(crate) fn name(&self) -> &'a str {
        self.used.map_or(&self.sink.meta_topic, |used| &used.name)
    }

    /// Returns the settings for creating the topic. Schema change and heartbeat topics get only the replication settings, because
    /// compaction would drop their history.
    pub(crate) fn spec(&self) -> NewTopicSpec {
        let settings = &self.sink.topics;
        let has_rows = self.used.is_some_and(|used| !used.needs_one_partition);
        let mut config = settings.config.clone();
        config.retain(|key, _| has_rows || key == "min.insync.replicas");
        if self.used.is_none() {
            config.extend(META_CONFIG.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        if settings.replication >= Some(3) {
            config.entry("min.insync.replicas".into()).or_insert_with(|| "2".into());
        }
        NewTopicSpec {
            name: self.name().to_owned(),
            partitions: if has_rows { settings.partitions } else { Some(1) },
            replicas: settings.replication,
            config,
        }
    }

    /// Fails if a topic that the job has written to was deleted. A recreated topic would lack the earlier records, but look
    /// complete to consumers.
    fn compare(&self, found: Option<&TopicFacts>, partitions: u32) -> Result<(), KafkaError> {
        let Some(found) = found else {
            let create = commands::create_topic(self.sink, self.name(), Some(partitions), &self.spec().config);
            return Err(self.unsuitable(
                "the topic was deleted, along with the records that the job had written",
                Action::shell(create).then(Remedy::ResyncKeepingPosition),
            ));
        };
        if found.partitions != partitions {
            warn!(
                topic = self.name(),
                "partitions were added to a topic, so old and new records with the same key may be in different partitions"
            );
        }
        Ok(())
    }

    /// Checks that the topic's settings are suitable. For an existing topic these are the settings in `found`; otherwise they are
    /// the settings that it would be created with.
    pub(crate) fn validate(&self, found: Option<&TopicFacts>) -> Result<(), KafkaError> {
        let NewTopicSpec {
            name,
            partitions,
            config,
            ..
        } = self.spec();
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
                Action::shell(commands::create_topic(self.sink, &name, partitions, &config)),
            ),
            _ => return Ok(()),
        };
        Err(self.unsuitable(problem, fix))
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
/// `written` holds the partition counts of the topics that the job has already written to.
pub(crate) async fn ensure(
    client: &KafkaClient,
    topics: &[RequiredTopic<'_>],
    written: &BTreeMap<String, u32>,
) -> Result<Vec<TopicFacts>, KafkaError> {
    let mut found = describe(client, topics).await?;
    for topic in topics {
        if let Some(partitions) = written.get(topic.name()) {
            topic.compare(found.get(topic.name()), *partitions)?;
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
