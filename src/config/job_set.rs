//! Parses an argument of `peer set`, such as `link.rate=10 MB/s`, into a typed setting with the same bounds as in job.toml.
//!
//! Called by the command layer. `peer_cluster::job_table::operations::set` then changes the spec.

use peer_replication::apply::{OnConflict, RowCheck};
use peer_replication::diagnostic::Faults;
use peer_replication::job::Setting;
use peer_replication::text::{RATE_FORM, SIZE_FORM, TIME_FORM, format_size, parse_rate, parse_size, parse_time_ms};

use crate::config::document::lookup_choice;
use crate::config::fault_list::{FaultList, JOB};
use crate::config::job::{BATCH_BYTES, BATCH_DELAY_MS_MAX, CONNECTIONS, GROUP_BYTES, GROUP_TRANSACTIONS};

/// The keys that `peer set` accepts, spelled as in job.toml.
const KEYS: [&str; 8] = [
    "link.rate",
    "link.batch_bytes",
    "link.batch_delay",
    "apply.group_transactions",
    "apply.group_bytes",
    "apply.check",
    "apply.connections",
    "sink.on_conflict",
];

pub fn parse_settings(words: &[String]) -> Result<Vec<Setting>, Faults> {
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

fn setting(key: &str, value: &str, faults: &mut FaultList) -> Option<Setting> {
    let within = |bounds: (u64, u64)| move |n: &u64| (bounds.0..=bounds.1).contains(n);
    let sizes = |bounds: (u64, u64)| format!("{SIZE_FORM}, from {} to {}", format_size(bounds.0), format_size(bounds.1));
    let (found, expected, example) = match key {
        "link.rate" => (parse_rate(value).map(Setting::Rate), RATE_FORM.to_owned(), "20 MB/s"),
        "link.batch_bytes" => {
            let bytes = parse_size(value).filter(within(BATCH_BYTES));
            (bytes.map(Setting::BatchBytes), sizes(BATCH_BYTES), "256 KiB")
        }
        "link.batch_delay" => {
            let ms = parse_time_ms(value).filter(|ms| *ms <= BATCH_DELAY_MS_MAX);
            (ms.map(Setting::BatchDelayMs), format!("{TIME_FORM}, at most 10 s"), "0 ms")
        }
        "apply.group_transactions" => {
            let count = value.parse().ok().filter(within(GROUP_TRANSACTIONS));
            let (least, most) = GROUP_TRANSACTIONS;
            let expected = format!("a number from {least} to {most}");
            (count.map(Setting::GroupTransactions), expected, "1000")
        }
        "apply.group_bytes" => {
            let bytes = parse_size(value).filter(within(GROUP_BYTES));
            (bytes.map(Setting::GroupBytes), sizes(GROUP_BYTES), "8 MiB")
        }
        "apply.connections" => {
            let count = value.parse().ok().filter(within(CONNECTIONS));
            let (least, most) = CONNECTIONS;
            (
                count.map(Setting::Connections),
                format!("a number from {least} to {most}"),
                "16",
            )
        }
        "apply.check" => (
            lookup_choice(value, RowCheck::ALL).map(Setting::Check),
            "key or image".to_owned(),
            "image",
        ),
        "sink.on_conflict" => {
            let expected = "pause, source-wins, target-wins or newest".to_owned();
            (
                lookup_choice(value, OnConflict::ALL).map(Setting::OnConflict),
                expected,
                "pause",
            )
        }
        _ => {
            let expected = format!("one of {}", KEYS.join(", "));
            let fix = "edit job.toml and run `peer submit --update`";
            refuse(
                faults,
                key,
                "a key that cannot be set while the job is running",
                &expected,
                fix,
            );
            return None;
        }
    };
    if found.is_none() {
        refuse(faults, key, &format!("`{value}`"), &expected, &format!("{key}=\"{example}\""));
    }
    found
}

fn refuse(faults: &mut FaultList, key: &str, found: &str, expected: &str, fix: &str) {
    faults.value_at(key, FaultList::OUTSIDE, found, expected, fix);
}

#[cfg(test)]
mod tests {
    use peer_replication::apply::RowCheck;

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
            "apply.group_bytes=1 MiB",
            "apply.check=image",
            "sink.on_conflict=target-wins",
        ]);
        let expected = vec![
            Setting::Rate(10_000_000),
            Setting::BatchBytes(64 << 10),
            Setting::BatchDelayMs(20),
            Setting::GroupTransactions(5),
            Setting::GroupBytes(1 << 20),
            Setting::Check(RowCheck::Image),
            Setting::OnConflict(OnConflict::TargetWins),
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
