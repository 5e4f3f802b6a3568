//! A column in the form that all record formats use: its declaration, and its decoded values with text converted to UTF-8.

use std::borrow::Cow;

use peer_replication::job::kafka::ZeroDates;
use peer_schema::filter::time_micros;
use peer_schema::row::{DateTimeValue, Value, ValueError};
use peer_schema::sql::name::TableName;
use peer_schema::sql::{Charset, DEVIATIONS};
use peer_schema::table::{Column, ColumnKind};

use crate::format::declaration::{ColumnDeclaration, DeclaredDefault};
use crate::format::error::FormatError;
use crate::format::form::ColumnForm;
use crate::format::geometry::Geometry;
use crate::format::json_writer::JsonWriter;
use crate::format::temporal::{TemporalKind, TemporalValue};

/// A value that is not NULL, ready to be written.
#[derive(Debug)]
pub(crate) enum Datum<'a> {
    Int(i64),
    UInt(u64),
    Decimal(String),
    Float(f32),
    Double(f64),
    /// The value of a BIT and its width.
    Bits(u64, u8),
    Year(u16),
    /// A date or time, and its column's fractional seconds precision.
    Temporal(TemporalValue, u8),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    Geometry(Geometry<'a>),
    Vector(&'a [u8]),
    /// A document as MySQL prints it.
    Json(String),
    /// An ENUM's index and label. The label is `None` for index 0, which MySQL stores for an invalid value.
    Enum(u16, Option<&'a str>),
    /// The bit mask and its labels.
    Set(u64, Vec<&'a str>),
}

/// Returns the elements of a `Datum::Vector`.
pub(crate) fn vector_elements(bytes: &[u8]) -> impl Iterator<Item = f32> {
    bytes.as_chunks().0.iter().map(|element| f32::from_le_bytes(*element))
}

/// Returns the labels of an ENUM or SET. `None` if the column is of another type.
pub(crate) fn members(kind: &ColumnKind) -> Option<&[String]> {
    match kind {
        ColumnKind::Enum { members } | ColumnKind::Set { members } => Some(members),
        _ => None,
    }
}

#[derive(Debug)]
pub(crate) struct RecordColumn {
    column: Column,
    declaration: ColumnDeclaration,
    json_name: JsonWriter,
    charset: Charset,
}

impl RecordColumn {
    pub(crate) fn new(table: &TableName, column: &Column, declaration: ColumnDeclaration) -> Result<Self, FormatError> {
        // Labels are in UTF-8 already, whatever the character set of their column is.
        let charset = column
            .charset
            .as_deref()
            .filter(|_| is_text(&column.kind))
            .unwrap_or("utf8mb4");
        let charset = Charset::named(charset).ok_or_else(|| FormatError::Charset {
            table: table.clone(),
            column: column.name.clone(),
            charset: charset.to_owned(),
        })?;
        Ok(Self {
            column: column.clone(),
            declaration,
            json_name: JsonWriter::new(&column.name),
            charset,
        })
    }

    pub(crate) fn name(&self) -> &str {
        &self.column.name
    }

    pub(crate) fn json_name(&self) -> &JsonWriter {
        &self.json_name
    }

    pub(crate) fn kind(&self) -> &ColumnKind {
        &self.column.kind
    }

    pub(crate) fn is_nullable(&self) -> bool {
        self.column.is_nullable
    }

    pub(crate) fn declaration(&self) -> &ColumnDeclaration {
        &self.declaration
    }

    /// Returns a warning if some characters of the column's character set are decoded differently than in MySQL.
    pub(crate) fn charset_warning(&self) -> Option<String> {
        let charset = self.column.charset.as_deref().filter(|_| is_text(self.kind()))?;
        let (_, count) = DEVIATIONS.iter().find(|(name, _)| *name == charset)?;
        Some(format!(
            "column `{}` uses character set {charset}, in which peer converts {count} characters differently from MySQL",
            self.name()
        ))
    }

    pub(crate) fn form(&self) -> ColumnForm {
        ColumnForm::new(self.name(), self.kind())
    }

    /// Returns the column's form in a format that has the option `zero_dates`.
    pub(crate) fn form_with(&self, zero_dates: ZeroDates) -> ColumnForm {
        ColumnForm {
            options: TemporalKind::of(self.kind()).map_or("", |_| zero_dates.as_str()).to_owned(),
            ..self.form()
        }
    }

    /// Whether a value is text that `decode` cannot convert exactly.
    pub(crate) fn is_invalid_text(&self, raw: &[u8]) -> bool {
        let is_character = |unit: &[u8; 4]| char::from_u32(u32::from_be_bytes(*unit)).is_some();
        is_text(self.kind())
            && match self.charset {
                Charset::Standard(encoding) => encoding.decode_without_bom_handling_and_without_replacement(raw).is_none(),
                Charset::Utf32 => !raw.as_chunks().0.iter().all(is_character),
            }
    }

    /// Decodes a value of a row image.
    pub(crate) fn decode<'a>(&'a self, raw: &'a [u8]) -> Result<Datum<'a>, ValueError> {
        let kind = self.kind();
        let temporal = |value| Datum::Temporal(value, TemporalKind::of(kind).map_or(0, |(_, digits)| digits));
        Ok(match (Value::decode(kind, raw)?, kind) {
            (Value::Int(number), _) => Datum::Int(number),
            (Value::Bit(number), ColumnKind::Bit { bits }) => Datum::Bits(number, *bits),
            (Value::UInt(number) | Value::Bit(number), _) => Datum::UInt(number),
            (Value::Decimal(text), _) => Datum::Decimal(text),
            (Value::Float(number), _) => Datum::Float(number),
            (Value::Double(number), _) => Datum::Double(number),
            (Value::Year(year), _) => Datum::Year(year),
            (Value::Date(date), _) => temporal(TemporalValue::new(TemporalKind::Date, date)),
            (Value::Time(time), _) => temporal(TemporalValue::time(time_micros(&time))),
            (Value::DateTime(value), _) => temporal(TemporalValue::new(TemporalKind::DateTime, value)),
            (Value::Timestamp { seconds, micros }, _) => {
                let value = DateTimeValue::from_timestamp(seconds, micros);
                temporal(TemporalValue::new(TemporalKind::Timestamp, value))
            }
            (Value::Text(bytes), _) => Datum::Text(self.charset.decode(bytes)),
            (Value::Bytes(_), ColumnKind::Geometry) => Datum::Geometry(Geometry(raw)),
            (Value::Bytes(_), ColumnKind::Vector) => Datum::Vector(raw),
            (Value::Bytes(bytes), _) => Datum::Bytes(bytes),
            (Value::Json(text), _) => Datum::Json(text),
            (Value::Enum(index), _) => Datum::Enum(index, self.label(index)?),
            (Value::Set(mask), _) => {
                let labels = members(kind).unwrap_or_default().iter().map(String::as_str);
                let chosen = labels.zip(0..u64::BITS).filter(|(_, bit)| mask >> bit & 1 == 1);
                Datum::Set(mask, chosen.map(|(label, _)| label).collect())
            }
        })
    }

    /// Returns the column's declared default; `None` if the default is NULL or an expression. `CURRENT_TIMESTAMP` is returned
    /// as the Unix epoch.
    pub(crate) fn default(&self) -> Option<Datum<'_>> {
        match (self.declaration.default.as_ref()?, TemporalKind::of(self.kind())) {
            (DeclaredDefault::CurrentTimestamp, temporal) => Some(Datum::Temporal(TemporalValue::epoch(temporal?.0), 0)),
            (DeclaredDefault::Text(text), Some((kind, digits))) => {
                Some(Datum::Temporal(TemporalValue::parse(kind, text), digits))
            }
            (DeclaredDefault::Text(text), None) => self.parse(text),
            (DeclaredDefault::Bytes(bytes), _) => Some(match self.kind() {
                ColumnKind::Binary { .. } | ColumnKind::VarBinary { .. } => Datum::Bytes(bytes.as_slice().into()),
                _ => Datum::Text(self.charset.decode(bytes)),
            }),
        }
    }

    /// Truncates a value that is longer than `bytes_max`. Returns `None` if values of this type cannot be truncated.
    pub(crate) fn truncate<'a>(&self, raw: &'a [u8], bytes_max: usize) -> Option<&'a [u8]> {
        let beginning = raw.get(..bytes_max)?;
        match self.kind() {
            ColumnKind::VarBinary { .. } | ColumnKind::Blob { .. } => Some(beginning),
            kind => is_text(kind).then(|| self.charset.trim_partial_char(beginning)),
        }
    }

    fn label(&self, index: u16) -> Result<Option<&str>, ValueError> {
        const UNKNOWN: ValueError = ValueError::Content("the index of an ENUM or SET member");
        let labels = members(self.kind()).unwrap_or_default();
        let label = |at: usize| labels.get(at).map(String::as_str).ok_or(UNKNOWN);
        usize::from(index).checked_sub(1).map(label).transpose()
    }

    fn parse<'a>(&self, text: &'a str) -> Option<Datum<'a>> {
        Some(match self.kind() {
            ColumnKind::Int { unsigned: true, .. } => Datum::UInt(text.parse().ok()?),
            ColumnKind::Int { .. } => Datum::Int(text.parse().ok()?),
            ColumnKind::Decimal { .. } => Datum::Decimal(text.to_owned()),
            ColumnKind::Float => Datum::Float(text.parse().ok()?),
            ColumnKind::Double => Datum::Double(text.parse().ok()?),
            ColumnKind::Bit { bits } => Datum::Bits(u64::from_str_radix(text, 2).ok()?, *bits),
            ColumnKind::Year => Datum::Year(text.parse().ok()?),
            ColumnKind::Binary { .. } | ColumnKind::VarBinary { .. } => Datum::Bytes(text.as_bytes().into()),
            _ => Datum::Text(text.into()),
        })
    }
}

fn is_text(kind: &ColumnKind) -> bool {
    matches!(
        kind,
        ColumnKind::Char { .. } | ColumnKind::VarChar { .. } | ColumnKind::Text { .. }
    )
}
