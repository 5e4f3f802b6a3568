//! Quantities of a job file, which are numbers in the spec and text with a unit in the file.
//!
//! A field names its unit and its bounds once, as in `#[serde(with = "Time::<0, { 10 * SECOND }>")]`. The bounds are part of the
//! job file's schema, and are not checked when a stored job is read.

use std::borrow::Cow;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::text::size::{
    RATE_FORM, SIZE_FORM, TIME_FORM, format_rate, format_size, format_time, parse_rate, parse_size, parse_time_ms,
};

pub(crate) const KIB: u64 = 1 << 10;
pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const TIB: u64 = 1 << 40;

/// Milliseconds in a second.
pub(crate) const SECOND: u64 = 1000;
pub(crate) const MINUTE: u64 = 60 * SECOND;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Unit {
    /// Bytes.
    Size,
    /// Bytes per second.
    Rate,
    /// Milliseconds.
    Time,
    /// Rows per second.
    RowRate,
}

impl Unit {
    fn parse(self, text: &str) -> Option<u64> {
        match self {
            Self::Size => parse_size(text),
            Self::Rate => parse_rate(text),
            Self::Time => parse_time_ms(text),
            Self::RowRate => text.trim().strip_suffix("rows/s")?.trim().parse().ok(),
        }
    }

    fn format(self, number: u64) -> String {
        match self {
            Self::Size => format_size(number),
            Self::Rate => format_rate(number),
            Self::Time => format_time(Duration::from_millis(number)),
            Self::RowRate => format!("{number} rows/s"),
        }
    }

    /// Returns the regular expression with which editors check a value.
    fn pattern(self) -> &'static str {
        match self {
            Self::Size => "^ *[0-9][0-9_.]* *(B|kB|KB|MB|GB|TB|KiB|MiB|GiB|TiB)? *$",
            Self::Rate => "^ *0 *$|^ *[0-9][0-9_.]* *(B|kB|KB|MB|GB|TB|KiB|MiB|GiB|TiB) */s *$",
            Self::Time => "^ *0 *$|^ *[0-9][0-9_.]* *(ms|s|m|min|h|d) *$",
            Self::RowRate => "^ *[0-9]+ *rows/s *$",
        }
    }
}

/// The unit of a key and its inclusive bounds: the keyword `x-quantity` of the job file's schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quantity {
    unit: Unit,
    min: u64,
    max: u64,
}

impl Quantity {
    /// Returns the value as a stored job spells it; `None` if the text is invalid or out of bounds.
    pub fn normalize(self, text: &str) -> Option<String> {
        let number = self.unit.parse(text)?;
        (self.min..=self.max).contains(&number).then(|| self.unit.format(number))
    }

    /// Describes the valid values, for the `expected` field of a fault.
    pub fn expected(self) -> String {
        match self.unit {
            Unit::Size => format!("{SIZE_FORM}, from {}", self.bounds()),
            Unit::Rate => RATE_FORM.to_owned(),
            Unit::Time => format!("{TIME_FORM}, from {}", self.bounds()),
            Unit::RowRate => format!("a number followed by rows/s, from {}", self.bounds()),
        }
    }

    /// Describes the valid values briefly, for the reference.
    pub fn summary(self) -> String {
        match self.unit {
            Unit::Size => format!("size, {}", self.bounds()),
            Unit::Rate => "rate, or 0 for no limit".to_owned(),
            Unit::Time => format!("time, {}", self.bounds()),
            Unit::RowRate => format!("string, {}", self.bounds()),
        }
    }

    fn bounds(self) -> String {
        format!("{} to {}", self.unit.format(self.min), self.unit.format(self.max))
    }
}

/// Defines the adapter of each unit, for fields of type `u64` or `Option<u64>`.
macro_rules! adapters {
    ($($unit:ident),*) => {$(
        pub(crate) struct $unit<const MIN: u64, const MAX: u64>;

        impl<const MIN: u64, const MAX: u64> $unit<MIN, MAX> {
            pub(crate) fn serialize<T: Copy + Into<Option<u64>>, S: Serializer>(field: &T, to: S) -> Result<S::Ok, S::Error> {
                (*field).into().map(|number| Unit::$unit.format(number)).serialize(to)
            }

            pub(crate) fn deserialize<'de, T: From<u64> + Default, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
                let Some(text) = Option::<String>::deserialize(from)? else {
                    return Ok(T::default());
                };
                let number = Unit::$unit.parse(&text).ok_or_else(|| D::Error::custom(format!("invalid quantity `{text}`")))?;
                Ok(number.into())
            }
        }

        impl<const MIN: u64, const MAX: u64> JsonSchema for $unit<MIN, MAX> {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($unit).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({
                    "type": ["string", "integer"],
                    "pattern": Unit::$unit.pattern(),
                    "x-quantity": Quantity { unit: Unit::$unit, min: MIN, max: MAX },
                })
            }
        }
    )*};
}

adapters!(Size, Rate, Time, RowRate);
