//! Moments and spans as people say them: `07:22 UTC`, `12 min`.
//!
//! Records and reports carry wall time as RFC 3339 text. A peer and the operator who asks it may live in different time zones, so a moment names
//! its zone, and says how long ago it was.

use crate::commands::text::UNKNOWN;

/// Returns the minute of a moment, with the day if `now` is another one: `07:22 UTC`, `2026-12-22 07:22 UTC`. Both are RFC 3339 UTC.
#[must_use]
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

/// Returns since when something is so and for how long: `07:22 UTC (12 min)`.
#[must_use]
pub(crate) fn since(at: &str, now: &str) -> String {
    let span = wall_ms(at).zip(wall_ms(now)).map(|(at, now)| span(now.saturating_sub(at)));
    let span = span.map(|span| format!(" ({span})")).unwrap_or_default();
    format!("{}{span}", clock_time(at, now))
}

/// Returns a time in its largest unit: `12 s`, `5 min`, `3 h`, `2 days`.
#[must_use]
pub(crate) fn span(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..=119 => format!("{seconds} s"),
        120..=7_199 => format!("{} min", seconds / 60),
        7_200..=172_799 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Reads RFC 3339 UTC as milliseconds since 1970, to the second. `None` if it is none.
#[must_use]
pub(crate) fn wall_ms(text: &str) -> Option<u64> {
    let part = |from: usize, to: usize| text.get(from..to)?.parse::<u64>().ok();
    let (year, month, day) = (part(0, 4)?, part(5, 7)?, part(8, 10)?);
    let (hour, minute, second) = (part(11, 13)?, part(14, 16)?, part(17, 19)?);
    // Days before a month of a year that begins in March, so that the leap day is its last.
    let (year, month) = if month > 2 {
        (year, month - 3)
    } else {
        (year.checked_sub(1)?, month + 9)
    };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (month * 153 + 2) / 5 + day;
    let seconds = days.checked_sub(719_469)? * 86_400 + hour * 3_600 + minute * 60 + second;
    Some(seconds * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_says_its_zone_its_age_and_another_day() {
        let now = "2026-12-23T07:34:40.000Z";
        assert_eq!(since("2026-12-23T07:22:11.700Z", now), "07:22 UTC (12 min)");
        assert_eq!(since("2026-12-20T23:59:59Z", now), "2026-12-20 23:59 UTC (2 days)");
        assert_eq!(since("", now), UNKNOWN);
    }

    #[test]
    fn wall_time_is_read_as_it_is_written() {
        for (text, ms) in [
            ("1970-01-01T00:00:00.000Z", 0),
            ("2000-02-29T00:00:00.123Z", 951_782_400_000),
            ("2026-11-21T11:44:05.999Z", 1_795_261_445_000),
        ] {
            assert_eq!(wall_ms(text), Some(ms), "{text}");
        }
        assert_eq!(wall_ms("soon"), None);
    }

    #[test]
    fn a_span_has_one_unit() {
        assert_eq!(
            [9_000, 300_000, 7_300_000, 200_000_000].map(span),
            ["9 s", "5 min", "2 h", "2 days"]
        );
    }
}
