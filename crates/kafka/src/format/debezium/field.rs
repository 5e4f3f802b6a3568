//! A column in Debezium's records: its schema, and how its values are written under the job's type settings
//! (docs/reference/kafka-formats.md#types).

use data_encoding::{BASE64, BASE64URL, HEXLOWER};
use peer_replication::job::kafka::{BinaryMode, DebeziumSpec, DebeziumVersion, DecimalMode, TimeMode, UnsignedMode, ValueModes};
use peer_schema::row::ValueError;
use peer_schema::table::ColumnKind;

use crate::format::column::{Datum, RecordColumn, vector_elements};
use crate::format::debezium::connect_schema::ConnectSchema;
use crate::format::debezium::time_mode;
use crate::format::declaration::ColumnDeclaration;
use crate::format::form::{ColumnForm, Unit};
use crate::format::geometry::Geometry;
use crate::format::json_writer::{JsonWriter, compact};
use crate::format::loss::Loss;
use crate::format::notation::Notation;
use crate::format::temporal::{TemporalKind, TemporalValue};

/// The digits of the largest BIGINT UNSIGNED.
const BIGINT_DIGITS: u8 = 20;

/// A column together with the job's Debezium settings.
#[derive(Clone, Copy, Debug)]
pub(super) struct DebeziumField<'a> {
    column: &'a RecordColumn,
    spec: &'a DebeziumSpec,
    modes: ValueModes,
}

impl<'a> DebeziumField<'a> {
    pub(crate) fn new(column: &'a RecordColumn, spec: &'a DebeziumSpec) -> Self {
        Self {
            column,
            spec,
            modes: spec.modes(),
        }
    }

    pub(crate) fn schema(self, has_source_type: bool) -> ConnectSchema {
        let declared = self.column.declaration();
        let mut schema = self.type_schema().with_default(self.default());
        if self.column.is_nullable() {
            schema = schema.optional();
        }
        if let Some(comment) = declared.comment.as_ref().filter(|_| self.spec.comments) {
            schema = schema.doc(comment);
        }
        if !has_source_type {
            return schema;
        }
        schema
            .parameter("__debezium.source.column.type", Some(&declared.type_name))
            .parameter("__debezium.source.column.length", length(self.column.kind(), declared))
            .parameter("__debezium.source.column.scale", declared.scale)
            .parameter("__debezium.source.column.name", Some(self.column.name()))
    }

    /// Returns the default value for the column's schema, if there is one.
    pub(crate) fn default(self) -> Option<JsonWriter> {
        let datum = self.column.default()?;
        // Kafka Connect cannot read a schema in which a struct has a default.
        if matches!(datum, Datum::Temporal(..)) && self.modes.time == TimeMode::Structured {
            return None;
        }
        let mut json = JsonWriter::default();
        self.write(datum, &mut json).ok()?.then_some(json)
    }

    /// Writes a value. If the value must be represented as NULL, writes nothing and returns false.
    pub(crate) fn write(self, datum: Datum<'_>, json: &mut JsonWriter) -> Result<bool, ValueError> {
        match datum {
            Datum::Int(number) if self.is_boolean() => json.value(number != 0),
            Datum::Int(number) => json.value(number),
            Datum::UInt(number) if self.is_precise_bigint() => write_unscaled(itoa::Buffer::new().format(number), json),
            Datum::UInt(number) if self.modes.unsigned == UnsignedMode::Long => json.value(number.cast_signed()),
            Datum::UInt(number) => json.value(number),
            Datum::Decimal(text) => match self.modes.decimal {
                DecimalMode::Precise => write_unscaled(&text, json),
                DecimalMode::String => json.value(text),
                DecimalMode::Double => json.value(text.parse::<f64>().ok()),
            },
            Datum::Float(number) if self.has_scale() => json.value(f64::from(number)),
            Datum::Float(number) => json.value(number),
            Datum::Double(number) => json.value(number),
            Datum::Bits(number, 1) => json.value(number != 0),
            Datum::Bits(number, bits) => json.encoded(&BASE64, &number.to_le_bytes()[..bits.div_ceil(8).into()]),
            Datum::Year(year) => json.value(year),
            Datum::Temporal(value, digits) => return Ok(self.write_temporal(value, digits, json)),
            Datum::Text(text) => json.value(&*text),
            Datum::Bytes(bytes) => match self.spec.binary {
                BinaryMode::Bytes | BinaryMode::Base64 => json.encoded(&BASE64, &bytes),
                BinaryMode::Base64UrlSafe => json.encoded(&BASE64URL, &bytes),
                BinaryMode::Hex => json.encoded(&HEXLOWER, &bytes),
            },
            Datum::Geometry(geometry) => self.write_geometry(geometry, json)?,
            Datum::Vector(bytes) => json.array(vector_elements(bytes)),
            Datum::Json(document) => json.value(compact(document)),
            Datum::Enum(_, label) => json.value(label.unwrap_or_default()),
            Datum::Set(_, labels) => json.value(labels.join(",")),
        };
        Ok(true)
    }

    /// Describes the values of this column that the `time` mode cannot represent; `None` if it is lossless.
    pub(crate) fn time_loss(self) -> Option<&'static str> {
        let (kind, digits) = TemporalKind::of(self.column.kind())?;
        time_mode::loss(self.modes.time, kind, digits)
    }

    /// Returns how the job's settings distort a value; `None` if they do not, or if an option asks for that outside a key.
    pub(crate) fn loss(self, raw: &[u8], is_in_key: bool) -> Option<Loss> {
        let ValueModes { decimal, unsigned, time } = self.modes;
        let kind = self.column.kind();
        let is_at_risk = match kind {
            ColumnKind::Int { .. } if *kind == ColumnKind::BIGINT_UNSIGNED => unsigned == UnsignedMode::Long,
            ColumnKind::Int { .. } => is_in_key && self.is_boolean(),
            ColumnKind::Decimal { .. } => decimal == DecimalMode::Double,
            ColumnKind::Date | ColumnKind::DateTime { .. } | ColumnKind::Timestamp { .. } => {
                !matches!(time, TimeMode::String | TimeMode::Structured) && (is_in_key || !self.spec.lossy_times)
            }
            _ => false,
        };
        if !is_at_risk {
            return None;
        }
        match self.column.decode(raw).ok()? {
            Datum::UInt(number) if i64::try_from(number).is_err() => Some(Loss::LargeUnsigned),
            Datum::Int(number) if !matches!(number, 0 | 1) => Some(Loss::NotBoolean),
            Datum::Decimal(text) if !fits_double(&text) => Some(Loss::DecimalDigits),
            Datum::Temporal(value, _) if value.since_epoch_us().is_none() => Some(Loss::InvalidDate),
            _ => None,
        }
    }

    pub(crate) fn form(self) -> ColumnForm {
        let ValueModes { decimal, unsigned, time } = self.modes;
        let mut options = "";
        let (mode, unit) = match (self.column.kind(), TemporalKind::of(self.column.kind())) {
            (_, Some((TemporalKind::Timestamp, _))) if time != TimeMode::Structured => {
                options = time.as_str();
                ("", None)
            }
            (_, Some((kind, digits))) => {
                let unit = time_mode::unit(time, kind, digits);
                (unit.unwrap_or(time.as_str()), unit.map(Unit::Number))
            }
            _ if self.is_boolean() => ("boolean", None),
            _ if self.is_precise_bigint() => ("unscaled", Some(Unit::Unscaled(0))),
            (kind @ ColumnKind::Int { .. }, _) => {
                if *kind == ColumnKind::BIGINT_UNSIGNED {
                    options = unsigned.as_str();
                }
                ("", Some(Unit::Number("itself")))
            }
            (ColumnKind::Decimal { scale, .. }, _) => (
                decimal.as_str(),
                (decimal == DecimalMode::Precise).then_some(Unit::Unscaled(*scale)),
            ),
            (ColumnKind::Binary { .. } | ColumnKind::VarBinary { .. } | ColumnKind::Blob { .. }, _) => {
                (self.spec.binary.as_str(), None)
            }
            (ColumnKind::Float, _) if self.has_scale() => ("double", None),
            (ColumnKind::Geometry, _) if self.is_point() => ("point", None),
            _ => ("", None),
        };
        let mut form = self.column.form().written_as(mode);
        if let Some(null) = self
            .default()
            .filter(|_| self.spec.null_as_default && self.column.is_nullable())
        {
            form = form.written_as(&String::from_utf8_lossy(null.as_bytes()));
        }
        ColumnForm {
            options: options.to_owned(),
            unit: unit.filter(|_| !self.spec.schemas),
            ..form
        }
    }

    pub(crate) fn notation(self) -> Option<Notation> {
        Some(match (self.column.kind(), TemporalKind::of(self.column.kind())) {
            (_, Some((kind, digits))) => {
                time_mode::unit(self.modes.time, kind, digits).map_or(Notation::NoNumber, |_| Notation::Number)
            }
            _ if self.is_boolean() => Notation::NoNumber,
            _ if self.is_precise_bigint() => Notation::Base64,
            (ColumnKind::Int { .. }, _) => Notation::Number,
            (ColumnKind::Decimal { .. }, _) => match self.modes.decimal {
                DecimalMode::Precise => Notation::Base64,
                DecimalMode::String => Notation::Digits,
                DecimalMode::Double => Notation::Number,
            },
            _ => return None,
        })
    }

    fn type_schema(self) -> ConnectSchema {
        let time = |kind, digits| time_mode::schema(self.modes.time, kind, digits);
        match *self.column.kind() {
            ColumnKind::Int { bytes, unsigned } => self.integer_schema(bytes, unsigned),
            ColumnKind::Decimal { precision, scale } => match self.modes.decimal {
                DecimalMode::Precise => decimal_schema(precision, scale),
                DecimalMode::String => ConnectSchema::new("string"),
                DecimalMode::Double => ConnectSchema::new("double"),
            },
            ColumnKind::Float if !self.has_scale() => ConnectSchema::new("float"),
            ColumnKind::Float | ColumnKind::Double => ConnectSchema::new("double"),
            ColumnKind::Bit { bits: 1 } => ConnectSchema::new("boolean"),
            ColumnKind::Bit { bits } => ConnectSchema::logical("bytes", "io.debezium.data.Bits").parameter("length", Some(bits)),
            ColumnKind::Year => ConnectSchema::logical("int32", "io.debezium.time.Year"),
            ColumnKind::Date => time(TemporalKind::Date, 0),
            ColumnKind::Time { fsp } => time(TemporalKind::Time, fsp),
            ColumnKind::DateTime { fsp } => time(TemporalKind::DateTime, fsp),
            ColumnKind::Timestamp { fsp } => time(TemporalKind::Timestamp, fsp),
            ColumnKind::Char { .. } | ColumnKind::VarChar { .. } | ColumnKind::Text { .. } => ConnectSchema::new("string"),
            ColumnKind::Binary { .. } | ColumnKind::VarBinary { .. } | ColumnKind::Blob { .. } => match self.spec.binary {
                BinaryMode::Bytes => ConnectSchema::new("bytes"),
                _ => ConnectSchema::new("string"),
            },
            ColumnKind::Json => ConnectSchema::logical("string", "io.debezium.data.Json"),
            ColumnKind::Geometry => self.geometry_schema(),
            ColumnKind::Vector => {
                ConnectSchema::array(ConnectSchema::new("float")).named("io.debezium.data.FloatVector", Some(1))
            }
            ColumnKind::Enum { ref members } => labels_schema("io.debezium.data.Enum", members),
            ColumnKind::Set { ref members } => labels_schema("io.debezium.data.EnumSet", members),
        }
    }

    fn integer_schema(self, bytes: u8, unsigned: bool) -> ConnectSchema {
        ConnectSchema::new(match bytes + u8::from(unsigned) {
            // Kafka Connect also reads a decimal from a JSON number.
            9 if self.modes.unsigned != UnsignedMode::Long => return decimal_schema(BIGINT_DIGITS, 0),
            _ if self.is_boolean() => "boolean",
            1 if self.spec.compat == DebeziumVersion::V3_7 => "int8",
            1 | 2 => "int16",
            3 | 4 => "int32",
            _ => "int64",
        })
    }

    fn geometry_schema(self) -> ConnectSchema {
        const NAME: &str = "io.debezium.data.geometry.Geometry";
        if self.is_point() {
            return ConnectSchema::logical("struct", "io.debezium.data.geometry.Point")
                .doc("Geometry (POINT)")
                .required_fields("double", &["x", "y"])
                .optional_fields("bytes", &["wkb"])
                .optional_fields("int32", &["srid"]);
        }
        let schema = ConnectSchema::logical("struct", NAME)
            .doc("Geometry")
            .required_fields("bytes", &["wkb"])
            .optional_fields("int32", &["srid"]);
        match self.spec.compat {
            DebeziumVersion::V3_7 => schema
                .named(NAME, Some(2))
                .field("extensions", ConnectSchema::string_map().optional()),
            _ => schema,
        }
    }

    fn write_geometry<'j>(self, geometry: Geometry<'_>, json: &'j mut JsonWriter) -> Result<&'j mut JsonWriter, ValueError> {
        json.raw("{");
        if self.is_point() {
            let (x, y) = geometry.point()?;
            json.member("x", x).member("y", y);
        }
        json.name("wkb")
            .encoded(&BASE64, geometry.wkb())
            .member("srid", geometry.srid());
        if !self.is_point() && self.spec.compat == DebeziumVersion::V3_7 {
            json.null_member("extensions");
        }
        Ok(json.raw("}"))
    }

    /// Writes a date or time. A value that the `time` mode cannot represent is treated as NULL, or as the Unix epoch if the
    /// column is `NOT NULL`.
    fn write_temporal(self, value: TemporalValue, digits: u8, json: &mut JsonWriter) -> bool {
        let mut write = |value, digits| time_mode::write(self.modes.time, value, digits, json).is_some();
        write(value, digits) || (!self.column.is_nullable() && write(TemporalValue::epoch(value.kind), 0))
    }

    fn is_boolean(self) -> bool {
        self.spec.tinyint1_as_bool && self.column.declaration().full_type == "tinyint(1)"
    }

    fn is_precise_bigint(self) -> bool {
        self.modes.unsigned == UnsignedMode::Precise && *self.column.kind() == ColumnKind::BIGINT_UNSIGNED
    }

    fn has_scale(self) -> bool {
        self.column.declaration().scale.is_some()
    }

    fn is_point(self) -> bool {
        self.column.declaration().base_type == "point"
    }
}

/// Returns the column length that Debezium reports. Debezium counts each label of an ENUM or SET as one character.
pub(super) fn length(kind: &ColumnKind, declared: &ColumnDeclaration) -> Option<usize> {
    match kind {
        ColumnKind::Enum { .. } => Some(1),
        ColumnKind::Set { members } => (2 * members.len()).checked_sub(1),
        _ => declared.length,
    }
}

fn decimal_schema(precision: u8, scale: u8) -> ConnectSchema {
    ConnectSchema::logical("bytes", "org.apache.kafka.connect.data.Decimal")
        .parameter("scale", Some(scale))
        .parameter("connect.decimal.precision", Some(precision))
}

fn labels_schema(name: &str, labels: &[String]) -> ConnectSchema {
    let escaped: Vec<String> = labels.iter().map(|label| label.replace(',', "\\,")).collect();
    ConnectSchema::logical("string", name).parameter("allowed", Some(escaped.join(",")))
}

/// Whether the nearest double is printed as the same number.
fn fits_double(decimal: &str) -> bool {
    let digits = |text: &str| text.replace(['-', '.'], "").trim_matches('0').to_owned();
    decimal
        .parse::<f64>()
        .is_ok_and(|number| digits(&number.to_string()) == digits(decimal))
}

/// Writes a decimal's unscaled value as minimal two's complement bytes, like Java's `BigInteger.toByteArray`.
fn write_unscaled<'j>(decimal: &str, json: &'j mut JsonWriter) -> &'j mut JsonWriter {
    let sign = if decimal.starts_with('-') { -1 } else { 1 };
    // Four 64-bit words are enough: MySQL's maximum of 65 digits needs 217 bits.
    let mut words = [0u64; 4];
    for digit in decimal.bytes().filter(u8::is_ascii_digit) {
        let mut carry = sign * i128::from(digit - b'0');
        for word in words.iter_mut().rev() {
            let sum = i128::from(*word) * 10 + carry;
            (*word, carry) = (sum as u64, sum >> u64::BITS);
        }
    }
    let words = words.map(u64::to_be_bytes);
    let mut bytes = words.as_flattened();
    while let [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    json.encoded(&BASE64, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_adds_sign_byte_only_if_needed() {
        let cases: [(&str, &[u8]); 5] = [
            ("-0.00", &[0]),
            ("1.27", &[0x7f]),
            ("1.28", &[0, 0x80]),
            ("-128", &[0x80]),
            ("-129", &[0xff, 0x7f]),
        ];
        for (decimal, bytes) in cases {
            let expected = JsonWriter::new(BASE64.encode(bytes));
            assert_eq!(
                write_unscaled(decimal, &mut JsonWriter::default()).as_bytes(),
                expected.as_bytes(),
                "{decimal}"
            );
        }
    }
}
