//! The source transaction whose rows are being written, with the count of its events.

use std::collections::BTreeMap;

use crate::format::json_writer::JsonWriter;
use crate::format::record::RecordSource;

/// Numbers the events of one transaction. It holds one count for each table that the transaction changes.
#[derive(Debug)]
pub(crate) struct TransactionEvents {
    id: JsonWriter,
    events: u64,
    events_by_table: BTreeMap<String, u64>,
}

/// An event's 1-based position within its transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EventOrder<'a> {
    pub transaction_id: &'a JsonWriter,
    pub in_transaction: u64,
    pub in_table: u64,
}

impl TransactionEvents {
    pub(crate) fn new(source: &RecordSource<'_>) -> Self {
        let id = match source.gtid {
            Some(gtid) => gtid.to_string(),
            None => format!("file={},pos={}", source.file, source.position),
        };
        Self {
            id: JsonWriter::new(id),
            events: 0,
            events_by_table: BTreeMap::new(),
        }
    }

    /// Counts an event. Tables are identified by name, so that merged shards count as one table.
    pub(crate) fn count(&mut self, table: &str) -> EventOrder<'_> {
        let in_table = match self.events_by_table.get_mut(table) {
            Some(events) => events,
            None => self.events_by_table.entry(table.to_owned()).or_default(),
        };
        *in_table += 1;
        self.events += 1;
        EventOrder {
            transaction_id: &self.id,
            in_transaction: self.events,
            in_table: *in_table,
        }
    }

    pub(crate) fn id(&self) -> &JsonWriter {
        &self.id
    }

    pub(crate) fn events(&self) -> u64 {
        self.events
    }

    pub(crate) fn events_by_table(&self) -> &BTreeMap<String, u64> {
        &self.events_by_table
    }
}
