//! Dates and times as numbers since the epoch and as text. A TIMESTAMP is always in UTC.

use peer_replication::job::kafka::ZeroDates;
use peer_schema::filter::{parse_date_time, parse_time};
use peer_schema::row::DateTimeValue;
use peer_schema::table::ColumnKind;
use time::{Date, Month, OffsetDateTime};

use crate::format::json_writer::JsonWriter;

pub(crate) const SECOND_US: i64 = 1_000_000;
pub(crate) const DAY_US: i64 = 86_400 * SECOND_US;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TemporalKind {
    Date,
    Time,
    DateTime,
    Timestamp,
}

impl TemporalKind {
    /// Returns a column's temporal kind and fractional seconds precision; `None` if it is not a date or time.
    pub(crate) fn of(kind: &ColumnKind) -> Option<(Self, u8)> {
        match *kind {
            ColumnKind::Date => Some((Self::Date, 0)),
            ColumnKind::Time { fsp } => Some((Self::Time, fsp)),
            ColumnKind::DateTime { fsp } => Some((Self::DateTime, fsp)),
            ColumnKind::Timestamp { fsp } => Some((Self::Timestamp, fsp)),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TemporalValue {
    pub kind: TemporalKind,
    /// Year, month and day, each of which may be 0. For a `TIME`, this is 1970-01-01.
    pub date: (u16, u8, u8),
    /// Microseconds since midnight. Only a TIME can be negative or longer than a day.
    pub time_us: i64,
}

impl TemporalValue {
    pub(crate) fn new(kind: TemporalKind, value: DateTimeValue) -> Self {
        let seconds = (i64::from(value.hours) * 60 + i64::from(value.minutes)) * 60 + i64::from(value.seconds);
        Self {
            kind,
            date: (value.year, value.month, value.day),
            time_us: seconds * SECOND_US + i64::from(value.micros),
        }
    }

    pub(crate) fn epoch(kind: TemporalKind) -> Self {
        Self::new(kind, DateTimeValue::date(1970, 1, 1))
    }

    pub(crate) fn time(time_us: i64) -> Self {
        Self {
            time_us,
            ..Self::epoch(TemporalKind::Time)
        }
    }

    /// Parses a literal in MySQL's output format. An invalid date or time becomes the zero value.
    pub(crate) fn parse(kind: TemporalKind, text: &str) -> Self {
        match kind {
            TemporalKind::Time => Self::time(parse_time(text).unwrap_or_default()),
            _ => Self::new(kind, parse_date_time(text).unwrap_or_default()),
        }
    }

    /// Returns the value as microseconds since the Unix epoch. Returns `None` if the date is not a valid calendar date.
    pub(crate) fn since_epoch_us(self) -> Option<i64> {
        let (year, month, day) = self.date;
        let date = Date::from_calendar_date(year.into(), Month::try_from(month).ok()?, day).ok()?;
        let days = date.to_julian_day() - const { OffsetDateTime::UNIX_EPOCH.to_julian_day() };
        Some(i64::from(days) * DAY_US + self.time_us)
    }

    /// Returns hours, minutes, seconds and microseconds, each with the sign of the time.
    pub(crate) fn clock(self) -> [i64; 4] {
        let seconds = self.time_us / SECOND_US;
        [seconds / 3600, seconds / 60 % 60, seconds % 60, self.time_us % SECOND_US]
    }

    /// Returns the minimum number of fractional digits that represents the value exactly.
    pub(crate) fn digits_needed(self) -> u8 {
        (0..6).find(|digits| self.time_us % last_digit_us(*digits) == 0).unwrap_or(6)
    }

    /// Writes the text that MySQL prints.
    pub(crate) fn write_sql(self, digits: u8, zero_dates: ZeroDates, json: &mut JsonWriter) -> &mut JsonWriter {
        if zero_dates == ZeroDates::Null && self.date == (0, 0, 0) {
            return json.raw("null");
        }
        self.write_parts(" ", digits, json.raw("\"")).raw("\"")
    }

    pub(crate) fn write_iso(self, digits: u8, json: &mut JsonWriter) -> &mut JsonWriter {
        self.write_parts("T", digits, json.raw("\"")).raw("Z\"")
    }

    /// Like `write_iso`, but only a TIMESTAMP has a zone.
    pub(crate) fn write_text(self, digits: u8, json: &mut JsonWriter) -> &mut JsonWriter {
        match self.kind {
            TemporalKind::Timestamp => self.write_iso(digits, json),
            _ => self.write_parts("T", digits, json.raw("\"")).raw("\""),
        }
    }

    fn write_parts<'j>(self, separator: &str, digits: u8, json: &'j mut JsonWriter) -> &'j mut JsonWriter {
        match self.kind {
            TemporalKind::Date => self.write_date(json),
            TemporalKind::Time => self.write_time(digits, json),
            TemporalKind::DateTime | TemporalKind::Timestamp => self.write_time(digits, self.write_date(json).raw(separator)),
        }
    }

    fn write_date(self, json: &mut JsonWriter) -> &mut JsonWriter {
        let (year, month, day) = self.date;
        json.padded(year, 4).raw("-").padded(month, 2).raw("-").padded(day, 2)
    }

    fn write_time(self, digits: u8, json: &mut JsonWriter) -> &mut JsonWriter {
        let [hours, minutes, seconds, micros] = self.clock().map(i64::abs);
        json.raw(if self.time_us < 0 { "-" } else { "" });
        json.padded(hours, 2).raw(":").padded(minutes, 2).raw(":").padded(seconds, 2);
        if digits > 0 {
            json.raw(".").padded(micros / last_digit_us(digits), digits.into());
        }
        json
    }
}

/// Returns the resolution in microseconds of a time with `digits` fractional digits.
fn last_digit_us(digits: u8) -> i64 {
    10i64.pow(6u8.saturating_sub(digits).into())
}
