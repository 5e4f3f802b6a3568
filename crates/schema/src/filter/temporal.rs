//! Dates in row filters: which strings are dates, and how they are ordered.
//!
//! Used by `filter::type_check` and `filter::evaluate`. Only the full forms count as dates, because each of MySQL's
//! shorter forms has its own meaning. Column defaults are printed in the same forms, and are read with the same parsers.

use std::str::FromStr;

use itertools::Itertools;
use time::{Date, Month};

use crate::row::temporal::{DateTimeValue, TimeValue};

/// Parses `2026-01-31` or `2026-01-31 23:59:59`, with up to six fractional digits; `None` for any other format. The date need
/// not exist in the calendar.
pub fn date_time_fields(text: &str) -> Option<DateTimeValue> {
    let (date, time) = text.split_once(' ').unwrap_or((text, "00:00:00"));
    let (year, month, day) = parts(date, '-', 4)?;
    let time = clock(time, 2)?;
    Some(DateTimeValue {
        year,
        month,
        day,
        hours: time.hours.try_into().ok()?,
        minutes: time.minutes,
        seconds: time.seconds,
        micros: time.micros,
    })
}

/// Parses a time such as `23:59:59` or `-838:59:59`, with up to six fractional digits; `None` for any other format.
pub fn time_fields(text: &str) -> Option<TimeValue> {
    let (is_negative, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
    let time = clock(text, 2).or_else(|| clock(text, 3))?;
    Some(TimeValue { is_negative, ..time })
}

/// Like `date_time_fields`, but accepts only dates and times that exist.
pub fn parse_date_time(text: &str) -> Option<DateTimeValue> {
    let value = date_time_fields(text)?;
    let date = Date::from_calendar_date(value.year.into(), Month::try_from(value.month).ok()?, value.day);
    (date.is_ok() && value.year > 0 && value.hours < 24).then_some(value)
}

/// Like `time_fields`, but accepts only the range of a `TIME`, and returns microseconds.
pub fn parse_time(text: &str) -> Option<i64> {
    let time = time_fields(text)?;
    (time.hours < 838 || time.hours == 838 && time.micros == 0).then(|| time_micros(&time))
}

pub fn time_micros(value: &TimeValue) -> i64 {
    let whole = i64::from(value.hours) * 3600 + i64::from(value.minutes) * 60 + i64::from(value.seconds);
    let size = whole * 1_000_000 + i64::from(value.micros);
    if value.is_negative { -size } else { size }
}

fn clock(text: &str, hour_digits: usize) -> Option<TimeValue> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let (hours, minutes, seconds) = parts(whole, ':', hour_digits)?;
    let micros = number(&format!("{fraction:0<6}"), 6).filter(|_| !fraction.is_empty())?;
    (minutes < 60 && seconds < 60).then_some(TimeValue {
        is_negative: false,
        hours,
        minutes,
        seconds,
        micros,
    })
}

/// Parses three numbers, of which the last two have two digits.
fn parts(text: &str, separator: char, first_digits: usize) -> Option<(u16, u8, u8)> {
    let (first, second, third) = text.split(separator).collect_tuple()?;
    Some((number(first, first_digits)?, number(second, 2)?, number(third, 2)?))
}

fn number<T: FromStr>(text: &str, digits: usize) -> Option<T> {
    let is_valid = text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(at: DateTimeValue) -> (u16, u8, u8, u8, u8, u8, u32) {
        (at.year, at.month, at.day, at.hours, at.minutes, at.seconds, at.micros)
    }

    #[test]
    fn parses_only_complete_dates() {
        assert_eq!(parse_date_time("2024-02-29").map(fields), Some((2024, 2, 29, 0, 0, 0, 0)));
        assert_eq!(
            parse_date_time("1970-01-01 23:59:59.5").map(fields),
            Some((1970, 1, 1, 23, 59, 59, 500_000))
        );
        for text in [
            "2023-02-29",
            "26-01-01",
            "2026-1-1",
            "2026-01-01T00:00:00",
            "2026-01-01 24:00:00",
            "2026-01-01 1:0:0",
            "",
            "0000-00-00",
            "2026-01-01 00:00:00.1234567",
        ] {
            assert_eq!(parse_date_time(text), None, "{text}");
        }
    }

    #[test]
    fn parses_only_complete_times() {
        assert_eq!(parse_time("-01:00:00.5"), Some(-3_600_500_000));
        assert_eq!(parse_time("838:59:59"), Some(3_020_399_000_000));
        for text in [
            "838:59:59.1",
            "839:00:00",
            "1:00:00",
            "10:00",
            "10",
            "100000",
            "10:60:00",
            "1 10:00:00",
            "",
            "-",
            "10:00:00.",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }

    #[test]
    fn timestamps_are_utc() {
        let timestamp = |seconds, micros| fields(DateTimeValue::from_timestamp(seconds, micros));
        assert_eq!(timestamp(0, 0), (0, 0, 0, 0, 0, 0, 0));
        assert_eq!(timestamp(1, 5), (1970, 1, 1, 0, 0, 1, 5));
        assert_eq!(timestamp(951_782_400, 0), (2000, 2, 29, 0, 0, 0, 0));
        assert_eq!(timestamp(u32::MAX, 0), (2106, 2, 7, 6, 28, 15, 0));
    }
}
