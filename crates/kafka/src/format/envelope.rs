//! The interface of a record format. `debezium`, `canal` and `maxwell` implement it; `encoder` and `row_writer` call it.

use std::fmt::Debug;

use peer_schema::row::ValueError;

use crate::format::column::RecordColumn;
use crate::format::form::ColumnForm;
use crate::format::json_writer::JsonWriter;
use crate::format::loss::Loss;
use crate::format::notation::Notation;
use crate::format::record::{ChunkPosition, FormatWarning, Record, RecordHeaders, RecordSource, SchemaEvent};
use crate::format::table::{RawValues, RecordTable};
use crate::format::transaction::{EventOrder, TransactionEvents};

/// A record format, initialized for the encoder's tables.
pub(crate) trait Envelope: Debug + Send + Sync {
    fn write_column(&self, table: &RecordTable, row: &RawValues<'_>, at: usize, json: &mut JsonWriter) -> Result<(), ValueError>;

    /// Writes a row's key. Called only for tables that have a key. A format without keys writes nothing.
    fn write_key(&self, table: &RecordTable, row: &RawValues<'_>, json: &mut JsonWriter) -> Result<(), ValueError>;

    fn write_value(&self, event: &DataEvent<'_>, json: &mut JsonWriter) -> Result<(), ValueError>;

    /// Appends this format's records, if any, for an event that has no row.
    fn push_control(&mut self, event: &ControlEvent<'_>, source: &RecordSource<'_>, out: &mut Vec<Record>);

    fn has_keyless_records(&self, table: &RecordTable) -> bool;

    /// Appends a row's record. A format may modify the record, append further records, or delay it.
    fn push_row(&mut self, _event: &DataEvent<'_>, record: Record, out: &mut Vec<Record>) {
        out.push(record);
    }

    /// Returns how many bytes the format may add to a row's record after `push_row`, such as Maxwell's commit fields. They are
    /// reserved when a record is shortened to fit the size limit.
    fn reserved_bytes(&self) -> usize {
        0
    }

    fn headers(&self, _event: &DataEvent<'_>) -> Result<RecordHeaders, ValueError> {
        Ok(Vec::new())
    }

    /// Returns how the format distorts a value that is not NULL; `None` if it does not. Text is checked for all formats alike.
    fn loss(&self, _column: &RecordColumn, _raw: &[u8], _is_in_key: bool) -> Option<Loss> {
        None
    }

    fn column_form(&self, column: &RecordColumn) -> ColumnForm;

    /// Returns `None` if no mode of the format changes the notation of the column's values.
    fn notation(&self, _column: &RecordColumn) -> Option<Notation> {
        None
    }

    /// Whether the record keys of two tables differ even if their values do not.
    fn has_table_in_key(&self) -> bool {
        true
    }

    /// Returns what a table's record keys have in addition to their fields.
    fn key_schema(&self, _table: &RecordTable) -> JsonWriter {
        JsonWriter::default()
    }

    fn warnings(&self, _tables: &[RecordTable]) -> Vec<FormatWarning> {
        Vec::new()
    }

    /// Returns the JSON field name for the column at ordinal `at`.
    fn field_name<'a>(&'a self, table: &'a RecordTable, at: usize) -> &'a JsonWriter {
        table.columns()[at].json_name()
    }

    /// Like `field_name`, as a consumer reads it.
    fn field(&self, table: &RecordTable, at: usize) -> String {
        serde_json::from_slice(self.field_name(table, at).as_bytes()).unwrap_or_default()
    }

    /// Writes the values of some columns with commas between them.
    fn write_list(
        &self,
        table: &RecordTable,
        row: &RawValues<'_>,
        columns: &[usize],
        json: &mut JsonWriter,
    ) -> Result<(), ValueError> {
        columns
            .iter()
            .try_for_each(|at| self.write_column(table, row, *at, json.separate()))
    }

    fn write_object(
        &self,
        table: &RecordTable,
        row: &RawValues<'_>,
        columns: impl Iterator<Item = usize>,
        json: &mut JsonWriter,
    ) -> Result<(), ValueError>
    where
        Self: Sized,
    {
        json.raw("{");
        for at in columns {
            self.write_column(table, row, at, json.escaped_name(self.field_name(table, at)))?;
        }
        json.raw("}");
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum DataOperation<'a> {
    /// A row read by the copy.
    Read(ChunkPosition),
    /// An insert. `moved_from` is the old row if an update was split into a delete and this insert; otherwise it is `None`.
    Insert {
        moved_from: Option<&'a RawValues<'a>>,
    },
    Update {
        before: &'a RawValues<'a>,
    },
    /// A delete. `moved_to` is the new row if an update was split into this delete and an insert; otherwise it is `None`.
    Delete {
        moved_to: Option<&'a RawValues<'a>>,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct DataEvent<'a> {
    pub table: &'a RecordTable,
    pub operation: DataOperation<'a>,
    /// The row's values after the change or, for a delete, before it.
    pub row: &'a RawValues<'a>,
    pub source: &'a RecordSource<'a>,
    /// The event's position in its transaction; `None` for a row read by the copy.
    pub order: Option<EventOrder<'a>>,
}

impl<'a> DataEvent<'a> {
    /// Returns the row before an update; `None` if the event is not an update.
    pub(crate) fn updated_from(&self) -> Option<&'a RawValues<'a>> {
        match self.operation {
            DataOperation::Update { before } => Some(before),
            _ => None,
        }
    }

    /// Returns the ordinals of the columns that an update has changed.
    pub(crate) fn changed_columns(&self) -> impl Iterator<Item = usize> {
        let before = self.updated_from().unwrap_or_default();
        (0..before.len()).filter(move |at| before[*at] != self.row[*at])
    }

    /// Returns the GTID as a JSON string. `None` if the row has none.
    pub(crate) fn gtid(&self) -> Option<&'a JsonWriter> {
        self.source.gtid.and(self.order).map(|order| order.transaction_id)
    }
}

/// An event without a row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ControlEvent<'a> {
    Begin(&'a TransactionEvents),
    Commit(&'a TransactionEvents),
    /// The copy of some of the tables begins.
    CopyBegins {
        copied: &'a [&'a RecordTable],
        all: &'a [RecordTable],
    },
    FirstChunk(&'a RecordTable),
    LastChunk(&'a RecordTable),
    /// A DDL statement, and the encoder's `RecordTable` for each table in the statement's `named_tables`.
    SchemaChange(&'a SchemaEvent<'a>, &'a [&'a RecordTable]),
    Truncate(&'a RecordTable),
    /// A keyless table is published again. Without a truncate record, consumers would have every row twice.
    Revoke(&'a RecordTable),
    Heartbeat,
}
