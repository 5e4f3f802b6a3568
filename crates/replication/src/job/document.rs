//! A job's document: its job file as JSON, which is what the job table stores.
//!
//! A document omits the keys that have their default, so a new key does not change the documents of existing jobs. The functions
//! here keep the keys that they do not know, which a command or a newer version wrote.

use std::collections::BTreeSet;

use itertools::Itertools;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::apply::conflict::RowCheck;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::error_code::ErrorCode;
use crate::ids::JobName;
use crate::job::database::TlsMode;
use crate::job::kafka::{DebeziumVersion, ValueModes};
use crate::job::key::{JobKey, KeyTable};
use crate::job::settings::unknown_keys;
use crate::job::spec::{ApplySpec, JobSpec};
use crate::serialization::quantity::MIB;
use crate::text::size::format_size;

/// Returns the document of a job. Equal specs have equal documents.
///
/// # Panics
/// A password is a `Secret::CommandLine`, which must not leave its command.
pub fn to_document(spec: &JobSpec) -> Value {
    let mut document = json!(spec);
    remove_defaults(&mut document);
    document
}

/// Why this version cannot run a stored job. Neither variant quotes a value, which could be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnreadableJob {
    #[error("it has the setting `{}`, which this version of peer does not know", .0.iter().join("`, `"))]
    UnknownKeys(BTreeSet<String>),
    #[error("it has a value that this version of peer does not know")]
    UnknownValue,
}

impl UnreadableJob {
    pub fn diagnostic(&self, job: &JobName) -> Diagnostic {
        Diagnostic::new(
            ErrorCode::UnknownSetting,
            format!("job {job}"),
            self.to_string(),
            "",
            "upgrade this peer to the version of the peer that accepted the job",
        )
    }
}

/// Reads a stored job.
///
/// # Errors
/// A later version wrote it. Running the job without the unknown part could, for example, omit a mask.
pub fn from_document(document: &Value) -> Result<JobSpec, UnreadableJob> {
    let unknown = unknown_keys(document);
    if !unknown.is_empty() {
        return Err(UnreadableJob::UnknownKeys(unknown));
    }
    JobSpec::deserialize(document).map_err(|_| UnreadableJob::UnknownValue)
}

pub(crate) fn remove_defaults(document: &mut Value) {
    remove_defaults_below(document, JobKey::root());
}

fn remove_defaults_below(value: &mut Value, key: &JobKey) {
    if let (Some(items), Some(item_key)) = (value.as_array_mut(), key.item()) {
        for item in items {
            remove_defaults_below(item, item_key);
        }
    }
    let Some((values, table)) = as_table(value, key) else { return };
    values.retain(|name, value| {
        let Some(key) = table.keys.get(name) else { return true };
        remove_defaults_below(value, key);
        let is_default = !key.is_explicit && key.default.as_ref() == Some(value);
        let is_empty_section = key.is_optional_section() && value.as_object().is_some_and(Map::is_empty);
        !(value.is_null() || is_default || is_empty_section)
    });
}

/// Returns a document with every default that it omits, except inside arrays.
pub(crate) fn with_defaults(document: &Value) -> Value {
    let mut document = document.clone();
    remove_defaults(&mut document);
    add_defaults_below(&mut document, JobKey::root());
    document
}

fn add_defaults_below(value: &mut Value, key: &JobKey) {
    let Some((values, table)) = as_table(value, key) else { return };
    for (name, key) in &table.keys {
        let default = key.default.clone().filter(|_| !key.is_explicit);
        if let Some(default) = default.or_else(|| key.is_optional_section().then(|| json!({}))) {
            values.entry(name).or_insert(default);
        }
        if let Some(value) = values.get_mut(name) {
            add_defaults_below(value, key);
        }
    }
}

fn as_table<'v, 'k>(value: &'v mut Value, key: &'k JobKey) -> Option<(&'v mut Map<String, Value>, &'k KeyTable)> {
    let table = key.table(value["kind"].as_str())?;
    Some((value.as_object_mut()?, table))
}

/// Returns the defaults that depend on other keys, each with its table and key. A document always has these keys.
fn implied_values(document: &Value) -> Vec<(&'static str, &'static str, Value)> {
    let sink = &document["sink"];
    let mysql_tls = |server: &Value| match server.get("certificate") {
        Some(_) => TlsMode::Required,
        None => TlsMode::default(),
    };
    let mut apply = ApplySpec::default();
    let mut values = vec![("source", "tls", json!(mysql_tls(&document["source"])))];
    if sink["kind"] == "kafka" {
        // A Kafka commit takes as long as writing a thousand small transactions, and a large Kafka transaction holds no locks.
        apply.group_transactions = 100_000;
        apply.group_bytes = 64 * MIB;
        let is_verified = ["user", "client_certificate", "ca"].iter().any(|key| sink.get(key).is_some());
        let tls = if is_verified {
            TlsMode::VerifyIdentity
        } else {
            TlsMode::Disabled
        };
        let job = document["name"].as_str().unwrap_or_default();
        values.push(("sink", "tls", json!(tls)));
        values.push(("sink", "meta_topic", json!(format!("peer.{job}"))));
        values.push(("sink", "topic_prefix", json!(job)));
    } else {
        values.push(("sink", "tls", json!(mysql_tls(sink))));
    }
    if has_loop_guard(document) {
        // The key alone does not reveal a concurrent change to the row.
        apply.check = RowCheck::Image;
    }
    values.push(("apply", "group_transactions", json!(apply.group_transactions)));
    values.push(("apply", "group_bytes", json!(format_size(apply.group_bytes))));
    values.push(("apply", "check", json!(apply.check)));
    values
}

/// Completes the keys of a job file with the defaults that depend on other keys.
///
/// # Panics
/// `file`, or its `source`, `sink` or `apply`, is not a table.
pub fn add_implied_values(file: &mut Value) {
    for (table, name, value) in implied_values(file) {
        if file[table].get(name).is_none() {
            file[table][name] = value;
        }
    }
    // A document omits the default of `compat`, so it must name the modes that this key selects.
    if let Some(Value::Object(options)) = file.pointer_mut("/sink/debezium")
        && options.get("compat") == Some(&json!(DebeziumVersion::default()))
        && options.get("schemas") != Some(&json!(true))
        && let Value::Object(modes) = json!(ValueModes::default())
    {
        for (name, mode) in modes {
            options.entry(name).or_insert(mode);
        }
    }
}

/// Removes what [`add_implied_values`] would add, for printing.
pub(crate) fn remove_implied_values(document: &mut Value) {
    for (table, name, value) in implied_values(document) {
        let is_explicit = JobKey::find(&format!("{table}.{name}")).is_some_and(|key| key.is_explicit);
        if let Some(values) = document[table].as_object_mut()
            && values.get(name) == Some(&value)
            && !is_explicit
        {
            values.remove(name);
        }
    }
}

// The next functions serve callers that look at every job of the cluster, for which reading each whole spec would be too slow.

pub fn has_loop_guard(document: &Value) -> bool {
    document["sink"]["loop"] == "guard"
}

pub fn has_reverse_job(document: &Value, job: &JobName) -> bool {
    document["sink"]["reverse_job"] == job.0
}

/// Whether both jobs list exactly the same servers under `[sink]`, in any order.
pub fn names_same_target_servers(one: &Value, other: &Value) -> bool {
    let (one, other) = (&one["sink"], &other["sink"]);
    let other_hosts = other["hosts"].as_array().map_or_default(Vec::as_slice);
    match one["hosts"].as_array() {
        Some(hosts) => hosts.len() == other_hosts.len() && hosts.iter().all(|host| other_hosts.contains(host)),
        None => ["host", "port"].iter().all(|key| one[key] == other[key]),
    }
}

pub fn ignores_binlog(document: &Value) -> bool {
    document["source"]["binlog"] == false
}

pub fn verifies_continuously(document: &Value) -> bool {
    document.get("verify").is_some_and(|verify| verify != "manual")
}

/// Whether the value of a key of `[source]` or `[sink]` is secret, also if this version does not know the key.
pub(crate) fn is_password(key: &str) -> bool {
    key.ends_with("password")
}

/// Returns the plain-text passwords of all documents in `value`, each with `source` or `sink`. Empty passwords are omitted.
pub fn plain_passwords(value: &mut Value) -> Vec<(&str, &mut Value)> {
    let is_plain = |key: &str, value: &Value| is_password(key) && value.as_str().is_some_and(|text| !text.is_empty());
    let mut passwords = Vec::new();
    match value {
        Value::Array(items) => passwords.extend(items.iter_mut().flat_map(plain_passwords)),
        Value::Object(fields) => {
            for (name, field) in fields {
                match (name.as_str(), field) {
                    (side @ ("source" | "sink"), Value::Object(keys)) => {
                        let plain = keys.iter_mut().filter(|(key, value)| is_plain(key, value));
                        passwords.extend(plain.map(|(_, password)| (side, password)));
                    }
                    (_, field) => passwords.extend(plain_passwords(field)),
                }
            }
        }
        _ => {}
    }
    passwords
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::spec;
    use crate::job::spec::{source_endpoint, target_servers};
    use crate::job::spec_diff::field_path;

    #[test]
    fn single_keys_are_read_as_the_spec_writes_them() {
        let reverse = JobName("back".into());
        let answers = |document: &Value| {
            [
                has_loop_guard(document),
                has_reverse_job(document, &reverse),
                ignores_binlog(document),
                verifies_continuously(document),
            ]
        };
        let mut job = spec("orders");
        assert_eq!(answers(&to_document(&job)), [false; 4]);
        job.verify = Some(Default::default());
        job.source.endpoint.ignores_binlog = true;
        job.source.standbys = vec![("::1".into(), 3307)];
        let sink = job.sink.as_mysql_mut().expect("MySQL");
        sink.has_loop_guard = true;
        sink.reverse_job = Some(reverse.clone());
        sink.endpoint.host = "group:new".into();
        let document = to_document(&job);
        assert_eq!(answers(&document), [true; 4]);
        assert_eq!(source_endpoint(&document).as_ref(), Some(&job.source.endpoint));
        assert_eq!(target_servers(&document), job.sink.servers());
    }

    /// Returns the JSON pointer of each key outside arrays, for the kind of sink that `values` has.
    fn keys_below(path: &str, key: &'static JobKey, values: &Value) -> Vec<(String, &'static JobKey)> {
        let Some(table) = key.table(values["kind"].as_str()).filter(|_| values.is_object()) else {
            return vec![(format!("/{}", path.replace('.', "/")), key)];
        };
        let below = |(name, key): (&String, _)| keys_below(&field_path(path, name), key, &values[name]);
        table.keys.iter().flat_map(below).collect()
    }

    /// An attribute can give the schema a default or a key that serde does not have.
    #[test]
    fn schema_and_serde_agree_on_keys_and_defaults() {
        let mysql = json!({"host": "h", "user": "u"});
        let kafka = json!({"kind": "kafka", "brokers": ["k:1"]});
        for sink in [&mysql, &kafka] {
            let mut file = json!({"name": "orders", "source": mysql, "sink": sink});
            add_implied_values(&mut file);
            let fields = json!(serde_json::from_value::<JobSpec>(file).expect("a job"));
            let omitted_if_empty = [
                "/tables",
                "/exclude",
                "/filter",
                "/reschedule/unlimited",
                "/sink/objects",
                "/sink/accounts",
                "/sink/debezium/decimal",
                "/sink/debezium/unsigned",
                "/sink/debezium/time",
            ];
            for (pointer, key) in keys_below("", JobKey::root(), &fields) {
                match fields.pointer(&pointer) {
                    Some(value) => assert!(key.default.as_ref().is_none_or(|default| default == value), "{pointer}"),
                    None => assert!(omitted_if_empty.contains(&pointer.as_str()), "{pointer}"),
                }
            }
        }
    }

    #[test]
    fn unknown_keys_survive_the_removal_of_defaults() {
        let mut document = json!({"link": {"rate": "0", "later": 0}, "restart": {"attempts": 5}, "later": {}});
        remove_defaults(&mut document);
        assert_eq!(document, json!({"link": {"later": 0}, "later": {}}));
    }

    #[test]
    fn action_that_overrides_another_is_not_a_default() {
        let mut document = json!({"sink": {"on_ddl": {"alter-table": "pause", "drop-column": "apply"}}});
        let written = document.clone();
        remove_defaults(&mut document);
        assert_eq!(document, written);
    }

    #[test]
    fn column_named_password_is_not_a_password() {
        let mut register = json!({"spec": {
            "source": {"password": "hush"},
            "sink": {"password": {"secret": "target"}, "later_password": "new"},
            "tables": [{"mask": {"password": "null"}, "to": {"columns": {"password": "pw"}}}],
        }});
        assert_eq!(
            plain_passwords(&mut register),
            [("sink", &mut json!("new")), ("source", &mut json!("hush"))]
        );
    }

    #[test]
    fn target_servers_are_the_same_in_any_order() {
        let is_same = |one, other| names_same_target_servers(&json!({ "sink": one }), &json!({ "sink": other }));
        let (list, host) = (
            |hosts: &[&str]| json!({ "hosts": hosts }),
            |port: u16| json!({ "host": "a", "port": port }),
        );
        assert!(is_same(list(&["a", "b"]), list(&["b", "a"])) && is_same(host(1), host(1)));
        assert!(!is_same(list(&["a", "b"]), list(&["a", "b", "c"])) && !is_same(host(1), host(2)));
        assert!(!is_same(list(&["a", "b"]), host(1)) && !is_same(host(1), list(&["a", "b"])));
    }
}
