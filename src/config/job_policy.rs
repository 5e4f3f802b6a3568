//! `[restart]` and `[reschedule]` of job.toml: how failures are handled.
//!
//! Called by `config::job`. The values are also checked against each other. If the allowed attempts cannot all happen within the
//! interval, the attempt limit is never reached and the task never moves to another peer.

use std::time::Duration;

use peer_cluster::job_table::MOVES_MAX;
use peer_replication::job::job_file::format_ms;
use peer_replication::job::{ReschedulePolicy, RestartPolicy};
use peer_replication::text::format_time;

use crate::config::document::Section;
use crate::config::fault_list::{FaultList, Located};

/// Maximum `restart.attempts`. Each attempt is kept in memory until its interval has passed. A guess.
const ATTEMPTS_MAX: u64 = 1000;
/// Maximum `reschedule.attempts`. This is half the number of moves that a job's record can store, which leaves room for moves
/// that were recorded under an earlier version of the job.
const MOVES_ALLOWED_MAX: u64 = MOVES_MAX as u64 / 2;
/// Bounds of the restart and reschedule intervals (estimates). With a shorter interval, failures would expire before they reach
/// the limit. A longer interval has no practical use.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(7 * 86_400));
/// Bounds of the restart and reschedule delays (estimates). The minimum keeps retries from overloading the database. A delay of
/// more than an hour has no practical use.
const DELAY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3600));

pub(crate) fn restart(root: &Section<'_, '_>, faults: &mut FaultList) -> RestartPolicy {
    let section = root.section("restart", &["attempts", "interval", "delay", "max_delay"], faults);
    let default = RestartPolicy::default();
    let attempts = section.number("attempts", (0, ATTEMPTS_MAX), 5, faults);
    let interval = section.time("interval", INTERVAL, "10 m", faults);
    let delay = section.time("delay", DELAY, "1 s", faults);
    let delay_max = section.time("max_delay", DELAY, "30 s", faults);
    let policy = RestartPolicy {
        attempts: attempts
            .as_ref()
            .map_or(default.attempts, |found| u32::try_from(found.value).unwrap_or(u32::MAX)),
        interval_ms: ms_or(interval.as_ref(), default.interval_ms),
        delay_ms: ms_or(delay.as_ref(), default.delay_ms),
        delay_max_ms: ms_or(delay_max.as_ref(), default.delay_max_ms),
    };
    if let Some(place) = delay_max.as_ref().or(delay.as_ref())
        && policy.delay_ms > policy.delay_max_ms
    {
        let delay = format_ms(policy.delay_ms);
        let most = format_ms(policy.delay_max_ms);
        faults.value(
            place,
            &format!("`delay` {delay} is longer than `max_delay` {most}"),
            "a `delay` no longer than `max_delay`",
            &format!("max_delay = \"{delay}\""),
        );
        return policy;
    }
    let place = interval
        .as_ref()
        .map(Located::location)
        .or(attempts.as_ref().map(Located::location));
    let place = place.or(delay_max.or(delay).as_ref().map(Located::location));
    let needed = policy.total_delay();
    if let Some(place) = place.filter(|_| needed >= policy.interval()) {
        let found = format!(
            "{} attempts, which take at least {}, in an interval of {}",
            policy.attempts,
            format_time(needed),
            format_time(policy.interval())
        );
        let fix = format!("interval = \"{}\"", format_time(needed * 2));
        faults.value(&place, &found, "an interval long enough for all attempts", &fix);
    }
    policy
}

pub(crate) fn reschedule(root: &Section<'_, '_>, faults: &mut FaultList) -> ReschedulePolicy {
    let section = root.section("reschedule", &["unlimited", "attempts", "interval"], faults);
    let unlimited = section.flag("unlimited", faults);
    let attempts = section.number("attempts", (0, MOVES_ALLOWED_MAX), 1, faults);
    let interval = section.time("interval", INTERVAL, "30 m", faults);
    let has_attempts = section.node("attempts").is_some();
    match &unlimited {
        Some(flag) if flag.value && has_attempts => {
            let place = attempts.as_ref().map_or_else(|| flag.location(), Located::location);
            faults.value(
                &place,
                "`attempts` together with `unlimited = true`",
                "only one of these settings",
                "unlimited = true",
            );
        }
        Some(flag) if !flag.value && !has_attempts => {
            let (_, table) = section.location();
            faults.missing(
                &section.full_key("attempts"),
                table,
                "the number of times that the task may be rescheduled",
                "attempts = 1",
            );
        }
        _ => {}
    }
    if let Some(interval) = interval
        .as_ref()
        .filter(|_| !has_attempts && unlimited.as_ref().is_none_or(|flag| flag.value))
    {
        faults.value(
            interval,
            "`interval` without `attempts`",
            "both, or neither",
            "set attempts = 1, or remove `interval`",
        );
    }
    ReschedulePolicy {
        attempts: attempts.map(|found| u32::try_from(found.value).unwrap_or(u32::MAX)),
        interval_ms: ms_or(interval.as_ref(), ReschedulePolicy::default().interval_ms),
    }
}

pub(super) fn ms_or(found: Option<&Located<Duration>>, default: u64) -> u64 {
    found.map_or(default, |found| u64::try_from(found.value.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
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
            let json = serde_json::to_value(parsed(tail)).expect("writes");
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
