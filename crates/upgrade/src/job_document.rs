//! Converts a job's definition. Formats 1 to 4 stored the fields of a struct, whereas a document has the keys of the job file.
//!
//! A field that is not converted here remains, and is then refused as an unknown setting. No setting is dropped silently.

use peer_replication::job::database::format_address;
use peer_replication::job::document::{from_document, to_document};
use peer_replication::job::{StartPoint, Task};
use peer_replication::stream::DdlKind;
use serde::Deserialize;
use serde_json::{Value, json};
use strum::VariantArray;

use crate::fields::EditFields;
use crate::unreadable::Unreadable;

/// The table of a document, the old name of a number in it, its new name, and its unit.
const QUANTITIES: [(&str, &str, &str, &str); 13] = [
    ("/source", "relay_bytes", "relay", "B"),
    ("/sink", "transaction_timeout_ms", "transaction_timeout", "ms"),
    ("/sink/debezium", "heartbeat_ms", "heartbeat", "ms"),
    ("/link", "rate_bytes", "rate", "B/s"),
    ("/link", "batch_bytes", "batch_bytes", "B"),
    ("/link", "batch_delay_ms", "batch_delay", "ms"),
    ("/apply", "group_bytes", "group_bytes", "B"),
    ("/restart", "interval_ms", "interval", "ms"),
    ("/restart", "delay_ms", "delay", "ms"),
    ("/restart", "delay_max_ms", "max_delay", "ms"),
    ("/reschedule", "interval_ms", "interval", "ms"),
    ("/verify", "rows_per_s", "rate", "rows/s"),
    ("/verify", "full_pass_ms", "full_pass", "ms"),
];

/// Format 2 added a constraint on this attribute to keep a job away from older peers. No peer has the attribute any more.
const FEATURES_ATTRIBUTE: &str = "${attr.peer.features}";

pub(crate) fn is_outdated(document: &Value) -> bool {
    document["source"].get("endpoint").is_some()
}

/// Returns the name of the secret that replaces a password from a variable or a file. It has at most 64 characters.
pub(crate) fn secret_name(job: &str, task: Task) -> String {
    format!("{job:.57}-{}", task.as_str())
}

/// Converts the definition in place.
///
/// # Errors
/// The result is not a job that this version understands completely.
pub(crate) fn upgrade(document: &mut Value) -> Result<(), Unreadable> {
    if !is_outdated(document) {
        return Ok(());
    }
    let name = document["name"].as_str().unwrap_or_default().to_owned();
    convert_placement(document);
    convert_selection(document);
    if let Some(source) = document.get_mut("source") {
        convert_source(source, &name);
    }
    if let Some(sink) = document.get_mut("sink") {
        convert_sink(sink, &name);
    }
    replace_former_defaults(document);
    if let Some(verify) = document.get_mut("verify") {
        verify.set("mode", "continuous");
    }
    for (table, old, new, unit) in QUANTITIES {
        if let Some(table) = document.pointer_mut(table)
            && let Some(number) = table.take_field(old)
        {
            table.set(new, format!("{number} {unit}"));
        }
    }
    let spec = from_document(document).map_err(|error| Unreadable::damaged(format!("job {name}"), error.to_string()))?;
    *document = to_document(&spec);
    Ok(())
}

/// A job file that sets no group size must still equal its stored job, so such a job gets today's defaults.
fn replace_former_defaults(document: &mut Value) {
    let defaults: &[(&str, u64, u64)] = if document["sink"]["kind"] == "kafka" {
        &[("group_transactions", 10_000, 100_000), ("group_bytes", 8 << 20, 64 << 20)]
    } else {
        &[("group_transactions", 1000, 10_000)]
    };
    for &(key, former, present) in defaults {
        if document["apply"][key] == former {
            document["apply"].set(key, present);
        }
    }
}

fn convert_placement(table: &mut Value) {
    table.flatten("preferences");
    table.rename(&[
        ("constraints", "constraint"),
        ("affinities", "affinity"),
        ("spreads", "spread"),
    ]);
    for spread in table.children("spread") {
        spread.rename(&[("targets", "target")]);
    }
    if let Some(Value::Array(constraints)) = table.get_mut("constraint") {
        constraints.retain(|constraint| constraint["attribute"] != FEATURES_ATTRIBUTE);
    }
}

fn convert_selection(document: &mut Value) {
    // The target's tables say the same (`table::derive_scope`).
    document.take_field("first_scope");
    document.flatten("selection");
    document.rename(&[("excludes", "exclude")]);
    let tables = ["tables", "rules"].map(|name| take_array(document, name));
    document.set("tables", tables.concat());
    let skipped = take_array(document, "skip");
    let kinds = skipped
        .iter()
        .map(|kind| format!("dml.{}", kind.as_str().unwrap_or_default()));
    document.set("filter", json!({ "skip": kinds.collect::<Vec<_>>() }));
}

fn convert_source(source: &mut Value, job: &str) {
    convert_placement(source);
    convert_endpoint(source, job, Task::Source);
    let standbys = take_array(source, "standbys");
    if !standbys.is_empty() {
        let hosts = take_addresses(source, &standbys);
        source.set("hosts", hosts);
    }
    if let Some(start) = source.get_mut("start") {
        if let Some(seconds) = start["time"].as_u64() {
            *start = json!(StartPoint::Time(seconds));
        }
        start.flatten("file");
        start.rename(&[("offset", "position")]);
    }
}

fn convert_sink(sink: &mut Value, job: &str) {
    convert_placement(sink);
    convert_endpoint(sink, job, Task::Sink);
    if sink["kind"] == "kafka" {
        return convert_kafka_sink(sink);
    }
    if sink.take_field("loop_guard") == Some(json!(true)) {
        sink.set("loop", "guard");
    }
    if let Some(policy) = sink.get_mut("on_ddl") {
        convert_ddl_policy(policy);
    }
}

fn convert_kafka_sink(sink: &mut Value) {
    sink.flatten("records");
    let others = take_array(sink, "other_brokers");
    let brokers = take_addresses(sink, &others);
    sink.set("brokers", brokers);
    if sink["user"] == "" {
        sink.take_field("user");
        if sink["password"].is_object() {
            sink.rename(&[("password", "client_certificate")]);
        }
    }
}

fn convert_endpoint(table: &mut Value, job: &str, task: Task) {
    table.flatten("endpoint");
    table.rename(&[("tls_ca", "ca"), ("tls_certificate", "certificate")]);
    if table.take_field("ignores_binlog") == Some(json!(true)) {
        table.set("binlog", false);
    }
    let Some(password) = table.get_mut("password") else { return };
    if let Some(text) = password.take_field("text") {
        *password = text;
    } else if password.get("env").is_some() || password.get("file").is_some() {
        *password = json!({ "secret": secret_name(job, task) });
    }
}

/// The old policy had a default action and exceptions. A kind that is not listed is now applied.
fn convert_ddl_policy(policy: &mut Value) {
    let default = policy.take_field("default").unwrap_or_default();
    let Some(mut kinds) = policy.take_field("kinds").filter(|kinds| *kinds != json!({})) else {
        *policy = default;
        return;
    };
    if default != "apply" {
        // `drop-column` follows `alter-table` in both forms.
        for kind in DdlKind::VARIANTS.iter().filter(|kind| **kind != DdlKind::DropColumn) {
            kinds.set_default(kind.as_str(), default.clone());
        }
    }
    *policy = kinds;
}

/// Removes `host` and `port`, and returns that address followed by `others`. An invalid address becomes null.
fn take_addresses(table: &mut Value, others: &[Value]) -> Vec<Option<String>> {
    let first = json!([table.take_field("host"), table.take_field("port")]);
    let address = |pair: &Value| {
        <(String, u16)>::deserialize(pair)
            .map(|(host, port)| format_address(&host, port))
            .ok()
    };
    [&first].into_iter().chain(others).map(address).collect()
}

fn take_array(table: &mut Value, name: &str) -> Vec<Value> {
    match table.take_field(name) {
        None => Vec::new(),
        Some(Value::Array(items)) => items,
        Some(other) => vec![other],
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn old_document() -> Value {
        let endpoint = |host| json!({"host": host, "port": 3306, "user": "u", "password": {"text": "hush"}, "tls": "preferred", "tls_ca": null});
        json!({
            "name": "orders", "datacenters": [], "constraints": [], "tables": [{"schema": "shop", "table": "orders"}],
            "source": {"endpoint": endpoint("db1"), "start": "snapshot", "constraints": []},
            "sink": {"endpoint": endpoint("db2"), "meta_schema": "peer_meta", "constraints": []},
            "link": {"compression": "lz4", "rate_bytes": 0, "batch_bytes": 262144, "batch_delay_ms": 0},
            "apply": {"group_transactions": 1000, "group_bytes": 8388608},
        })
    }

    fn upgraded(edit: impl FnOnce(&mut Value)) -> Result<Value, Unreadable> {
        let mut document = old_document();
        edit(&mut document);
        upgrade(&mut document).map(|()| document)
    }

    #[test]
    fn current_document_is_unchanged() {
        let once = upgraded(|_| {}).expect("converts");
        let mut twice = once.clone();
        upgrade(&mut twice).expect("converts");
        assert_eq!(twice, once);
    }

    #[test]
    fn unknown_field_is_refused_by_name() {
        let error = upgraded(|old| old["selection"] = json!({"rules": [{"schema": "s", "redact": ["card"]}]}));
        assert!(error.expect_err("is refused").to_string().contains("tables.redact"));
    }

    #[test]
    fn former_default_becomes_the_current_one_and_another_value_stays() {
        let group_size = |old_size: u64| {
            let document = upgraded(|old| old["apply"]["group_transactions"] = json!(old_size)).expect("converts");
            from_document(&document).expect("a job").apply.group_transactions
        };
        assert_eq!([group_size(1000), group_size(7)], [10_000, 7]);
    }

    #[test]
    fn source_keeps_its_servers_pin_and_start() {
        let document = upgraded(|old| {
            old["source"]["standbys"] = json!([["::1", 3307]]);
            old["source"]["endpoint"]["tls_certificate"] = json!("ab");
            old["source"]["start"] = json!({"time": 86400});
        });
        let source = &document.expect("converts")["source"];
        assert_eq!(source["hosts"], json!(["db1:3306", "[::1]:3307"]));
        assert_eq!(source["certificate"], "sha256:ab");
        assert_eq!(source["start"], json!({"time": "1970-01-02T00:00:00Z"}));
    }

    #[test]
    fn default_ddl_action_covers_the_unlisted_kinds() {
        let policy = json!({"default": "pause", "kinds": {"truncate": "skip"}});
        let document = upgraded(|old| old["sink"]["on_ddl"] = policy).expect("converts");
        let actions = &document["sink"]["on_ddl"];
        assert_eq!([&actions["truncate"], &actions["drop-table"]], ["skip", "pause"]);
    }

    #[test]
    fn kafka_secret_without_a_user_is_a_client_certificate() {
        let sink = json!({
            "kind": "kafka", "other_brokers": [["k2", 9093]], "meta_topic": "m", "constraints": [], "records": {"topic_prefix": "p"},
            "endpoint": {"host": "k1", "port": 9093, "user": "", "password": {"secret": "kafka"}, "tls": "verify-identity"},
        });
        let document = upgraded(|old| old["sink"] = sink).expect("converts");
        assert_eq!(document["sink"]["client_certificate"], json!({"secret": "kafka"}));
        assert_eq!(document["sink"]["brokers"], json!(["k1:9093", "k2:9093"]));
    }
}
