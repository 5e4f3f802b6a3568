//! Small tables and rows for unit tests, in this crate and in those that depend on it.

use std::sync::Arc;

use crate::definition::TableDefinition;
use crate::row::layout::Row;
use crate::sql::name::TableName;
use crate::table::schema::{Column, ColumnKind, TableSchema};

/// Returns a table with these columns. The first `key` columns form its primary key.
pub fn table_of(kinds: Vec<ColumnKind>, key: usize) -> TableSchema {
    let column = |(at, kind)| Column::new(format!("c{at}"), kind);
    let columns = kinds.into_iter().enumerate().map(column).collect();
    TableSchema::new(TableName::new("s", "t"), columns, key)
}

/// `t(id INT, v INT)` with key `id`.
pub fn table_with_key() -> TableSchema {
    let column = |name| Column {
        is_nullable: false,
        ..Column::new(name, ColumnKind::INT)
    };
    TableSchema::new(TableName::new("s", "t"), vec![column("id"), column("v")], 1)
}

pub fn row(id: i32, value: i32) -> Row {
    let mut bytes = vec![0];
    bytes.extend(id.to_le_bytes());
    bytes.extend(value.to_le_bytes());
    Row(bytes.into())
}

/// Returns a pseudorandom column type. All variants are equally likely.
pub fn column_kind(seed: u64) -> ColumnKind {
    let one_to = |max: u32| 1 + (seed >> 32) as u32 % max;
    let fsp = one_to(7) as u8 - 1;
    let length_bytes = one_to(4) as u8;
    let bytes_max = one_to(1019);
    let precision = one_to(65) as u8;
    let labels = |count: u32| (0..count).map(|at| format!("l{at}")).collect();
    let kinds = [
        ColumnKind::Int {
            bytes: [1, 2, 3, 4, 8][one_to(5) as usize - 1],
            unsigned: one_to(2) == 1,
        },
        ColumnKind::Decimal {
            precision,
            scale: (seed >> 16) as u8 % (precision.min(30) + 1),
        },
        ColumnKind::Float,
        ColumnKind::Double,
        ColumnKind::Bit { bits: one_to(64) as u8 },
        ColumnKind::Year,
        ColumnKind::Date,
        ColumnKind::Time { fsp },
        ColumnKind::DateTime { fsp },
        ColumnKind::Timestamp { fsp },
        ColumnKind::Char { bytes_max },
        ColumnKind::VarChar { bytes_max },
        ColumnKind::Binary { bytes: one_to(255) },
        ColumnKind::VarBinary { bytes_max },
        ColumnKind::Blob { length_bytes },
        ColumnKind::Text { length_bytes },
        ColumnKind::Json,
        ColumnKind::Geometry,
        ColumnKind::Vector,
        ColumnKind::Enum {
            members: labels(one_to(299)),
        },
        ColumnKind::Set {
            members: labels(one_to(64)),
        },
    ];
    kinds[usize::from(seed as u16) % kinds.len()].clone()
}

/// Parses a definition of a table in the schema `s`.
pub fn parsed(create_sql: &str) -> Arc<TableDefinition> {
    Arc::new(TableDefinition::parse(create_sql, "s").expect(create_sql))
}

impl ColumnKind {
    pub const INT: Self = Self::Int {
        bytes: 4,
        unsigned: false,
    };
    pub const TINYINT_UNSIGNED: Self = Self::Int {
        bytes: 1,
        unsigned: true,
    };
}
