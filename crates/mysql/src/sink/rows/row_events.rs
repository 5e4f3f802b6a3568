//! Writes row changes as row events in a BINLOG statement, so that the server parses no SQL and builds no expressions.
//!
//! Used by `target_tables`. The server reports an error for a duplicate or missing row, and a failed statement has no effect. Unlike
//! with SQL, a warning in a generated column or a functional index does not reject the row.
//!
//! The server computes generated columns itself even if an event holds their values (tried on 8.0.33 and 9.7.4), so images omit
//! them. The exceptions are MySQL 5.7 and MariaDB, whose images must include generated values.

use std::sync::Arc;

use bytes::Bytes;
use data_encoding::BASE64;
use peer_replication::apply::{GroupTable, RowCheck, TableEffect};
use peer_schema::definition::Index;
use peer_schema::row::image::{JSON_CHANGES, PartialRow, bitmap};
use peer_schema::row::{Change, Row, is_set};
use peer_schema::sql::name::is_same_name;
use peer_schema::table::{Column, ColumnKind, TargetTable};

use crate::error::Error;
use crate::sink::rows::generated_zone::GeneratedZone;
use crate::sink::rows::statement::{ANY_COUNT, CheckedStatement, StatementLimits, TableSql};
use crate::source::binlog::table_map::binlog_type;

const HEAD: &str = "BINLOG '";
const TABLE_MAP: u8 = 19;
const WRITE_ROWS: u8 = 30;
const UPDATE_ROWS: u8 = 31;
const DELETE_ROWS: u8 = 32;
const FORMAT_DESCRIPTION: u8 = 15;
/// The table ID in all events. Any value works, because each rows event is preceded by its own table map.
const TABLE_ID: [u8; 6] = [1, 0, 0, 0, 0, 0];
/// Flags of a rows event.
const ENDS_STATEMENT: u16 = 1;
const NO_FOREIGN_KEY_CHECKS: u16 = 2;
/// Table map flag that declares the lengths of BIT columns to be exact.
const MAP_FLAGS: u16 = 1;
/// Extra data that consists only of its length field.
const NO_EXTRA_DATA: [u8; 2] = [2, 0];
const HEADER_BYTES: usize = 19;
const LENGTH_AT: usize = 9;
/// The post-header length of each event type (libbinlogevents of 8.0).
const POST_HEADER_BYTES: [u8; 40] = [
    56, 13, 0, 8, 0, 0, 0, 0, 4, 0, 4, 0, 0, 0, 98, 0, 4, 26, 8, 0, 0, 0, 8, 8, 8, 2, 0, 0, 0, 10, 10, 10, 42, 42, 0, 18, 52, 0,
    10, 40,
];
/// The server version whose event format is used.
const VERSION: &[u8] = b"8.0.30";
/// The optional metadata of a table map that lists the dimensions of its vectors.
const VECTOR_DIMENSIONS: u8 = 13;

/// Returns the statement that declares the format of the following events to a session. The events have no checksums.
pub(crate) fn format_description() -> String {
    let mut body = vec![4, 0];
    body.extend_from_slice(VERSION);
    body.resize(52, 0);
    body.extend_from_slice(&[0; 4]);
    body.push(u8::try_from(HEADER_BYTES).expect("19 is a byte"));
    body.extend_from_slice(&POST_HEADER_BYTES);
    // The checksum algorithm (none), and space for this event's own checksum.
    body.extend_from_slice(&[0; 5]);
    let mut events = Vec::new();
    push_event(&mut events, FORMAT_DESCRIPTION, &[&body]);
    binlog(&events)
}

/// Returns whether the statement runs row events. Such a statement must be sent in its own packet, because the server's response
/// to it does not indicate whether more results follow.
pub(crate) fn is_row_event(statement: &CheckedStatement) -> bool {
    statement.sql.starts_with(HEAD)
}

/// Whether a row image means the same for both lists of columns. Events address columns by position, and their values are not converted.
pub(super) fn have_same_layout(found: &[Column], wanted: &[Column]) -> bool {
    let is_identical = |(one, other): (&Column, &Column)| {
        is_same_name(&one.name, &other.name)
            && (&one.kind, &one.charset, one.is_generated) == (&other.kind, &other.charset, other.is_generated)
    };
    found.len() == wanted.len() && found.iter().zip(wanted).all(is_identical)
}

/// Which changes of a table are sent as row events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    /// Use events only if the table has generated columns or functional indexes.
    Necessary,
    /// Like `Necessary`, but also use events whenever they are faster than SQL.
    Preferred,
    /// Use events for all changes that they can express.
    Always,
}

/// Converts the row changes of one table to events.
#[derive(Clone, Debug)]
pub struct RowEvents {
    sql: Arc<TableSql>,
    /// Body of the table map, which describes the target's table.
    map: Vec<u8>,
    /// The columns that events can set.
    settable: Bytes,
    /// The columns by which events find a row: the settable columns, and generated columns of the key.
    findable: Bytes,
    /// Whether full source rows can be used as row images without conversion.
    is_verbatim: bool,
    /// The table has generated columns or functional indexes.
    has_expressions: bool,
    /// `None` if the time zone does not matter.
    zone: Option<Arc<GeneratedZone>>,
    usage: Usage,
}

/// The columns in the before image and in the after image, by source ordinal.
type Columns = (Option<Bytes>, Option<Bytes>);

impl RowEvents {
    /// Prepares a table that has the same columns on both sides; `None` if its rows cannot be sent as events.
    pub fn new(sql: &Arc<TableSql>) -> Option<Self> {
        Self::for_columns(sql, &sql.table().schema.columns)
    }

    /// Prepares a table that has the columns `found` on the target; `None` if its rows cannot be sent as events.
    pub(crate) fn for_columns(sql: &Arc<TableSql>, found: &[Column]) -> Option<Self> {
        let schema = &sql.table().schema;
        let wanted = &schema.columns;
        let is_compressed = schema.definition.columns.iter().any(|column| column.is_compressed);
        if is_compressed || !have_same_layout(found, wanted) {
            return None;
        }
        let gives_generated = sql.flavor().needs_generated_in_events();
        // In a keyless table, MariaDB compares every column to find a row.
        let is_key = |at: usize| schema.key.as_ref().map_or(gives_generated, |key| key.columns.contains(&at));
        let has_generated = wanted.iter().any(|column| column.is_generated);
        let is_set = |at: usize| gives_generated || !wanted[at].is_generated;
        let mut generated = schema
            .definition
            .columns
            .iter()
            .filter_map(|column| column.generated.as_ref());
        // For an event, the server does not compute a generated column that references no other column.
        if has_generated && generated.any(|own| own.expression.columns().next().is_none()) {
            return None;
        }
        let usage = if found == wanted.as_slice() {
            Usage::Preferred
        } else {
            Usage::Necessary
        };
        let has_functional_index = schema.definition.indexes.iter().any(Index::is_functional);
        // An index entry can only be found in the time zone in which it was written.
        let may_change_zone = has_generated && !has_functional_index;
        Some(Self {
            sql: Arc::clone(sql),
            zone: may_change_zone
                .then(|| GeneratedZone::new(sql.table()))
                .flatten()
                .map(Arc::new),
            map: table_map(schema, found)?,
            settable: bitmap(wanted.len(), is_set),
            findable: bitmap(wanted.len(), |at| !wanted[at].is_generated || is_key(at)),
            is_verbatim: !has_generated,
            has_expressions: has_generated || has_functional_index,
            usage,
        })
    }

    /// Returns a copy of this converter that uses events only where SQL would give a different result. Used after the server has
    /// refused events.
    pub(crate) fn only_if_required(&self) -> Self {
        Self {
            usage: self.usage.min(Usage::Necessary),
            ..self.clone()
        }
    }

    /// Returns a converter for values that SQL refuses. `current` holds the columns that the target has now. Returns `None` unless they
    /// store values exactly as the source's do.
    pub(crate) fn for_refused_values(&self, current: &[Column]) -> Option<Self> {
        let events = Self::for_columns(&self.sql, current)?;
        Some(Self {
            usage: Usage::Always,
            zone: self.zone.clone(),
            ..events
        })
    }

    pub(crate) fn table(&self) -> &Arc<GroupTable> {
        self.sql.table()
    }

    /// Returns whether all changes should be sent as events, however few there are.
    pub(crate) fn are_required(&self) -> bool {
        self.usage == Usage::Always || self.has_expressions
    }

    pub(crate) fn zone(&self) -> Option<&GeneratedZone> {
        self.zone.as_deref()
    }

    /// Whether the row may contain NULL placeholders for generated values that the source did not log. The target would store
    /// those NULLs. Columns that depend on the time zone never get placeholders (`Scope::as_logged`).
    fn may_lack_generated(&self, row: &Row) -> Result<bool, Error> {
        if !self.has_expressions || self.zone.is_some() || !self.sql.flavor().needs_generated_in_events() {
            return Ok(false);
        }
        let columns = self.table().schema.columns.iter().zip(self.sql.split(row)?);
        let generated: Vec<_> = columns.filter(|(column, _)| column.is_generated).collect();
        Ok(!generated.is_empty() && generated.iter().all(|(_, value)| value.is_none()))
    }

    pub(crate) fn are_preferred(&self) -> bool {
        self.usage == Usage::Preferred
    }

    /// Returns whether this table's changes can be folded into a net effect and sent as events even if their row images are
    /// partial.
    pub(crate) fn accepts_images(&self) -> bool {
        let schema = &self.sql.table().schema;
        self.are_preferred() && schema.key.is_some() && !schema.has_secondary_unique
    }

    /// Returns the statements for the folded part of an effect; `None` if a row is too large, so that SQL must be used.
    ///
    /// # Errors
    /// A row does not match the table's definition.
    pub fn statements(&self, effect: &TableEffect, limits: StatementLimits) -> Result<Option<Vec<CheckedStatement>>, Error> {
        let effect = self.sql.without_swaps(effect)?;
        let mut packing = EventPacker::new(self, limits);
        let old = Some(self.findable.clone());
        let new = Some(self.settable.clone());
        let delete = (old.clone(), None);
        let update = (old, new.clone());
        let insert = (None, new);
        let mut is_packed = true;
        for row in &effect.deletes {
            is_packed &= packing.push_whole(&delete, Some(row), None)?;
        }
        // Insert and delete a row that existed only briefly on the source, so that its auto-increment value is used up on the
        // target too.
        if let Some(row) = &effect.passing {
            is_packed &= packing.push_whole(&insert, None, Some(row))?;
            is_packed &= packing.push_whole(&delete, Some(row), None)?;
        }
        is_packed &= self.partials(&effect, &mut packing)?;
        for (before, after) in &effect.updates {
            is_packed &= packing.push_whole(&update, Some(before), Some(after))?;
        }
        for row in &effect.inserts {
            is_packed &= packing.push_whole(&insert, None, Some(row))?;
        }
        Ok(is_packed.then(|| packing.finish()))
    }

    /// Returns the statements for changes, in source order and without their cascades. They are sent as events only if `is_wanted`
    /// is true, and otherwise as SQL.
    pub(crate) fn in_order(
        &self,
        changes: &[Change],
        is_wanted: bool,
        limits: StatementLimits,
        check: RowCheck,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let mut packing = EventPacker::new(self, limits);
        for change in changes.iter().map(Change::plain) {
            // Only events are written in the source's time zone. If SQL must find the old row, an event inserts the new one.
            if self.zone.is_some()
                && !self.prefers_event(change, check)
                && let Change::Update { table, before, after } = change.clone()
            {
                let halves = [Change::Delete { table, before }, Change::Insert { table, after }];
                packing
                    .end_statement()
                    .extend(self.in_order(&halves, is_wanted, limits, check)?);
                continue;
            }
            let columns = if is_wanted && self.prefers_event(change, check) {
                self.columns_of(change)?
            } else {
                None
            };
            if let Some(columns) = columns {
                if check == RowCheck::Image
                    && let Some(statement) = self.sql.check_image(change)?
                {
                    packing.end_statement().push(statement);
                }
                if let Some((before, documents)) = self.json_changes(change)? {
                    self.sql
                        .partial(before, Some(&documents), RowCheck::Key, packing.end_statement())?;
                }
                let (before, after) = change.images();
                if packing.push_rows(&columns, before, after)? {
                    continue;
                }
            }
            self.sql.in_order(change, check, packing.end_statement())?;
        }
        Ok(packing.finish())
    }

    /// Returns whether a change is better sent as an event.
    fn prefers_event(&self, change: &Change, check: RowCheck) -> bool {
        let table = self.table();
        let is_partial = matches!(change, Change::Partial { .. });
        let has_json = || (0..self.columns()).any(|at| table.layout.is_json(at));
        match table.schema.key {
            _ if is_partial && self.zone.is_none() && self.json_changes(change).is_ok_and(|found| found.is_some()) => false,
            // When looking up a row for an event, the server would not distinguish 1.0 from 1 inside a JSON document.
            None => self.are_required() && (matches!(change, Change::Insert { .. }) || !has_json()),
            // SQL is faster if each before image must be checked, because an event cannot share a packet with the check.
            Some(_) => self.are_required() || (check == RowCheck::Key && !is_partial),
        }
    }

    /// Returns the columns to include in a change's event. Returns `None` if an event would be unable to find the row or to set
    /// one of the changed columns.
    fn columns_of(&self, change: &Change) -> Result<Option<Columns>, Error> {
        let (before, after) = change.images();
        let (old_image, new_image) = match change {
            Change::Partial { before, after, .. } => (Some(before), after.as_ref()),
            _ => (None, None),
        };
        let has = |image: Option<&PartialRow>, at: usize| image.is_none_or(|image| image.has(at));
        let is_old = |at: usize| is_set(&self.findable, at) && has(old_image, at);
        let key = self.table().schema.key.as_ref();
        if before.is_some()
            && !key
                .map_or(self.sql.written(), |key| &key.columns)
                .iter()
                .all(|at| is_old(*at))
        {
            return Ok(None);
        }
        let documents = self.json_changes(change)?;
        let is_document = |at: usize| documents.as_ref().is_some_and(|(_, image)| image.has(at));
        let is_new = |at: usize| is_set(&self.settable, at) && has(new_image, at) && !is_document(at);
        if after.is_some() && !(0..self.columns()).any(is_new) {
            return Ok(None);
        }
        let old = bitmap(self.columns(), is_old);
        let new = bitmap(self.columns(), is_new);
        Ok(Some((before.and(Some(old)), after.and(Some(new)))))
    }

    /// Returns the before image, and the columns of the after image that hold partial JSON updates. Those updates are sent as
    /// SQL.
    fn json_changes<'c>(&self, change: &'c Change) -> Result<Option<(&'c PartialRow, PartialRow)>, Error> {
        let Change::Partial {
            before,
            after: Some(after),
            ..
        } = change
        else {
            return Ok(None);
        };
        let values = self.sql.split(&after.row)?;
        let is_changes = |at: usize| self.table().layout.is_json(at) && matches!(values[at], Some([JSON_CHANGES, ..]));
        // Set the extra bit after the last column. It marks an update that may change nothing, so its row count is not checked.
        let image = || PartialRow {
            row: after.row.clone(),
            present: bitmap(values.len() + 1, |at| at == values.len() || is_changes(at)),
        };
        Ok((0..values.len()).any(is_changes).then(|| (before, image())))
    }

    /// Packs the changes that have partial images. Rows with the same columns are packed together, because an event has one
    /// column bitmap for all its rows.
    fn partials(&self, effect: &TableEffect, packing: &mut EventPacker<'_>) -> Result<bool, Error> {
        fn bitmaps((before, after): &(PartialRow, Option<PartialRow>)) -> (&Bytes, Option<&Bytes>) {
            (&before.present, after.as_ref().map(|after| &after.present))
        }
        let mut order: Vec<_> = effect.partials.iter().collect();
        order.sort_by(|left, right| bitmaps(left).cmp(&bitmaps(right)));
        let mut is_packed = true;
        for run in order.chunk_by(|left, right| bitmaps(left) == bitmaps(right)) {
            let present = |image: &PartialRow| bitmap(self.columns(), |at| image.has(at));
            let columns = (Some(present(&run[0].0)), run[0].1.as_ref().map(present));
            for (before, after) in run {
                is_packed &= packing.push_rows(&columns, Some(&before.row), after.as_ref().map(|after| &after.row))?;
            }
        }
        Ok(is_packed)
    }

    fn columns(&self) -> usize {
        self.sql.table().schema.columns.len()
    }
}

/// Puts rows into events and events into statements.
struct EventPacker<'a> {
    of: &'a RowEvents,
    bytes_max: usize,
    statements: Vec<CheckedStatement>,
    /// The events of the statement being built.
    events: Vec<u8>,
    /// The event being built: its columns and its start offset.
    open: Option<(Columns, usize)>,
    /// Reused for the images of one row.
    images: Vec<u8>,
}

impl<'a> EventPacker<'a> {
    fn new(of: &'a RowEvents, limits: StatementLimits) -> Self {
        Self {
            of,
            // Base64 turns three bytes into four characters.
            bytes_max: limits.bytes / 4 * 3,
            statements: Vec::new(),
            events: Vec::new(),
            open: None,
            images: Vec::new(),
        }
    }

    /// Like `push_rows`, for the case that `columns` includes all findable and all settable columns.
    fn push_whole(&mut self, columns: &Columns, before: Option<&Row>, after: Option<&Row>) -> Result<bool, Error> {
        if !self.of.is_verbatim {
            return self.push_rows(columns, before, after);
        }
        let images = [before, after].map(|row| row.map_or(&[][..], |row| &row.0[..]));
        Ok(self.push(columns, &images))
    }

    /// Adds the given columns of a row's before and after images. Returns false if they are too large for one statement.
    fn push_rows(&mut self, columns: &Columns, before: Option<&Row>, after: Option<&Row>) -> Result<bool, Error> {
        for row in before
            .filter(|_| self.of.table().schema.key.is_none())
            .into_iter()
            .chain(after)
        {
            if self.of.may_lack_generated(row)? {
                return Ok(false);
            }
        }
        let table = self.of.table();
        let mut images = std::mem::take(&mut self.images);
        images.clear();
        for (row, present) in [before.zip(columns.0.as_ref()), after.zip(columns.1.as_ref())]
            .into_iter()
            .flatten()
        {
            let pushed = table.layout.push_partial(&row.0, present, &mut images);
            pushed.map_err(|error| self.of.sql.bad_row(error.to_string()))?;
        }
        let is_packed = self.push(columns, &[&images]);
        self.images = images;
        // In a keyless table, each update or delete needs its own event, because the server applies the rows of one event in
        // table scan order instead of their order in the event.
        if table.schema.key.is_none() && before.is_some() {
            self.end_event();
        }
        Ok(is_packed)
    }

    /// Adds the change of one row. Returns false if it is too large for a statement.
    fn push(&mut self, columns: &Columns, images: &[&[u8]]) -> bool {
        let bytes: usize = images.iter().map(|image| image.len()).sum();
        let is_open = self.open.as_ref().is_some_and(|(open, _)| open == columns);
        let head = if is_open { 0 } else { self.head_bytes() };
        if !self.events.is_empty() && self.events.len() + head + bytes > self.bytes_max {
            self.end_statement();
        }
        if self.events.is_empty() && self.head_bytes() + bytes > self.bytes_max {
            return false;
        }
        if self.open.as_ref().is_none_or(|(open, _)| open != columns) {
            self.end_event();
            self.begin_event(columns);
        }
        images.iter().for_each(|image| self.events.extend_from_slice(image));
        true
    }

    fn finish(mut self) -> Vec<CheckedStatement> {
        self.end_statement();
        self.statements
    }

    /// Returns the number of bytes that precede an event's rows, including the table map.
    fn head_bytes(&self) -> usize {
        // Table id, flags, length of the extra data, number of columns, two bitmaps.
        HEADER_BYTES * 2 + self.of.map.len() + 13 + 2 * self.of.columns().div_ceil(8)
    }

    fn begin_event(&mut self, columns: &Columns) {
        let kind = match columns {
            (None, _) => WRITE_ROWS,
            (Some(_), Some(_)) => UPDATE_ROWS,
            (Some(_), None) => DELETE_ROWS,
        };
        push_event(&mut self.events, TABLE_MAP, &[&self.of.map]);
        self.open = Some((columns.clone(), self.events.len()));
        let flags = ENDS_STATEMENT | NO_FOREIGN_KEY_CHECKS;
        push_event(&mut self.events, kind, &[&TABLE_ID, &flags.to_le_bytes(), &NO_EXTRA_DATA]);
        push_packed(&mut self.events, self.of.columns());
        for present in [&columns.0, &columns.1].into_iter().flatten() {
            let is_present = |at: usize| is_set(present, at);
            self.events.extend_from_slice(&bitmap(self.of.columns(), is_present));
        }
    }

    fn end_event(&mut self) {
        if let Some((_, from)) = self.open.take() {
            let bytes = self.events.len() - from;
            self.events[from + LENGTH_AT..from + LENGTH_AT + 4].copy_from_slice(&length(bytes));
        }
    }

    /// Ends the current statement and returns all statements so far. The caller may append SQL statements to them.
    fn end_statement(&mut self) -> &mut Vec<CheckedStatement> {
        self.end_event();
        if self.events.is_empty() {
            return &mut self.statements;
        }
        let events = CheckedStatement::new(binlog(&self.events), ANY_COUNT, self.of.sql.table(), "change of rows");
        match self.of.zone().and_then(|zone| zone.frame(self.of.table())) {
            Some([set, reset]) => self.statements.extend([set, events, reset]),
            None => self.statements.push(events),
        }
        self.events.clear();
        &mut self.statements
    }
}

fn table_map(table: &TargetTable, columns: &[Column]) -> Option<Vec<u8>> {
    let types = columns.iter().map(|column| binlog_type(&column.kind));
    let types: Vec<(u8, Vec<u8>)> = types.collect::<Option<_>>()?;
    let mut map = TABLE_ID.to_vec();
    map.extend_from_slice(&MAP_FLAGS.to_le_bytes());
    for name in [&table.name.schema, &table.name.table] {
        map.push(u8::try_from(name.len()).ok()?);
        map.extend_from_slice(name.as_bytes());
        map.push(0);
    }
    push_packed(&mut map, types.len());
    map.extend(types.iter().map(|(kind, _)| *kind));
    let metadata: Vec<u8> = types.iter().flat_map(|(_, metadata)| metadata.iter().copied()).collect();
    push_packed(&mut map, metadata.len());
    map.extend_from_slice(&metadata);
    map.extend_from_slice(&bitmap(types.len(), |at| columns[at].is_nullable));
    let mut dimensions = Vec::new();
    for column in columns.iter().filter(|column| column.kind == ColumnKind::Vector) {
        push_packed(
            &mut dimensions,
            *table.definition.column(&column.name)?.data_type.arguments().first()? as usize,
        );
    }
    if !dimensions.is_empty() {
        map.push(VECTOR_DIMENSIONS);
        push_packed(&mut map, dimensions.len());
        map.extend_from_slice(&dimensions);
    }
    Some(map)
}

/// Appends a column count or metadata length as a length-encoded integer.
fn push_packed(bytes: &mut Vec<u8>, number: usize) {
    match u8::try_from(number) {
        Ok(short) if short < 251 => bytes.push(short),
        _ => {
            bytes.push(252);
            let long = u16::try_from(number).expect("a table has at most 4096 columns of at most 4 bytes");
            bytes.extend_from_slice(&long.to_le_bytes());
        }
    }
}

/// Appends an event without a timestamp, server id (the target writes its own) or position.
fn push_event(events: &mut Vec<u8>, kind: u8, body: &[&[u8]]) {
    let bytes = HEADER_BYTES + body.iter().map(|part| part.len()).sum::<usize>();
    events.extend_from_slice(&[0, 0, 0, 0, kind, 0, 0, 0, 0]);
    events.extend_from_slice(&length(bytes));
    events.extend_from_slice(&[0; 6]);
    for part in body {
        events.extend_from_slice(part);
    }
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("below the size of a packet").to_le_bytes()
}

fn binlog(events: &[u8]) -> String {
    let mut sql = String::with_capacity(HEAD.len() + events.len().div_ceil(3) * 4 + 1);
    sql.push_str(HEAD);
    BASE64.encode_append(events, &mut sql);
    sql.push('\'');
    sql
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::{row, table_with_key};
    use peer_schema::table::SchemaId;

    use super::*;

    const LIMITS: StatementLimits = StatementLimits { rows: 9, bytes: 1 << 20 };

    fn row_events() -> RowEvents {
        let sql = Arc::new(TableSql::new(Arc::new(GroupTable::new(table_with_key().into()))));
        RowEvents::new(&sql).expect("integers go this way")
    }

    /// Returns the statements that insert three rows, with at most `rows` rows per statement.
    fn events(rows: usize) -> Option<Vec<CheckedStatement>> {
        let events = row_events();
        let inserts = vec![row(1, 1), row(2, 2), row(3, 3)];
        let head = EventPacker::new(&events, LIMITS).head_bytes();
        let bytes = (head + rows * inserts[0].0.len()).div_ceil(3) * 4;
        let effect = TableEffect {
            inserts,
            ..TableEffect::new(SchemaId(0))
        };
        let found = events.statements(&effect, StatementLimits { rows: 9, bytes }).unwrap();
        let is_long = |statement: &CheckedStatement| statement.sql.len() > bytes + HEAD.len() + 1;
        assert!(!found.iter().flatten().any(is_long), "{found:?}");
        found
    }

    /// Kinds and lengths of the events of one statement.
    fn kinds(effect: &TableEffect) -> Vec<(u8, usize)> {
        let events = row_events();
        let mut packing = EventPacker::new(&events, LIMITS);
        let all = bitmap(2, |_| true);
        for row in &effect.deletes {
            assert!(packing.push(&(Some(all.clone()), None), &[&row.0]));
        }
        assert!(events.partials(effect, &mut packing).unwrap());
        packing.end_event();
        let mut kinds = Vec::new();
        let mut rest = packing.events.as_slice();
        while !rest.is_empty() {
            let bytes = u32::from_le_bytes(rest[LENGTH_AT..LENGTH_AT + 4].try_into().unwrap()) as usize;
            kinds.push((rest[4], bytes));
            rest = &rest[bytes..];
        }
        kinds
    }

    #[test]
    fn rows_with_same_columns_share_event() {
        let image = |present: u8, value| PartialRow {
            row: row(value, value),
            present: vec![present].into(),
        };
        let partial = |value, after: Option<u8>| (image(1, value), after.map(|present| image(present, value)));
        let effect = TableEffect {
            deletes: vec![row(9, 9)],
            partials: vec![
                partial(1, Some(2)),
                partial(2, None),
                partial(3, Some(3)),
                partial(4, Some(2)),
            ],
            ..TableEffect::new(SchemaId(0))
        };
        let map = HEADER_BYTES + row_events().map.len();
        let rows = |bitmaps: usize, bytes: usize| HEADER_BYTES + 6 + 2 + 2 + 1 + bitmaps + bytes;
        let expected = [
            (TABLE_MAP, map),
            (DELETE_ROWS, rows(1, 9)),
            (TABLE_MAP, map),
            (DELETE_ROWS, rows(1, 5)),
            (TABLE_MAP, map),
            (UPDATE_ROWS, rows(2, 20)),
            (TABLE_MAP, map),
            (UPDATE_ROWS, rows(2, 5 + 9)),
        ];
        assert_eq!(kinds(&effect), expected);
    }

    #[test]
    fn splits_statements_and_declines_oversized_row() {
        let count = |rows| events(rows).map(|statements| statements.len());
        assert_eq!([0, 1, 2, 3].map(count), [None, Some(3), Some(2), Some(1)]);
        assert!(events(2).expect("they fit").iter().all(is_row_event));
    }

    #[test]
    fn wider_table_accepts_no_events() {
        let table = TargetTable::from(table_with_key());
        let mut found = table.columns.clone();
        found[1].kind = ColumnKind::Int {
            bytes: 8,
            unsigned: false,
        };
        let sql = Arc::new(TableSql::new(Arc::new(GroupTable::new(table))));
        assert!(RowEvents::for_columns(&sql, &found).is_none());
    }
}
