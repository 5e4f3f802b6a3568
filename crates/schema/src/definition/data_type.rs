//! Data types, their synonyms and their sizes.

use itertools::Itertools;

use crate::definition::collation::SqlCollation;
use crate::definition::cursor::Cursor;
use crate::definition::literal::Literal;
use crate::definition::session::sql_mode;
use crate::definition::{Result, unsupported};

/// FLOAT(p) with a greater precision is a DOUBLE.
const FLOAT_BITS_MAX: u32 = 24;

/// The name, size in bytes and unsigned display width of each integer type.
const INTEGERS: [(&str, u8, u32); 5] = [
    ("tinyint", 1, 3),
    ("smallint", 2, 5),
    ("mediumint", 3, 8),
    ("int", 4, 10),
    ("bigint", 8, 20),
];

/// The prefixes of the TEXT and BLOB types, by the size of their length field.
const TEXT_SIZES: [&str; 4] = ["tiny", "", "medium", "long"];

const GEOMETRIES: [&str; 8] = [
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geometrycollection",
];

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
    ("geomcollection", "geometrycollection"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sign {
    Signed,
    Unsigned,
    /// Unsigned, and displayed with leading zeros.
    ZeroFill,
}

/// BINARY, VARBINARY and BLOB are the string types with the character set `binary`. Lengths are in characters, and temporal types
/// hold their number of fractional digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataType {
    Int {
        bytes: u8,
        width: Option<u32>,
        sign: Sign,
    },
    Decimal {
        precision: u8,
        scale: u8,
        sign: Sign,
    },
    /// `digits` is the `(M,D)` to which values are rounded.
    Float {
        is_double: bool,
        digits: Option<(u8, u8)>,
        sign: Sign,
    },
    Bit(u8),
    /// Holds the number of displayed digits, which MariaDB lets be 2.
    Year(u8),
    Date,
    Time(u8),
    DateTime(u8),
    Timestamp(u8),
    Char(u32),
    VarChar(u32),
    /// Holds the size of the length field: 1 for TINYTEXT to 4 for LONGTEXT.
    Text(u8),
    Enum(Vec<Literal>),
    Set(Vec<Literal>),
    Json,
    Geometry(&'static str),
    Vector(u32),
    /// MariaDB only.
    Uuid,
    /// MariaDB only.
    Inet6,
    /// MariaDB only.
    Inet4,
}

/// A data type as a statement declares it.
pub(crate) struct TypeClause {
    pub data_type: DataType,
    /// The character set that the type's name implies.
    pub charset: Option<&'static str>,
    /// The `n` of `TEXT(n)`, whose size depends on the character set.
    pub text_length: Option<u32>,
}

impl TypeClause {
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Result<Self> {
        let is_national = cursor.eat("national") || cursor.is_at("nchar|nvarchar");
        let is_binary = cursor.is_at("binary|varbinary|tinyblob|blob|mediumblob|longblob") || cursor.is_at("long varbinary");
        let name = match cursor.choice(&SYNONYMS) {
            Some(name) => name.to_owned(),
            None if cursor.eat("real") => {
                let is_float = cursor.session.has_mode(sql_mode::REAL_AS_FLOAT);
                if is_float { "float" } else { "double" }.to_owned()
            }
            None => cursor.name()?.to_ascii_lowercase(),
        };
        let mut text_length = None;
        let data_type = match name.as_str() {
            "enum" => DataType::Enum(cursor.list(Literal::parse)?),
            "set" => DataType::Set(cursor.list(Literal::parse)?),
            name => {
                let arguments = cursor.arguments()?;
                let mut sign = if name == "serial" { Sign::Unsigned } else { Sign::Signed };
                let signs = [
                    ("signed", Sign::Signed),
                    ("unsigned", Sign::Unsigned),
                    ("zerofill", Sign::ZeroFill),
                ];
                while let Some(next) = cursor.choice(&signs) {
                    sign = sign.max(next);
                }
                if matches!(name, "text" | "blob") {
                    let accepts_zero = cursor.session.server.is_mysql_at_least(80_000);
                    text_length = arguments.first().copied().filter(|length| *length > 0 || accepts_zero);
                }
                let hides_width = !cursor.is_printed && cursor.session.server.is_mysql_at_least(80_019);
                match integer(name, &arguments, sign, hides_width).or_else(|| other(name, &arguments, sign)) {
                    Some(data_type) => data_type,
                    None => return unsupported(format!("the data type {name:?} with the arguments {arguments:?}")),
                }
            }
        };
        Ok(Self {
            data_type,
            charset: is_binary.then_some("binary").or(is_national.then_some("utf8mb3")),
            text_length,
        })
    }
}

fn integer(name: &str, arguments: &[u32], sign: Sign, hides_width: bool) -> Option<DataType> {
    let (name, width) = match name {
        "bool" | "boolean" => ("tinyint", Some(1)),
        "serial" => ("bigint", None),
        _ => (name, arguments.first().copied().filter(|width| *width > 0)),
    };
    let (_, bytes, default_width) = INTEGERS.into_iter().find(|(known, ..)| *known == name)?;
    if width > Some(255) {
        return None;
    }
    let width = match sign {
        Sign::ZeroFill => width.or(Some(default_width)),
        Sign::Signed if (bytes, width) == (1, Some(1)) => width,
        _ => width.filter(|_| !hides_width),
    };
    Some(DataType::Int { bytes, width, sign })
}

fn other(name: &str, arguments: &[u32], sign: Sign) -> Option<DataType> {
    let small = |number: u32| u8::try_from(number).ok();
    let fsp = || small(arguments.first().copied().unwrap_or(0)).filter(|fsp| *fsp <= 6);
    let float = |is_double, digits| DataType::Float { is_double, digits, sign };
    let decimal = |precision, scale| DataType::Decimal { precision, scale, sign };
    Some(match (name, arguments) {
        ("float", [] | [..=FLOAT_BITS_MAX]) => float(false, None),
        ("float", [_]) | ("double", []) => float(true, None),
        ("float" | "double", &[precision, scale]) => float(name == "double", Some((small(precision)?, small(scale)?))),
        ("decimal", [] | [0] | [0, 0]) => decimal(10, 0),
        ("decimal", &[precision @ ..=65]) => decimal(small(precision)?, 0),
        ("decimal", &[precision @ ..=65, scale]) if scale <= precision => decimal(small(precision)?, small(scale)?),
        ("bit", [] | [0]) => DataType::Bit(1),
        ("bit", &[bits @ ..=64]) => DataType::Bit(small(bits)?),
        ("year", [2]) => DataType::Year(2),
        ("year", _) => DataType::Year(4),
        ("date", []) => DataType::Date,
        ("time", _) => DataType::Time(fsp()?),
        ("datetime", _) => DataType::DateTime(fsp()?),
        ("timestamp", _) => DataType::Timestamp(fsp()?),
        ("char" | "nchar" | "character" | "binary", []) => DataType::Char(1),
        ("char" | "nchar" | "character" | "binary", &[length @ ..=255]) => DataType::Char(length),
        ("varchar" | "nvarchar" | "varcharacter" | "varbinary", &[length]) => DataType::VarChar(length),
        ("tinytext" | "tinyblob", []) => DataType::Text(1),
        ("text" | "blob", _) => DataType::Text(2),
        ("mediumtext" | "mediumblob", []) => DataType::Text(3),
        ("longtext" | "longblob", []) => DataType::Text(4),
        ("json", []) => DataType::Json,
        ("vector", _) => DataType::Vector(arguments.first().copied().unwrap_or(2048)),
        ("uuid", []) => DataType::Uuid,
        ("inet6", []) => DataType::Inet6,
        ("inet4", []) => DataType::Inet4,
        _ => DataType::Geometry(GEOMETRIES.into_iter().find(|known| *known == name)?),
    })
}

pub(crate) fn text_bytes_max(length_bytes: u8) -> u32 {
    u32::MAX >> (32 - 8 * length_bytes)
}

impl DataType {
    /// Returns the smallest TEXT type that holds this many characters.
    pub(crate) fn text_for(length: u32, collation: &SqlCollation) -> Self {
        let bytes = length.saturating_mul(collation.character_bytes_max());
        Self::Text((1..4).find(|size| bytes <= text_bytes_max(*size)).unwrap_or(4))
    }

    pub(crate) fn has_charset(&self) -> bool {
        matches!(
            self,
            Self::Char(_) | Self::VarChar(_) | Self::Text(_) | Self::Enum(_) | Self::Set(_)
        )
    }

    /// Whether MySQL accepts only an expression as the default of this type.
    pub fn is_blob(&self) -> bool {
        matches!(self, Self::Text(_) | Self::Json | Self::Geometry(_) | Self::Vector(_))
    }

    pub(crate) fn is_timestamp(&self) -> bool {
        matches!(self, Self::Timestamp(_))
    }

    pub fn sign(&self) -> Sign {
        match self {
            Self::Int { sign, .. } | Self::Decimal { sign, .. } | Self::Float { sign, .. } => *sign,
            _ => Sign::Signed,
        }
    }

    pub fn labels(&self) -> &[Literal] {
        match self {
            Self::Enum(labels) | Self::Set(labels) => labels,
            _ => &[],
        }
    }

    /// Returns the length of the BINARY type that has the same encoding as one of MariaDB's own types.
    pub(crate) fn binary_length(&self) -> Option<u32> {
        match self {
            Self::Uuid | Self::Inet6 => Some(16),
            Self::Inet4 => Some(4),
            _ => None,
        }
    }

    /// Returns the type without a display width that has no effect.
    pub fn without_width(&self) -> Self {
        match *self {
            Self::Int { bytes, sign, .. } if sign != Sign::ZeroFill => Self::Int {
                bytes,
                width: None,
                sign,
            },
            _ => self.clone(),
        }
    }

    /// Returns the name of the type, such as `decimal`.
    pub fn name(&self, is_binary: bool) -> String {
        let name = match self {
            Self::Int { bytes, .. } => INTEGERS
                .iter()
                .find(|known| known.1 == *bytes)
                .map_or("bigint", |known| known.0),
            Self::Decimal { .. } => "decimal",
            Self::Float { is_double: true, .. } => "double",
            Self::Float { .. } => "float",
            Self::Bit(_) => "bit",
            Self::Year(_) => "year",
            Self::Date => "date",
            Self::Time(_) => "time",
            Self::DateTime(_) => "datetime",
            Self::Timestamp(_) => "timestamp",
            Self::Char(_) if is_binary => "binary",
            Self::Char(_) => "char",
            Self::VarChar(_) if is_binary => "varbinary",
            Self::VarChar(_) => "varchar",
            Self::Text(size) => {
                return format!(
                    "{}{}",
                    TEXT_SIZES[usize::from(*size) - 1],
                    if is_binary { "blob" } else { "text" }
                );
            }
            Self::Enum(_) => "enum",
            Self::Set(_) => "set",
            Self::Json => "json",
            Self::Geometry(name) => name,
            Self::Vector(_) => "vector",
            Self::Uuid => "uuid",
            Self::Inet6 => "inet6",
            Self::Inet4 => "inet4",
        };
        name.to_owned()
    }

    /// Returns the numbers in parentheses after the name.
    pub fn arguments(&self) -> Vec<u32> {
        match *self {
            Self::Int { width: Some(length), .. } | Self::Char(length) | Self::VarChar(length) | Self::Vector(length) => {
                vec![length]
            }
            Self::Decimal { precision, scale, .. }
            | Self::Float {
                digits: Some((precision, scale)),
                ..
            } => {
                vec![precision.into(), scale.into()]
            }
            Self::Bit(digits)
            | Self::Year(digits @ 2)
            | Self::Time(digits @ 1..)
            | Self::DateTime(digits @ 1..)
            | Self::Timestamp(digits @ 1..) => {
                vec![digits.into()]
            }
            _ => Vec::new(),
        }
    }

    /// Returns the whole type, such as `decimal(6,2) unsigned`.
    pub(crate) fn sql(&self, is_binary: bool) -> String {
        let numbers = self.arguments().into_iter().map(|number| number.to_string());
        let arguments = numbers.chain(self.labels().iter().map(Literal::to_string)).join(",");
        let arguments = if arguments.is_empty() {
            arguments
        } else {
            format!("({arguments})")
        };
        let sign = match self.sign() {
            Sign::Signed => "",
            Sign::Unsigned => " unsigned",
            Sign::ZeroFill => " unsigned zerofill",
        };
        format!("{}{arguments}{sign}", self.name(is_binary))
    }
}
