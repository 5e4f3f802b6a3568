//! Converts a literal to the value that a column stores for it.
//!
//! A converted literal is spelled as MySQL's SHOW CREATE TABLE spells it in a UTC session, so equal values compare equal.

use core::net::{Ipv4Addr, Ipv6Addr};

use time::{Date, Duration, Month, PrimitiveDateTime};

use crate::definition::collation::SqlCollation;
use crate::definition::data_type::{DataType, Sign};
use crate::definition::literal::{Literal, hex_bytes, integer, rounded};
use crate::definition::session::{DdlSession, offset_seconds};

impl Literal {
    /// Converts the literal to the value that a column stores; `None` if that value is not known. Converting the result again, in
    /// the default session, does not change it.
    pub(crate) fn stored(&self, data_type: &DataType, collation: Option<&SqlCollation>, session: &DdlSession) -> Option<Self> {
        let Some(collation) = collation else {
            return self.scalar(data_type, session);
        };
        if let (Self::Number(_), DataType::Enum(_) | DataType::Set(_)) = (self, data_type) {
            return None;
        }
        Some(match (self.to_string_of(collation, session)?, data_type) {
            (value, DataType::Enum(labels)) => labels[label_position(&value, labels)?].clone(),
            (Self::Text(text), DataType::Set(labels)) if !text.is_empty() => {
                let chosen = text.split(',').map(|name| label_position(&Self::Text(name.into()), labels));
                let chosen: Vec<usize> = chosen.collect::<Option<_>>()?;
                let chosen = labels.iter().enumerate().filter(|(at, _)| chosen.contains(at));
                Self::Text(chosen.map(|(_, label)| label.text()).collect::<Vec<_>>().join(","))
            }
            (value, DataType::Char(length)) if collation.is_binary() => {
                let mut bytes = value.bytes()?.to_vec();
                bytes.resize(*length as usize, 0);
                Self::Bytes(bytes).to_string_of(collation, session)?
            }
            (Self::Text(text), DataType::Char(_)) => Self::Text(text.trim_end_matches(' ').into()),
            (Self::Text(text), DataType::VarChar(length)) => Self::Text(text.chars().take(*length as usize).collect()),
            (value, _) => value,
        })
    }

    /// Converts a stored TIMESTAMP from UTC to the UTC offset of `session`.
    pub(crate) fn to_local_time(&self, fsp: u8, session: &DdlSession) -> Self {
        let opposite = |zone: &String| format!("{}{}", if zone.starts_with('-') { '+' } else { '-' }, &zone[1..]);
        let reversed = DdlSession {
            time_zone: session
                .time_zone
                .as_ref()
                .filter(|zone| offset_seconds(zone).is_some())
                .map(opposite),
            ..DdlSession::default()
        };
        datetime(&self.text(), fsp, true, &reversed).map_or_else(|| self.clone(), Self::Text)
    }

    /// Returns the result of `UNIX_TIMESTAMP` for this local time.
    pub(crate) fn unix_time(&self, session: &DdlSession) -> Option<i64> {
        let utc = datetime(&self.text(), 0, true, session)?;
        Some(calendar_time(datetime_fields(&utc)?)?.assume_utc().unix_timestamp())
    }

    fn scalar(&self, data_type: &DataType, session: &DdlSession) -> Option<Self> {
        let is_numeric = matches!(data_type, DataType::Int { .. } | DataType::Decimal { .. } | DataType::Bit(_));
        let text = match (self, data_type) {
            (_, DataType::Uuid | DataType::Inet6 | DataType::Inet4) => return self.address(data_type),
            (Self::Text(text), DataType::Bit(_)) => integer(text.as_bytes())?.to_string(),
            (Self::Number(text) | Self::Text(text), _) => text.trim().to_owned(),
            (Self::Bytes(bytes), _) if is_numeric => integer(bytes)?.to_string(),
            (Self::Bytes(_), _) => return None,
        };
        // Servers round a floating-point value in binary, and half to even.
        let is_approximate = text.contains(['e', 'E']) || matches!(data_type, DataType::Float { .. });
        let rounded =
            |text: &str, scale| rounded(text, scale).filter(|own| !is_approximate || own.parse::<f64>() == text.parse());
        let (text, width) = match *data_type {
            DataType::Int { width, .. } => (rounded(&text, 0)?, width.unwrap_or(0)),
            DataType::Decimal { precision, scale, .. } => {
                (rounded(&text, scale.into())?, u32::from(precision) + u32::from(scale > 0))
            }
            DataType::Float {
                digits: Some((precision, scale)),
                ..
            } => (rounded(&text, scale.into())?, precision.into()),
            DataType::Float { is_double, .. } => (approximate(text.parse().ok()?)?, if is_double { 22 } else { 12 }),
            DataType::Bit(bits) => {
                let bytes = rounded(&text, 0)?.parse::<u64>().ok()?.to_be_bytes();
                return Some(Self::Bytes(bytes[8 - usize::from(bits.div_ceil(8))..].into()));
            }
            DataType::Year(_) => match rounded(&text, 0)?.parse::<u16>().ok()? {
                0 if text.len() == 4 || matches!(self, Self::Number(_)) => ("0000".to_owned(), 0),
                year @ 0..70 => ((year + 2000).to_string(), 0),
                year @ 70..100 => ((year + 1900).to_string(), 0),
                year => (year.to_string(), 0),
            },
            DataType::Date => (datetime(&text, 6, false, session)?.get(..10)?.to_owned(), 0),
            DataType::DateTime(fsp) => (datetime(&text, fsp, false, session)?, 0),
            DataType::Timestamp(fsp) => (datetime(&text, fsp, true, session)?, 0),
            DataType::Time(fsp) => (time(&text, fsp, session)?, 0),
            _ => return None,
        };
        let width = if data_type.sign() == Sign::ZeroFill {
            width as usize
        } else {
            0
        };
        Some(Self::Text(format!("{text:0>width$}")))
    }

    /// Returns the bytes that a UUID, INET6 or INET4 column stores.
    fn address(&self, data_type: &DataType) -> Option<Self> {
        let bytes = match (self, data_type) {
            (Self::Bytes(bytes), _) => bytes.clone(),
            (Self::Text(text), DataType::Uuid) => hex_bytes(&text.replace('-', ""))?,
            (Self::Text(text), DataType::Inet6) => text.parse::<Ipv6Addr>().ok()?.octets().into(),
            (Self::Text(text), _) => text.parse::<Ipv4Addr>().ok()?.octets().into(),
            (Self::Number(_), _) => return None,
        };
        (Some(bytes.len()) == data_type.binary_length().map(|length| length as usize)).then_some(Self::Bytes(bytes))
    }
}

fn label_position(value: &Literal, labels: &[Literal]) -> Option<usize> {
    let folded = value.text().trim_end_matches(' ').to_lowercase();
    let exact = labels.iter().position(|label| label == value);
    exact.or_else(|| labels.iter().position(|label| label.text().to_lowercase() == folded))
}

fn approximate(value: f64) -> Option<String> {
    let is_plain = value == 0.0 || (1e-15..1e15).contains(&value.abs());
    value
        .is_finite()
        .then(|| if is_plain { value.to_string() } else { format!("{value:e}") })
}

/// Splits off the fractional seconds, in microseconds and reduced to `fsp` digits.
fn split_fraction<'a>(text: &'a str, fsp: u8, session: &DdlSession) -> Option<(&'a str, i64)> {
    let has_fraction = |(whole, _): &(&str, &str)| whole.contains(':') || whole.bytes().skip(1).all(|byte| byte.is_ascii_digit());
    let parts = text
        .split_once('.')
        .filter(|parts| has_fraction(parts) && !parts.1.contains('.'));
    let (whole, fraction) = parts.unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let kept = if session.truncates_fractions() {
        fraction.get(..fsp.into())
    } else {
        None
    };
    let digits = rounded(&format!("0.{}", kept.unwrap_or(fraction)), fsp.into())?.replace('.', "");
    Some((whole, format!("{digits:0<7}").parse().ok()?))
}

fn fraction_text(micros: i64, fsp: u8) -> String {
    let length = if fsp == 0 { 0 } else { usize::from(fsp) + 1 };
    format!(".{micros:06}").chars().take(length).collect()
}

fn time(text: &str, fsp: u8, session: &DdlSession) -> Option<String> {
    let (whole, micros) = split_fraction(text.trim_start_matches('-'), fsp, session)?;
    let (days, clock) = whole.split_once(' ').unwrap_or(("0", whole));
    let fields = clock.split(':').map(|field| field.parse::<u32>().ok().map(i64::from));
    let (hours, minutes, seconds) = match fields.collect::<Option<Vec<_>>>()?[..] {
        [hours] if clock != whole => (hours, 0, 0),
        [packed] => (packed / 10_000, packed / 100 % 100, packed % 100),
        [hours, minutes] => (hours, minutes, 0),
        [hours, minutes, seconds] => (hours, minutes, seconds),
        _ => return None,
    };
    let total = (i64::from(days.parse::<u8>().ok()?) * 24 + hours) * 3600 + minutes * 60 + seconds + micros / 1_000_000;
    let sign = if text.starts_with('-') && total + micros > 0 {
        "-"
    } else {
        ""
    };
    let fraction = fraction_text(micros % 1_000_000, fsp);
    Some(format!(
        "{sign}{:02}:{:02}:{:02}{fraction}",
        total / 3600,
        total / 60 % 60,
        total % 60
    ))
}

/// Normalizes a datetime literal. It is converted from the session's time zone to UTC if `is_utc`, and otherwise from its own
/// UTC offset, if it has one, to the session's zone.
fn datetime(text: &str, fsp: u8, is_utc: bool, session: &DdlSession) -> Option<String> {
    let suffix = text.split_at_checked(text.len().saturating_sub("+00:00".len()));
    let zoned = suffix.and_then(|(local, zone)| Some((local, offset_seconds(zone).filter(|_| local.contains(':'))?)));
    if zoned.is_some() && !session.server.is_mysql_at_least(80_019) {
        return None;
    }
    let (whole, micros) = split_fraction(zoned.map_or(text, |(local, _)| local), fsp, session)?;
    let mut fields = datetime_fields(whole)?;
    // Zero dates are valid in MySQL, but not in the calendar.
    if let Some(local) = calendar_time(fields) {
        let shift = match (zoned, is_utc) {
            (None, false) => 0,
            (None, true) => -session.offset_at(text)?,
            (Some((_, own)), true) => -own,
            (Some((_, own)), false) => session.offset_at(text)? - own,
        };
        let at = local.checked_add(Duration::seconds(micros / 1_000_000 + shift))?;
        let [month, day, hour, minute, second] =
            [at.month().into(), at.day(), at.hour(), at.minute(), at.second()].map(i32::from);
        fields = [at.year(), month, day, hour, minute, second];
    }
    let [year, month, day, hour, minute, second] = fields;
    let fraction = fraction_text(micros % 1_000_000, fsp);
    Some(format!(
        "{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}{fraction}"
    ))
}

fn datetime_fields(text: &str) -> Option<[i32; 6]> {
    let mut parts: Vec<&str> = text
        .split(|c: char| !c.is_ascii_digit())
        .filter(|part| !part.is_empty())
        .collect();
    if let [packed] = parts[..] {
        // A number of another length has lost its leading zeros.
        if !matches!(packed.len(), 6 | 8 | 12 | 14) && packed.contains(|digit| digit != '0') {
            return None;
        }
        let year_digits = if matches!(packed.len(), 8 | 14) {
            4
        } else {
            packed.len().min(2)
        };
        let pairs = (year_digits..packed.len()).step_by(2).map(|at| packed.get(at..at + 2));
        parts = std::iter::once(packed.get(..year_digits))
            .chain(pairs)
            .collect::<Option<_>>()?;
    }
    let mut fields = [0; 6];
    for (at, part) in parts.iter().enumerate() {
        *fields.get_mut(at)? = part.parse().ok()?;
    }
    if parts.first()?.len() == 2 && fields != [0; 6] {
        fields[0] += if fields[0] < 70 { 2000 } else { 1900 };
    }
    Some(fields)
}

fn calendar_time([year, rest @ ..]: [i32; 6]) -> Option<PrimitiveDateTime> {
    let [month, day, hour, minute, second] = rest.map(|field| u8::try_from(field).ok());
    let date = Date::from_calendar_date(year, Month::try_from(month?).ok()?, day?).ok()?;
    date.with_hms(hour?, minute?, second?).ok()
}
