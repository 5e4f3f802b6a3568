//! Decodes TABLE_MAP events: maps table IDs to tables, and checks that their columns are as expected.
//!
//! The assembler passes each table map event to this module, and later uses it to look up the table of each rows event. If a
//! map's column types do not match the table's definition, rows would be decoded incorrectly, so this is an error that names the
//! column.

use std::collections::HashMap;
use std::sync::Arc;

use peer_replication::stream::TransactionId;
use peer_schema::definition::ForeignKey;
use peer_schema::sql::name::{TableName, is_same_name};
use peer_schema::table::{ColumnKind, Storage, TableSchema};

use crate::source::binlog::byte_cursor::ByteCursor;
use crate::source::binlog::event::{CorruptEvent, kind};
use crate::source::binlog::origin_mark;
use crate::source::binlog::scope::{HIDDEN_COLUMN, LoggedNames, Scope, ScopeTable};

/// Maximum cached maps before the cache is cleared. The server resends the maps with each statement, so clearing the cache only
/// means validating them again.
pub(super) const MAPS_MAX: usize = 1024;
/// Maximum cached maps even within a statement. No real statement writes to this many tables.
pub(super) const STATEMENT_MAPS_MAX: usize = 16 * MAPS_MAX;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MapError {
    #[error(transparent)]
    Damaged(#[from] CorruptEvent),
    #[error("{0}: a row event without column names")]
    Unnamed(TableName),
    #[error("{object}: found {found}, expected {expected}")]
    Mismatch {
        object: String,
        found: String,
        expected: String,
    },
}

#[derive(Debug, Default)]
pub(crate) struct TableMaps {
    /// The mapped tables by table ID. An entry's `table` is `None` if the table is out of scope.
    known: HashMap<u64, CachedMap>,
}

#[derive(Debug, Default)]
struct CachedMap {
    /// The body of the table map event. A later event with the same ID and body is not checked again.
    body: Box<[u8]>,
    table: Option<Arc<ScopeTable>>,
    /// See `Scope::lost_cascades`.
    lost_cascades: Vec<(TableName, ForeignKey)>,
}

impl TableMaps {
    /// Returns the table for a table ID. Returns `None` if no table map has defined the ID, and `Some(None)` if the table is out
    /// of scope.
    pub(crate) fn table(&self, id: u64) -> Option<Option<&Arc<ScopeTable>>> {
        self.known.get(&id).map(|known| known.table.as_ref())
    }

    /// Returns a child table and its foreign key, if an unlogged cascade of this rows event would not reach the target.
    pub(crate) fn lost_cascade(&self, id: u64, event_kind: u8) -> Option<&(TableName, ForeignKey)> {
        self.known.get(&id)?.lost_cascades.iter().find(|(_, key)| {
            let [on_delete, on_update] = key.effects();
            match event_kind {
                kind::WRITE_ROWS | kind::WRITE_ROWS_V1 => false,
                kind::DELETE_ROWS | kind::DELETE_ROWS_V1 => on_delete.is_some(),
                _ => on_update.is_some(),
            }
        })
    }

    pub(crate) fn is_in_schema(&self, id: u64, schema: &str, ignores_case: bool) -> bool {
        let map = self.known.get(&id).and_then(|known| TableMapEvent::read_parts(&known.body));
        map.is_some_and(|map| {
            map.schema == schema.as_bytes() || ignores_case && map.schema.eq_ignore_ascii_case(schema.as_bytes())
        })
    }

    /// Treats a table ID as out of scope until the next table map redefines it.
    pub(crate) fn ignore(&mut self, id: u64) {
        self.known.insert(id, CachedMap::default());
    }

    /// Forgets all IDs, because a restarted server assigns them again.
    pub(crate) fn clear(&mut self) {
        self.known.clear();
    }

    /// Empties a full cache. Call it only at the end of a statement, whose row events need all of the statement's maps.
    pub(crate) fn end_statement(&mut self) {
        if self.known.len() >= MAPS_MAX {
            self.known.clear();
        }
    }

    /// Processes the body of a `TABLE_MAP` event. `of` holds the GTID of the event's transaction, and whether that transaction
    /// may be a prepared XA transaction.
    pub(crate) fn register(&mut self, scope: &Scope, of: Option<(&TransactionId, bool)>, body: &[u8]) -> Result<(), MapError> {
        let id = table_id(body)?;
        if self.known.get(&id).is_some_and(|known| *known.body == *body) {
            return Ok(());
        }
        if self.known.len() >= STATEMENT_MAPS_MAX {
            self.known.clear();
        }
        let map = TableMapEvent::read(body)?;
        let table = scope
            .find(map.schema, map.table)
            .map(|table| scope.as_logged(table, map.types.len()))
            .or_else(|| progress_table(&map))
            .or_else(|| ghost_table(scope, &map));
        // If the table's definition was read after this transaction, the copy already includes these rows, and the definition may
        // be newer than this map.
        let is_covered = |table: &Arc<ScopeTable>| of.is_some_and(|(gtid, _)| table.since.contains(gtid));
        let is_covered = table.as_ref().is_some_and(is_covered);
        let name = TableName::new(String::from_utf8_lossy(map.schema), String::from_utf8_lossy(map.table));
        let lost_cascades = scope.lost_cascades(&name, of.map(|(gtid, _)| gtid).filter(|_| is_covered));
        if is_covered {
            // A prepared XA transaction takes effect only when it commits, and its table cannot be altered before then. If its
            // table map does not match the definition, the transaction must therefore have ended before the definition was read.
            let may_end_later = of.is_some_and(|(_, may_wait)| may_wait);
            let table = table.filter(|table| may_end_later && check(&table.schema, &map).is_ok());
            let table = match table.as_ref().map(|table| check_names(scope, &table.schema, &map)) {
                Some(Err(MapError::Mismatch { .. })) => None,
                Some(Err(error)) => return Err(error),
                Some(Ok(())) | None => table,
            };
            let body = Box::default();
            self.known.insert(
                id,
                CachedMap {
                    body,
                    table,
                    lost_cascades,
                },
            );
            return Ok(());
        }
        if let Some(table) = &table {
            check(&table.schema, &map)?;
            check_names(scope, &table.schema, &map)?;
        }
        self.known.insert(
            id,
            CachedMap {
                body: body.into(),
                table,
                lost_cascades,
            },
        );
        Ok(())
    }
}

fn ghost_table(scope: &Scope, map: &TableMapEvent<'_>) -> Option<Arc<ScopeTable>> {
    let ghost = scope.find_ghost(map.schema, map.table)?;
    if check(&ghost.schema, map).is_err() {
        scope.ghost_rows().forget(&ghost.schema.name);
        return None;
    }
    Some(Arc::new(ghost))
}

/// Returns peer's progress table; `None` if the map describes a different table.
fn progress_table(map: &TableMapEvent<'_>) -> Option<Arc<ScopeTable>> {
    if map.table != origin_mark::TABLE_NAME {
        return None;
    }
    let mut tables = origin_mark::PROGRESS_TABLES.iter();
    tables.find(|table| check(&table.schema, map).is_ok()).cloned()
}

/// Returns the table name from the body of a TABLE_MAP event.
pub(crate) fn table_of(body: &[u8]) -> Option<TableName> {
    let map = TableMapEvent::read_parts(body)?;
    Some(TableName::new(
        String::from_utf8_lossy(map.schema),
        String::from_utf8_lossy(map.table),
    ))
}

/// Returns the table ID at the start of a rows event or a table map event.
pub(crate) fn table_id(body: &[u8]) -> Result<u64, CorruptEvent> {
    ByteCursor::new(body)
        .uint(6)
        .map(|id| id as u64)
        .ok_or(CorruptEvent("event without a table id"))
}

/// Whether the body of a TABLE_MAP event names a table of the job. An unreadable event is assumed to be in scope.
pub(super) fn is_in_scope(scope: &Scope, body: &[u8]) -> bool {
    !TableMapEvent::read(body).is_ok_and(|map| scope.find(map.schema, map.table).is_none())
}

/// The content of a table map event, not checked yet.
struct TableMapEvent<'a> {
    schema: &'a [u8],
    table: &'a [u8],
    types: &'a [u8],
    metadata: &'a [u8],
    /// The optional metadata fields, indexed by field type.
    optional: [Option<&'a [u8]>; 12],
}

/// Type of the optional metadata field that has one bit per numeric column. The bit is set if the column is UNSIGNED.
const SIGNEDNESS: usize = 1;
/// Type of the optional metadata field that has the name of each column, after its length.
const COLUMN_NAMES: usize = 4;

impl<'a> TableMapEvent<'a> {
    /// Whether a numeric column is UNSIGNED. `numeric_at` is the column's index, counting only numeric columns. Returns `None` if
    /// the server does not log signedness.
    fn is_unsigned(&self, numeric_at: usize) -> Option<bool> {
        let byte = self.optional[SIGNEDNESS]?.get(numeric_at / 8);
        Some(byte.is_some_and(|byte| byte & (0x80 >> (numeric_at % 8)) != 0))
    }

    fn read(body: &'a [u8]) -> Result<Self, CorruptEvent> {
        Self::read_parts(body).ok_or(CorruptEvent("table map event"))
    }

    fn read_parts(body: &'a [u8]) -> Option<Self> {
        let mut cursor = ByteCursor::new(body);
        cursor.skip(8)?;
        let mut name = || {
            let length = cursor.uint(1)?;
            let name = cursor.take(length)?;
            cursor.skip(1)?;
            Some(name)
        };
        let schema = name()?;
        let table = name()?;
        let columns = cursor.packed()?;
        let types = cursor.take(columns)?;
        let length = cursor.packed()?;
        let metadata = cursor.take(length)?;
        // Skip the bitmap of nullable columns.
        cursor.skip(columns.div_ceil(8))?;
        let mut optional = [None; 12];
        while !cursor.rest().is_empty() {
            let field = cursor.uint(1)?;
            let length = cursor.packed()?;
            let value = cursor.take(length)?;
            if let Some(known) = optional.get_mut(field) {
                *known = Some(value);
            }
        }
        Some(Self {
            schema,
            table,
            types,
            metadata,
            optional,
        })
    }
}

const TYPE_SHORT_DECIMAL: u8 = 0;
const TYPE_TINY: u8 = 1;
const TYPE_LONG: u8 = 3;
const TYPE_FLOAT: u8 = 4;
const TYPE_DOUBLE: u8 = 5;
const TYPE_LONGLONG: u8 = 8;
const TYPE_INT24: u8 = 9;
const TYPE_DATE: u8 = 10;
const TYPE_YEAR: u8 = 13;
const TYPE_NEWDATE: u8 = 14;
const TYPE_VARCHAR: u8 = 15;
const TYPE_BIT: u8 = 16;
const TYPE_TIMESTAMP2: u8 = 17;
const TYPE_DATETIME2: u8 = 18;
const TYPE_TIME2: u8 = 19;
const TYPE_VECTOR: u8 = 242;
const TYPE_JSON: u8 = 245;
const TYPE_DECIMAL: u8 = 246;
const TYPE_ENUM: u8 = 247;
const TYPE_SET: u8 = 248;
const TYPE_BLOB: u8 = 252;
const TYPE_STRING: u8 = 254;
const TYPE_GEOMETRY: u8 = 255;

/// Checks a table map against the table's definition, and reports the first column that does not match.
fn check(table: &TableSchema, map: &TableMapEvent<'_>) -> Result<(), MapError> {
    let mismatch = |object: String, found: String, expected: String| Err(MapError::Mismatch { object, found, expected });
    if map.types.len() != table.columns.len() {
        return mismatch(
            table.name.to_string(),
            format!("{} columns", map.types.len()),
            format!("{} columns", table.columns.len()),
        );
    }
    let mut metadata = ByteCursor::new(map.metadata);
    let mut numeric_at = 0;
    for (column, kind) in table.columns.iter().zip(map.types) {
        let meta = metadata
            .take(metadata_bytes(*kind))
            .ok_or(CorruptEvent("table map metadata"))?;
        if !fits(&column.kind, *kind, meta) {
            return mismatch(
                format!("{}.{}", table.name, column.name),
                format!("binlog type {kind} {meta:?}"),
                format!("{:?}", ShortColumnKind(&column.kind)),
            );
        }
        if is_numeric(*kind) {
            let is_unsigned = map.is_unsigned(numeric_at);
            numeric_at += 1;
            if let (ColumnKind::Int { unsigned, .. }, Some(found)) = (&column.kind, is_unsigned)
                && *unsigned != found
                && column.name != HIDDEN_COLUMN
            {
                let word = |unsigned: bool| if unsigned { "UNSIGNED" } else { "signed" }.to_owned();
                return mismatch(format!("{}.{}", table.name, column.name), word(found), word(*unsigned));
            }
        }
    }
    Ok(())
}

/// Checks the names of the columns, if the scope asks for that. Types alone do not show that two names were exchanged.
fn check_names(scope: &Scope, table: &TableSchema, map: &TableMapEvent<'_>) -> Result<(), MapError> {
    let mut names = match (scope.logged_names(&table.name), map.optional[COLUMN_NAMES]) {
        (None, _) | (Some(LoggedNames::Compared), None) => return Ok(()),
        (Some(LoggedNames::Required), None) => return Err(MapError::Unnamed(table.name.clone())),
        (Some(_), Some(names)) => ByteCursor::new(names),
    };
    // Unlike `table.columns`, the definition lacks the columns that exist only in the binary log.
    for column in &table.definition.columns {
        let logged = names.packed().and_then(|length| names.take(length));
        let logged = String::from_utf8_lossy(logged.ok_or(CorruptEvent("table map column names"))?);
        if !is_same_name(&logged, &column.name) {
            return Err(MapError::Mismatch {
                object: table.name.to_string(),
                found: format!("column `{logged}`"),
                expected: format!("column `{}`", column.name),
            });
        }
    }
    Ok(())
}

/// Displays a column kind without its ENUM or SET labels, for errors.
struct ShortColumnKind<'a>(&'a ColumnKind);

impl std::fmt::Debug for ShortColumnKind<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            ColumnKind::Enum { members } => write!(f, "Enum of {} members", members.len()),
            ColumnKind::Set { members } => write!(f, "Set of {} members", members.len()),
            kind => kind.fmt(f),
        }
    }
}

fn is_numeric(kind: u8) -> bool {
    matches!(
        kind,
        TYPE_SHORT_DECIMAL..=TYPE_DOUBLE | TYPE_LONGLONG | TYPE_INT24 | TYPE_YEAR | TYPE_DECIMAL
    )
}

fn metadata_bytes(kind: u8) -> usize {
    match kind {
        TYPE_FLOAT | TYPE_DOUBLE | TYPE_TIMESTAMP2 | TYPE_DATETIME2 | TYPE_TIME2 | TYPE_VECTOR | TYPE_JSON | TYPE_BLOB
        | TYPE_GEOMETRY => 1,
        TYPE_VARCHAR | TYPE_BIT | TYPE_DECIMAL | TYPE_ENUM | TYPE_SET | TYPE_STRING => 2,
        _ => 0,
    }
}

/// Whether the type byte and metadata of a table map match this column kind.
fn fits(kind: &ColumnKind, found: u8, meta: &[u8]) -> bool {
    let pack = |kind: &ColumnKind| match kind.storage() {
        Storage::Fixed(bytes) | Storage::Prefixed(bytes) => bytes,
    };
    match (kind, found, meta) {
        (
            ColumnKind::Int {
                bytes: bytes @ 1..=2, ..
            },
            found,
            _,
        ) => found == TYPE_TINY + bytes - 1,
        (ColumnKind::Int { bytes: 3, .. }, TYPE_INT24, _) => true,
        (ColumnKind::Int { bytes: 4, .. }, TYPE_LONG, _) => true,
        (ColumnKind::Int { bytes: 8, .. }, TYPE_LONGLONG, _) => true,
        (ColumnKind::Decimal { precision, scale }, TYPE_DECIMAL, [p, s]) => precision == p && scale == s,
        (ColumnKind::Float, TYPE_FLOAT, [4]) | (ColumnKind::Double, TYPE_DOUBLE, [8]) => true,
        (ColumnKind::Bit { bits }, TYPE_BIT, [rest, whole]) => u16::from(*bits) == u16::from(*whole) * 8 + u16::from(*rest),
        (ColumnKind::Year, TYPE_YEAR, _) | (ColumnKind::Date, TYPE_DATE | TYPE_NEWDATE, _) => true,
        (ColumnKind::Time { fsp }, TYPE_TIME2, [found]) => fsp == found,
        (ColumnKind::DateTime { fsp }, TYPE_DATETIME2, [found]) => fsp == found,
        (ColumnKind::Timestamp { fsp }, TYPE_TIMESTAMP2, [found]) => fsp == found,
        (ColumnKind::Char { bytes_max } | ColumnKind::Binary { bytes: bytes_max }, TYPE_STRING, [high, low]) => {
            high | 0x30 == TYPE_STRING && *bytes_max == string_bytes(*high, *low)
        }
        (ColumnKind::VarChar { bytes_max } | ColumnKind::VarBinary { bytes_max }, TYPE_VARCHAR, [low, high]) => {
            *bytes_max == u32::from(u16::from_le_bytes([*low, *high]))
        }
        (ColumnKind::Blob { length_bytes } | ColumnKind::Text { length_bytes }, TYPE_BLOB, [found]) => length_bytes == found,
        (ColumnKind::Json, TYPE_JSON, [4])
        | (ColumnKind::Geometry, TYPE_GEOMETRY, [4])
        | (ColumnKind::Vector, TYPE_VECTOR, [4]) => true,
        (ColumnKind::Enum { .. }, TYPE_STRING, [TYPE_ENUM, bytes]) | (ColumnKind::Set { .. }, TYPE_STRING, [TYPE_SET, bytes]) => {
            pack(kind) == *bytes
        }
        _ => false,
    }
}

/// Returns the length of a CHAR or BINARY column. Bits 8 and 9 of the length are stored, inverted, in bits 4 and 5 of the
/// first metadata byte.
fn string_bytes(high: u8, low: u8) -> u32 {
    (u32::from(!high & 0x30) << 4) | u32::from(low)
}

/// Returns the type byte and metadata that represent this column kind in a table map; `None` if the binlog has no such type.
pub(crate) fn binlog_type(kind: &ColumnKind) -> Option<(u8, Vec<u8>)> {
    let pack = match kind.storage() {
        Storage::Fixed(bytes) | Storage::Prefixed(bytes) => bytes,
    };
    let named = match kind {
        ColumnKind::Int { bytes, .. } => (
            match bytes {
                1..=2 => TYPE_TINY + bytes - 1,
                3 => TYPE_INT24,
                4 => TYPE_LONG,
                _ => TYPE_LONGLONG,
            },
            vec![],
        ),
        ColumnKind::Decimal { precision, scale } => (TYPE_DECIMAL, vec![*precision, *scale]),
        ColumnKind::Float => (TYPE_FLOAT, vec![4]),
        ColumnKind::Double => (TYPE_DOUBLE, vec![8]),
        ColumnKind::Bit { bits } => (TYPE_BIT, vec![bits % 8, bits / 8]),
        ColumnKind::Year => (TYPE_YEAR, vec![]),
        ColumnKind::Date => (TYPE_DATE, vec![]),
        ColumnKind::Time { fsp } => (TYPE_TIME2, vec![*fsp]),
        ColumnKind::DateTime { fsp } => (TYPE_DATETIME2, vec![*fsp]),
        ColumnKind::Timestamp { fsp } => (TYPE_TIMESTAMP2, vec![*fsp]),
        ColumnKind::Char { bytes_max: length } | ColumnKind::Binary { bytes: length } => {
            let [low, high, ..] = length.to_le_bytes();
            (TYPE_STRING, vec![TYPE_STRING ^ ((high & 3) << 4), low])
        }
        ColumnKind::VarChar { bytes_max } | ColumnKind::VarBinary { bytes_max } => {
            (TYPE_VARCHAR, u16::try_from(*bytes_max).ok()?.to_le_bytes().to_vec())
        }
        ColumnKind::Blob { length_bytes } | ColumnKind::Text { length_bytes } => (TYPE_BLOB, vec![*length_bytes]),
        ColumnKind::Json => (TYPE_JSON, vec![4]),
        ColumnKind::Geometry => (TYPE_GEOMETRY, vec![4]),
        ColumnKind::Vector => (TYPE_VECTOR, vec![4]),
        ColumnKind::Enum { .. } => (TYPE_STRING, vec![TYPE_ENUM, pack]),
        ColumnKind::Set { .. } => (TYPE_STRING, vec![TYPE_SET, pack]),
    };
    fits(kind, named.0, &named.1).then_some(named)
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_of;
    use peer_schema::table::SchemaId;
    use proptest::prelude::*;

    use super::*;

    fn scope(kinds: Vec<ColumnKind>) -> Scope {
        Scope::new(vec![(SchemaId(3), table_of(kinds, 1).into())])
    }

    fn map(table: &str, types: &[u8], metadata: &[u8], optional: &[u8]) -> Vec<u8> {
        let count = |bytes: &[u8]| u8::try_from(bytes.len()).unwrap();
        let mut body = vec![7, 0, 0, 0, 0, 0, 1, 0, 1, b's', 0, count(table.as_bytes())];
        body.extend_from_slice(table.as_bytes());
        body.extend_from_slice(&[0, count(types)]);
        body.extend_from_slice(types);
        body.push(count(metadata));
        body.extend_from_slice(metadata);
        body.extend(vec![0xff; types.len().div_ceil(8)]);
        body.extend_from_slice(optional);
        body
    }

    const INT: ColumnKind = ColumnKind::Int {
        bytes: 4,
        unsigned: false,
    };

    #[test]
    fn full_cache_keeps_the_maps_of_the_current_statement() {
        let mut maps = TableMaps::default();
        let scope = scope(vec![INT]);
        for id in 0..=u16::try_from(MAPS_MAX).unwrap() {
            let mut body = map("u", &[1], &[], &[]);
            body[..2].copy_from_slice(&id.to_le_bytes());
            maps.register(&scope, None, &body).unwrap();
        }
        assert!(maps.table(0).is_some());
        maps.end_statement();
        assert!(maps.table(0).is_none());
    }

    #[test]
    fn only_tables_in_scope_are_mapped() {
        let mut maps = TableMaps::default();
        let scope = scope(vec![INT, ColumnKind::VarChar { bytes_max: 400 }]);
        assert!(maps.table(7).is_none());
        maps.register(&scope, None, &map("t", &[3, 15], &[0x90, 1], &[])).unwrap();
        assert_eq!(maps.table(7).unwrap().unwrap().id, SchemaId(3));
        maps.register(&scope, None, &map("u", &[1], &[], &[])).unwrap();
        assert!(maps.table(7).unwrap().is_none());
    }

    #[test]
    fn mismatch_names_changed_column() {
        let mut maps = TableMaps::default();
        let scope = scope(vec![INT, ColumnKind::Char { bytes_max: 1020 }]);
        maps.register(&scope, None, &map("t", &[3, 254], &[0xce, 0xfc], &[])).unwrap();
        let error = maps
            .register(&scope, None, &map("t", &[3, 254], &[0xde, 0xfc], &[]))
            .unwrap_err();
        assert!(error.to_string().contains("s.t.c1"), "{error}");
        let error = maps
            .register(&scope, None, &map("t", &[3, 254], &[0xce, 0xfc], &[1, 1, 0x80]))
            .unwrap_err();
        assert!(error.to_string().contains("UNSIGNED"), "{error}");
        let error = maps.register(&scope, None, &map("t", &[3], &[], &[])).unwrap_err();
        assert!(error.to_string().contains("expected 2 columns"), "{error}");
    }

    #[test]
    fn every_column_kind_matches_its_binlog_type() {
        let labels = |count: usize| (0..count).map(|n| n.to_string()).collect::<Vec<_>>();
        let kinds = [1, 2, 3, 4, 8]
            .map(|bytes| ColumnKind::Int { bytes, unsigned: true })
            .into_iter();
        let kinds = kinds.chain((0..=6).map(|fsp| ColumnKind::DateTime { fsp }));
        let kinds = kinds.chain([1, 255, 256, 800, 1020].map(|bytes_max| ColumnKind::Char { bytes_max }));
        let kinds = kinds.chain([1, 255].map(|bytes| ColumnKind::Binary { bytes }));
        let kinds = kinds.chain([1, 255, 256, 65_535].map(|bytes_max| ColumnKind::VarChar { bytes_max }));
        let kinds = kinds.chain([1, 8, 9, 64].map(|bits| ColumnKind::Bit { bits }));
        let kinds = kinds.chain([1, 255, 256].map(|count| ColumnKind::Enum { members: labels(count) }));
        let kinds = kinds.chain([1, 8, 9, 64].map(|count| ColumnKind::Set { members: labels(count) }));
        let kinds = kinds.chain((1..=4).map(|length_bytes| ColumnKind::Text { length_bytes }));
        let kinds = kinds.chain([
            ColumnKind::Decimal {
                precision: 65,
                scale: 30,
            },
            ColumnKind::Float,
            ColumnKind::Double,
            ColumnKind::Year,
            ColumnKind::Date,
            ColumnKind::Time { fsp: 3 },
            ColumnKind::Timestamp { fsp: 6 },
            ColumnKind::Json,
            ColumnKind::Geometry,
            ColumnKind::Vector,
        ]);
        for kind in kinds {
            let (found, meta) = binlog_type(&kind).unwrap_or_else(|| panic!("{kind:?} has none"));
            assert_eq!(meta.len(), metadata_bytes(found), "{kind:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(body in prop::collection::vec(any::<u8>(), 0..60), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let scope = scope(vec![INT, ColumnKind::VarChar { bytes_max: 400 }]);
            let _ = TableMaps::default().register(&scope, None, &body);
            let mut real = map("t", &[3, 15], &[0x90, 1], &[1, 1, 0]);
            let at = at.index(real.len());
            real[at] = byte;
            let _ = TableMaps::default().register(&scope, None, &real);
            real.truncate(at);
            let _ = TableMaps::default().register(&scope, None, &real);
        }
    }
}
