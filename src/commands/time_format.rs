//! Formats times and durations for people: `07:22 UTC`, `12 min`.
//!
//! Records and reports carry wall time as RFC 3339 text. A peer and its operator may be in different time zones, so a time
//! includes its zone and how long ago it was.

use peer_replication::text::wall_time::parse_rfc3339;

use crate::commands::text::UNKNOWN;

/// Formats a time to the minute, with the date if it differs from that of `now`: `07:22 UTC`, `2026-12-22 07:22 UTC`. Both
/// arguments are RFC 3339 UTC.
pub(crate) fn clock_time(at: &str, now: &str) -> String {
    let (Some(day), Some(minute)) = (at.get(..10), at.get(11..16)) else {
        return UNKNOWN.to_owned();
    };
    if now.starts_with(day) {
        format!("{minute} UTC")
    } else {
        format!("{day} {minute} UTC")
    }
}

/// Formats a start time and the time elapsed since then: `07:22 UTC (12 min)`.
pub(crate) fn since(at: &str, now: &str) -> String {
    let span = parse_rfc3339(at)
        .zip(parse_rfc3339(now))
        .map(|(at, now)| span(now.saturating_sub(at)));
    let span = span.map(|span| format!(" ({span})")).unwrap_or_default();
    format!("{}{span}", clock_time(at, now))
}

/// Formats a duration in a single unit, rounded down: `12 s`, `5 min`, `3 h`, `2 days`.
pub(crate) fn span(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..=119 => format!("{seconds} s"),
        120..=7_199 => format!("{} min", seconds / 60),
        7_200..=172_799 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_shows_zone_age_and_date() {
        let now = "2026-12-23T07:34:40.000Z";
        assert_eq!(since("2026-12-23T07:22:11.700Z", now), "07:22 UTC (12 min)");
        assert_eq!(since("2026-12-20T23:59:59Z", now), "2026-12-20 23:59 UTC (2 days)");
        assert_eq!(since("", now), UNKNOWN);
    }

    #[test]
    fn duration_uses_largest_unit() {
        assert_eq!(
            [9_000, 300_000, 7_300_000, 200_000_000].map(span),
            ["9 s", "5 min", "2 h", "2 days"]
        );
    }
}
