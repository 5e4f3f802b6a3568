//! Topic names: the template from job.toml, and an encoder's topic list, which detects name collisions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::format::error::FormatError;
use crate::core::format::record::{Record, TopicUse};
use crate::core::sql::name::TableName;

/// Kafka's limit for the name of a topic, in characters.
const NAME_LENGTH_MAX: usize = 249;

/// A template for a table's topic name, with the placeholders `{prefix}`, `{schema}` and `{table}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TopicTemplate(String);

impl Default for TopicTemplate {
    fn default() -> Self {
        Self("{prefix}.{schema}.{table}".into())
    }
}

impl TopicTemplate {
    /// Parses a template. Returns `None` if it has an unknown placeholder or does not produce a valid topic name.
    pub fn parse(text: &str) -> Option<Self> {
        let template = Self(text.to_owned());
        is_topic_name(&template.render("p", &TableName::new("s", "t"))).then_some(template)
    }

    pub fn render(&self, prefix: &str, table: &TableName) -> String {
        self.0
            .replace("{prefix}", &sanitized(prefix))
            .replace("{schema}", &sanitized(&table.schema))
            .replace("{table}", &sanitized(&table.table))
    }

    /// Returns the prefix that the topics of all tables share.
    pub(super) fn common_prefix(&self, prefix: &str) -> String {
        self.0.replace("{prefix}", prefix).chars().take_while(|c| *c != '{').collect()
    }

    /// Describes the tables that are meant to share a topic with `table`, so that they are not reported as a collision. The
    /// schema or table name is replaced with `*` if the template does not use it.
    pub(super) fn tables_like(&self, table: &TableName) -> String {
        let part = |placeholder, name| {
            if self.0.contains(placeholder) {
                format!("{name:?}")
            } else {
                "*".into()
            }
        };
        format!("table {}.{}", part("{schema}", &table.schema), part("{table}", &table.table))
    }
}

pub fn is_topic_name(name: &str) -> bool {
    name.len() <= NAME_LENGTH_MAX && !["", ".", ".."].contains(&name) && sanitized(name) == name
}

/// Replaces the characters that Kafka forbids in topic names with `_`.
pub(super) fn sanitized(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "_")
}

#[derive(Debug, Default)]
pub(super) struct TopicList {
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
            });
        }
        if *at == self.topics.len() {
            self.topics.push(TopicUse {
                name,
                needs_one_partition,
                has_keyless_records: false,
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
