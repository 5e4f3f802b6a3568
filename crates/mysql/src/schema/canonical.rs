//! Encodes the rows of a SELECT as canonical row bytes, which are identical to a FULL binlog image of the same row. JSON values
//! match the binlog's once both are in normal form (`peer_schema::json::tree`).
//!
//! `chunk_reader` feeds it binary protocol rows from a session for `SessionPurpose::ReadRows`.
//! `peer_replication::copy::copy_state` merges these rows with those of the binlog, and compares keys as bytes.
//! `peer_schema::row::layout` adds the null bitmap and length prefixes.

use itertools::Itertools;
use mysql_async::Value;
use peer_schema::json::PARTS_MARK;
use peer_schema::json::scalar_paths::ScalarPaths;
use peer_schema::json::stored_text::VERBATIM;
use peer_schema::json::text::{self, OPAQUE_CODE, TYPE_CODES};
use peer_schema::json::tree::JsonTree;
use peer_schema::quote;
use peer_schema::row::{Key, Row, RowError, RowLayout, decimal};
use peer_schema::table::{Column, ColumnKind, ReadTable, RowKey, Storage, TableSchema};
use time::{Date, Month, OffsetDateTime};

use crate::flavor::Flavor;

/// Size above which the value types of a JSON document are collected in two passes. A single pass takes quadratic time (one
/// second for 200,000 scalars on MySQL 9.7.4, four seconds for twice as many), but is faster below 64 KiB.
const LARGE_BYTES: u32 = 64 << 10;
/// Selected in place of a document's value types if the server stores JSON as text.
const NO_TYPES: &str = "text";

/// Offset that is added to a packed DATETIME value so that stored values compare correctly as bytes. `TIME_OFFSET` does the same
/// for the seconds of a TIME.
const DATETIME_OFFSET: u64 = 0x80_0000_0000;
const TIME_OFFSET: i64 = 0x80_0000;

/// A selected value does not match its column: the definition changed during the copy, or the server sent an unexpected form.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CanonicalError {
    /// The value has an unexpected type or is out of range.
    #[error("column `{column}`: expected {expected}, found {found}")]
    Value {
        column: String,
        expected: &'static str,
        /// The type of the received value. The value itself is not included.
        found: &'static str,
    },
    #[error(transparent)]
    Row(#[from] RowError),
}

/// What is known about the documents in a table's JSON columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum JsonShapes {
    #[default]
    Unknown,
    /// The paths that each JSON column has had so far.
    Known(Vec<ScalarPaths>),
    /// The documents are too varied, so the types of all their scalars are selected.
    Varied,
}

impl JsonShapes {
    /// Adds the paths of rows that `RowEncoder` has encoded.
    pub(crate) fn learn(&mut self, table: &TableSchema, rows: &[Row]) {
        let layout = RowLayout::new(table);
        let columns: Vec<usize> = (0..layout.columns()).filter(|at| layout.is_json(*at)).collect();
        let mut known = match std::mem::replace(self, Self::Varied) {
            Self::Unknown => vec![ScalarPaths::default(); columns.len()],
            Self::Known(known) => known,
            Self::Varied => return,
        };
        for row in rows {
            let Ok(values) = layout.values(row) else { return };
            for (paths, at) in known.iter_mut().zip(&columns) {
                if values[*at].is_some_and(|document| !JsonTree::decode(document).is_ok_and(|tree| paths.learn(&tree))) {
                    return;
                }
            }
        }
        *self = Self::Known(known);
    }
}

/// Returns `SELECT select_list rest`, but with only the value types at these paths, which are those of `JsonShapes::Known`.
pub(crate) fn select_rows_at_paths(table: &dyn ReadTable, flavor: Flavor, paths: &[ScalarPaths], rest: &str) -> String {
    let mut paths = paths.iter();
    let types = |document: &str| {
        let paths = paths.next().map_or(&[][..], ScalarPaths::as_slice);
        let type_at = |path| format!("IFNULL(JSON_TYPE(JSON_EXTRACT({document}, '{path}')), '')");
        format!(
            "CONCAT_WS(',', {})",
            paths.iter().map(type_at).chain(["''".to_owned()]).join(", ")
        )
    };
    let list = expressions(table, flavor, types, |at| !is_skipped(table, at));
    format!("SELECT {} {rest}", list.join(", "))
}

/// Returns the SELECT list for the rows that `RowEncoder` expects: all columns, followed by the value types within each JSON
/// column. The query must not give the table an alias. For many rows, `select_rows` is faster.
pub(crate) fn select_list(table: &dyn ReadTable, flavor: Flavor) -> String {
    select_only(table, flavor, |at| !is_skipped(table, at))
}

/// Like `select_list`, but selects NULL for generated columns that are not needed to find or write the row on the target.
pub(crate) fn select_written(table: &dyn ReadTable, flavor: Flavor) -> String {
    select_only(table, flavor, |at| {
        let column = &table.columns[at];
        let is_key = table.key.as_ref().is_some_and(|key| key.columns.contains(&at));
        !column.is_generated || is_key || table.is_plain(&column.name)
    })
}

/// Like `select_list`, but selects NULL for virtual columns outside the key.
pub(crate) fn select_stored(table: &TableSchema, flavor: Flavor) -> String {
    let is_key = |at: usize| table.key.as_ref().is_some_and(|key| key.columns.contains(&at));
    select_only(table, flavor, |at| table.is_stored(at) || is_key(at))
}

fn select_only(table: &TableSchema, flavor: Flavor, is_wanted: impl Fn(usize) -> bool) -> String {
    let types = |document: &str| {
        if !flavor.has_json_type() {
            format!("'{NO_TYPES}'")
        } else if flavor.has_json_table() {
            types_of_any_size(document)
        } else {
            type_codes_by_index(&scalars(document))
        }
    };
    expressions(table, flavor, types, is_wanted).join(", ")
}

/// Returns `SELECT select_list rest`, where `rest` begins with FROM and has no LIMIT.
pub(crate) fn select_rows(table: &dyn ReadTable, flavor: Flavor, rest: &str) -> String {
    if flavor.has_json_table() || table.columns.iter().all(|column| column.kind != ColumnKind::Json) {
        return format!("SELECT {} {rest}", select_list(table, flavor));
    }
    // The LIMIT makes the server materialise the rows, so that it collects each document's scalars only once.
    let expressions = expressions(table, flavor, scalars, |at| !is_skipped(table, at));
    let (inner, outer): (Vec<String>, Vec<String>) = (expressions.into_iter().enumerate())
        .map(|(at, expression)| {
            let name = format!("peer_rows.c{at}");
            (
                format!("{expression} AS c{at}"),
                if at < table.columns.len() {
                    name
                } else {
                    type_codes_by_index(&name)
                },
            )
        })
        .unzip();
    format!(
        "SELECT {} FROM (SELECT {} {rest} LIMIT {}) AS peer_rows",
        outer.join(", "),
        inner.join(", "),
        i64::MAX
    )
}

fn expressions(
    table: &TableSchema,
    flavor: Flavor,
    mut types_of: impl FnMut(&str) -> String,
    is_wanted: impl Fn(usize) -> bool,
) -> Vec<String> {
    let columns = || table.columns.iter().enumerate();
    let unless_skipped = |at: usize, expression: String| {
        if is_wanted(at) { expression } else { "NULL".to_owned() }
    };
    let json = columns().filter(|(_, column)| column.kind == ColumnKind::Json);
    let types = json.map(|(at, column)| unless_skipped(at, types_of(&quote::column(&table.name, &column.name))));
    let values = columns().map(|(at, column)| unless_skipped(at, select_expression(column, flavor)));
    values.chain(types).collect()
}

/// Returns SQL for an array of all scalars in a document. The array also includes some of the document's nested objects and
/// arrays.
fn scalars(document: &str) -> String {
    format!("JSON_EXTRACT({document}, '$**[0]')")
}

/// Returns SQL that yields one letter per scalar in a `scalars` array, identifying the scalar's type. Used on servers without
/// `JSON_TABLE`. The array indexes are generated by five joins, one per base-32 digit. Each join is bounded by the array's
/// length.
fn type_codes_by_index(array: &str) -> String {
    let mut from = Vec::new();
    let mut conditions = Vec::new();
    let mut index = "0".to_owned();
    for level in (0..5).rev() {
        let digits: Vec<_> = (0..32_u64)
            .map(|digit| format!("SELECT {} AS n", digit << (5 * level)))
            .collect();
        from.push(format!("({}) d{level}", digits.join(" UNION ALL ")));
        index = format!("{index} + d{level}.n");
        conditions.push(format!("{index} < JSON_LENGTH({array})"));
    }
    format!(
        "(SELECT STRAIGHT_JOIN GROUP_CONCAT({} ORDER BY {index} SEPARATOR '') FROM {} WHERE {})",
        type_code_of(&format!("JSON_EXTRACT({array}, CONCAT('$[', {index}, ']'))")),
        from.join(", "),
        conditions.join(" AND ")
    )
}

/// Returns whether to select NULL instead of a column. Generated columns that the job does not replicate are skipped, because
/// computing a virtual column may fail for some row. Nothing is skipped in keyless and filtered tables, because their rows are
/// compared with binlog rows.
fn is_skipped(table: &dyn ReadTable, at: usize) -> bool {
    let (Some(map), Some(key)) = (table.mapping(), &table.key) else {
        return false;
    };
    let is_replicated = map.columns.is_empty() || map.columns.iter().any(|mapped| mapped.at == at);
    table.columns[at].is_generated && !is_replicated && !key.columns.contains(&at) && map.filter.is_none()
}

/// Returns SQL for the type letters of a document's scalars, in the form that `text::parse` expects. For a large document, the
/// letters for array elements and for object fields are collected separately, which takes the server only linear time.
fn types_of_any_size(document: &str) -> String {
    let mark = char::from(PARTS_MARK);
    let cells = type_codes_at(document, "$**[*]");
    let members = type_codes_at(document, "$**.*");
    format!(
        "IF(JSON_STORAGE_SIZE({document}) > {LARGE_BYTES} AND JSON_TYPE({document}) IN ('ARRAY', 'OBJECT'), \
         CONCAT(IFNULL(({cells}), ''), '{mark}', IFNULL(({members}), '')), ({}))",
        type_codes_at(document, "$**[0]")
    )
}

/// Returns a query for the type letters of a document's scalars, in text order. `$**[0]` matches each scalar once, because a
/// scalar counts as an array that contains itself. It also matches objects, which get no letter.
pub(crate) fn json_types(document: &str, flavor: Flavor) -> String {
    if flavor.has_json_table() {
        type_codes_at(document, "$**[0]")
    } else {
        type_codes_by_index(&scalars(document))
    }
}

fn type_codes_at(document: &str, path: &str) -> String {
    format!(
        "SELECT GROUP_CONCAT({} ORDER BY place SEPARATOR '') FROM JSON_TABLE({document}, '{path}' COLUMNS (place FOR ORDINALITY, \
         leaf JSON PATH '$')) leaves",
        type_code_of("leaf")
    )
}

fn type_code_of(value: &str) -> String {
    let letters: String = TYPE_CODES
        .iter()
        .map(|(name, letter)| format!(" WHEN '{name}' THEN '{letter}'"))
        .collect();
    format!(
        "CASE COALESCE(JSON_TYPE({value}), 'NULL') WHEN 'OBJECT' THEN '' WHEN 'ARRAY' THEN ''{letters} ELSE '{OPAQUE_CODE}' END"
    )
}

/// Returns the SQL expression that selects a column in the form that `RowEncoder` expects.
pub(crate) fn select_expression(column: &Column, flavor: Flavor) -> String {
    let name = quote::identifier(&column.name);
    match column.kind {
        // Read the numeric value, because labels would be converted to the result's character set. Use CAST, because `col + 0` is
        // a double and would lose bits of a SET.
        ColumnKind::Enum { .. } | ColumnKind::Set { .. } => format!("CAST({name} AS UNSIGNED)"),
        _ => flavor.stored_value(column, name),
    }
}

#[derive(Debug)]
pub(crate) struct RowEncoder<'a> {
    table: &'a TableSchema,
    layout: RowLayout,
    scratch: Vec<u8>,
    ends: Vec<Option<usize>>,
    /// Set for the rows of `select_rows_at_paths`.
    paths: Option<&'a [ScalarPaths]>,
    has_missed_type: bool,
}

impl<'a> RowEncoder<'a> {
    /// An encoder for the rows of `select_list(table)`.
    pub(crate) fn new(table: &'a TableSchema) -> Self {
        Self {
            table,
            layout: RowLayout::new(table),
            scratch: Vec::new(),
            ends: Vec::new(),
            paths: None,
            has_missed_type: false,
        }
    }

    /// An encoder for the rows of `select_rows_at_paths`. They are valid only as long as `has_missed_type` is false.
    pub(crate) fn at_paths(table: &'a TableSchema, paths: &'a [ScalarPaths]) -> Self {
        Self {
            paths: Some(paths),
            ..Self::new(table)
        }
    }

    /// Whether a document has had an ambiguous scalar at a path that was not selected.
    pub(crate) fn has_missed_type(&self) -> bool {
        self.has_missed_type
    }

    /// The canonical bytes of one row.
    ///
    /// # Errors
    /// A value does not match its column.
    pub(crate) fn encode(&mut self, values: &[Value]) -> Result<Row, CanonicalError> {
        self.scratch.clear();
        self.ends.clear();
        let mut types = values.iter().skip(self.table.columns.len());
        let mut paths = self.paths.into_iter().flatten();
        for (column, value) in self.table.columns.iter().zip(values) {
            let is_json = column.kind == ColumnKind::Json;
            let types = if is_json {
                types.next().map(|types| (types, paths.next()))
            } else {
                None
            };
            let end = if matches!(value, Value::NULL) {
                None
            } else {
                let expected = match types {
                    Some((types, paths)) => {
                        encode_json(value, types, paths, &mut self.scratch).map(|is_encoded| self.has_missed_type |= !is_encoded)
                    }
                    None => encode_value(&column.kind, value, &mut self.scratch),
                };
                expected.map_err(|expected| type_mismatch(column, value, expected))?;
                Some(self.scratch.len())
            };
            self.ends.push(end);
        }
        let mut start = 0;
        let parts = self.ends.iter().map(|end| {
            end.map(|end| {
                let part = &self.scratch[start..end];
                start = end;
                part
            })
        });
        Ok(self.layout.build(&parts.collect::<Vec<_>>())?)
    }
}

/// Whether `RowEncoder` keeps every bit of these values. It drops the high bytes of a number that comes from a wider column.
pub(crate) fn is_lossless(table: &TableSchema, values: &[Value]) -> bool {
    table.columns.iter().zip(values).all(|(column, value)| {
        let number = match value {
            Value::Int(number) => i128::from(*number),
            Value::UInt(number) => i128::from(*number),
            _ => return true,
        };
        let high_bits = |sign_bits: u8| number >> (8 * fixed_bytes(&column.kind) - sign_bits);
        match column.kind {
            ColumnKind::Int { unsigned: false, .. } => matches!(high_bits(1), 0 | -1),
            ColumnKind::Int { .. } | ColumnKind::Enum { .. } | ColumnKind::Set { .. } => high_bits(0) == 0,
            _ => true,
        }
    })
}

/// Encodes a key. `values` holds only the key columns, in key order.
///
/// # Errors
/// A value does not match its column.
pub(crate) fn encode_key(table: &TableSchema, key: &RowKey, values: &[Value]) -> Result<Key, CanonicalError> {
    let encode = |(at, value): (&usize, &Value)| {
        let column = &table.columns[*at];
        let mut out = Vec::new();
        encode_value(&column.kind, value, &mut out).map_err(|expected| type_mismatch(column, value, expected))?;
        Ok(out)
    };
    key.columns.iter().zip(values).map(encode).collect::<Result<_, _>>().map(Key)
}

fn type_mismatch(column: &Column, value: &Value, expected: &'static str) -> CanonicalError {
    let found = match value {
        Value::NULL => "NULL",
        Value::Bytes(_) => "bytes",
        Value::Int(_) | Value::UInt(_) => "an integer out of range",
        Value::Float(_) => "a float",
        Value::Double(_) => "a double",
        Value::Date(..) => "a date",
        Value::Time(..) => "a time",
    };
    CanonicalError::Value {
        column: column.name.clone(),
        expected,
        found,
    }
}

/// Appends a document as JSONB, or verbatim if the server stores it as text. Returns false if `paths` lacks one of its scalars.
fn encode_json(text: &Value, types: &Value, paths: Option<&ScalarPaths>, out: &mut Vec<u8>) -> Result<bool, &'static str> {
    let types = match types {
        Value::Bytes(types) => types.as_slice(),
        // A document without scalars.
        _ => &[],
    };
    let Value::Bytes(text) = text else { return Err("bytes") };
    if types == NO_TYPES.as_bytes() {
        out.push(VERBATIM);
        out.extend_from_slice(text);
        return Ok(true);
    }
    let parsed = match paths {
        Some(paths) => text::parse_at_paths(text, paths, types),
        None => text::parse(text, types).map(Some),
    };
    let Some(tree) = parsed.map_err(|_| "a JSON document whose text matches the types of its values")? else {
        return Ok(false);
    };
    out.extend_from_slice(&tree.encode());
    Ok(true)
}

/// Appends the canonical bytes of one value; the error names what was expected.
pub(crate) fn encode_value(kind: &ColumnKind, value: &Value, out: &mut Vec<u8>) -> Result<(), &'static str> {
    use ColumnKind as K;
    match (kind, value) {
        (K::Int { bytes, .. }, value) => put_le(out, integer(value)?, *bytes),
        (K::Enum { .. } | K::Set { .. }, value) => put_le(out, integer(value)?, fixed_bytes(kind)),
        (K::Year, value) => put_year(out, integer(value)?)?,
        (K::Decimal { precision, scale }, Value::Bytes(text)) => {
            decimal::push(out, text, *precision, *scale).map_err(|_| "a decimal of the column's precision")?;
        }
        (K::Float, Value::Float(value)) => out.extend_from_slice(&value.to_le_bytes()),
        (K::Double, Value::Double(value)) => out.extend_from_slice(&value.to_le_bytes()),
        (K::Date, Value::Date(year, month, day, ..)) => {
            put_le(out, u64::from(*day) | u64::from(*month) << 5 | u64::from(*year) << 9, 3);
        }
        (K::DateTime { fsp }, Value::Date(year, month, day, hour, minute, second, micros)) => {
            let date = (u64::from(*year) * 13 + u64::from(*month)) << 5 | u64::from(*day);
            let time = u64::from(*hour) << 12 | u64::from(*minute) << 6 | u64::from(*second);
            put_be(out, (date << 17 | time) + DATETIME_OFFSET, 5);
            put_fraction(out, *micros, *fsp);
        }
        (K::Timestamp { fsp }, Value::Date(year, month, day, hour, minute, second, micros)) => {
            let time = u64::from(*hour) * 3600 + u64::from(*minute) * 60 + u64::from(*second);
            put_be(out, epoch_days(*year, *month, *day) * 86_400 + time, 4);
            put_fraction(out, *micros, *fsp);
        }
        (K::Time { fsp }, Value::Time(is_negative, days, hours, minutes, seconds, micros)) => {
            let hours = i64::from(*days) * 24 + i64::from(*hours);
            let whole = hours << 12 | i64::from(*minutes) << 6 | i64::from(*seconds);
            put_time(out, *is_negative, whole, i64::from(*micros), *fsp);
        }
        (K::Binary { .. }, Value::Bytes(bytes)) => out.extend_from_slice(without_trailing_zeros(bytes)),
        (
            K::Bit { .. }
            | K::Char { .. }
            | K::VarChar { .. }
            | K::VarBinary { .. }
            | K::Blob { .. }
            | K::Text { .. }
            | K::Geometry
            | K::Vector,
            Value::Bytes(bytes),
        ) => out.extend_from_slice(bytes),
        (K::Float, _) => return Err("a float"),
        (K::Double, _) => return Err("a double"),
        (K::Date | K::DateTime { .. } | K::Timestamp { .. }, _) => return Err("a date"),
        (K::Time { .. }, _) => return Err("a time"),
        _ => return Err("bytes"),
    }
    Ok(())
}

/// Strips trailing zero bytes. A SELECT pads BINARY(n) values to n bytes, but the binlog omits the padding.
fn without_trailing_zeros(bytes: &[u8]) -> &[u8] {
    let length = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    &bytes[..length]
}

fn fixed_bytes(kind: &ColumnKind) -> u8 {
    match kind.storage() {
        Storage::Fixed(bytes) => bytes,
        Storage::Prefixed(_) => 8,
    }
}

fn integer(value: &Value) -> Result<u64, &'static str> {
    match value {
        Value::Int(value) => Ok(value.cast_unsigned()),
        Value::UInt(value) => Ok(*value),
        _ => Err("an integer"),
    }
}

fn put_le(out: &mut Vec<u8>, value: u64, bytes: u8) {
    out.extend_from_slice(&value.to_le_bytes()[..usize::from(bytes)]);
}

fn put_be(out: &mut Vec<u8>, value: u64, bytes: u8) {
    out.extend_from_slice(&value.to_be_bytes()[8 - usize::from(bytes)..]);
}

/// Appends a YEAR as one byte that holds the offset from 1900. The value 0 means the year 0000.
fn put_year(out: &mut Vec<u8>, year: u64) -> Result<(), &'static str> {
    let stored = if year == 0 {
        Some(0)
    } else {
        year.checked_sub(1900).and_then(|years| u8::try_from(years).ok())
    };
    out.push(stored.ok_or("a year")?);
    Ok(())
}

/// Appends the fractional seconds of a DATETIME or TIMESTAMP, big-endian, with two decimal digits per byte.
fn put_fraction(out: &mut Vec<u8>, micros: u32, fsp: u8) {
    match fsp {
        0 => {}
        1 | 2 => put_be(out, u64::from(micros / 10_000), 1),
        3 | 4 => put_be(out, u64::from(micros / 100), 2),
        _ => put_be(out, u64::from(micros), 3),
    }
}

/// Appends a TIME. Its seconds and fraction are first packed into one signed number. With five or six fractional digits, that
/// number is stored whole. Otherwise it is split again, and the two parts are stored separately.
fn put_time(out: &mut Vec<u8>, is_negative: bool, whole: i64, micros: i64, fsp: u8) {
    let packed = if is_negative {
        -(whole << 24 | micros)
    } else {
        whole << 24 | micros
    };
    let seconds = (packed >> 24) + TIME_OFFSET;
    let fraction = packed % (1 << 24);
    match fsp {
        0 => put_be(out, seconds.cast_unsigned(), 3),
        1 | 2 => {
            put_be(out, seconds.cast_unsigned(), 3);
            put_be(out, (fraction / 10_000).cast_unsigned(), 1);
        }
        3 | 4 => {
            put_be(out, seconds.cast_unsigned(), 3);
            put_be(out, (fraction / 100).cast_unsigned(), 2);
        }
        _ => put_be(out, (packed + (TIME_OFFSET << 24)).cast_unsigned(), 6),
    }
}

/// Days from 1970-01-01; 0 for the zero date, which TIMESTAMP stores as second 0.
fn epoch_days(year: u16, month: u8, day: u8) -> u64 {
    let date = Month::try_from(month).and_then(|month| Date::from_calendar_date(year.into(), month, day));
    let days = date.map_or(0, |date| {
        date.to_julian_day() - const { OffsetDateTime::UNIX_EPOCH.to_julian_day() }
    });
    u64::try_from(days).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(kind: &ColumnKind, value: &Value) -> Vec<u8> {
        let mut out = Vec::new();
        encode_value(kind, value, &mut out).expect("encodable");
        out
    }

    #[test]
    fn days_are_counted_from_1970() {
        assert_eq!(epoch_days(1970, 1, 1), 0);
        assert_eq!(epoch_days(2000, 3, 1), 11_017);
        assert_eq!(epoch_days(2038, 1, 19), 24_855);
        assert_eq!(epoch_days(0, 0, 0), 0);
    }

    #[test]
    fn negative_time_borrows_from_its_seconds() {
        let time = Value::Time(true, 0, 0, 0, 1, 500_000);
        assert_eq!(encoded(&ColumnKind::Time { fsp: 2 }, &time), [0x7F, 0xFF, 0xFE, 0xCE]);
        assert_eq!(
            encoded(&ColumnKind::Time { fsp: 0 }, &Value::Time(false, 34, 22, 59, 59, 0)),
            [0xB4, 0x6E, 0xFB]
        );
    }
}
