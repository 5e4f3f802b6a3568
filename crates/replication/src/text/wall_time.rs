//! Formats a wall-clock time as text, for display and for records.

use time::{Date, Month, OffsetDateTime};

/// The end of the year 9999 in seconds since 1970.
const SECONDS_MAX: u64 = 253_402_300_799;

/// Formats milliseconds since 1970 as RFC 3339 in UTC.
pub fn rfc3339(wall_ms: u64) -> String {
    let at =
        OffsetDateTime::from_unix_timestamp((wall_ms / 1000).min(SECONDS_MAX).cast_signed()).expect("it is within the calendar");
    let (hour, minute, second) = at.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{:03}Z", at.date(), wall_ms % 1000)
}

/// Parses RFC 3339 UTC into milliseconds since 1970, with one-second precision. Any fraction or time zone after the seconds is
/// ignored. Returns `None` if the date or time is invalid.
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    let part = |at: usize| text.get(at..at + 2)?.parse::<u8>().ok();
    let date = Date::from_calendar_date(text.get(..4)?.parse().ok()?, Month::try_from(part(5)?).ok()?, part(8)?).ok()?;
    let at = date.with_hms(part(11)?, part(14)?, part(17)?).ok()?;
    u64::try_from(at.assume_utc().unix_timestamp() * 1000).ok()
}

/// Reads `2026-12-01T08:00:00Z` or `2026-12-01T16:00:00+08:00` as seconds since 1970; `None` for any other text.
pub fn parse_with_zone(text: &str) -> Option<u64> {
    let (local, zone) = text.split_at_checked(19)?;
    let seconds = parse_rfc3339(local).filter(|ms| rfc3339(*ms).starts_with(local))? / 1000;
    if zone == "Z" {
        return Some(seconds);
    }
    let (sign, clock) = zone.split_at_checked(1)?;
    let offset_s = parse_rfc3339(&format!("1970-01-01T{clock}:00")).filter(|_| clock.len() == 5)? / 1000;
    match sign {
        "+" => seconds.checked_sub(offset_s),
        "-" => Some(seconds + offset_s),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_round_trips() {
        for ms in [0, 951_782_400_000, 1_795_261_445_000] {
            assert_eq!(parse_rfc3339(&rfc3339(ms + 999)), Some(ms));
        }
        assert_eq!(parse_rfc3339("soon"), None);
    }

    #[test]
    fn start_time_needs_its_zone() {
        for text in [
            "1970-01-02T00:00:00Z",
            "1970-01-02T08:00:00+08:00",
            "1970-01-01T18:30:00-05:30",
        ] {
            assert_eq!(parse_with_zone(text), Some(86_400), "{text}");
        }
        for text in [
            "1970-01-02T00:00:00",
            "1970-01-02 00:00:00Z",
            "1970-01-02T00:00:00.5Z",
            "1970-02-30T00:00:00Z",
            "1970-01-02",
        ] {
            assert_eq!(parse_with_zone(text), None, "{text}");
        }
    }
}
