//! A job's document: its job file as JSON, which is what the job table stores.
//!
//! A document omits the keys that have their default, so a new key does not change the documents of existing jobs. The functions
//! here keep the keys that they do not know, which a command or a newer version wrote.

use serde_json::{Map, Value, json};

use crate::apply::conflict::RowCheck;
use crate::job::database::TlsMode;
use crate::job::key::{JobKey, KeyTable};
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
    if sink["loop"] == "guard" {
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

/// Returns the plain-text passwords of all documents in `value`, each with `source` or `sink`. Empty passwords are omitted.
pub fn plain_passwords(value: &mut Value) -> Vec<(&str, &mut Value)> {
    let mut passwords = Vec::new();
    match value {
        Value::Array(items) => passwords.extend(items.iter_mut().flat_map(plain_passwords)),
        Value::Object(fields) => {
            for (name, field) in fields {
                let is_server = name == "source" || name == "sink";
                if is_server && field["password"].as_str().is_some_and(|text| !text.is_empty()) {
                    passwords.push((name.as_str(), &mut field["password"]));
                } else {
                    passwords.extend(plain_passwords(field));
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
            "sink": {"password": {"secret": "target"}},
            "tables": [{"mask": {"password": "null"}, "to": {"columns": {"password": "pw"}}}],
        }});
        assert_eq!(plain_passwords(&mut register), [("source", &mut json!("hush"))]);
    }
}
