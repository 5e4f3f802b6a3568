//! Names the settings that a job's document uses, and those that this version knows.
//!
//! A setting is a key, such as `link.rate`, or a keyword of a key, such as `link.compression=zstd`. Elements of an array share its
//! name, `*` stands for a name that the user chooses, and a sink other than MySQL is named by its kind, as in `sink[kafka].sasl`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::job::key::{JobKey, KeyTable, KeyType};

/// Keys that commands write into a document, and that a job file cannot have.
const COMMAND_KEYS: [&str; 8] = [
    "chosen",
    "former_selections",
    "imported",
    "resyncs",
    "sink.chosen",
    "sink[kafka].chosen",
    "sink[kafka].is_stdout",
    "source.chosen",
];

/// Returns every setting of this version.
pub fn known_settings() -> BTreeSet<String> {
    let mut settings = COMMAND_KEYS.map(str::to_owned).into();
    add_known(JobKey::root(), "", &mut settings);
    settings
}

/// Returns the settings in a document, including those that this version does not know.
pub fn used_settings(document: &Value) -> BTreeSet<String> {
    let mut settings = BTreeSet::new();
    visit(document, JobKey::root(), "", &mut |setting, _| {
        settings.insert(setting.to_owned());
    });
    settings
}

/// Returns the keys in a document that this version does not know.
pub(crate) fn unknown_keys(document: &Value) -> BTreeSet<String> {
    let mut unknown = BTreeSet::new();
    visit(document, JobKey::root(), "", &mut |setting, is_in_schema| {
        if !is_in_schema && !COMMAND_KEYS.contains(&setting) {
            unknown.insert(setting.to_owned());
        }
    });
    unknown
}

fn add_known(key: &JobKey, path: &str, settings: &mut BTreeSet<String>) {
    for key_type in &key.types {
        match key_type {
            KeyType::Keyword(keywords) => settings.extend(keywords.iter().map(|keyword| format!("{path}={keyword}"))),
            KeyType::Array { item, .. } => add_known(item, path, settings),
            KeyType::Map(value) => add_known(value, &format!("{path}.*"), settings),
            KeyType::Table(table) => {
                for (name, child) in &table.keys {
                    let child_path = path_of(key, table, path, name);
                    add_known(child, &child_path, settings);
                    settings.insert(child_path);
                }
            }
            KeyType::Boolean | KeyType::Integer(_) | KeyType::Quantity(_) | KeyType::Text { .. } => {}
        }
    }
}

/// Calls `found` with each setting below `path`. Its second argument is false for a key that the job file's schema lacks.
fn visit(value: &Value, key: &JobKey, path: &str, found: &mut dyn FnMut(&str, bool)) {
    match value {
        Value::String(text) if key.has_only_keywords() => found(&format!("{path}={text}"), true),
        Value::Array(items) => {
            for item in items {
                visit(item, key.item().unwrap_or(key), path, found);
            }
        }
        Value::Object(fields) => {
            let table = key.table(value["kind"].as_str());
            for (name, field) in fields.iter().filter(|(_, field)| !field.is_null()) {
                if let Some(map_value) = key.map_value() {
                    visit(field, map_value, &format!("{path}.*"), found);
                } else if let Some(table) = table {
                    let child_path = path_of(key, table, path, name);
                    found(&child_path, table.keys.contains_key(name));
                    if let Some(child) = table.keys.get(name) {
                        visit(field, child, &child_path, found);
                    }
                }
            }
        }
        _ => {}
    }
}

/// Returns the path of the key `name` in `table`, which is one of the tables that the key at `path` can be.
fn path_of(key: &JobKey, table: &KeyTable, path: &str, name: &str) -> String {
    let is_first = key.tables().next().is_some_and(|first| first.kind == table.kind);
    match &table.kind {
        Some(kind) if !is_first => format!("{path}[{kind}].{name}"),
        _ if path.is_empty() => name.to_owned(),
        _ => format!("{path}.{name}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_keys_are_found_at_every_depth() {
        let document = json!({
            "later": 1,
            "resyncs": {"*": 2},
            "tables": [{"schema": "s", "redact": [], "mask": {"card": {"hash": {"secret": "k", "salt": "x"}}}}],
            "sink": {"host": "h", "compression": "zstd"},
        });
        let expected = ["later", "sink.compression", "tables.mask.*.hash.salt", "tables.redact"];
        assert_eq!(unknown_keys(&document), expected.map(str::to_owned).into());
    }

    #[test]
    fn used_settings_have_the_names_of_known_ones() {
        let document = json!({"sink": {"kind": "kafka", "compression": "zstd"}, "tables": [{"mask": {"card": "null"}}]});
        let used = used_settings(&document);
        assert!(
            used.contains("sink[kafka].compression=zstd") && used.contains("tables.mask.*=null"),
            "{used:?}"
        );
        assert!(used.is_subset(&known_settings()), "{used:?}");
    }
}
