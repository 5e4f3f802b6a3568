//! Topic names: the template from job.toml, and the rules for a valid name.

use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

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
    pub(crate) fn common_prefix(&self, prefix: &str) -> String {
        self.0.replace("{prefix}", prefix).chars().take_while(|c| *c != '{').collect()
    }

    /// Describes the tables that are meant to share a topic with `table`, so that they are not reported as a collision. The
    /// schema or table name is replaced with `*` if the template does not use it.
    pub fn tables_like(&self, table: &TableName) -> String {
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
pub fn sanitized(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "_")
}
