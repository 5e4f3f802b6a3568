//! What a side of a job is asked about the rows of one table, and what it answers.
//!
//! `mysql::verify::comparison` asks both sides the same questions. The answers are digests, worked out inside the servers: rows do not travel.

use serde::{Deserialize, Serialize};

use crate::core::row::change::Key;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::table::schema::TableName;
use crate::core::verify::outline::TableOutline;

/// Keys in one question: each becomes a condition of its own.
pub(crate) const KEYS_MAX: usize = 500;
/// Rows whose digests are listed in one answer. A range with more of them must be divided.
pub(crate) const ROWS_MAX: usize = 2000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowsQuestion {
    /// Digests of ranges that follow each other.
    Ranges {
        /// The first range begins behind this key. `None` if it begins with the first row.
        low: Option<Key>,
        /// The last range ends with this key. `None` if it ends with the last row.
        high: Option<Key>,
        rows: u64,
        /// The most ranges in the answer.
        ranges: u32,
        /// One of so many ranges is read, the others are only passed. 1 reads all.
        one_of: u64,
        /// The number of the first one that is read, below `one_of`.
        first: u64,
    },
    /// The digest of each row of a range, of [`ROWS_MAX`] + 1 rows at most.
    Rows {
        /// The range begins behind this key. `None` if it begins with the first row.
        low: Option<Key>,
        /// It ends with this key. `None` if it ends with the last row.
        high: Option<Key>,
    },
    /// The digest of each row with one of these keys, [`KEYS_MAX`] at most.
    Keys(Vec<Key>),
    /// The rows with these keys themselves, [`KEYS_MAX`] at most. Refused if they are too large for one answer.
    Contents(Vec<Key>),
    /// One of the rows with this digest, and how many there are, of a table without a key.
    Alike(String),
    /// The digests of the 4096 buckets into which the rows of a table without a key fall by their own digests. A bucket's name is its key.
    Buckets,
    /// The digest and the count of each distinct row in these buckets.
    InBuckets(Vec<Key>),
    Outline,
    /// The tables that the job selects. It is about no particular table.
    TableNames,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsAnswer {
    /// To `Ranges`. The last one reaches `high`, or the most ranges are there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<RangeDigest>,
    /// To `Rows` and `Keys`, and the count to `Alike`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<RowDigest>,
    /// To `Contents` and `Alike`: the rows as the target has or would have them, their bytes as hex.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub contents: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outline: Option<TableOutline>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<TableName>,
    /// What the server had executed after it was read: the rows show nothing later.
    pub executed: GtidSet,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDigest {
    /// The last key of the range. `None` if it ends with the last row.
    pub high: Option<Key>,
    /// `None` if it was not read.
    pub digest: Option<RowsDigest>,
}

/// Digest of some rows, whatever their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsDigest {
    pub rows: u64,
    /// The SHA-256 of all rows, combined by XOR, as hex; empty if there are no rows.
    pub digest: String,
}

/// Digest of one row; of a table without a key, of all rows that are alike.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowDigest {
    /// Its key. `None` if the table has none.
    pub key: Option<Key>,
    /// The SHA-256 of its columns, as hex.
    pub digest: String,
    /// How often the row is there; 1 if it has a key.
    pub count: u64,
}
