//! The commands for Kafka's own tools that manage a job's topics, transactions and ACLs.
//!
//! Printed by `peer grants` and as fixes; peer never runs them.

use std::collections::BTreeMap;

use crate::job::database::address;
use crate::job::kafka::sink::KafkaSink;

pub fn create_topic(
    sink: &KafkaSink,
    name: &str,
    partitions: Option<u32>,
    replicas: u16,
    config: &BTreeMap<String, String>,
) -> String {
    let mut words = vec![format!("{} --create --topic {}", tool("topics", sink), shell_word(name))];
    words.extend(partitions.map(|count| format!("--partitions {count}")));
    words.push(format!("--replication-factor {replicas}"));
    words.extend(
        config
            .iter()
            .map(|(key, value)| format!("--config {}", shell_word(&format!("{key}={value}")))),
    );
    words.join(" ")
}

/// `setting` is `KEY=VALUE`.
pub fn alter_topic(sink: &KafkaSink, name: &str, setting: &str) -> String {
    format!(
        "{} --alter --topic {} --add-config {}",
        tool("configs", sink),
        shell_word(name),
        shell_word(setting)
    )
}

pub(crate) fn delete_meta_topic(sink: &KafkaSink) -> String {
    // The tool reads the name as a regular expression, in which a dot could match another topic.
    let pattern = sink.meta_topic.replace('.', "[.]");
    format!("{} --delete --topic {}", tool("topics", sink), shell_word(&pattern))
}

pub fn abort_transaction(sink: &KafkaSink, topic: &str, partition: u32, start_offset: i64) -> String {
    format!(
        "{} abort --topic {} --partition {partition} --start-offset {start_offset}",
        tool("transactions", sink),
        shell_word(topic)
    )
}

/// Returns the commands that grant the job's Kafka user the minimum permissions that it needs.
pub fn acl_commands(sink: &KafkaSink) -> Vec<String> {
    let user = match sink.endpoint.user.as_str() {
        // Only the machines that hold the secret know the certificate.
        "" if sink.endpoint.certificate_secret().is_some() => "<certificate subject>",
        "" => "ANONYMOUS",
        user => user,
    };
    let allow = format!(
        "{} --add --allow-principal {} --operation Write",
        tool("acls", sink),
        shell_word(&format!("User:{user}"))
    );
    let create = if sink.topics.create { " --operation Create" } else { "" };
    let on_topic = format!("{allow} --operation Read --operation DescribeConfigs{create}");
    let by_prefix = "--resource-pattern-type prefixed";
    let mut commands = vec![
        format!(
            "{allow} --transactional-id {} {by_prefix}",
            shell_word(&sink.transactional_id())
        ),
        format!("{on_topic} --topic {}", shell_word(&sink.meta_topic)),
    ];
    commands.extend(sink.records.topic_prefixes().iter().map(|prefix| match prefix.as_str() {
        "" => format!("{on_topic} --topic '*'"),
        prefix => format!("{on_topic} --topic {} {by_prefix}", shell_word(prefix)),
    }));
    commands
}

fn tool(name: &str, sink: &KafkaSink) -> String {
    format!("kafka-{name}.sh --bootstrap-server {}", shell_word(&address(&sink.endpoint)))
}

/// Quotes a word if it contains characters that a shell might interpret.
fn shell_word(word: &str) -> String {
    if word.chars().all(|c| c.is_ascii_alphanumeric() || "._-:=,".contains(c)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''").replace(char::is_control, "?"))
}
