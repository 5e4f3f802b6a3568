//! A file and an offset in a server's binary log.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A place in the binary log of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct BinlogPosition {
    /// File name, `binlog.000003`.
    pub file: String,
    /// Byte offset in it.
    pub offset: u64,
}

impl BinlogPosition {
    pub fn new(file: impl Into<String>, offset: u64) -> Self {
        Self {
            file: file.into(),
            offset,
        }
    }
}

/// Whether `a` is at or after `b` in the binlog. File suffixes are compared numerically, so `binlog.1000000` comes after
/// `binlog.999999`.
pub fn is_at_or_after(a: &BinlogPosition, b: &BinlogPosition) -> bool {
    let by_file = file_number(&a.file).cmp(&file_number(&b.file));
    by_file.then(a.offset.cmp(&b.offset)) != std::cmp::Ordering::Less
}

/// Returns the numeric suffix of a binlog file name. Returns `None`, which sorts before every number, if no file is known
/// yet.
fn file_number(file: &str) -> Option<u64> {
    file.rsplit('.').next().and_then(|digits| digits.parse().ok())
}
