//! The schema of a table: what is needed to read its row images and to write its rows.
//!
//! Derived from the table's definition (`definition`). `ColumnKind` is the logical type, with all parameters that determine the binlog encoding of a value.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::definition::TableDefinition;
use crate::definition::column::ColumnDefinition;
use crate::definition::constraint::ForeignKey;
use crate::definition::data_type::{DataType, Sign};
use crate::definition::literal::Literal;
use crate::sql::name::TableName;
use crate::table::transform::ColumnRole;

/// Number of a table within one subscription; rows on the link carry it instead of the table's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
pub struct SchemaId(pub u32);

/// The layout of a table's rows on either server. Code for which the side matters takes a `SourceTable` or a `TargetTable`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSchema {
    pub name: TableName,
    /// All columns in ordinal order, generated and invisible ones included: exactly the columns of a FULL row image.
    pub columns: Vec<Column>,
    /// The key that identifies a row: the primary key, or else the first unique key on NOT NULL columns without prefixes.
    /// `None` for a keyless table.
    pub key: Option<RowKey>,
    /// Whether the table has a unique key other than `key`. If so, a batch of updates must be applied by first deleting all
    /// the old rows and then inserting all the new rows (docs/algorithms/fenced-commit.md#counts).
    pub has_secondary_unique: bool,
    /// The default of each column by ordinal, as canonical bytes in hex. A column without an entry defaults to NULL or cannot be
    /// omitted from an INSERT. `None` if the definition was not read from a server.
    pub defaults: Option<BTreeMap<usize, String>>,
    /// Foreign keys by which the engine changes rows of this table when its parents change.
    pub cascades: Vec<Cascade>,
    /// The default collation of the table's schema when the job inspected the table. A schema that is created for the table gets
    /// the same collation. `None` if the table was not inspected on the source.
    pub schema_collation: Option<String>,
    /// The definition in the source's dialect. The tables of a job are cloned and compared at every schema change, so it is shared.
    pub definition: Arc<TableDefinition>,
    /// The role of each column by ordinal. Empty except in the target table of a transformed table.
    pub roles: Vec<Option<ColumnRole>>,
}

impl TableSchema {
    /// Returns a table definition that consists only of these columns. `key` is the number of leading columns that form the
    /// primary key, or 0 for no primary key.
    pub fn new(name: TableName, columns: Vec<Column>, key: usize) -> Self {
        Self {
            name,
            columns,
            key: (key > 0).then(|| RowKey {
                index: "PRIMARY".to_owned(),
                columns: (0..key).collect(),
            }),
            has_secondary_unique: false,
            defaults: None,
            cascades: Vec::new(),
            schema_collation: None,
            definition: Arc::default(),
            roles: Vec::new(),
        }
    }

    /// Returns the table with this definition, without defaults. Its cascades are marked as logged.
    pub fn defined(name: TableName, definition: TableDefinition) -> Self {
        let ordinal = |name: &str| definition.columns.iter().position(|column| column.name == name);
        let key = definition.row_key().map(|index| RowKey {
            index: index.name.clone(),
            columns: index.columns().filter_map(ordinal).collect(),
        });
        let mut table = Self {
            has_secondary_unique: definition.has_secondary_unique(),
            key,
            ..Self::new(name, Column::all(&definition), 0)
        };
        table.cascades = definition.cascading_keys().map(Cascade::from).collect();
        table.cascades.sort_by(|one, other| one.constraint.cmp(&other.constraint));
        table.definition = Arc::new(definition);
        table
    }

    /// Whether the source omitted the cascades of one of the table's foreign keys from its binlog when the table was read.
    pub fn has_unlogged_cascades(&self) -> bool {
        self.cascades.iter().any(|cascade| cascade.is_unlogged)
    }

    /// Returns the role of a target table's column; `None` if it holds the source's values.
    pub fn role(&self, at: usize) -> Option<ColumnRole> {
        self.roles.get(at).copied().flatten()
    }

    /// Returns the ordinal of a target table's first column with this role.
    pub fn column_with(&self, role: ColumnRole) -> Option<usize> {
        self.roles.iter().position(|own| *own == Some(role))
    }

    /// Whether a column of a target table must have the same value as in the source's projected row.
    pub fn is_compared(&self, at: usize) -> bool {
        self.role(at) != Some(ColumnRole::CommitTime)
    }

    /// Returns the key columns that servers may sort differently. Only numbers and temporal values sort alike everywhere.
    pub fn server_sorted_columns(&self) -> impl Iterator<Item = &Column> {
        use ColumnKind as K;
        let ordinals = self.key.iter().flat_map(|key| &key.columns);
        let columns = ordinals.filter(|at| self.role(**at).is_none()).map(|at| &self.columns[*at]);
        columns.filter(|column| {
            let is_number = matches!(
                column.kind,
                K::Int { .. } | K::Decimal { .. } | K::Float | K::Double | K::Bit { .. }
            );
            let is_temporal = matches!(
                column.kind,
                K::Year | K::Date | K::Time { .. } | K::DateTime { .. } | K::Timestamp { .. }
            );
            !is_number && !is_temporal
        })
    }

    /// Whether the column at this ordinal is anything but a virtual column.
    pub fn is_stored(&self, at: usize) -> bool {
        let column = &self.columns[at];
        !column.is_generated || self.definition.column(&column.name).is_some_and(ColumnDefinition::is_stored)
    }

    /// Returns the names of the table's key columns in lower case; empty for a keyless table.
    pub fn key_names(&self) -> Vec<String> {
        let key_columns = self.key.iter().flat_map(|key| &key.columns);
        key_columns.map(|at| self.columns[*at].name.to_lowercase()).collect()
    }

    pub fn definition_mut(&mut self) -> &mut TableDefinition {
        Arc::make_mut(&mut self.definition)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// Its name, without quotes.
    pub name: String,
    /// Logical type.
    pub kind: ColumnKind,
    pub is_nullable: bool,
    /// Whether this is a generated column (virtual or stored). Its value appears in row images, but is never written to the
    /// target.
    pub is_generated: bool,
    /// The character set, such as `utf8mb4`; `None` if the type has no character set.
    #[serde(default, deserialize_with = "bare_word")]
    pub charset: Option<String>,
    /// The collation, such as `utf8mb4_0900_ai_ci`; `None` if the type has no collation.
    #[serde(default, deserialize_with = "bare_word")]
    pub collation: Option<String>,
}

/// Deserializes a name and checks that it is a single plain word. Definitions can come from other peers, and these names are
/// inserted into SQL unquoted.
fn bare_word<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let word = Option::<String>::deserialize(deserializer)?;
    if word
        .iter()
        .flat_map(|word| word.bytes())
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        Ok(word)
    } else {
        Err(serde::de::Error::custom("invalid name of a character set or collation"))
    }
}

impl Column {
    /// Whether MySQL stores this value only from a row event, and never finds it equal to a literal of the column's type. Older servers
    /// accept such strings, and MariaDB accepts a TIMESTAMP after 2038.
    pub fn is_legacy_value(&self, bytes: &[u8]) -> bool {
        match (&self.kind, self.charset.as_deref()) {
            (ColumnKind::Timestamp { .. }, _) => bytes.first().is_some_and(|high| *high > 0x7f),
            (ColumnKind::Enum { .. } | ColumnKind::Set { .. } | ColumnKind::Json, _) => false,
            (_, Some("ascii")) => !bytes.is_ascii(),
            (_, Some("utf8mb3" | "utf8mb4")) => std::str::from_utf8(bytes).is_err(),
            _ => false,
        }
    }

    /// Returns the columns of a table. MariaDB stores and logs a VECTOR as a VARBINARY.
    pub fn all(table: &TableDefinition) -> Vec<Self> {
        let column = |column: &ColumnDefinition| match column.data_type {
            DataType::Vector(length) if table.server.is_mariadb() => Self {
                kind: ColumnKind::VarBinary {
                    bytes_max: length.saturating_mul(4),
                },
                ..column.into()
            },
            _ => column.into(),
        };
        table.columns.iter().map(column).collect()
    }

    /// Returns a nullable column with this name and type, and no character set.
    pub fn new(name: impl Into<String>, kind: ColumnKind) -> Self {
        Self {
            name: name.into(),
            kind,
            is_nullable: true,
            is_generated: false,
            charset: None,
            collation: None,
        }
    }
}

impl From<&ColumnDefinition> for Column {
    fn from(column: &ColumnDefinition) -> Self {
        use ColumnKind as K;
        let is_binary = column.is_binary();
        let bytes = |length: u32| length.saturating_mul(column.character_bytes_max());
        let members = || column.data_type.labels().iter().map(Literal::text).collect();
        let kind = match column.data_type {
            DataType::Int { bytes, sign, .. } => K::Int {
                bytes,
                unsigned: sign != Sign::Signed,
            },
            DataType::Decimal { precision, scale, .. } => K::Decimal { precision, scale },
            DataType::Float { is_double: true, .. } => K::Double,
            DataType::Float { .. } => K::Float,
            DataType::Bit(bits) => K::Bit { bits },
            DataType::Year(_) => K::Year,
            DataType::Date => K::Date,
            DataType::Time(fsp) => K::Time { fsp },
            DataType::DateTime(fsp) => K::DateTime { fsp },
            DataType::Timestamp(fsp) => K::Timestamp { fsp },
            DataType::Char(bytes) if is_binary => K::Binary { bytes },
            DataType::Char(length) => K::Char {
                bytes_max: bytes(length),
            },
            DataType::VarChar(bytes_max) if is_binary => K::VarBinary { bytes_max },
            DataType::VarChar(length) => K::VarChar {
                bytes_max: bytes(length),
            },
            DataType::Text(length_bytes) if is_binary => K::Blob { length_bytes },
            DataType::Text(length_bytes) => K::Text { length_bytes },
            DataType::Enum(_) => K::Enum { members: members() },
            DataType::Set(_) => K::Set { members: members() },
            DataType::Json => K::Json,
            DataType::Geometry(_) => K::Geometry,
            DataType::Vector(_) => K::Vector,
            DataType::Uuid | DataType::Inet6 => K::Binary { bytes: 16 },
            DataType::Inet4 => K::Binary { bytes: 4 },
        };
        let collation = column.collation.as_ref().filter(|_| !is_binary);
        Self {
            is_nullable: column.is_nullable,
            is_generated: column.generated.is_some(),
            charset: collation.map(|collation| collation.charset().to_owned()),
            collation: collation.map(ToString::to_string),
            ..Self::new(&column.name, kind)
        }
    }
}

/// The index whose columns identify a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowKey {
    /// The index name, `PRIMARY` for the primary key (for FORCE INDEX).
    pub index: String,
    /// Ordinals into `TableSchema::columns`, in key order.
    pub columns: Vec<usize>,
}

/// One foreign key with CASCADE or SET NULL, in the definition of the child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cascade {
    /// Its name, without quotes.
    pub constraint: String,
    /// The parent table's name on the source.
    pub parent: TableName,
    /// The referenced columns of the parent table.
    pub columns: Vec<String>,
    /// The server did not log this key's cascades at the time when the definition was read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unlogged: bool,
}

impl From<&ForeignKey> for Cascade {
    fn from(key: &ForeignKey) -> Self {
        Self {
            constraint: key.name.clone(),
            parent: key.parent.clone(),
            columns: key.parent_columns.clone(),
            is_unlogged: false,
        }
    }
}

/// The logical type of a column. String lengths are in bytes, as in a `TABLE_MAP` event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnKind {
    /// TINYINT (1), SMALLINT (2), MEDIUMINT (3), INT (4), BIGINT (8 bytes).
    Int {
        /// 1, 2, 3, 4 or 8.
        bytes: u8,
        unsigned: bool,
    },
    Decimal {
        /// The total number of digits.
        precision: u8,
        /// Digits after the point.
        scale: u8,
    },
    Float,
    Double,
    Bit {
        /// 1–64.
        bits: u8,
    },
    Year,
    Date,
    Time {
        /// Fraction digits 0–6.
        fsp: u8,
    },
    DateTime {
        /// Fraction digits 0–6.
        fsp: u8,
    },
    /// TIMESTAMP(fsp), UTC.
    Timestamp {
        /// Fraction digits 0–6.
        fsp: u8,
    },
    /// CHAR(n). Its length in bytes is n times the maximum bytes per character.
    Char {
        bytes_max: u32,
    },
    VarChar {
        bytes_max: u32,
    },
    /// BINARY(n). Row images omit its trailing zero bytes.
    Binary {
        bytes: u32,
    },
    VarBinary {
        bytes_max: u32,
    },
    /// TINYBLOB (1), BLOB (2), MEDIUMBLOB (3), LONGBLOB (4).
    Blob {
        length_bytes: u8,
    },
    /// TINYTEXT (1) … LONGTEXT (4).
    Text {
        length_bytes: u8,
    },
    /// JSON: canonical bytes are JSONB.
    Json,
    /// GEOMETRY and its subtypes: SRID + WKB.
    Geometry,
    /// VECTOR: raw f32.
    Vector,
    Enum {
        /// Labels in order; index 1 is the first.
        members: Vec<String>,
    },
    Set {
        /// Labels in order; bit 0 is the first.
        members: Vec<String>,
    },
}

/// How a value is stored in a row image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// A fixed number of bytes.
    Fixed(u8),
    /// A little-endian length prefix of this many bytes (1-4), followed by the value.
    Prefixed(u8),
}

/// The SQL type name in lower case. String lengths are in bytes, as in the binlog.
impl fmt::Display for ColumnKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sized = |f: &mut fmt::Formatter<'_>, names: [&str; 4], length_bytes: u8| {
            f.write_str(names[usize::from(length_bytes.clamp(1, 4)) - 1])
        };
        let members = |f: &mut fmt::Formatter<'_>, name: &str, members: &[String]| write!(f, "{name}('{}')", members.join("','"));
        match self {
            Self::Int { bytes, unsigned } => {
                f.write_str(match bytes {
                    1 => "tinyint",
                    2 => "smallint",
                    3 => "mediumint",
                    4 => "int",
                    _ => "bigint",
                })?;
                f.write_str(if *unsigned { " unsigned" } else { "" })
            }
            Self::Decimal { precision, scale } => write!(f, "decimal({precision},{scale})"),
            Self::Float => f.write_str("float"),
            Self::Double => f.write_str("double"),
            Self::Bit { bits } => write!(f, "bit({bits})"),
            Self::Year => f.write_str("year"),
            Self::Date => f.write_str("date"),
            Self::Time { fsp } => write!(f, "time({fsp})"),
            Self::DateTime { fsp } => write!(f, "datetime({fsp})"),
            Self::Timestamp { fsp } => write!(f, "timestamp({fsp})"),
            Self::Char { bytes_max } => write!(f, "char of {bytes_max} bytes"),
            Self::VarChar { bytes_max } => write!(f, "varchar of {bytes_max} bytes"),
            Self::Binary { bytes } => write!(f, "binary({bytes})"),
            Self::VarBinary { bytes_max } => write!(f, "varbinary({bytes_max})"),
            Self::Blob { length_bytes } => sized(f, ["tinyblob", "blob", "mediumblob", "longblob"], *length_bytes),
            Self::Text { length_bytes } => sized(f, ["tinytext", "text", "mediumtext", "longtext"], *length_bytes),
            Self::Json => f.write_str("json"),
            Self::Geometry => f.write_str("geometry"),
            Self::Vector => f.write_str("vector"),
            Self::Enum { members: labels } => members(f, "enum", labels),
            Self::Set { members: labels } => members(f, "set", labels),
        }
    }
}

impl ColumnKind {
    pub const BIGINT_UNSIGNED: Self = Self::Int {
        bytes: 8,
        unsigned: true,
    };

    pub fn storage(&self) -> Storage {
        match self {
            Self::Int { bytes, .. } => Storage::Fixed(*bytes),
            Self::Decimal { precision, scale } => Storage::Fixed(decimal_bytes(*precision, *scale)),
            Self::Float => Storage::Fixed(4),
            Self::Double => Storage::Fixed(8),
            Self::Bit { bits } => Storage::Fixed(bits.div_ceil(8)),
            Self::Year => Storage::Fixed(1),
            Self::Date => Storage::Fixed(3),
            Self::Time { fsp } => Storage::Fixed(3 + fsp.div_ceil(2)),
            Self::DateTime { fsp } => Storage::Fixed(5 + fsp.div_ceil(2)),
            Self::Timestamp { fsp } => Storage::Fixed(4 + fsp.div_ceil(2)),
            Self::Char { bytes_max } | Self::VarChar { bytes_max } | Self::VarBinary { bytes_max } => short_string(*bytes_max),
            Self::Binary { bytes } => short_string(*bytes),
            Self::Blob { length_bytes } | Self::Text { length_bytes } => Storage::Prefixed(*length_bytes),
            Self::Json | Self::Geometry | Self::Vector => Storage::Prefixed(4),
            Self::Enum { members } => Storage::Fixed(if members.len() > 255 { 2 } else { 1 }),
            Self::Set { members } => Storage::Fixed(set_bytes(members.len())),
        }
    }
}

fn short_string(bytes_max: u32) -> Storage {
    Storage::Prefixed(if bytes_max > 255 { 2 } else { 1 })
}

fn set_bytes(members: usize) -> u8 {
    match members {
        0..=8 => 1,
        9..=16 => 2,
        17..=24 => 3,
        25..=32 => 4,
        _ => 8,
    }
}

/// Returns the size of a packed decimal in bytes. On each side of the decimal point, every nine digits take four bytes, and
/// leftover digits take up to four.
fn decimal_bytes(precision: u8, scale: u8) -> u8 {
    let side = |digits: u8| digits / 9 * 4 + (digits % 9).div_ceil(2);
    side(precision.saturating_sub(scale)) + side(scale)
}
