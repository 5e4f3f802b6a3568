//! The numbers of `java.sql.Types`, by which Debezium and Canal describe columns.

use peer_schema::table::ColumnKind;

/// A constant of `java.sql.Types`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum JdbcType {
    Bit = -7,
    TinyInt = -6,
    BigInt = -5,
    VarBinary = -3,
    Binary = -2,
    Char = 1,
    Decimal = 3,
    Integer = 4,
    SmallInt = 5,
    Float = 6,
    Real = 7,
    Double = 8,
    VarChar = 12,
    Date = 91,
    Time = 92,
    Timestamp = 93,
    Other = 1111,
    Blob = 2004,
    Clob = 2005,
    TimestampWithTimeZone = 2014,
}

impl JdbcType {
    /// Returns the type that Debezium 3.7 gives a column.
    pub(crate) fn of(kind: &ColumnKind) -> Self {
        match kind {
            ColumnKind::Int { bytes: 1, .. } => Self::TinyInt,
            ColumnKind::Int { bytes: 2, .. } => Self::SmallInt,
            ColumnKind::Int { bytes: 8, .. } => Self::BigInt,
            ColumnKind::Int { .. } | ColumnKind::Year => Self::Integer,
            ColumnKind::Decimal { .. } => Self::Decimal,
            ColumnKind::Float => Self::Float,
            ColumnKind::Double => Self::Double,
            ColumnKind::Bit { .. } => Self::Bit,
            ColumnKind::Date => Self::Date,
            ColumnKind::Time { .. } => Self::Time,
            ColumnKind::DateTime { .. } => Self::Timestamp,
            ColumnKind::Timestamp { .. } => Self::TimestampWithTimeZone,
            ColumnKind::Char { .. } | ColumnKind::Enum { .. } | ColumnKind::Set { .. } => Self::Char,
            ColumnKind::VarChar { .. } | ColumnKind::Text { .. } => Self::VarChar,
            ColumnKind::Binary { .. } => Self::Binary,
            ColumnKind::VarBinary { .. } => Self::VarBinary,
            ColumnKind::Blob { .. } => Self::Blob,
            ColumnKind::Json | ColumnKind::Geometry | ColumnKind::Vector => Self::Other,
        }
    }
}
