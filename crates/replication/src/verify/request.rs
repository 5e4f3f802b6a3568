//! The questions that verification asks each side of a job about the rows of one table, and the answers.
//!
//! `peer_mysql::verify::comparison` asks both sides the same questions. The answers are digests that the servers compute, so rows are
//! not transferred.

use std::time::Duration;

use peer_schema::row::Key;
use peer_schema::sql::name::TableName;
use peer_schema::table::{SourceTable, TableSchema};
use serde::{Deserialize, Serialize};

use crate::stream::transaction_set::TransactionSet;
use crate::verify::outline::TableOutline;

/// Maximum keys in one question. Each key becomes a separate condition.
pub const KEYS_MAX: usize = 500;
/// Maximum rows whose digests are listed in one answer. A larger range must be split.
pub const ROWS_MAX: usize = 2000;

/// Returns the time allowed for one query of a table's rows. Every query of a table without a key reads all of it.
pub fn query_timeout(table: &TableSchema) -> Duration {
    Duration::from_secs(if table.key.is_some() { 300 } else { 7 * 24 * 3600 })
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowsRequest {
    /// The digests of consecutive ranges.
    Ranges {
        /// The first range begins after this key. `None` if it begins with the first row.
        low: Option<Key>,
        /// The last range ends with this key. `None` if it ends with the last row.
        high: Option<Key>,
        rows: u64,
        /// The maximum number of ranges in the answer.
        ranges: u32,
        /// One in every `one_of` ranges is read, and the others are skipped. 1 reads all ranges.
        one_of: u64,
        /// The index of the first range to read; less than `one_of`.
        first: u64,
    },
    /// Requests the digest of each row in a range, for at most [`ROWS_MAX`] + 1 rows.
    Rows {
        /// The range begins after this key. `None` if it begins with the first row.
        low: Option<Key>,
        /// The last key of the range. `None` if the range ends with the last row.
        high: Option<Key>,
    },
    /// The digest of each row with one of these keys, [`KEYS_MAX`] at most.
    Keys(Vec<Key>),
    /// The contents of the rows with these keys, at most [`KEYS_MAX`]. Refused if they are too large for one answer.
    Contents(Vec<Key>),
    /// For a Kafka job: the record of each row in the next range, in [`RowDigest::digest`]. `ranges` has the end of that range.
    RecordDigests {
        /// The range begins after this key. `None` if it begins with the first row.
        low: Option<Key>,
        /// The `RecordSpec` with which the job writes.
        records: serde_json::Value,
        /// The seed of all hashes.
        salt: u64,
    },
    /// Like `Contents`, with all the columns that a record has, and with the key of each row in `rows`.
    RecordContents(Vec<Key>),
    /// For a keyless table: one of the rows with this digest, and the number of such rows.
    Alike(String),
    /// For a keyless table: requests the digests of 4096 buckets. Each row is assigned to a bucket by its own digest, and a
    /// bucket's name serves as its key.
    Buckets,
    /// The digest and the count of each distinct row in these buckets.
    InBuckets(Vec<Key>),
    Outline,
    /// How the server sorts the table's key.
    KeyOrder,
    /// The tables that the job selects. This question does not concern a particular table.
    TableNames,
    /// Like `TableNames`, but requests the current definitions, each with its mapping.
    Definitions,
    /// The definition and the digest of each of these tables, which are expected to be small.
    Summaries(Vec<SourceTable>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsResponse {
    /// The answer to `Ranges`. The list ends when `high` or the maximum number of ranges is reached.
    pub ranges: Vec<RangeDigest>,
    /// The answer to `Rows` and `Keys`, and the count for `Alike`.
    pub rows: Vec<RowDigest>,
    /// The answer to `Contents` and `Alike`: the rows in hex, mapped to the target table's columns.
    pub contents: Vec<String>,
    pub outline: Option<TableOutline>,
    pub tables: Vec<TableName>,
    /// In the answer to `TableNames`, the working tables that the job's patterns skip.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub working_tables: Vec<TableName>,
    /// In the answer to `TableNames`, the tables and schemas that `tables` omits although they are in scope, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unlisted: Vec<(String, String)>,
    pub definitions: Vec<SourceTable>,
    pub summaries: Vec<TableSummary>,
    /// The answer to `KeyOrder`. Two servers are known to sort the key alike if their answers are equal.
    pub key_order: Vec<String>,
    /// The transactions that the server had executed after the read. The rows reflect no later transaction.
    pub executed: TransactionSet,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDigest {
    /// The last key of the range. `None` if it ends with the last row.
    pub high: Option<Key>,
    /// The digest of the range's rows; `None` if the range was skipped.
    pub digest: Option<RowsDigest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSummary {
    pub outline: TableOutline,
    /// The digest of all rows; `None` if there are more than [`ROWS_MAX`].
    pub digest: Option<RowsDigest>,
}

/// An order-independent digest of a set of rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsDigest {
    pub rows: u64,
    /// The sum of the rows' hashes, as text; empty if there are no rows.
    pub digest: String,
}

/// The digest of one row or, in a keyless table, of all identical rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RowDigestFields", into = "RowDigestFields")]
pub struct RowDigest {
    /// Its key. `None` if the table has none.
    pub key: Option<Key>,
    /// The SHA-256 of its columns, as hex.
    pub digest: String,
    /// The number of identical rows; 1 if the table has a key.
    pub count: u64,
}

/// A list of digests is most of a comparison's traffic, so it is sent without the names of the fields.
type RowDigestFields = (Option<Key>, String, u64);

impl From<RowDigestFields> for RowDigest {
    fn from((key, digest, count): RowDigestFields) -> Self {
        Self { key, digest, count }
    }
}

impl From<RowDigest> for RowDigestFields {
    fn from(row: RowDigest) -> Self {
        (row.key, row.digest, row.count)
    }
}
