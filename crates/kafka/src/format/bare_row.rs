//! What `stored` would read from a row's record. Writing only that is much cheaper than writing the record and parsing it.

use bytes::Bytes;
use peer_schema::row::ValueError;

use crate::format::envelope::Envelope;
use crate::format::json_writer::JsonWriter;
use crate::format::row_writer::RowRecordWriter;
use crate::format::stored::canal_key;
use crate::format::table::{RawValues, RecordTable};

/// Holds one row at a time of a table with a key.
#[derive(Debug)]
pub(crate) struct BareRow {
    /// See `KeyRecord::key`.
    pub key: Bytes,
    pub partition_hash: u32,
    fields: Vec<(String, JsonWriter)>,
}

impl BareRow {
    pub(super) fn new(format: &dyn Envelope, table: &RecordTable) -> Self {
        let blank = |at| (format.field(table, at), JsonWriter::default());
        Self {
            key: Bytes::new(),
            partition_hash: 0,
            fields: (0..table.columns().len()).map(blank).collect(),
        }
    }

    pub(super) fn write(
        &mut self,
        writer: &mut RowRecordWriter,
        format: &dyn Envelope,
        table: &RecordTable,
        row: &RawValues<'_>,
    ) -> Result<(), ValueError> {
        for (at, (_, json)) in self.fields.iter_mut().enumerate() {
            format.write_column(table, row, at, json.clear())?;
        }
        let (key, partition_hash) = writer.route(format, table, row)?;
        let key_fields = table.key().iter().map(|at| self.field(*at));
        self.key = key.unwrap_or_else(|| canal_key(&table.name().schema, &table.name().table, key_fields));
        self.partition_hash = partition_hash;
        Ok(())
    }

    /// Returns the name and the JSON of each field.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        (0..self.fields.len()).map(|at| self.field(at))
    }

    fn field(&self, at: usize) -> (&str, &str) {
        let (name, json) = &self.fields[at];
        (name, json.as_str())
    }
}
