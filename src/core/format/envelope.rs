//! What a format must be able to write. `debezium`, `canal` and `maxwell` implement it; `encoder` and `row_writer` call it.

use std::fmt::Debug;

use crate::core::format::json_writer::JsonWriter;
use crate::core::format::record::{ChunkPlace, FormatWarning, Record, RecordHeaders, RecordSource, SchemaEvent};
use crate::core::format::table::{RawValues, RecordTable};
use crate::core::format::transaction::{EventOrder, TransactionEvents};
use crate::core::row::value::ValueError;

/// One format of records, prepared for the tables of an encoder.
pub(super) trait Envelope: Debug + Send + Sync {
    fn write_column(&self, table: &RecordTable, row: &RawValues<'_>, at: usize, json: &mut JsonWriter) -> Result<(), ValueError>;

    /// Writes the key of a row whose table has one. A format without keys writes nothing.
    fn write_key(&self, table: &RecordTable, row: &RawValues<'_>, json: &mut JsonWriter) -> Result<(), ValueError>;

    fn write_value(&self, event: &DataEvent<'_>, json: &mut JsonWriter) -> Result<(), ValueError>;

    /// Appends the records that the format has for an event without a row.
    fn push_control(&mut self, event: &ControlEvent<'_>, source: &RecordSource<'_>, out: &mut Vec<Record>);

    fn has_keyless_records(&self, table: &RecordTable) -> bool;

    /// Appends the record of a row. A format may add to it or hold it back.
    fn push_row(&mut self, _event: &DataEvent<'_>, record: Record, out: &mut Vec<Record>) {
        out.push(record);
    }

    /// Returns the bytes by which a record that was held back may still grow.
    fn reserved_bytes(&self) -> usize {
        0
    }

    fn headers(&self, _event: &DataEvent<'_>) -> Result<RecordHeaders, ValueError> {
        Ok(Vec::new())
    }

    /// Tells whether an update of the key is a delete and an insert even when the row stays in its partition.
    fn splits_key_changes(&self) -> bool {
        false
    }

    fn warnings(&self, _tables: &[RecordTable]) -> Vec<FormatWarning> {
        Vec::new()
    }

    /// Returns the name of a column's member in the object of a row.
    fn field_name<'a>(&'a self, table: &'a RecordTable, at: usize) -> &'a JsonWriter {
        table.columns()[at].json_name()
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
pub(super) enum DataOperation<'a> {
    /// The copy has read it.
    Read(ChunkPlace),
    /// `moved_from` is the row before an update that was split. `None` if the row is new.
    Insert {
        moved_from: Option<&'a RawValues<'a>>,
    },
    Update {
        before: &'a RawValues<'a>,
    },
    /// `moved_to` is the row after an update that was split. `None` if the row is gone.
    Delete {
        moved_to: Option<&'a RawValues<'a>>,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DataEvent<'a> {
    pub table: &'a RecordTable,
    pub operation: DataOperation<'a>,
    /// The latest values of the row: for a delete those before it.
    pub row: &'a RawValues<'a>,
    pub source: &'a RecordSource<'a>,
    /// `None` if the row is copied.
    pub order: Option<EventOrder<'a>>,
}

impl<'a> DataEvent<'a> {
    /// Returns the row before an update. `None` if the event is no update.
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
pub(super) enum ControlEvent<'a> {
    Begin(&'a TransactionEvents),
    Commit(&'a TransactionEvents),
    /// The copy of some of the tables begins.
    CopyBegins {
        copied: &'a [&'a RecordTable],
        all: &'a [RecordTable],
    },
    FirstChunk(&'a RecordTable),
    LastChunk(&'a RecordTable),
    /// A DDL statement, with the encoder's table for each of its `named_tables`.
    SchemaChange(&'a SchemaEvent<'a>, &'a [&'a RecordTable]),
    Truncate(&'a RecordTable),
    Heartbeat,
}
