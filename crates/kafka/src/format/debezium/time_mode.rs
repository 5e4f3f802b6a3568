//! How dates and times are written under each value of Debezium's `time.precision.mode`: the schemas, the values, and which
//! values cannot be represented.

use peer_replication::job::kafka::TimeMode;

use crate::format::debezium::connect_schema::ConnectSchema;
use crate::format::json_writer::JsonWriter;
use crate::format::temporal::TemporalKind::{self, Date, DateTime, Time, Timestamp};
use crate::format::temporal::{DAY_US, TemporalValue};

/// Describes the values of a column that a mode cannot represent; `None` if it can represent every valid value.
pub(super) fn loss(mode: TimeMode, kind: TemporalKind, digits: u8) -> Option<&'static str> {
    match (mode, kind) {
        (TimeMode::Connect | TimeMode::IsoString, Time) => Some("times outside the range of 0 to 24 hours"),
        (TimeMode::Connect, DateTime) if digits > 3 => Some("precision beyond milliseconds"),
        (TimeMode::Nanoseconds, DateTime) => Some("dates outside the years 1678 to 2261"),
        _ => None,
    }
}

pub(super) fn schema(mode: TimeMode, kind: TemporalKind, digits: u8) -> ConnectSchema {
    let connect = |kind, name| ConnectSchema::logical(kind, format!("org.apache.kafka.connect.data.{name}"));
    match (mode, kind) {
        (TimeMode::Structured, _) => structured_schema(kind),
        (TimeMode::String, _) => ConnectSchema::new("string"),
        (_, Timestamp) => logical("string", "ZonedTimestamp"),
        (TimeMode::Connect, Date) => connect("int32", "Date"),
        (TimeMode::Connect, Time) => connect("int32", "Time"),
        (TimeMode::Connect, DateTime) => connect("int64", "Timestamp"),
        (TimeMode::IsoString, Date) => logical("string", "IsoDate"),
        (TimeMode::IsoString, Time) => logical("string", "IsoTime"),
        (TimeMode::IsoString, DateTime) => logical("string", "IsoTimestamp"),
        (_, Date) => logical("int32", "Date"),
        (TimeMode::Nanoseconds, Time) => logical("int64", "NanoTime"),
        (TimeMode::Nanoseconds, DateTime) => logical("int64", "NanoTimestamp"),
        (TimeMode::Adaptive, DateTime) if digits <= 3 => logical("int64", "Timestamp"),
        (_, Time) => logical("int64", "MicroTime"),
        (_, DateTime) => logical("int64", "MicroTimestamp"),
    }
}

/// Returns what a column's numbers count; `None` if its values are not numbers.
pub(super) fn unit(mode: TimeMode, kind: TemporalKind, digits: u8) -> Option<&'static str> {
    Some(match (mode, kind) {
        (TimeMode::String | TimeMode::IsoString | TimeMode::Structured, _) | (_, Timestamp) => return None,
        (_, Date) => "days",
        (TimeMode::Nanoseconds, _) => "nanoseconds",
        (TimeMode::Connect, _) => "milliseconds",
        (TimeMode::Adaptive, DateTime) if digits <= 3 => "milliseconds",
        (TimeMode::Adaptive | TimeMode::Microseconds, _) => "microseconds",
    })
}

/// Writes a value. Returns `None` without writing anything if the mode cannot represent the value.
pub(super) fn write(mode: TimeMode, value: TemporalValue, digits: u8, json: &mut JsonWriter) -> Option<&mut JsonWriter> {
    match mode {
        TimeMode::Structured => return Some(write_structured(value, digits, json)),
        TimeMode::String => return Some(value.write_text(digits, json)),
        _ => {}
    }
    let micros = value.since_epoch_us()?;
    Some(match (mode, value.kind) {
        (_, Timestamp) => value.write_iso(digits, json),
        (TimeMode::Connect | TimeMode::IsoString, Time) if !(0..=DAY_US).contains(&micros) => return None,
        (TimeMode::IsoString, Time) => TemporalValue::time(micros % DAY_US).write_iso(value.digits_needed(), json),
        (TimeMode::IsoString, _) => value.write_iso(value.digits_needed(), json),
        (_, Date) => json.value(micros.div_euclid(DAY_US)),
        (TimeMode::Nanoseconds, _) => json.value(micros.checked_mul(1000)?),
        (TimeMode::Connect, _) => json.value(micros.div_euclid(1000)),
        (TimeMode::Adaptive, DateTime) if digits <= 3 => json.value(micros.div_euclid(1000)),
        _ => json.value(micros),
    })
}

fn logical(kind: &'static str, name: &str) -> ConnectSchema {
    ConnectSchema::logical(kind, format!("io.debezium.time.{name}"))
}

fn structured_schema(kind: TemporalKind) -> ConnectSchema {
    let date = |name| {
        logical("struct", name)
            .optional_fields("int32", &["year"])
            .optional_fields("int8", &["month", "day"])
    };
    let date_time = |name| date(name).optional_fields("int8", &["hour", "minute", "second"]);
    match kind {
        Date => date("StructuredDate").optional_fields("string", &["specialValue"]),
        Time => logical("struct", "StructuredDuration")
            .optional_fields("int32", &["years", "months", "days", "hours", "minutes"])
            .optional_fields("int64", &["seconds"])
            .optional_fields("int32", &["nanos", "precision"]),
        DateTime => date_time("StructuredTimestamp")
            .optional_fields("int32", &["nanos"])
            .optional_fields("string", &["specialValue"])
            .optional_fields("int32", &["precision"]),
        Timestamp => date_time("StructuredZonedTimestamp")
            .optional_fields("int32", &["nanos", "offsetSeconds"])
            .optional_fields("string", &["zoneId", "specialValue"])
            .optional_fields("int32", &["precision"]),
    }
}

fn write_structured(value: TemporalValue, digits: u8, json: &mut JsonWriter) -> &mut JsonWriter {
    let (year, month, day) = value.date;
    let [hours, minutes, seconds, micros] = value.clock();
    let precision = (digits > 0).then_some(digits);
    json.raw("{");
    if value.kind == Time {
        json.member("years", 0).member("months", 0).member("days", 0);
        json.member("hours", hours)
            .member("minutes", minutes)
            .member("seconds", seconds);
        return json.member("nanos", micros * 1000).member("precision", precision).raw("}");
    }
    json.member("year", year).member("month", month).member("day", day);
    if value.kind == Date {
        return json.null_member("specialValue").raw("}");
    }
    json.member("hour", hours).member("minute", minutes).member("second", seconds);
    json.member("nanos", micros * 1000);
    if value.kind == Timestamp {
        json.member("offsetSeconds", 0).member("zoneId", "Z");
    }
    json.null_member("specialValue").member("precision", precision).raw("}")
}
