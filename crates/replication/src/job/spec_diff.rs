//! What differs between two versions of a job, as text.
//!
//! Pure; used when a submitted job differs from the existing job. Secrets never appear: a changed password is only reported as
//! different.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::job::job_file::JobFile;
use crate::job::spec::JobSpec;
use crate::text::size::{format_rate, format_size, format_time};

/// Path of `link.rate` in the stored spec.
const RATE: &str = "link.rate_bytes";

/// Maximum number of differences that are listed; the rest are only counted.
const DIFFERENCES_MAX: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldDifference {
    /// Path of the field in the stored spec, such as `link.rate_bytes`.
    pub path: String,
    /// Human-readable description with the key and units of job.toml, such as `link.rate: 0 -> 3 MB/s`.
    pub text: String,
}

/// Returns every field that differs, sorted by path.
pub(crate) fn field_differences(old: &Value, new: &Value) -> Vec<FieldDifference> {
    let mut found = Vec::new();
    compare("", old, new, &mut found);
    if found.iter().any(|field| structured_key(&field.path).is_some())
        && let [Ok(old), Ok(new)] = [old, new].map(JobSpec::deserialize)
    {
        let files = [JobFile::new(&old), JobFile::new(&new)];
        for field in &mut found {
            if let Some(key) = structured_key(&field.path) {
                field.text = structured_difference(&key, &files);
            }
        }
    }
    found
}

/// Returns the job.toml key for a field whose structure differs between the stored spec and the job file.
fn structured_key(path: &str) -> Option<String> {
    const KEYS: [(&str, &str); 9] = [
        ("tables", "tables"),
        ("selection.rules", "tables"),
        ("selection.excludes", "exclude"),
        ("selection.skip", "filter.skip"),
        ("constraints", "constraint"),
        ("preferences.affinities", "affinity"),
        ("preferences.spreads", "spread"),
        ("start", "start"),
        ("on_ddl", "on_ddl"),
    ];
    let side = ["source.", "sink."]
        .into_iter()
        .find(|side| path.starts_with(side))
        .unwrap_or_default();

    KEYS.iter()
        .find(|(stored, _)| is_below(&path[side.len()..], stored))
        .map(|(_, key)| format!("{side}{key}"))
}

fn structured_difference(key: &str, files: &[JobFile; 2]) -> String {
    let [old, new] = files.each_ref().map(|file| file.values_of(key));
    let only_in = |these: &[String], others: &[String]| {
        let others: BTreeSet<_> = others.iter().collect();
        these
            .iter()
            .filter(|value| !others.contains(value))
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(", ")
    };
    match (only_in(&old, &new).as_str(), only_in(&new, &old).as_str()) {
        ("", "") => format!("{key}: reordered"),
        ("", added) => format!("{key}: added {added}"),
        (removed, "") => format!("{key}: removed {removed}"),
        (before, after) => format!("{key}: {before} -> {after}"),
    }
}

/// Returns one line per differing field, `link.rate: 0 -> 3 MB/s`.
pub fn differences(old: &Value, new: &Value) -> Vec<String> {
    let mut found: Vec<String> = field_differences(old, new).into_iter().map(|field| field.text).collect();
    let mut seen = BTreeSet::new();
    found.retain(|text| seen.insert(text.clone()));
    let more = found.len().saturating_sub(DIFFERENCES_MAX);
    found.truncate(DIFFERENCES_MAX);
    if more > 0 {
        found.push(format!("and {more} more"));
    }
    found
}

pub(crate) fn is_below(path: &str, above: &str) -> bool {
    path.strip_prefix(above)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Returns the dotted path of the field `key` of the section at `path`.
pub(crate) fn field_path(path: &str, key: &str) -> String {
    if path.is_empty() {
        key.to_owned()
    } else {
        format!("{path}.{key}")
    }
}

fn compare(path: &str, old: &Value, new: &Value, found: &mut Vec<FieldDifference>) {
    if old == new {
        return;
    }
    let mut tell = |text: String| {
        let path = path.to_owned();
        found.push(FieldDifference { path, text });
    };
    if path == "imported" {
        return tell("the DTLE job file differs".to_owned());
    }
    if path.ends_with("password") {
        return tell(format!("{} differs", key_in_file(path)));
    }
    let keys: BTreeSet<&String> = [old, new]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(Map::keys)
        .collect();
    match (old, new) {
        // A section that contains only defaults is not stored, so treat null as an empty section.
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) if !keys.is_empty() => {
            for key in keys {
                compare(&field_path(path, key), &old[key], &new[key], found);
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

/// Returns the job.toml key for a path in the stored spec: `link.rate` for `link.rate_bytes`, `sink.host` for
/// `sink.endpoint.host`.
pub(crate) fn key_in_file(path: &str) -> String {
    match path {
        RATE => return "link.rate".to_owned(),
        "source.standbys" => return "source.hosts after the first".to_owned(),
        "sink.other_brokers" => return "sink.brokers after the first".to_owned(),
        "source.endpoint.ignores_binlog" => return "source.binlog = false".to_owned(),
        "sink.loop_guard" => return "sink.loop = \"guard\"".to_owned(),
        _ => {}
    }
    let path = path.strip_suffix("_ms").unwrap_or(path);
    path.replace(".endpoint.tls_", ".")
        .replace(".endpoint.", ".")
        .replace("sink.records.", "sink.")
}

/// Formats a number with the unit that job.toml uses for the field. Other values are formatted as stored.
fn value_in_file(path: &str, value: &Value) -> String {
    match value.as_u64() {
        Some(rate) if path == RATE => format_rate(rate),
        Some(ms) if path.ends_with("_ms") => format_time(Duration::from_millis(ms)),
        Some(bytes) if path.ends_with("_bytes") => format_size(bytes),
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
    fn password_is_never_shown() {
        let old = json!({"source": {"endpoint": {"password": {"text": "alpha"}}}});
        let new = json!({"source": {"endpoint": {"password": {"text": "omega"}}}});
        assert_eq!(differences(&old, &new), ["source.password differs"]);
    }
}
