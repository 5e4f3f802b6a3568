//! Sizes, rates and times in text: `64 MiB`, `20 MB/s`, `250 ms`, `10 m`.
//!
//! Parsed by config and printed by admin. Printed values parse back to the same value. A size without a unit means bytes. A rate
//! or a time without a unit is ambiguous, so it is rejected unless it is 0.

use std::time::Duration;

/// Size units and their values in bytes. Decimal units are powers of 1000, and binary units are powers of 1024.
const BYTE_UNITS: &[(&str, u64)] = &[
    ("B", 1),
    ("kB", 1_000),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// Units of time in milliseconds.
const TIME_UNITS: &[(&str, u64)] = &[
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("min", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];

/// Describes the syntax of a size, for the `expected` field of a fault.
pub const SIZE_FORM: &str = "a number followed by B, kB, MB, GB, KiB, MiB or GiB";
/// Describes the syntax of a rate, for the `expected` field of a fault.
pub const RATE_FORM: &str = "a size per second, such as `20 MB/s`, or 0 for no limit";
pub const TIME_FORM: &str = "a number followed by ms, s, m, h or d";

/// Parses a size into bytes. Returns `None` if the text is invalid or the value overflows.
pub fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = split(text)?;
    if unit.is_empty() {
        return scale(number, 1);
    }
    let (_, factor) = BYTE_UNITS.iter().find(|(name, _)| *name == unit)?;
    scale(number, *factor)
}

/// Parses a rate into bytes per second; `0` means unlimited. Any other number needs a unit, because `5` is unlikely to mean five
/// bytes per second.
pub fn parse_rate(text: &str) -> Option<u64> {
    match text.trim().strip_suffix("/s") {
        Some(size) => parse_size(size).filter(|_| split(size).is_some_and(|(_, unit)| !unit.is_empty())),
        None => parse_size(text).filter(|bytes| *bytes == 0 && split(text).is_some_and(|(_, unit)| unit.is_empty())),
    }
}

/// Parses a duration, with millisecond precision.
pub fn parse_time(text: &str) -> Option<Duration> {
    let (number, unit) = split(text)?;
    if unit.is_empty() {
        return (scale(number, 1)? == 0).then_some(Duration::ZERO);
    }
    let (_, factor) = TIME_UNITS.iter().find(|(name, _)| *name == unit)?;
    scale(number, *factor).map(Duration::from_millis)
}

/// Parses a duration into milliseconds.
pub fn parse_time_ms(text: &str) -> Option<u64> {
    u64::try_from(parse_time(text)?.as_millis()).ok()
}

/// Formats a size in the largest binary unit that divides it exactly. `parse_size` accepts the result.
pub fn format_size(bytes: u64) -> String {
    format_units(
        bytes,
        &[("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)],
        "B",
    )
}

/// Formats a rate in the largest decimal unit that divides it exactly, or as `0` if unlimited. `parse_rate` accepts the result.
pub(crate) fn format_rate(bytes_per_s: u64) -> String {
    if bytes_per_s == 0 {
        return "0".to_owned();
    }
    format_units(
        bytes_per_s,
        &[
            ("TB/s", 1_000_000_000_000),
            ("GB/s", 1_000_000_000),
            ("MB/s", 1_000_000),
            ("kB/s", 1_000),
        ],
        "B/s",
    )
}

/// Formats a duration, truncated to milliseconds, in the largest unit that divides it exactly. `parse_time` accepts the result.
pub fn format_time(time: Duration) -> String {
    let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    format_units(ms, &[("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)], "ms")
}

fn format_units(value: u64, units: &[(&str, u64)], base: &str) -> String {
    for (name, factor) in units {
        if value >= *factor && value.is_multiple_of(*factor) {
            return format!("{} {name}", value / factor);
        }
    }
    format!("{value} {base}")
}

/// Splits "1.5 MiB" into ("1.5", "MiB"). Returns `None` if the text does not begin with a digit.
fn split(text: &str) -> Option<(&str, &str)> {
    let text = text.trim();
    let end = text
        .find(|c: char| !c.is_ascii_digit() && c != '.' && c != '_')
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    number
        .starts_with(|c: char| c.is_ascii_digit())
        .then_some((number, unit.trim()))
}

/// Multiplies a decimal number, given as text, by `factor` in exact arithmetic, and rounds the result down.
fn scale(number: &str, factor: u64) -> Option<u64> {
    let plain = number.replace('_', "");
    let (whole, fraction) = plain.split_once('.').unwrap_or((&plain, ""));
    if fraction.contains('.') || fraction.len() > 9 || plain.ends_with('.') {
        return None;
    }
    let whole: u64 = whole.parse().ok()?;
    let mut value = whole.checked_mul(factor)?;
    if !fraction.is_empty() {
        let part: u64 = fraction.parse().ok()?;
        let scaled = u128::from(part) * u128::from(factor) / 10u128.pow(u32::try_from(fraction.len()).ok()?);
        value = value.checked_add(u64::try_from(scaled).ok()?)?;
    }
    Some(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_sizes_rates_and_durations() {
        let cases = [
            ("64 MiB", 64 << 20),
            ("64MiB", 64 << 20),
            ("8 MB", 8_000_000),
            ("1.5 KiB", 1536),
            ("0", 0),
            ("1_000", 1000),
        ];
        for (text, bytes) in cases {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        assert_eq!(parse_rate("20 MB/s"), Some(20_000_000));
        assert_eq!(parse_rate("0"), Some(0));
        assert_eq!(parse_time("0 ms"), Some(Duration::ZERO));
        assert_eq!(parse_time("0"), Some(Duration::ZERO));
        assert_eq!(parse_time("30 s"), Some(Duration::from_secs(30)));
        assert_eq!(parse_time("10 m"), Some(Duration::from_secs(600)));
    }

    #[test]
    fn ambiguous_units_are_rejected() {
        for text in [
            "",
            "MiB",
            "-1 MiB",
            "1 mib",
            "1..2 MB",
            "1. MB",
            "18446744073709551616",
            "99999999 TiB",
            "1 MB 2",
        ] {
            assert_eq!(parse_size(text), None, "{text}");
        }
        for text in ["5", "20 MB", "20 Mbit/s", "/s", "20/s"] {
            assert_eq!(parse_rate(text), None, "{text}");
        }
        for text in ["30", "30 parsecs", "s"] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn formatting_round_trips(value in any::<u64>(), ms in 0u64..1 << 50) {
            prop_assert_eq!(parse_size(&format_size(value)), Some(value));
            prop_assert_eq!(parse_rate(&format_rate(value)), Some(value));
            let time = Duration::from_millis(ms);
            prop_assert_eq!(parse_time(&format_time(time)), Some(time));
        }
    }
}
