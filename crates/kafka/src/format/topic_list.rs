//! The topics that a job's records go to, with their size limits.

use std::collections::BTreeMap;

use peer_replication::job::kafka::topic::is_topic_name;

use crate::format::error::FormatError;
use crate::format::record::{Record, TopicUse};

#[derive(Debug, Default)]
pub(crate) struct TopicList {
    topics: Vec<TopicUse>,
    /// Each topic's index and a description of its content. The map key is the topic name with `.` replaced by `_`, because
    /// brokers reject two names that differ only in these characters.
    contents: BTreeMap<String, (usize, String)>,
    record_bytes_max: BTreeMap<usize, usize>,
}

impl TopicList {
    /// Adds a topic for `content`, unless it is there already, and returns its index.
    pub(crate) fn add(&mut self, name: String, content: &str, needs_one_partition: bool) -> Result<usize, FormatError> {
        if !is_topic_name(&name) {
            return Err(FormatError::TopicName { topic: name });
        }
        let entry = self.contents.entry(name.replace('.', "_"));
        let (at, first) = entry.or_insert_with(|| (self.topics.len(), content.to_owned()));
        if first != content {
            return Err(FormatError::TopicCollision {
                topic: name,
                first: first.clone(),
                second: content.to_owned(),
                is_table: !needs_one_partition,
            });
        }
        if *at == self.topics.len() {
            self.topics.push(TopicUse {
                name,
                needs_one_partition,
                has_keyless_records: false,
                has_shared_keys: false,
            });
        }
        Ok(*at)
    }

    pub(crate) fn as_slice(&self) -> &[TopicUse] {
        &self.topics
    }

    pub(crate) fn mark_keyless(&mut self, topic: usize) {
        self.topics[topic].has_keyless_records = true;
    }

    pub(crate) fn mark_shared_keys(&mut self, topic: usize) {
        self.topics[topic].has_shared_keys = true;
    }

    pub(crate) fn limit(&mut self, topic: usize, bytes_max: usize) {
        self.record_bytes_max.insert(topic, bytes_max);
    }

    /// Returns a topic's record size limit in bytes, or `usize::MAX` if no limit was set.
    pub(crate) fn bytes_max(&self, topic: usize) -> usize {
        self.record_bytes_max.get(&topic).copied().unwrap_or(usize::MAX)
    }

    /// Returns an error for the first record that exceeds its topic's size limit.
    pub(crate) fn check_sizes(&self, records: &[Record]) -> Result<(), FormatError> {
        match records.iter().find(|record| record.bytes() > self.bytes_max(record.topic)) {
            None => Ok(()),
            Some(record) => Err(FormatError::TooLarge {
                topic: self.topics[record.topic].name.clone(),
                bytes: record.bytes(),
                bytes_max: self.bytes_max(record.topic),
            }),
        }
    }
}
