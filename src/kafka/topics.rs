//! The topics that a job needs: finds them, creates the missing ones, and refuses those whose settings would lose or reject records.
//!
//! Used before the first record of each stream, and by `check`. A topic that exists is never changed.

use std::collections::BTreeMap;

use tracing::warn;

use crate::core::format::record::TopicUse;
use crate::core::job::kafka_sink::{KafkaSink, MESSAGE_BYTES_DEFAULT};
use crate::core::kafka::commands;
use crate::kafka::client::cluster::{KafkaClient, NewTopicSpec, TopicFacts};
use crate::kafka::client::error::ClientError;
use crate::kafka::error::KafkaError;

/// Every takeover reads the whole meta topic, and only closed segments are compacted, so they are kept small.
const META_CONFIG: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "2097152"),
    ("segment.ms", "600000"),
    ("min.cleanable.dirty.ratio", "0.1"),
    // The markers of committed transactions stay as long as tombstones do.
    ("delete.retention.ms", "600000"),
];

#[derive(Debug)]
pub(super) struct NeededTopic<'a> {
    sink: &'a KafkaSink,
    /// What the format writes to it; `None` for the meta topic.
    used: Option<&'a TopicUse>,
}

impl<'a> NeededTopic<'a> {
    pub(crate) fn meta(sink: &'a KafkaSink) -> Self {
        Self { sink, used: None }
    }

    pub(crate) fn of_format(sink: &'a KafkaSink, topics: &'a [TopicUse]) -> Vec<Self> {
        topics.iter().map(|used| Self { sink, used: Some(used) }).collect()
    }

    pub(crate) fn name(&self) -> &'a str {
        self.used.map_or(&self.sink.meta_topic, |used| &used.name)
    }

    /// Returns how it is created. Topics of schema changes and heartbeats take only the replication settings: compaction would drop their history.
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

    /// Refuses a topic that had records of the job in so many partitions, and is gone. A new one would look complete to consumers.
    fn compare(&self, found: Option<&TopicFacts>, partitions: u32) -> Result<(), KafkaError> {
        let Some(found) = found else {
            let create = commands::create_topic(self.sink, self.name(), Some(partitions), &self.spec().config);
            return Err(KafkaError::Topic {
                name: self.name().to_owned(),
                found: "it was deleted, with the records that the job had written".into(),
                fix: format!("{create}; then `peer resync` writes the rows of its table again"),
            });
        };
        if found.partitions != partitions {
            warn!(
                topic = self.name(),
                "a topic has got more partitions, so the old and the new records of a key may be in different ones"
            );
        }
        Ok(())
    }

    /// Refuses the topic as it was `found`, or as it would be created if it was not.
    pub(crate) fn accept(&self, found: Option<&TopicFacts>) -> Result<(), KafkaError> {
        let NewTopicSpec {
            name,
            partitions,
            config,
            ..
        } = self.spec();
        let would_be_compacted = config.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let is_compacted = found.map_or(would_be_compacted, |found| found.is_compacted);
        let (problem, fix) = match self.used {
            Some(_) if name == self.sink.meta_topic => (
                "it would hold both records and the job's progress",
                "choose another `meta_topic`".to_owned(),
            ),
            Some(used) if used.has_keyless_records && is_compacted => (
                "it is compacted, and would get records without a key",
                "give it cleanup.policy=delete, or give the table a key; the record of a TRUNCATE never has one".to_owned(),
            ),
            None if found.is_some_and(|found| found.deletes_old_records || !is_compacted || found.partitions != 1) => (
                "it is the meta topic, but has several partitions or deletes old records",
                "give it one partition and cleanup.policy=compact, or choose another `meta_topic`".to_owned(),
            ),
            _ if found.is_some_and(|found| found.record_bytes_max < self.sink.message_bytes().min(MESSAGE_BYTES_DEFAULT)) => (
                "its max.message.bytes is smaller than the job's batches",
                "raise it, or write its value as \"max.message.bytes\" into `config` under [sink.topics]".to_owned(),
            ),
            _ if found.is_none() && !self.sink.topics.create => (
                "it does not exist, and the job says create = false",
                commands::create_topic(self.sink, &name, partitions, &config),
            ),
            _ => return Ok(()),
        };
        Err(KafkaError::Topic {
            name,
            found: problem.to_owned(),
            fix,
        })
    }
}

/// Returns those of the topics that exist.
pub(super) async fn describe(
    client: &KafkaClient,
    topics: &[NeededTopic<'_>],
) -> Result<BTreeMap<String, TopicFacts>, KafkaError> {
    Ok(client
        .describe_topics(&Vec::from_iter(topics.iter().map(|topic| topic.name().to_owned())))
        .await?)
}

/// Returns how those of the topics are created that were not `found`.
pub(super) fn missing(topics: &[NeededTopic<'_>], found: &BTreeMap<String, TopicFacts>) -> Vec<NewTopicSpec> {
    topics
        .iter()
        .filter(|topic| !found.contains_key(topic.name()))
        .map(NeededTopic::spec)
        .collect()
}

/// Creates the missing topics, and returns the facts of all, in order. It creates none if any topic is unfit. `written` has the partition counts
/// of those that have records of the job.
pub(super) async fn ensure(
    client: &KafkaClient,
    topics: &[NeededTopic<'_>],
    written: &BTreeMap<String, u32>,
) -> Result<Vec<TopicFacts>, KafkaError> {
    let mut found = describe(client, topics).await?;
    for topic in topics {
        if let Some(partitions) = written.get(topic.name()) {
            topic.compare(found.get(topic.name()), *partitions)?;
        }
        topic.accept(found.get(topic.name()))?;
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
