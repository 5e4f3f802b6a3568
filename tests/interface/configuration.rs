//! The keys of job files and of `cluster.toml`, with their values and defaults.

use peer::config::cluster::{Config, parse_cluster};
use peer::config::flags::Overrides;
use peer::config::job::parse_job;
use peer_replication::job::json_schema;
use serde_json::Value;

use super::facts::Facts;
use super::json_schema::{Direction, describe};
use super::release::{RELEASES, assert_all_keep, assert_all_lines_hold};

/// The smallest job of each kind that has defaults of its own, as the keys of its sink.
const SMALLEST_JOBS: [(&str, &str); 4] = [
    ("mysql", "host = 'b', user = 'u'"),
    ("two-way", "host = 'b', user = 'u', loop = 'guard'"),
    ("kafka", "kind = 'kafka', brokers = ['b:9092']"),
    (
        "kafka-login",
        "kind = 'kafka', brokers = ['b:9092'], user = 'u', password = 'p'",
    ),
];

/// The parser takes its keys, types and bounds from `json_schema` (docs/decisions/0016-one-form-of-a-job.md).
#[test]
fn job_keys_are_kept() {
    let facts = |schema: &Value| describe(schema, schema, "job", Direction::Input);
    for release in RELEASES {
        release.assert_kept(&facts(&release.json("job.schema.json")), &facts(&json_schema()));
    }
}

/// The schema gives the defaults that depend on other keys only in words.
#[test]
fn omitted_job_keys_get_the_same_values() {
    let mut facts = Facts::new();
    for (kind, sink) in SMALLEST_JOBS {
        let text =
            format!("name = 'j'\nsource = {{ host = 'a', user = 'u' }}\ntables = [{{ schema = 's' }}]\nsink = {{ {sink} }}");
        let job = parse_job(&text).unwrap_or_else(|faults| panic!("{text}: {faults}"));
        describe_values(&format!("job({kind})"), &serde_json::to_value(job).unwrap(), &mut facts);
    }
    assert_all_keep("job-defaults.txt", &facts);
}

#[test]
fn cluster_keys_keep_their_defaults() {
    assert_all_lines_hold("cluster-defaults.txt", |line| {
        let mut config = cluster_config(line)?;
        // This records only that the file does not name the key file.
        config.is_key_file_default = true;
        (config == cluster_config("")?)
            .then_some(())
            .ok_or("not the default".to_owned())
    });
}

#[test]
fn cluster_values_are_accepted_and_have_an_effect() {
    assert_all_lines_hold("cluster-values.txt", |line| {
        let has_effect = cluster_config(line)? != cluster_config("")?;
        has_effect.then_some(()).ok_or("no effect".to_owned())
    });
}

/// A line is either TOML, or a variable as `PEER_NAME=VALUE`.
fn cluster_config(line: &str) -> Result<Config, String> {
    let variable = line.split_once('=').filter(|_| line.starts_with("PEER_"));
    let overrides = Overrides::from_env(|name| variable.filter(|(set, _)| *set == name).map(|(_, value)| value.to_owned()));
    let text = if variable.is_some() { "" } else { line };
    parse_cluster(text, None, &overrides, "host").map_err(|faults| faults.to_string())
}

fn describe_values(path: &str, value: &Value, facts: &mut Facts) {
    match value {
        Value::Object(keys) => {
            for (key, value) in keys {
                describe_values(&format!("{path}.{key}"), value, facts);
            }
        }
        Value::Array(_) | Value::Null => {}
        scalar => {
            facts.insert(format!("{path}: is {scalar}"));
        }
    }
}
