//! Rules for `[restart]` and `[reschedule]`: how failures are handled.

use peer_replication::job::RestartPolicy;
use peer_replication::job::job_file::format_ms;
use peer_replication::text::format_time;

use crate::config::fault_list::FaultList;
use crate::config::job::entry::Entry;

pub(super) fn check(file: &Entry, faults: &mut FaultList) {
    if let Some(restart) = file.table("restart") {
        check_restart(restart, faults);
    }
    if let Some(reschedule) = file.table("reschedule") {
        check_reschedule(reschedule, faults);
    }
}

/// If the allowed attempts cannot all happen within the interval, the limit is never reached and the task never moves to another peer.
fn check_restart(restart: &Entry, faults: &mut FaultList) {
    let Some(policy) = restart.deserialize::<RestartPolicy>() else {
        return;
    };
    let first_of = |keys: &[&str]| keys.iter().filter_map(|key| restart.get(key)).find(|entry| entry.is_valid());
    let needed = policy.total_delay();
    if let Some(entry) = first_of(&["max_delay", "delay"])
        && policy.delay_ms > policy.delay_max_ms
    {
        let delay = format_ms(policy.delay_ms);
        faults.value(
            &entry.place(),
            &format!(
                "`delay` {delay} is longer than `max_delay` {}",
                format_ms(policy.delay_max_ms)
            ),
            "a `delay` no longer than `max_delay`",
            &format!("max_delay = \"{delay}\""),
        );
    } else if let Some(entry) = first_of(&["interval", "attempts", "max_delay", "delay"])
        && needed >= policy.interval()
    {
        let found = format!(
            "{} attempts, which take at least {}, in an interval of {}",
            policy.attempts,
            format_time(needed),
            format_time(policy.interval())
        );
        let fix = format!("interval = \"{}\"", format_time(needed * 2));
        faults.value(&entry.place(), &found, "an interval long enough for all attempts", &fix);
    }
}

fn check_reschedule(reschedule: &Entry, faults: &mut FaultList) {
    match (reschedule.get("attempts"), reschedule.get("interval")) {
        (Some(attempts), _) if reschedule.is("unlimited", true) => faults.value(
            &attempts.place(),
            "`attempts` together with `unlimited = true`",
            "only one of these settings",
            "unlimited = true",
        ),
        (None, _) if reschedule.is("unlimited", false) => faults.missing(
            "reschedule.attempts",
            reschedule.at(),
            "the number of times that the task may be rescheduled",
            "attempts = 1",
        ),
        (None, Some(interval)) if interval.is_valid() => faults.value(
            &interval.place(),
            "`interval` without `attempts`",
            "both, or neither",
            "set attempts = 1, or remove `interval`",
        ),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::job::document::to_document;
    use peer_replication::job::{JobSpec, ReschedulePolicy, RestartPolicy};

    use crate::config::job::parse_job;

    const SMALL: &str = "name = \"orders\"\n[source]\nhost = \"a\"\nuser = \"u\"\n[[tables]]\nschema = \"s\"\ntable = \"t\"\n\
                         [sink]\nhost = \"b\"\nuser = \"u\"\n";

    fn parsed(tail: &str) -> JobSpec {
        parse_job(&format!("{SMALL}{tail}\n")).unwrap_or_else(|faults| panic!("{tail}: {faults}"))
    }

    fn fault(tail: &str) -> String {
        let faults = parse_job(&format!("{SMALL}{tail}\n")).expect_err(tail);
        assert_eq!(faults.0.len(), 1, "{faults}");
        faults.0[0].to_string()
    }

    #[test]
    fn parses_restart_and_reschedule() {
        let spec = parsed(
            "[restart]\nattempts = 2\ninterval = \"1 m\"\ndelay = \"500 ms\"\nmax_delay = \"4 s\"\n\
             [reschedule]\nunlimited = false\nattempts = 3\ninterval = \"1 h\"",
        );
        let restart = RestartPolicy {
            attempts: 2,
            interval_ms: 60_000,
            delay_ms: 500,
            delay_max_ms: 4000,
        };
        let reschedule = ReschedulePolicy {
            attempts: Some(3),
            interval_ms: 3_600_000,
        };
        assert_eq!((spec.restart, spec.reschedule), (restart, reschedule));
        assert_eq!(parsed("[reschedule]\nattempts = 0").reschedule.attempts, Some(0));
        let json = serde_json::to_value(&spec).expect("writes");
        assert_eq!(serde_json::from_value::<JobSpec>(json).expect("reads"), spec);
    }

    #[test]
    fn default_policies_are_not_serialized() {
        for tail in ["", "[restart]\nattempts = 5\n[reschedule]\nunlimited = true"] {
            let json = to_document(&parsed(tail));
            assert!(json.get("restart").is_none() && json.get("reschedule").is_none(), "{json}");
        }
    }

    #[test]
    fn contradictory_policy_is_rejected_with_fix() {
        for (tail, words) in [
            ("[restart]\nattempts = 1001", "from 0 to 1000"),
            ("[restart]\ninterval = \"1 s\"", "from 10 s to 7 d"),
            ("[restart]\ndelay = \"0 s\"", "from 100 ms to 1 h"),
            ("[restart]\ndelay = \"1 m\"", "`delay` 1 m is longer than `max_delay` 30 s"),
            ("[restart]\nattempts = 100", "100 attempts, which take at least"),
            ("[restart]\ninterval = \"30 s\"", "interval = \"62 s\""),
            ("[reschedule]\nunlimited = false", "the number of times that the task"),
            ("[reschedule]\nunlimited = true\nattempts = 1", "only one of these settings"),
            ("[reschedule]\ninterval = \"1 h\"", "`interval` without `attempts`"),
            ("[reschedule]\nattempts = 1000", "from 0 to 16"),
        ] {
            let found = fault(tail);
            assert!(found.contains(words), "{tail}: {found}");
        }
    }
}
