//! Builds the record for one row (key, partition and value) within the topic's size limit.
//!
//! Called by `encoder`. Keys and values are slices of shared blocks, to avoid one allocation per record.

use bytes::{Bytes, BytesMut};
use peer_replication::job::kafka::Oversized;
use peer_schema::row::ValueError;

use crate::format::envelope::{DataEvent, Envelope};
use crate::format::json_writer::JsonWriter;
use crate::format::oversized::Truncation;
use crate::format::partition::partition_hash;
use crate::format::record::Record;
use crate::format::table::{PartitionRule, RawValues, RecordTable};

/// The size of a shared block in bytes, chosen to hold about a hundred typical records. A block stays allocated until all its
/// records are dropped.
const BLOCK_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct RowRecordWriter {
    oversized: Oversized,
    json: JsonWriter,
    block: BytesMut,
}

impl RowRecordWriter {
    pub(crate) fn new(oversized: Oversized) -> Self {
        Self {
            oversized,
            json: JsonWriter::default(),
            block: BytesMut::new(),
        }
    }

    /// Returns a row's record. The record exceeds `bytes_max` only if the `oversized` policy cannot shorten it enough.
    pub(crate) fn record(
        &mut self,
        format: &dyn Envelope,
        event: &DataEvent<'_>,
        bytes_max: usize,
    ) -> Result<Record, ValueError> {
        let mut record = self.whole_record(format, event)?;
        for attempt in Truncation::attempts(self.oversized, bytes_max) {
            if record.bytes() + format.reserved_bytes() <= bytes_max {
                break;
            }
            record = attempt.apply(event, |event| self.whole_record(format, event))?;
        }
        Ok(record)
    }

    /// Whether an update must be written as a delete and an insert, because it changes the row's key or partition.
    pub(crate) fn moves_row(
        &mut self,
        format: &dyn Envelope,
        table: &RecordTable,
        before: &RawValues<'_>,
        after: &RawValues<'_>,
    ) -> Result<bool, ValueError> {
        if table.routing_columns().all(|at| before[at] == after[at]) {
            return Ok(false);
        }
        let mut place = |row| -> Result<_, ValueError> {
            let (_, hash) = self.route(format, table, row)?;
            format.write_list(table, row, table.key(), self.json.clear())?;
            Ok((hash, self.take_bytes()))
        };
        Ok(place(before)? != place(after)?)
    }

    fn whole_record(&mut self, format: &dyn Envelope, event: &DataEvent<'_>) -> Result<Record, ValueError> {
        let (key, partition_hash) = self.route(format, event.table, event.row)?;
        format.write_value(event, self.json.clear())?;
        Ok(Record {
            topic: event.table.topic(),
            partition_hash,
            key,
            value: Some(self.take_bytes()),
            headers: format.headers(event)?,
        })
    }

    /// Returns a row's record key, and the hash that selects its partition.
    pub(super) fn route(
        &mut self,
        format: &dyn Envelope,
        table: &RecordTable,
        row: &RawValues<'_>,
    ) -> Result<(Option<Bytes>, u32), ValueError> {
        let mut key = None;
        if !table.key().is_empty() {
            format.write_key(table, row, self.json.clear())?;
            key = Some(self.take_bytes()).filter(|key| !key.is_empty());
        }
        let mut hash_of = |columns| {
            format.write_list(table, row, columns, self.json.clear())?;
            Ok(partition_hash(self.json.as_bytes()))
        };
        let hash = match (table.partition_rule(), &key) {
            (PartitionRule::Table, _) => table.partition_hash(),
            (PartitionRule::Key, Some(key)) => partition_hash(key),
            (PartitionRule::Key, None) => hash_of(table.key())?,
            (PartitionRule::Columns(columns), _) => hash_of(columns)?,
        };
        Ok((key, hash))
    }

    /// Returns the written JSON. A large buffer is handed over rather than reused, so that one large row does not hold memory
    /// forever.
    fn take_bytes(&mut self) -> Bytes {
        let text = self.json.as_bytes();
        if text.len() > BLOCK_BYTES / 2 {
            return std::mem::take(&mut self.json).into_bytes();
        }
        if self.block.capacity() < text.len() {
            self.block = BytesMut::with_capacity(BLOCK_BYTES);
        }
        self.block.extend_from_slice(text);
        self.block.split().freeze()
    }
}
