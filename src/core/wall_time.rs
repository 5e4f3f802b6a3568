//! A moment of the wall clock as text, for people and for records.

use time::OffsetDateTime;

/// The end of the year 9999 in seconds since 1970.
const SECONDS_MAX: u64 = 253_402_300_799;

/// Returns milliseconds since 1970 as RFC 3339 in UTC.
#[must_use]
pub(crate) fn rfc3339(wall_ms: u64) -> String {
    let at =
        OffsetDateTime::from_unix_timestamp((wall_ms / 1000).min(SECONDS_MAX).cast_signed()).expect("it is within the calendar");
    let (hour, minute, second) = at.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{:03}Z", at.date(), wall_ms % 1000)
}
