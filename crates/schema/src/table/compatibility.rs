//! Whether an existing table on the target can store the rows of a source table.
//!
//! Used both by `peer_mysql::preflight` before a job runs and by `peer_mysql::sink::tables::create` when it starts, so that the two
//! agree. It compares the key and the columns as the binlog describes them, not the text of the definitions: servers print
//! the same type in different ways, and a table may lack a check or an index that its server does not support. The target
//! table may have wider types, provided that they store every source value in the same form. It may also have extra columns,
//! provided that an insert can omit them.

use crate::definition::index::Index;
use crate::definition::server::ServerVersion;
use crate::definition::{ColumnDefinition, DataType, TableDefinition};
use crate::sql::name::{has_name, is_same_name};
use crate::table::contract::TableKind;
use crate::table::schema::{Column, ColumnKind, TableSchema};

/// Returns the capacity in bytes of a TEXT or BLOB with a length prefix of this size.
fn capacity(length_bytes: u8) -> u64 {
    (1 << (8 * u64::from(length_bytes))) - 1
}

/// Whether every value of the source's type can be stored in the target's type, and is written and displayed identically there. A
/// larger scale is not accepted, because the server displays the extra digits.
pub fn can_store(found: &ColumnKind, wanted: &ColumnKind) -> bool {
    use ColumnKind::{Blob, Char, Decimal, Enum, Int, Set, Text, VarBinary, VarChar};
    match (wanted, found) {
        (
            Int { bytes, unsigned },
            Int {
                bytes: larger,
                unsigned: is_unsigned,
            },
        ) => match (unsigned, is_unsigned) {
            (true, false) => larger > bytes,
            (false, true) => false,
            _ => larger >= bytes,
        },
        (
            Decimal { precision, scale },
            Decimal {
                precision: larger,
                scale: same,
            },
        ) => larger >= precision && same == scale,
        (Char { bytes_max }, Char { bytes_max: larger } | VarChar { bytes_max: larger })
        | (VarChar { bytes_max }, VarChar { bytes_max: larger })
        | (VarBinary { bytes_max }, VarBinary { bytes_max: larger }) => larger >= bytes_max,
        (VarChar { bytes_max }, Text { length_bytes }) | (VarBinary { bytes_max }, Blob { length_bytes }) => {
            capacity(*length_bytes) >= u64::from(*bytes_max)
        }
        (Text { length_bytes }, Text { length_bytes: larger }) | (Blob { length_bytes }, Blob { length_bytes: larger }) => {
            larger >= length_bytes
        }
        // ENUM and SET values are replicated as numbers, so the target may only have extra members at the end.
        (Enum { members }, Enum { members: more }) | (Set { members }, Set { members: more }) => more.starts_with(members),
        _ => wanted == found,
    }
}

/// Whether a strict session that writes a value of the type `wanted` to a column of the type `found` either stores that value or
/// fails. With other types, the server may round or truncate it without an error.
pub fn stores_or_rejects(found: &ColumnKind, wanted: &ColumnKind) -> bool {
    use ColumnKind::{
        Bit, Blob, Char, Date, DateTime, Decimal, Double, Enum, Float, Int, Json, Set, Text, Time, Timestamp, VarBinary, VarChar,
    };
    match (wanted, found) {
        (Int { .. }, Int { .. } | Decimal { .. })
        | (Int { .. } | Decimal { .. } | Char { .. } | Json, Char { .. } | VarChar { .. } | Text { .. })
        | (VarBinary { .. } | Blob { .. }, VarBinary { .. } | Blob { .. })
        | (Bit { .. }, Bit { .. })
        | (Float, Double)
        | (Date, DateTime { .. }) => true,
        (Decimal { scale: digits, .. }, Decimal { scale: stored, .. })
        | (Time { fsp: digits }, Time { fsp: stored })
        | (DateTime { fsp: digits }, DateTime { fsp: stored })
        | (Timestamp { fsp: digits }, Timestamp { fsp: stored }) => stored >= digits,
        (Enum { members }, Enum { members: stored }) | (Set { members }, Set { members: stored }) => {
            members.iter().zip(stored).all(|(member, stored)| member == stored)
        }
        // A shorter string would drop trailing spaces.
        _ => can_store(found, wanted) || is_vector_pair(wanted, found),
    }
}

/// Whether `found` is a `FLOAT(M,D)` or `DOUBLE(M,D)` that may round the values of `wanted`. A `ColumnKind` does not include D.
pub fn rounds_floats(found: &ColumnDefinition, wanted: &ColumnDefinition) -> bool {
    let scale = |column: &ColumnDefinition| match column.data_type {
        DataType::Float { digits, .. } => digits.map(|(_, scale)| scale),
        _ => None,
    };
    scale(found).is_some_and(|stored| scale(wanted).is_none_or(|digits| stored < digits))
}

/// Describes each column of `found` that [`rounds_floats`].
pub fn rounding_differences(wanted: &TableDefinition, found: &TableDefinition) -> impl Iterator<Item = String> {
    let rounding = found
        .columns
        .iter()
        .filter(|own| wanted.column(&own.name).is_some_and(|wanted| rounds_floats(own, wanted)));
    rounding.map(|own| format!("column `{}` with fewer fractional digits than on the source", own.name))
}

/// The longest column that InnoDB can index in every row format.
const INDEXED_BYTES_MAX: u64 = 767;

/// Gives the columns of `table` the larger types that they have in `current`, and, outside the key, its nullability. `current_name`
/// returns a column's name there.
pub fn keep_wider_columns(table: &mut TableDefinition, current: &TableDefinition, current_name: impl Fn(&str) -> Option<String>) {
    let key: Vec<String> = table
        .row_key()
        .into_iter()
        .flat_map(Index::columns)
        .map(str::to_owned)
        .collect();
    let new_indexes = table.indexes.iter().filter(|index| current.index(&index.name).is_none());
    let newly_indexed: Vec<String> = new_indexes.flat_map(Index::columns).map(str::to_owned).collect();
    for column in table.columns.iter_mut().filter(|column| column.generated.is_none()) {
        let Some(own) = current_name(&column.name).and_then(|name| current.column(&name)) else {
            continue;
        };
        let [found, wanted] = [own, column].map(Column::from);
        // A longer string may not fit an index, and a TEXT or BLOB cannot have a literal default.
        let is_short = match found.kind {
            ColumnKind::Char { bytes_max } | ColumnKind::VarChar { bytes_max } => u64::from(bytes_max) <= INDEXED_BYTES_MAX,
            _ => false,
        };
        let is_allowed = own.data_type.is_blob() == column.data_type.is_blob()
            && (is_short || !own.data_type.has_charset() || !has_name(&newly_indexed, &column.name));
        if is_allowed && found.kind != wanted.kind && can_store(&found.kind, &wanted.kind) && found.charset == wanted.charset {
            column.data_type = own.data_type.clone();
        }
        if own.is_nullable && !has_name(&key, &column.name) {
            column.allow_null();
        }
    }
}

/// Returns the SQL condition for a value of the wider column `name` that the type `wanted` cannot hold. `None` if the type never
/// `can_store` more than itself.
pub fn overflow_condition(name: &str, wanted: &ColumnKind) -> Option<String> {
    use ColumnKind::{Blob, Char, Decimal, Enum, Int, Set, Text, VarBinary, VarChar};
    Some(match wanted {
        Int { bytes, unsigned } => {
            let count = 1_i128 << (8 * bytes);
            let min = if *unsigned { 0 } else { -count / 2 };
            format!("{name} NOT BETWEEN {min} AND {}", min + count - 1)
        }
        Decimal { precision, scale } => format!("ABS({name}) >= 1{}", "0".repeat(usize::from(precision - scale))),
        Char { bytes_max } | VarChar { bytes_max } | VarBinary { bytes_max } => format!("LENGTH({name}) > {bytes_max}"),
        Text { length_bytes } | Blob { length_bytes } => format!("LENGTH({name}) > {}", capacity(*length_bytes)),
        Enum { members } => format!("CAST({name} AS UNSIGNED) > {}", members.len()),
        Set { members } => format!("CAST({name} AS UNSIGNED) >> {} > 0", members.len()),
        _ => return None,
    })
}

/// MariaDB stores a VECTOR as a VARBINARY. Both servers reject a value that is too long or is not a vector.
fn is_vector_pair(wanted: &ColumnKind, found: &ColumnKind) -> bool {
    use ColumnKind::{VarBinary, Vector};
    matches!((wanted, found), (Vector, VarBinary { .. }) | (VarBinary { .. }, Vector))
}

/// Returns the differences that make the table unusable; empty if it is compatible. `wanted` are the columns that the target
/// should have, and `needed` are the names of the existing columns that an insert cannot omit.
pub fn column_differences(wanted: &[Column], found: &[Column], needed: &[String]) -> Vec<String> {
    let is_same = |one: &Column, other: &Column| one.name.to_lowercase() == other.name.to_lowercase();
    let is_needed = |column: &Column| needed.iter().any(|name| name.to_lowercase() == column.name.to_lowercase());
    let mut mismatches = Vec::new();
    for column in wanted {
        match found.iter().find(|other| is_same(column, other)) {
            None => mismatches.push(format!("no column `{}`", column.name)),
            Some(other) => mismatches.extend(column_difference(column, other)),
        }
    }
    let (known, extra): (Vec<&Column>, Vec<&Column>) = found
        .iter()
        .partition(|other| wanted.iter().any(|column| is_same(column, other)));
    let missed = extra.into_iter().filter(|column| is_needed(column));
    mismatches.extend(missed.map(|column| {
        format!(
            "an extra column `{}` that has no default and is not on the source",
            column.name
        )
    }));
    let is_in_order = wanted.iter().zip(known).all(|(one, other)| is_same(one, other));
    if mismatches.is_empty() && !is_in_order {
        mismatches.push("its columns in a different order".to_owned());
    }
    mismatches
}

/// Describes the key of `wanted` if the existing table lacks it. A key on a column prefix does not count, because it could treat
/// two different rows of the source as one.
pub fn key_difference(wanted: &TableSchema, found: &TableDefinition) -> Option<String> {
    let name = &wanted.key.as_ref()?.index;
    let columns = wanted.key_names();
    let found = found
        .index(name)
        .filter(|index| index.is_unique())
        .and_then(Index::whole_columns);
    let is_same = found.is_some_and(|found| found.iter().map(|name| name.to_lowercase()).eq(columns.iter().cloned()));
    (!is_same).then(|| format!("no unique key `{name}` of {}", columns.join(", ")))
}

pub fn column_difference(wanted: &Column, found: &Column) -> Option<String> {
    let name = &wanted.name;
    if let (ColumnKind::Text { .. }, ColumnKind::Json) = (&wanted.kind, &found.kind) {
        return Some(format!(
            "column `{name}` of type json, which cannot keep the source's text unchanged (make it LONGTEXT on the target)"
        ));
    }
    if !can_store(&found.kind, &wanted.kind) && !is_vector_pair(&wanted.kind, &found.kind) {
        return Some(format!(
            "column `{name}` of type {}, although its type on the source is {}",
            found.kind, wanted.kind
        ));
    }
    if wanted.charset != found.charset {
        let charset = found.charset.as_deref().unwrap_or("none");
        return Some(format!("column `{name}` with character set {charset}"));
    }
    if wanted.is_nullable && !found.is_nullable {
        return Some(format!("column `{name}` NOT NULL"));
    }
    match (wanted.is_generated, found.is_generated) {
        (true, false) => Some(format!(
            "column `{name}` as an ordinary column, although it is generated on the source (to fill it, set to = {{ \
             plain_columns = [\"{name}\"] }} in [[tables]])"
        )),
        (false, true) => Some(format!(
            "column `{name}` as a generated column, although it is not generated on the source"
        )),
        _ => None,
    }
}

/// Returns a source table's columns with the types in which `server` stores their values. MariaDB has no JSON type.
pub fn stored_columns(columns: &[Column], server: ServerVersion) -> Vec<Column> {
    let mut columns = columns.to_vec();
    for column in &mut columns {
        if column.kind == ColumnKind::Json && server.is_mariadb() {
            column.kind = ColumnKind::Text { length_bytes: 4 };
            column.charset = Some("utf8mb4".to_owned());
        }
    }
    columns
}

/// Returns `found` in the order of `wanted`, unless a table of this kind must have that order. Shards may order their columns
/// differently.
pub fn in_required_order(mut found: Vec<Column>, wanted: &[Column], kind: TableKind) -> Vec<Column> {
    if !matches!(kind, TableKind::Mirror | TableKind::TwoWay) {
        found.sort_by_key(|own| wanted.iter().position(|column| is_same_name(&column.name, &own.name)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::schema::ColumnKind;

    fn mismatches(change: impl FnOnce(&mut Vec<Column>)) -> Vec<String> {
        let wanted = vec![Column::new("a", ColumnKind::Float), Column::new("b", ColumnKind::Float)];
        let mut found = wanted.clone();
        change(&mut found);
        column_differences(&wanted, &found, &["c".to_owned()])
    }

    #[test]
    fn wider_table_is_compatible() {
        let int = |bytes, unsigned| ColumnKind::Int { bytes, unsigned };
        let decimal = |precision, scale| ColumnKind::Decimal { precision, scale };
        let varchar = |bytes_max| ColumnKind::VarChar { bytes_max };
        let text = |length_bytes| ColumnKind::Text { length_bytes };
        let labels = |members: &[&str]| ColumnKind::Enum {
            members: members.iter().map(|member| (*member).to_owned()).collect(),
        };
        for (wanted, found, fits) in [
            (int(4, false), int(8, false), true),
            (int(8, false), int(4, false), false),
            (int(4, true), int(8, false), true),
            (int(4, true), int(4, false), false),
            (int(4, false), int(8, true), false),
            (decimal(8, 2), decimal(10, 2), true),
            (decimal(8, 2), decimal(10, 4), false),
            (varchar(200), varchar(800), true),
            (varchar(800), varchar(200), false),
            (ColumnKind::Char { bytes_max: 8 }, varchar(8), true),
            (varchar(8), ColumnKind::Char { bytes_max: 8 }, false),
            (varchar(255), text(1), true),
            (varchar(256), text(1), false),
            (text(2), text(4), true),
            (labels(&["a"]), labels(&["a", "b"]), true),
            (labels(&["a"]), labels(&["b", "a"]), false),
            (ColumnKind::Float, ColumnKind::Double, false),
        ] {
            assert_eq!(can_store(&found, &wanted), fits, "{wanted} into {found}");
            assert!(!fits || stores_or_rejects(&found, &wanted), "{wanted} into {found}");
        }
        for (wanted, found, is_safe) in [
            (int(8, false), int(4, true), true),
            (int(4, false), ColumnKind::Float, false),
            (decimal(8, 2), decimal(8, 4), true),
            (decimal(8, 2), decimal(9, 1), false),
            (varchar(8), ColumnKind::Char { bytes_max: 8 }, false),
            (labels(&["a", "b"]), labels(&["a"]), true),
            (labels(&["a", "b"]), labels(&["b"]), false),
            (labels(&["a"]), text(2), false),
        ] {
            assert_eq!(stores_or_rejects(&found, &wanted), is_safe, "{wanted} into {found}");
        }
        let column = |name: &str| Column::new(name, ColumnKind::Float);
        assert!(
            mismatches(|found| found.insert(1, column("d"))).is_empty(),
            "it has a default"
        );
        assert!(mismatches(|found| found.push(column("c")))[0].contains("has no default"));
    }

    #[test]
    fn incompatible_table_lists_differences() {
        assert!(mismatches(|_| {}).is_empty());
        assert_eq!(mismatches(|found| drop(found.pop())), ["no column `b`"]);
        assert_eq!(
            mismatches(|found| found[1].name = "c".into()),
            [
                "no column `b`",
                "an extra column `c` that has no default and is not on the source"
            ]
        );
        assert_eq!(mismatches(|found| found[1].is_nullable = false), ["column `b` NOT NULL"]);
        assert_eq!(
            mismatches(|found| found[1].kind = ColumnKind::BIGINT_UNSIGNED),
            ["column `b` of type bigint unsigned, although its type on the source is float"]
        );
        assert_eq!(mismatches(|found| found.reverse()), ["its columns in a different order"]);
        assert!(mismatches(|found| found[0].is_generated = true)[0].contains("generated"));
    }
}
