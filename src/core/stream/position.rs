//! How far something is in the stream of a source: which of its transactions are behind it.
//!
//! A source task begins behind the position that the target has, and a reader says by it what it must not send again. Each kind of source
//! counts its transactions in its own way. As text a position is what the source itself prints.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::stream::gtid_set::{Gtid, GtidSet};

/// A set of transactions of one kind of source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Position {
    MySql(GtidSet),
}

impl Position {
    /// The transactions as GTIDs, for what only a MySQL source has.
    pub fn gtids(&self) -> &GtidSet {
        let Self::MySql(set) = self;
        set
    }

    /// Returns whether the transaction is behind this position.
    pub fn contains(&self, gtid: &Gtid) -> bool {
        let Self::MySql(set) = self;
        set.contains(gtid)
    }

    /// Adds one transaction. Returns false if it was there.
    pub fn add(&mut self, gtid: &Gtid) -> bool {
        let Self::MySql(set) = self;
        set.add(gtid)
    }

    pub fn union(&mut self, transactions: &GtidSet) {
        let Self::MySql(set) = self;
        set.union(transactions);
    }
}

/// Behind nothing: no transaction is known yet.
impl Default for Position {
    fn default() -> Self {
        Self::MySql(GtidSet::default())
    }
}

impl From<GtidSet> for Position {
    fn from(set: GtidSet) -> Self {
        Self::MySql(set)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::MySql(set) = self;
        set.fmt(f)
    }
}

/// An offset in the source's binlog. It is shown to operators, and tells when a chunk can close. A stream never begins from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogPosition {
    /// File name, `binlog.000003`.
    pub file: String,
    /// Byte offset in it.
    pub offset: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_stored_as_the_text_of_its_source() {
        let text = "\"11111111-1111-1111-1111-111111111111:1-7:9\"";
        let position: Position = serde_json::from_str(text).unwrap();
        assert_eq!(
            position,
            Position::MySql(GtidSet::parse("11111111-1111-1111-1111-111111111111:1-7:9").unwrap())
        );
        assert_eq!(serde_json::to_string(&position).unwrap(), text);
    }
}
