//! A moment of the wall clock as text, for people and for records.

use time::{Date, Month, OffsetDateTime};

/// The end of the year 9999 in seconds since 1970.
const SECONDS_MAX: u64 = 253_402_300_799;

/// Returns milliseconds since 1970 as RFC 3339 in UTC.
pub(crate) fn rfc3339(wall_ms: u64) -> String {
    let at =
        OffsetDateTime::from_unix_timestamp((wall_ms / 1000).min(SECONDS_MAX).cast_signed()).expect("it is within the calendar");
    let (hour, minute, second) = at.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{:03}Z", at.date(), wall_ms % 1000)
}

/// Reads RFC 3339 UTC as milliseconds since 1970, to the second; `None` for any other text.
pub(crate) fn parse_rfc3339(text: &str) -> Option<u64> {
    let part = |at: usize| text.get(at..at + 2)?.parse::<u8>().ok();
    let date = Date::from_calendar_date(text.get(..4)?.parse().ok()?, Month::try_from(part(5)?).ok()?, part(8)?).ok()?;
    let at = date.with_hms(part(11)?, part(14)?, part(17)?).ok()?;
    u64::try_from(at.assume_utc().unix_timestamp() * 1000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_is_read_as_it_is_written() {
        for ms in [0, 951_782_400_000, 1_795_261_445_000] {
            assert_eq!(parse_rfc3339(&rfc3339(ms + 999)), Some(ms));
        }
        assert_eq!(parse_rfc3339("soon"), None);
    }
}
