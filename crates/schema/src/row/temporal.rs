//! Dates and times, and the packed integers in which MySQL stores them.

use time::OffsetDateTime;

/// A time of day or a duration: the sign, then its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeValue {
    pub is_negative: bool,
    /// 0–838.
    pub hours: u16,
    /// 0–59.
    pub minutes: u8,
    /// 0–59.
    pub seconds: u8,
    /// 0–999,999.
    pub micros: u32,
}

/// A date with a time; each part may be zero, as MySQL allows. The fields are in comparison order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DateTimeValue {
    /// 0–9999.
    pub year: u16,
    /// 0–12.
    pub month: u8,
    /// 0–31.
    pub day: u8,
    /// 0–23.
    pub hours: u8,
    /// 0–59.
    pub minutes: u8,
    /// 0–59.
    pub seconds: u8,
    /// 0–999,999.
    pub micros: u32,
}

impl DateTimeValue {
    /// Returns midnight of a date.
    pub fn date(year: u16, month: u8, day: u8) -> Self {
        Self {
            year,
            month,
            day,
            ..Self::default()
        }
    }

    /// Converts seconds since the Unix epoch to a UTC date and time; 0 becomes the zero date.
    pub fn from_timestamp(seconds: u32, micros: u32) -> Self {
        if seconds == 0 {
            return Self::default();
        }
        let at = OffsetDateTime::from_unix_timestamp(seconds.into()).expect("32 bits of seconds end in 2106");
        Self {
            year: u16::try_from(at.year()).expect("32 bits of seconds begin in 1970"),
            month: at.month().into(),
            day: at.day(),
            hours: at.hour(),
            minutes: at.minute(),
            seconds: at.second(),
            micros,
        }
    }
}

/// Narrows a number that has already been masked to fit.
pub(crate) fn low8(value: u64) -> u8 {
    (value & 0xff) as u8
}

pub(crate) fn low16(value: u64) -> u16 {
    (value & 0xffff) as u16
}

pub(crate) fn packed_time(is_negative: bool, packed: u64, micros: u32) -> TimeValue {
    TimeValue {
        is_negative,
        hours: low16(packed >> 12 & 0x3ff),
        minutes: low8(packed >> 6 & 63),
        seconds: low8(packed & 63),
        micros,
    }
}

pub(crate) fn packed_date_time(packed: u64, micros: u32) -> DateTimeValue {
    let year_month = packed >> 22;
    DateTimeValue {
        year: low16(year_month / 13),
        month: low8(year_month % 13),
        day: low8(packed >> 17 & 31),
        hours: low8(packed >> 12 & 31),
        minutes: low8(packed >> 6 & 63),
        seconds: low8(packed & 63),
        micros,
    }
}
