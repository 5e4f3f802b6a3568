//! Parses the arguments of `peer set`, such as `link.rate=10 MB/s`. Each value is checked as it would be in a job file.

use itertools::Itertools;
use peer_replication::diagnostic::Diagnostics;
use peer_replication::job::update_plan::settable_keys;
use peer_replication::job::{JobKey, KeyType, Setting};
use toml::Spanned;
use toml::de::DeValue;

use crate::config::fault_list::{FaultList, JOB};
use crate::config::job::entry::EntryValue;
use crate::config::job::reader::{read_value, sample_value};

pub fn parse_settings(words: &[String]) -> Result<Vec<Setting>, Diagnostics> {
    let mut faults = FaultList::new("", JOB);
    let mut settings = Vec::new();
    let mut seen = Vec::new();
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let key = key.trim();
        let value = value.trim().trim_matches('"');
        if seen.contains(&key) {
            refuse(&mut faults, key, "a duplicate key", "each key once", "remove the duplicate");
            continue;
        }
        seen.push(key);
        settings.extend(setting(key, value, &mut faults));
    }
    if words.is_empty() {
        refuse(&mut faults, "set", "nothing", "KEY=VALUE", "link.rate=\"10 MB/s\"");
    }
    faults.finish(Some(settings))
}

fn setting(path: &str, text: &str, faults: &mut FaultList) -> Option<Setting> {
    let Some(key) = JobKey::find(path).filter(|_| settable_keys().any(|settable| settable == path)) else {
        let expected = format!("one of {}", settable_keys().join(", "));
        let fix = "edit job.toml and run `peer submit --update`";
        refuse(
            faults,
            path,
            "a key that cannot be set while the job is running",
            &expected,
            fix,
        );
        return None;
    };
    // The shell has removed any quotes, so only the key can tell a string from a number.
    let value = match (&key.types[..], DeValue::parse(text)) {
        ([KeyType::Integer(_) | KeyType::Boolean], Ok(literal)) => literal.into_inner(),
        _ => DeValue::String(text.into()),
    };
    let node = Spanned::new(FaultList::OUTSIDE..FaultList::OUTSIDE, value);
    let fix = format!("{path}={}", sample_value(key).unwrap_or_default());
    match read_value(&node, key, path, &fix, faults) {
        EntryValue::Scalar(value) => Some(Setting::new(path, value)),
        _ => None,
    }
}

fn refuse(faults: &mut FaultList, key: &str, found: &str, expected: &str, fix: &str) {
    faults.value_at(key, FaultList::OUTSIDE, found, expected, fix);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn words(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    #[test]
    fn parses_live_settings_with_units() {
        let all = words(&[
            "link.rate=10 MB/s",
            "link.batch_bytes=\"64 KiB\"",
            "link.batch_delay = 20 ms",
            "apply.group_transactions=5",
            "apply.group_bytes=1024 KiB",
            "apply.check=image",
            "sink.on_conflict=target-wins",
        ]);
        let expected = vec![
            Setting::new("link.rate", json!("10 MB/s")),
            Setting::new("link.batch_bytes", json!("64 KiB")),
            Setting::new("link.batch_delay", json!("20 ms")),
            Setting::new("apply.group_transactions", json!(5)),
            Setting::new("apply.group_bytes", json!("1 MiB")),
            Setting::new("apply.check", json!("image")),
            Setting::new("sink.on_conflict", json!("target-wins")),
        ];
        assert_eq!(parse_settings(&all), Ok(expected));
    }

    #[test]
    fn reports_all_invalid_settings() {
        let bad = words(&[
            "sink.host=h",
            "link.rate=fast",
            "link.batch_bytes=1",
            "link.batch_delay=1 h",
            "apply.group_transactions=0",
            "link.rate=0",
            "link.compression=none",
            "apply.check=all",
            "sink.on_conflict=",
            "nonsense",
        ]);
        let faults = parse_settings(&bad).expect_err("all are wrong");
        assert_eq!(faults.0.len(), bad.len());
        assert!(faults.0.iter().all(|fault| !fault.fix.is_empty()));
        assert!(parse_settings(&[]).is_err());
    }
}
