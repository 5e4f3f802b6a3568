//! What differs between two versions of a job, as text.
//!
//! Pure; used when a submitted job differs from the existing job. Secrets never appear: a changed password is only reported as
//! different.

use std::collections::BTreeSet;

use itertools::Itertools;
use serde_json::{Map, Value};

use crate::job::document::{is_password, with_defaults};
use crate::job::job_file::inline;
use crate::job::key::JobKey;

/// Maximum number of differences that are listed; the rest are only counted.
const DIFFERENCES_MAX: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldDifference {
    /// The key of the job file, such as `link.rate`.
    pub path: String,
    /// A description such as `link.rate: 0 -> 3 MB/s`.
    pub text: String,
}

/// Returns every key in which two documents differ, sorted by path.
pub(crate) fn field_differences(old: &Value, new: &Value) -> Vec<FieldDifference> {
    let mut differences = Vec::new();
    compare("", &with_defaults(old), &with_defaults(new), &mut differences);
    differences
}

/// Returns one line per differing field, `link.rate: 0 -> 3 MB/s`. Resync requests are omitted, because no job file has them.
pub fn differences(old: &Value, new: &Value) -> Vec<String> {
    let mut found: Vec<String> = field_differences(old, new)
        .into_iter()
        .filter(|field| !is_below(&field.path, "resyncs"))
        .map(|field| field.text)
        .collect();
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

fn compare(path: &str, old: &Value, new: &Value, differences: &mut Vec<FieldDifference>) {
    if old == new {
        return;
    }
    let text = match (old, new) {
        _ if path == "imported" => "the DTLE job file differs".to_owned(),
        _ if is_password(path) => format!("{path} differs"),
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) if path != "source.start" => {
            let tables = [old, new].into_iter().filter_map(Value::as_object);
            for key in tables.flat_map(Map::keys).collect::<BTreeSet<_>>() {
                compare(&field_path(path, key), &old[key], &new[key], differences);
            }
            return;
        }
        // Only a damaged document has something other than a table here. The other side may contain a password.
        _ if ["", "source", "sink"].contains(&path) => "the job's definition differs".to_owned(),
        _ if [old, new].iter().any(|value| value[0].is_object()) => format!("{path}: {}", describe_blocks(old, new)),
        _ => format!("{path}: {} -> {}", display_value(path, old), display_value(path, new)),
    };
    differences.push(FieldDifference {
        path: path.to_owned(),
        text,
    });
}

/// Describes the difference between two arrays of tables.
fn describe_blocks(old: &Value, new: &Value) -> String {
    let [old, new] = [old, new].map(|blocks| blocks.as_array().into_iter().flatten().map(inline).collect::<Vec<_>>());
    let only_in = |these: &[String], others: &[String]| {
        let others: BTreeSet<_> = others.iter().collect();
        these.iter().filter(|block| !others.contains(block)).join(", ")
    };
    match (only_in(&old, &new).as_str(), only_in(&new, &old).as_str()) {
        ("", "") => "reordered".to_owned(),
        ("", added) => format!("added {added}"),
        (removed, "") => format!("removed {removed}"),
        (before, after) => format!("{before} -> {after}"),
    }
}

/// Formats the value of a key on one line: as in a job file, but a quantity without quotes.
pub(crate) fn display_value(path: &str, value: &Value) -> String {
    match value {
        Value::Null => "not set".to_owned(),
        Value::String(text) if JobKey::find(path).is_some_and(JobKey::is_quantity) => text.clone(),
        Value::String(_) => value.to_string(),
        _ => inline(value),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_differing_field_is_one_line() {
        let old = json!({"link": {"batch_delay": "1 ms"}, "sink": {"port": 1}, "exclude": [{"schema": "a"}]});
        let new = json!({"link": {"rate": "5 MB/s", "batch_delay": "2 s"}, "sink": {"port": 2}, "datacenters": ["b"]});
        assert_eq!(
            differences(&old, &new),
            [
                "datacenters: [] -> [\"b\"]",
                "exclude: removed { schema = \"a\" }",
                "link.batch_delay: 1 ms -> 2 s",
                "link.rate: 0 -> 5 MB/s",
                "sink.port: 1 -> 2",
            ]
        );
        assert!(differences(&old, &old).is_empty());
    }

    #[test]
    fn stated_default_is_no_difference() {
        let stated = json!({"link": {"rate": "0"}, "constraint": [{"operator": "=", "value": "a"}]});
        assert!(differences(&json!({"constraint": [{"value": "a"}]}), &stated).is_empty());
    }

    #[test]
    fn password_is_never_shown() {
        let old = json!({"source": {"password": "alpha"}});
        for new in [json!({"source": {"password": "omega"}}), json!({"source": {}}), json!({})] {
            assert_eq!(
                differences(&old, &new)
                    .iter()
                    .filter(|text| text.contains("password"))
                    .collect_vec(),
                ["source.password differs"]
            );
        }
        for damaged in [json!({"source": 1}), json!({"source": [{}]}), json!(1)] {
            assert!(!differences(&old, &damaged).concat().contains("alpha"));
        }
    }
}
