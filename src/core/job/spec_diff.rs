//! What differs between two versions of a job, as text.
//!
//! Pure; used when a submit meets another content. Secrets never appear: a changed password is only said to differ.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Map, Value};

use crate::core::size::{show_rate, show_size, show_time};

/// Where the stored form has `link.rate`.
const RATE: &str = "link.rate_bytes";

/// Most differences listed; the rest is counted.
const DIFFERENCES_MAX: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldDifference {
    /// Where it is in the stored form, `link.rate_bytes`.
    pub path: String,
    /// As a line for people, with the key and the units of job.toml: `link.rate: 0 -> 3 MB/s`.
    pub text: String,
}

/// Returns every differing field, in the order of paths.
pub(crate) fn field_differences(old: &Value, new: &Value) -> Vec<FieldDifference> {
    let mut found = Vec::new();
    compare("", old, new, &mut found);
    found
}

/// Returns one line per differing field, `link.rate: 0 -> 3 MB/s`.
pub(crate) fn differences(old: &Value, new: &Value) -> Vec<String> {
    let mut found: Vec<String> = field_differences(old, new).into_iter().map(|field| field.text).collect();
    let more = found.len().saturating_sub(DIFFERENCES_MAX);
    found.truncate(DIFFERENCES_MAX);
    if more > 0 {
        found.push(format!("and {more} more"));
    }
    found
}

fn compare(path: &str, old: &Value, new: &Value, found: &mut Vec<FieldDifference>) {
    if old == new {
        return;
    }
    let mut tell = |text: String| {
        let path = path.to_owned();
        found.push(FieldDifference { path, text });
    };
    if path.ends_with("password") {
        return tell(format!("{} differs", key_in_file(path)));
    }
    let keys: BTreeSet<&String> = [old, new]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(Map::keys)
        .collect();
    match (old, new) {
        // A section with nothing but defaults is not stored.
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) if !keys.is_empty() => {
            for key in keys {
                let path = if path.is_empty() {
                    key.clone()
                } else {
                    format!("{path}.{key}")
                };
                compare(
                    &path,
                    old.get(key).unwrap_or(&Value::Null),
                    new.get(key).unwrap_or(&Value::Null),
                    found,
                );
            }
        }
        _ => tell(format!(
            "{}: {} -> {}",
            key_in_file(path),
            value_in_file(path, old),
            value_in_file(path, new)
        )),
    }
}

/// The key of job.toml that stands for a field of the stored form: `link.rate` for `link.rate_bytes`, `sink.host` for `sink.endpoint.host`.
pub(crate) fn key_in_file(path: &str) -> String {
    match path {
        RATE => return "link.rate".to_owned(),
        "source.standbys" => return "source.hosts after the first".to_owned(),
        "sink.other_brokers" => return "sink.brokers after the first".to_owned(),
        "sink.loop_guard" => return "sink.loop = \"guard\"".to_owned(),
        _ => {}
    }
    let path = path.strip_suffix("_ms").unwrap_or(path);
    path.replace(".endpoint.tls_", ".")
        .replace(".endpoint.", ".")
        .replace("sink.records.", "sink.")
}

/// A value with the unit that job.toml has for it; anything but a number as it is stored.
fn value_in_file(path: &str, value: &Value) -> String {
    match value.as_u64() {
        Some(rate) if path == RATE => show_rate(rate),
        Some(ms) if path.ends_with("_ms") => show_time(Duration::from_millis(ms)),
        Some(bytes) if path.ends_with("_bytes") => show_size(bytes),
        None if value.is_null() => "not set".to_owned(),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_differing_field_is_one_line() {
        let old = json!({"link": {"rate_bytes": 0, "batch_delay_ms": 1}, "sink": {"endpoint": {"port": 1}}, "tables": [1]});
        let new =
            json!({"link": {"rate_bytes": 5_000_000, "batch_delay_ms": 2000}, "sink": {"endpoint": {"port": 2}}, "tables": [2]});
        assert_eq!(
            differences(&old, &new),
            [
                "link.batch_delay: 1 ms -> 2 s",
                "link.rate: 0 -> 5 MB/s",
                "sink.port: 1 -> 2",
                "tables: [1] -> [2]"
            ]
        );
        assert!(differences(&old, &old).is_empty());
    }

    #[test]
    fn a_password_is_never_shown() {
        let old = json!({"source": {"endpoint": {"password": {"text": "alpha"}}}});
        let new = json!({"source": {"endpoint": {"password": {"text": "omega"}}}});
        assert_eq!(differences(&old, &new), ["source.password differs"]);
    }
}
