//! Data types: their synonyms, their `ColumnKind`, and their spelling in SHOW CREATE TABLE.

use itertools::Itertools;

use super::charset::SqlCollation;
use super::cursor::Cursor;
use super::literal::quoted_text;
use super::{Result, Unsupported};
use crate::core::table::schema::ColumnKind;

/// `sql_mode` bit: REAL means FLOAT instead of DOUBLE.
const REAL_AS_FLOAT: u64 = 1;
/// FLOAT(p) with a greater precision is a DOUBLE.
const FLOAT_BITS_MAX: u32 = 24;
const VARCHAR_BYTES_MAX: u32 = 65_535;

/// BINARY, VARBINARY and BLOB are the string types with the character set `binary`. Lengths are in characters.
#[derive(Clone, Debug)]
pub(super) enum DataType {
    Scalar(Scalar),
    Char(u32),
    VarChar(u32),
    Text {
        length_bytes: u8,
    },
    /// `TEXT(n)`. `resolve` replaces it with `Text` once the character set, and so the size in bytes, is known.
    SizedText(u32),
    Enum(Vec<String>),
    Set(Vec<String>),
}

/// A type without a character set.
#[derive(Clone, Debug)]
pub(super) struct Scalar {
    pub kind: ColumnKind,
    pub spelling: String,
    /// The fixed number of digits after the decimal point.
    pub scale: Option<usize>,
    /// The width to which ZEROFILL pads a value; otherwise 0.
    pub padding: usize,
}

impl DataType {
    /// Parses a data type. Also returns the character set that the type's name implies, if any.
    pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<(Self, Option<&'static str>)> {
        let is_national = cursor.eat("national") || cursor.is_at("nchar|nvarchar");
        let is_binary = cursor.is_at("binary|varbinary|tinyblob|blob|mediumblob|longblob") || cursor.is_at("long varbinary");
        let name = canonical_name(cursor)?;
        let data_type = match name.as_str() {
            "enum" => Self::Enum(cursor.list(Cursor::string)?),
            "set" => Self::Set(cursor.list(Cursor::string)?),
            name => match (name, &cursor.numbers()?[..]) {
                ("char" | "nchar" | "character" | "binary", length) => Self::Char(length.first().copied().unwrap_or(1)),
                ("varchar" | "nvarchar" | "varcharacter" | "varbinary", &[length]) => Self::VarChar(length),
                ("text" | "blob", &[length]) => Self::SizedText(length),
                ("tinytext" | "tinyblob", []) => Self::Text { length_bytes: 1 },
                ("text" | "blob", []) => Self::Text { length_bytes: 2 },
                ("mediumtext" | "mediumblob", []) => Self::Text { length_bytes: 3 },
                ("longtext" | "longblob", []) => Self::Text { length_bytes: 4 },
                (name, arguments) => Self::Scalar(
                    Scalar::parse(name, arguments, cursor).ok_or_else(|| Unsupported(format!("unknown data type {name:?}")))?,
                ),
            },
        };
        Ok((data_type, is_binary.then_some("binary").or(is_national.then_some("utf8mb3"))))
    }

    /// Applies the rules that depend on the character set. An oversized VARCHAR becomes a TEXT type outside strict mode.
    pub(super) fn resolve(&mut self, collation: &SqlCollation) {
        let bytes = |length: u32| length.saturating_mul(collation.character_bytes_max());
        match self {
            Self::VarChar(length) if bytes(*length) <= VARCHAR_BYTES_MAX => {}
            Self::VarChar(length) | Self::SizedText(length) => {
                let length_bytes = (1..4).find(|size| bytes(*length) <= text_bytes_max(*size)).unwrap_or(4);
                *self = Self::Text { length_bytes };
            }
            Self::Enum(labels) | Self::Set(labels) if !collation.is_binary() => {
                for label in labels {
                    label.truncate(label.trim_end_matches(' ').len());
                }
            }
            _ => {}
        }
    }

    /// Returns the maximum length in characters of a type that allows a prefix index.
    pub(super) fn length(&self, collation: &SqlCollation) -> Option<u32> {
        match *self {
            Self::Char(length) | Self::VarChar(length) | Self::SizedText(length) => Some(length),
            Self::Text { length_bytes } => Some(text_bytes_max(length_bytes) / collation.character_bytes_max()),
            Self::Scalar(_) | Self::Enum(_) | Self::Set(_) => None,
        }
    }

    pub(super) fn labels(&self) -> &[String] {
        match self {
            Self::Enum(labels) | Self::Set(labels) => labels,
            _ => &[],
        }
    }

    pub(super) fn kind(&self, collation: &SqlCollation) -> ColumnKind {
        let bytes = |length: u32| length.saturating_mul(collation.character_bytes_max());
        match (self.clone(), collation.is_binary()) {
            (Self::Scalar(scalar), _) => scalar.kind,
            (Self::Char(bytes), true) => ColumnKind::Binary { bytes },
            (Self::Char(length), false) => ColumnKind::Char {
                bytes_max: bytes(length),
            },
            (Self::VarChar(bytes_max) | Self::SizedText(bytes_max), true) => ColumnKind::VarBinary { bytes_max },
            (Self::VarChar(length) | Self::SizedText(length), false) => ColumnKind::VarChar {
                bytes_max: bytes(length),
            },
            (Self::Text { length_bytes }, true) => ColumnKind::Blob { length_bytes },
            (Self::Text { length_bytes }, false) => ColumnKind::Text { length_bytes },
            (Self::Enum(members), _) => ColumnKind::Enum { members },
            (Self::Set(members), _) => ColumnKind::Set { members },
        }
    }

    pub(super) fn spelling(&self, collation: &SqlCollation) -> String {
        let labels = || self.labels().iter().map(|label| quoted_text(label)).join(",");
        match self {
            Self::Scalar(scalar) => scalar.spelling.clone(),
            Self::Char(length) if !collation.is_binary() => format!("char({length})"),
            Self::VarChar(length) if !collation.is_binary() => format!("varchar({length})"),
            Self::Enum(_) => format!("enum({})", labels()),
            Self::Set(_) => format!("set({})", labels()),
            _ => self.kind(collation).to_string(),
        }
    }
}

fn text_bytes_max(length_bytes: u8) -> u32 {
    u32::MAX >> (32 - 8 * length_bytes)
}

/// Consumes the name of a type, which can have several words, and resolves synonyms.
fn canonical_name(cursor: &mut Cursor<'_>) -> Result<String> {
    const SYNONYMS: [(&str, &str); 16] = [
        ("char|character|nchar varying", "varchar"),
        ("nchar varchar|varcharacter", "varchar"),
        ("long char|character varying", "mediumtext"),
        ("long varchar|varcharacter|varbinary", "mediumtext"),
        ("long", "mediumtext"),
        ("double|float8 precision", "double"),
        ("float8", "double"),
        ("float4", "float"),
        ("int1", "tinyint"),
        ("int2", "smallint"),
        ("int3|middleint", "mediumint"),
        ("int4|integer", "int"),
        ("int8", "bigint"),
        ("dec|numeric|fixed", "decimal"),
        ("sql_tsi_year", "year"),
        ("geometrycollection", "geomcollection"),
    ];
    if cursor.eat("real") {
        let is_float = cursor.session.sql_mode & REAL_AS_FLOAT != 0;
        return Ok(if is_float { "float" } else { "double" }.into());
    }
    match SYNONYMS.iter().find(|(pattern, _)| cursor.eat(pattern)) {
        Some((_, name)) => Ok((*name).into()),
        None => Ok(cursor.name()?.to_ascii_lowercase()),
    }
}

impl Scalar {
    fn new(kind: ColumnKind, spelling: impl Into<String>) -> Self {
        Self {
            kind,
            spelling: spelling.into(),
            scale: None,
            padding: 0,
        }
    }

    fn parse(name: &str, arguments: &[u32], cursor: &mut Cursor<'_>) -> Option<Self> {
        let mut unsigned = name == "serial";
        let mut zerofill = false;
        while cursor.is_at("signed|unsigned|zerofill") {
            unsigned |= !cursor.is_at("signed");
            zerofill |= cursor.is_at("zerofill");
            cursor.token().ok()?;
        }
        let Some(mut number) = Self::integer(name, arguments, unsigned, zerofill).or_else(|| Self::real(name, arguments)) else {
            return Self::other(name, arguments);
        };
        number.spelling += if unsigned { " unsigned" } else { "" };
        number.spelling += if zerofill { " zerofill" } else { "" };
        number.padding *= usize::from(zerofill);
        Some(number)
    }

    fn integer(name: &str, arguments: &[u32], unsigned: bool, zerofill: bool) -> Option<Self> {
        let (name, bytes, default_width) = match name {
            "bool" | "boolean" => ("tinyint", 1, 1),
            "tinyint" => (name, 1, 3),
            "smallint" => (name, 2, 5),
            "mediumint" => (name, 3, 8),
            "int" => (name, 4, 10),
            "bigint" | "serial" => ("bigint", 8, 20),
            _ => return None,
        };
        let width = arguments.first().filter(|width| **width > 0);
        let width = u8::try_from(*width.unwrap_or(&default_width)).ok()?;
        let shows_width = zerofill || (bytes, width, unsigned) == (1, 1, false);
        let spelling = if shows_width {
            format!("{name}({width})")
        } else {
            name.into()
        };
        Some(Self::new(ColumnKind::Int { bytes, unsigned }, spelling).with_digits(width, Some(0)))
    }

    fn real(name: &str, arguments: &[u32]) -> Option<Self> {
        let (precision, scale) = match (name, arguments) {
            ("float", [] | [..=FLOAT_BITS_MAX]) => return Some(Self::new(ColumnKind::Float, name).with_digits(12, None)),
            ("float", [_]) | ("double", []) => return Some(Self::new(ColumnKind::Double, "double").with_digits(22, None)),
            ("decimal", [] | [0] | [0, 0]) => (10, 0),
            ("decimal", &[precision]) => (precision, 0),
            ("decimal" | "float" | "double", &[precision, scale]) => (precision, scale),
            _ => return None,
        };
        let precision = u8::try_from(precision).ok()?;
        let scale = u8::try_from(scale).ok()?;
        let (kind, width) = match name {
            "float" => (ColumnKind::Float, precision),
            "double" => (ColumnKind::Double, precision),
            _ => (
                ColumnKind::Decimal { precision, scale },
                precision.saturating_add(u8::from(scale > 0)),
            ),
        };
        Some(Self::new(kind, format!("{name}({precision},{scale})")).with_digits(width, Some(scale)))
    }

    fn with_digits(self, width: u8, scale: Option<u8>) -> Self {
        Self {
            padding: width.into(),
            scale: scale.map(usize::from),
            ..self
        }
    }

    fn other(name: &str, arguments: &[u32]) -> Option<Self> {
        let argument = |default: u32| arguments.first().copied().unwrap_or(default);
        let temporal = |kind: fn(u8) -> ColumnKind| match u8::try_from(argument(0)).ok()? {
            0 => Some(Self::new(kind(0), name)),
            fsp @ 1..=6 => Some(Self::new(kind(fsp), format!("{name}({fsp})"))),
            _ => None,
        };
        match name {
            "time" => temporal(|fsp| ColumnKind::Time { fsp }),
            "datetime" => temporal(|fsp| ColumnKind::DateTime { fsp }),
            "timestamp" => temporal(|fsp| ColumnKind::Timestamp { fsp }),
            "date" => Some(Self::new(ColumnKind::Date, name)),
            "year" => Some(Self::new(ColumnKind::Year, name)),
            "json" => Some(Self::new(ColumnKind::Json, name)),
            "bit" => u8::try_from(argument(1))
                .ok()
                .map(|bits| Self::new(ColumnKind::Bit { bits }, format!("bit({bits})"))),
            "vector" => Some(Self::new(ColumnKind::Vector, format!("vector({})", argument(2048)))),
            "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring" | "multipolygon"
            | "geomcollection" => Some(Self::new(ColumnKind::Geometry, name)),
            _ => None,
        }
    }
}
