//! Row keys: extracting them from a row, and ordering them as the server does, where that is possible without the server.
//!
//! Fed by the interleaver, the chunk reader and the applier. Strings are not ordered here: only the server knows its collations
//! (`peer_mysql::source::chunks::key_oracle`). ENUM, SET, FLOAT and DOUBLE keys are left to the server too.

use std::cmp::Ordering;

use crate::row::change::Key;
use crate::row::layout::{Row, RowError, RowLayout};
use crate::row::value::{little_endian, signed_little_endian};
use crate::table::schema::{ColumnKind, TableSchema};
use crate::table::transform::ColumnRole;

/// Whether a table's keys can be ordered locally or only by the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum KeyOrder {
    /// `compare` produces the same order as the server.
    Rust,
    /// Only the server can order the keys.
    Server,
}

impl KeyOrder {
    /// Returns how this table's keys can be ordered. Returns `Rust` for a keyless table, which has nothing to order.
    pub fn of(table: &TableSchema) -> Self {
        // Origins are compared as bytes. They are known to differ in any collation, and their order does not matter.
        let origin = (0..).take_while(|at| table.role(*at) == Some(ColumnRole::Origin)).count();
        let mut ordinals = table.key.iter().flat_map(|key| &key.columns).filter(|at| **at >= origin);
        if ordinals.all(|at| table.columns.get(*at).is_none_or(|column| is_locally_ordered(&column.kind))) {
            Self::Rust
        } else {
            Self::Server
        }
    }
}

fn key_kinds(table: &TableSchema) -> impl Iterator<Item = &ColumnKind> {
    let columns = table.key.iter().flat_map(|key| &key.columns);
    columns.filter_map(|at| table.columns.get(*at)).map(|column| &column.kind)
}

/// Whether values of this kind can be ordered without the server.
pub fn is_locally_ordered(kind: &ColumnKind) -> bool {
    use ColumnKind as K;
    match kind {
        K::Int { .. } | K::Decimal { .. } | K::Bit { .. } | K::Year | K::Date => true,
        K::Time { .. } | K::DateTime { .. } | K::Timestamp { .. } | K::Binary { .. } | K::VarBinary { .. } => true,
        K::Float | K::Double | K::Char { .. } | K::VarChar { .. } | K::Blob { .. } | K::Text { .. } => false,
        K::Json | K::Geometry | K::Vector | K::Enum { .. } | K::Set { .. } => false,
    }
}

/// Returns the key of a row; `None` for a keyless table.
pub fn key_of(table: &TableSchema, layout: &RowLayout, row: &Row) -> Result<Option<Key>, RowError> {
    let Some(key) = &table.key else {
        return Ok(None);
    };
    let values = layout.values(row)?;
    let value_at = |at: &usize| {
        values
            .get(*at)
            .copied()
            .flatten()
            .map(<[u8]>::to_vec)
            .ok_or(RowError::NoKeyValue { column: *at })
    };
    key.columns
        .iter()
        .map(value_at)
        .collect::<Result<_, _>>()
        .map(|values| Some(Key(values)))
}

/// Compares two keys of this table in the server's order. Valid only if `KeyOrder::of` returns `Rust`.
pub fn compare(table: &TableSchema, left: &Key, right: &Key) -> Ordering {
    debug_assert_eq!(
        KeyOrder::of(table),
        KeyOrder::Rust,
        "the server orders the keys of {}",
        table.name
    );
    let pairs = left.0.iter().zip(&right.0);
    let different = key_kinds(table)
        .zip(pairs)
        .map(|(kind, (a, b))| compare_values(kind, a, b))
        .find(|order| order.is_ne());
    different.unwrap_or_else(|| left.0.len().cmp(&right.0.len()))
}

/// Compares two values. `is_locally_ordered` must be true for their kind.
pub fn compare_values(kind: &ColumnKind, left: &[u8], right: &[u8]) -> Ordering {
    match kind {
        ColumnKind::Int { unsigned: false, .. } => signed_little_endian(left).cmp(&signed_little_endian(right)),
        ColumnKind::Int { .. } | ColumnKind::Date => little_endian(left).cmp(&little_endian(right)),
        // MySQL stores these types big-endian with an offset or a flipped sign bit, so that they compare as bytes. Removing the
        // trailing zero bytes of BINARY does not change its order.
        _ => left.cmp(right),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fixtures::{column_kind, table_of};
    use crate::row::temporal::{DateTimeValue, TimeValue};
    use crate::row::value::Value;
    use crate::table::schema::Storage;

    fn orderable() -> impl Strategy<Value = ColumnKind> {
        any::<u64>()
            .prop_map(column_kind)
            .prop_filter("ordered by the server", is_locally_ordered)
    }

    /// Returns a valid encoding of a random value, with temporal fields and decimal digits within their ranges.
    fn canonical(kind: &ColumnKind, random: u64) -> Vec<u8> {
        let ColumnKind::Binary { bytes } = kind else {
            return match kind.storage() {
                Storage::Fixed(length) => fixed(kind, usize::from(length), random),
                Storage::Prefixed(_) => random.to_be_bytes()[usize::try_from(random % 8).unwrap()..].to_vec(),
            };
        };
        let mut value = random.to_be_bytes()[..usize::try_from(random % 8).unwrap().min(*bytes as usize)].to_vec();
        while value.last() == Some(&0) {
            value.pop();
        }
        value
    }

    fn fixed(kind: &ColumnKind, length: usize, random: u64) -> Vec<u8> {
        let mut raw = random.to_le_bytes().repeat(4)[..length].to_vec();
        match kind {
            ColumnKind::Time { .. } => temporal(3, length, random, random & 1 == 1),
            ColumnKind::DateTime { .. } => temporal(5, length, random, false),
            ColumnKind::Timestamp { .. } => temporal(4, length, random, false),
            ColumnKind::Decimal { .. } => {
                let is_negative = random & 1 == 1;
                raw.fill(0);
                let last = raw.len() - 1;
                raw[last] = u8::try_from(random % 9).unwrap();
                raw[0] ^= 0x80;
                if is_negative {
                    raw.iter_mut().for_each(|byte| *byte = !*byte);
                }
                raw
            }
            ColumnKind::Bit { bits } if bits % 8 != 0 => {
                raw[0] &= (1 << (bits % 8)) - 1;
                raw
            }
            _ => raw,
        }
    }

    /// Encodes a time of less than a minute as one big-endian number: the seconds in `whole` bytes, then the fraction at two
    /// digits per byte. TIME and DATETIME are offset by half their range, so negative values fall below that offset.
    fn temporal(whole: usize, length: usize, random: u64, is_negative: bool) -> Vec<u8> {
        let fraction_bytes = u32::try_from(length - whole).unwrap();
        let fraction = (random >> 8) % 100u64.pow(fraction_bytes);
        let size = i64::try_from((random % 60) << (8 * fraction_bytes) | fraction).unwrap();
        let offset = if whole == 4 { 0 } else { 1i64 << (8 * length - 1) };
        let stored = offset + if is_negative { -size } else { size };
        stored.to_be_bytes()[8 - length..].to_vec()
    }

    fn micros(time: &TimeValue) -> i64 {
        let seconds = (i64::from(time.hours) * 60 + i64::from(time.minutes)) * 60 + i64::from(time.seconds);
        let size = seconds * 1_000_000 + i64::from(time.micros);
        if time.is_negative { -size } else { size }
    }

    fn parts(d: &DateTimeValue) -> (u16, u8, u8, u8, u8, u8, u32) {
        (d.year, d.month, d.day, d.hours, d.minutes, d.seconds, d.micros)
    }

    fn by_value(left: &Value<'_>, right: &Value<'_>) -> Ordering {
        match (left, right) {
            (Value::Int(a), Value::Int(b)) => a.cmp(b),
            (Value::UInt(a) | Value::Bit(a), Value::UInt(b) | Value::Bit(b)) => a.cmp(b),
            (Value::Year(a), Value::Year(b)) => a.cmp(b),
            (Value::Time(a), Value::Time(b)) => micros(a).cmp(&micros(b)),
            (Value::Date(a) | Value::DateTime(a), Value::Date(b) | Value::DateTime(b)) => parts(a).cmp(&parts(b)),
            (Value::Timestamp { seconds: a, micros: x }, Value::Timestamp { seconds: b, micros: y }) => (a, x).cmp(&(b, y)),
            (Value::Bytes(a), Value::Bytes(b)) => a.cmp(b),
            // The values differ only in their sign and last digit, so parsing them as floats preserves their order.
            (Value::Decimal(a), Value::Decimal(b)) => a.parse::<f64>().unwrap().partial_cmp(&b.parse().unwrap()).unwrap(),
            other => unreachable!("{other:?}"),
        }
    }

    proptest! {
        #[test]
        fn key_order_matches_value_order(kind in orderable(), a in any::<u64>(), b in any::<u64>()) {
            let table = table_of(vec![kind.clone()], 1);
            let (a, b) = (canonical(&kind, a), canonical(&kind, b));
            let values = (Value::decode(&kind, &a).unwrap(), Value::decode(&kind, &b).unwrap());
            let expected = by_value(&values.0, &values.1);
            let found = compare(&table, &Key(vec![a.clone()]), &Key(vec![b.clone()]));
            let is_minus_zero = matches!(&values, (Value::Decimal(a), Value::Decimal(b)) if a != b && expected.is_eq());
            prop_assert!(found == expected || is_minus_zero, "{:?} {:?}: {:?}", values.0, values.1, found);
        }
    }

    #[test]
    fn first_different_column_decides() {
        let table = table_of(vec![ColumnKind::INT; 2], 2);
        let key = |a: i32, b: i32| Key(vec![a.to_le_bytes().to_vec(), b.to_le_bytes().to_vec()]);
        assert_eq!(compare(&table, &key(-1, 9), &key(0, 1)), Ordering::Less);
        assert_eq!(compare(&table, &key(3, -256), &key(3, -1)), Ordering::Less);
        assert_eq!(compare(&table, &key(3, 7), &key(3, 7)), Ordering::Equal);
    }

    #[test]
    fn string_keys_need_server_ordering() {
        assert_eq!(
            KeyOrder::of(&table_of(vec![ColumnKind::VarChar { bytes_max: 4 }], 1)),
            KeyOrder::Server
        );
        assert_eq!(
            KeyOrder::of(&table_of(vec![ColumnKind::VarBinary { bytes_max: 4 }], 1)),
            KeyOrder::Rust
        );
        assert_eq!(KeyOrder::of(&table_of(vec![ColumnKind::Json], 0)), KeyOrder::Rust);
    }

    #[test]
    fn key_uses_index_order_and_rejects_null() {
        let mut table = table_of(vec![ColumnKind::Year, ColumnKind::Binary { bytes: 4 }], 2);
        table.key.as_mut().unwrap().columns = vec![1, 0];
        let layout = RowLayout::new(&table);
        let row = layout.build(&[Some(&[120]), Some(b"ab")]).unwrap();
        assert_eq!(key_of(&table, &layout, &row), Ok(Some(Key(vec![b"ab".to_vec(), vec![120]]))));
        let row = layout.build(&[None, Some(b"ab")]).unwrap();
        assert_eq!(key_of(&table, &layout, &row), Err(RowError::NoKeyValue { column: 0 }));
    }
}
