//! Types shared by the Kafka sink and the `encoder`: records, their topics, and the origin of rows and DDL.

use bytes::Bytes;
use peer_replication::stream::{BinlogPosition, Ddl, DdlKind, LogAuthor, TransactionId, TxnPart};
use peer_schema::sql::name::TableName;
use peer_schema::table::TargetTable;

/// The headers of a record, as names and values.
pub(crate) type RecordHeaders = Vec<(&'static str, Bytes)>;

/// The headers of a record that lacks values, because it was too large.
pub(crate) const OMITTED_HEADER: &str = "__peer.omitted";
pub(crate) const TRUNCATED_HEADER: &str = "__peer.truncated";

/// A table, a warning about its records, and the suggested fix.
pub(crate) type FormatWarning = (TableName, String, String);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The index of the record's topic in `Encoder::topics`.
    pub topic: usize,
    /// The record's partition is this hash modulo the topic's partition count.
    pub partition_hash: u32,
    /// The record's key; `None` for a record without a key.
    pub key: Option<Bytes>,
    /// The record's value; `None` for a tombstone.
    pub value: Option<Bytes>,
    pub headers: RecordHeaders,
}

impl Record {
    /// Returns the size of key, value and headers, without Kafka's framing.
    pub(crate) fn bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len());
        self.key.iter().chain(&self.value).map(Bytes::len).chain(headers).sum()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicUse {
    pub name: String,
    /// Whether consumers expect the topic's records to be totally ordered.
    pub needs_one_partition: bool,
    /// Whether some of the topic's records have no key. A compacted topic rejects such records.
    pub has_keyless_records: bool,
    /// Whether different rows can have the same key, so that compaction would lose some.
    pub has_shared_keys: bool,
}

/// Where and when a change happened.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordSource<'a> {
    /// The transaction's GTID; `None` for a row read by the copy.
    pub gtid: Option<&'a TransactionId>,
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
    /// The SQL statement that made the change; `None` if it is not in the binlog.
    pub query: Option<&'a str>,
    /// The sink's clock, in microseconds since the epoch.
    pub now_us: u64,
}

impl<'a> RecordSource<'a> {
    /// Returns the metadata for an event outside any transaction, at the stream position `position`.
    pub(crate) fn at(position: &'a BinlogPosition, now_us: u64) -> Self {
        Self {
            file: &position.file,
            position: position.offset,
            now_us,
            ..Self::default()
        }
    }

    /// Returns the metadata that all changes of a transaction share. It excludes the position of each change.
    pub(crate) fn from_transaction(part: &'a TxnPart, now_us: u64) -> Self {
        let details = part.details.as_deref();
        let source = Self {
            xid: details.and_then(|details| details.xid),
            ..Self::at(&part.position, now_us)
        };
        source.committed(&part.gtid, part.commit_us, details.map(|details| details.author))
    }

    pub(crate) fn from_schema_change(ddl: &'a Ddl, now_us: u64) -> Self {
        Self::at(&ddl.position, now_us).committed(&ddl.gtid, ddl.commit_us, ddl.author)
    }

    fn committed(self, gtid: &'a TransactionId, commit_us: u64, author: Option<LogAuthor>) -> Self {
        Self {
            gtid: Some(gtid),
            commit_us,
            server_id: author.map_or(0, |author| author.server_id),
            thread: author.map(|author| author.thread),
            ..self
        }
    }

    /// Returns this metadata for a DDL statement, with the row-specific fields cleared.
    pub(crate) fn for_ddl(&self) -> Self {
        Self {
            row: 0,
            thread: None,
            query: None,
            ..*self
        }
    }

    /// Returns this metadata for a copied row, which belongs to no transaction and uses the time of the copy as its
    /// timestamp.
    pub(crate) fn for_copy(&self) -> Self {
        Self {
            commit_us: self.now_us,
            file: self.file,
            position: self.position,
            now_us: self.now_us,
            ..Self::default()
        }
    }
}

/// The position of a chunk, or of one of its rows, within the copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkPosition {
    pub is_first_of_table: bool,
    pub is_last_of_table: bool,
    /// Whether this is the first chunk or row of the whole copy.
    pub is_first_of_copy: bool,
    /// Whether this is the last chunk or row of the whole copy.
    pub is_last_of_copy: bool,
}

impl ChunkPosition {
    pub(crate) fn for_row(self, row_at: usize, rows: usize) -> Self {
        let is_first = row_at == 0;
        let is_last = row_at + 1 == rows;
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
    /// Each affected table's definition before and after the statement; `None` if the table does not exist at that point.
    pub tables: &'a [(Option<&'a TargetTable>, Option<&'a TargetTable>)],
}

impl<'a> SchemaEvent<'a> {
    /// Returns each affected table's most recent name, with its definitions before and after the statement.
    pub(crate) fn named_tables(&self) -> impl Iterator<Item = (&'a TableName, Option<&'a TargetTable>, Option<&'a TargetTable>)> {
        self.tables
            .iter()
            .filter_map(|&(before, after)| Some((&after.or(before)?.name, before, after)))
    }
}
