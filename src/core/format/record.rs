//! What the Kafka sink and the `encoder` tell each other: records and their topics, and where rows and DDL come from.

use bytes::Bytes;

use crate::core::stream::gtid_set::Gtid;
use crate::core::stream::item::TxnPart;
use crate::core::stream::log_details::LogAuthor;
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::schema_change::{Ddl, DdlKind};
use crate::core::table::schema::{TableName, TableSchema};

/// The headers of a record, as names and values.
pub type RecordHeaders = Vec<(&'static str, Bytes)>;

/// A table, what may surprise the consumers of its records, and what the operator can do about it.
pub type FormatWarning = (TableName, String, String);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The index of its topic in `Encoder::topics`.
    pub topic: usize,
    /// Its partition is this number modulo the topic's count of partitions.
    pub partition_hash: u32,
    /// `None` if it has no key.
    pub key: Option<Bytes>,
    /// `None` if it is a tombstone.
    pub value: Option<Bytes>,
    pub headers: RecordHeaders,
}

impl Record {
    /// Returns the size of key, value and headers, without Kafka's framing.
    pub fn bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len());
        self.key.iter().chain(&self.value).map(Bytes::len).chain(headers).sum()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicUse {
    pub name: String,
    /// Consumers expect all its records in one order.
    pub needs_one_partition: bool,
    /// Some records have no key, which a compacted topic refuses.
    pub has_keyless_records: bool,
}

/// Where and when a change happened.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordSource<'a> {
    /// The transaction. `None` if the row is copied.
    pub gtid: Option<&'a Gtid>,
    /// The commit time on the source, in microseconds since the epoch.
    pub commit_us: u64,
    pub server_id: u32,
    /// The session that made the change. `None` if it is not known.
    pub thread: Option<u32>,
    /// The number in the transaction's XID event. `None` if it is not known yet.
    pub xid: Option<u64>,
    pub file: &'a str,
    /// The offset at which the event begins.
    pub position: u64,
    /// The index of the row in its event.
    pub row: u32,
    /// The statement. `None` if the binlog does not have it.
    pub query: Option<&'a str>,
    /// The sink's clock, in microseconds since the epoch.
    pub now_us: u64,
}

impl<'a> RecordSource<'a> {
    /// The source of what belongs to no transaction, while the stream is at `position`.
    pub fn at(position: &'a BinlogPosition, now_us: u64) -> Self {
        Self {
            file: &position.file,
            position: position.offset,
            now_us,
            ..Self::default()
        }
    }

    /// The source of a transaction's changes, without the place of each.
    pub fn of_transaction(part: &'a TxnPart, now_us: u64) -> Self {
        let details = part.details.as_deref();
        let source = Self {
            xid: details.and_then(|details| details.xid),
            ..Self::at(&part.position, now_us)
        };
        source.committed(&part.gtid, part.commit_us, details.map(|details| details.author))
    }

    pub fn of_schema_change(ddl: &'a Ddl, now_us: u64) -> Self {
        Self::at(&ddl.position, now_us).committed(&ddl.gtid, ddl.commit_us, ddl.author)
    }

    fn committed(self, gtid: &'a Gtid, commit_us: u64, author: Option<LogAuthor>) -> Self {
        Self {
            gtid: Some(gtid),
            commit_us,
            server_id: author.map_or(0, |author| author.server_id),
            thread: author.map(|author| author.thread),
            ..self
        }
    }

    /// Returns the source of a DDL statement, without what only rows have.
    pub(super) fn of_ddl(&self) -> Self {
        Self {
            row: 0,
            thread: None,
            query: None,
            ..*self
        }
    }

    /// Returns the source of a copied row, which belongs to no transaction and has the time of the copy.
    pub(super) fn of_copy(&self) -> Self {
        Self {
            commit_us: self.now_us,
            file: self.file,
            position: self.position,
            now_us: self.now_us,
            ..Self::default()
        }
    }
}

/// Where a chunk, or one row of it, stands in the copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkPlace {
    pub is_first_of_table: bool,
    pub is_last_of_table: bool,
    /// The whole copy begins with it.
    pub is_first_of_copy: bool,
    /// The whole copy ends with it.
    pub is_last_of_copy: bool,
}

impl ChunkPlace {
    pub(super) fn of_row(self, row_at: usize, rows: usize) -> Self {
        let (is_first, is_last) = (row_at == 0, row_at + 1 == rows);
        Self {
            is_first_of_table: self.is_first_of_table && is_first,
            is_last_of_table: self.is_last_of_table && is_last,
            is_first_of_copy: self.is_first_of_copy && is_first,
            is_last_of_copy: self.is_last_of_copy && is_last,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct SchemaEvent<'a> {
    pub sql: &'a str,
    pub database: &'a str,
    pub kind: DdlKind,
    /// Each of its tables before and after it. `None` if the table does not exist then.
    pub tables: &'a [(Option<&'a TableSchema>, Option<&'a TableSchema>)],
}

impl<'a> SchemaEvent<'a> {
    /// Returns each table's latest name with its definitions before and after.
    pub(super) fn named_tables(&self) -> impl Iterator<Item = (&'a TableName, Option<&'a TableSchema>, Option<&'a TableSchema>)> {
        self.tables
            .iter()
            .filter_map(|&(before, after)| Some((&after.or(before)?.name, before, after)))
    }
}
