//! How far a job is in the stream of its source, and where a binlog dump must begin to continue from there
//! (docs/algorithms/positions.md).

use std::collections::BTreeMap;
use std::fmt;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::stream::binlog_position::BinlogPosition;
use crate::stream::transaction_set::{PositionForm, SourceId, TransactionId, TransactionSet};

/// Where the first event of every binary log file begins.
pub const FIRST_EVENT: u64 = 4;

/// A point in the stream, represented as the set of transactions before it, in one of three [forms](PositionForm). XA
/// transactions that are prepared but not yet resolved leave gaps in the set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
pub struct Position(TransactionSet);

/// A position in the form that a dump request uses. Except with `Gtids`, the server may also send transactions that the position
/// already includes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DumpStart {
    Gtids(TransactionSet),
    /// For each MariaDB replication domain, the server ID and the sequence number after which the dump continues.
    Domains(BTreeMap<u32, (u32, u64)>),
    File(BinlogPosition),
}

impl Position {
    pub fn gtids(&self) -> &TransactionSet {
        &self.0
    }

    pub fn contains(&self, gtid: &TransactionId) -> bool {
        self.0.contains(gtid)
    }

    /// Adds one transaction. Returns false if the position already included it.
    pub fn add(&mut self, gtid: &TransactionId) -> bool {
        self.0.add(gtid)
    }

    pub fn union(&mut self, transactions: &TransactionSet) {
        self.0.union(transactions);
    }
}

impl DumpStart {
    /// Returns a dump start at or before the first transaction that is missing from `received`. For MariaDB GTIDs, the caller
    /// must validate the result with `precedes`.
    pub fn of(received: &TransactionSet, form: PositionForm) -> Self {
        let unbroken_until = |intervals: &[(u64, u64)]| if intervals[0].0 == 1 { intervals[0].1 } else { 0 };
        match form {
            PositionForm::Gtids => Self::Gtids(received.clone()),
            PositionForm::File => {
                let mut places = received
                    .sources()
                    .filter_map(|(log, intervals)| log.binlog_position(unbroken_until(intervals) + 1));
                let mut place = places.next().unwrap_or_default();
                // The dump request has only 32 bits for the offset, so start from the beginning of the file if the offset is
                // larger.
                if u32::try_from(place.offset).is_err() {
                    place.offset = FIRST_EVENT;
                }
                Self::File(place)
            }
            PositionForm::Domains => {
                let mut last = BTreeMap::<u32, (u32, u64)>::new();
                for (source, intervals) in received.sources() {
                    let number = unbroken_until(intervals);
                    if let SourceId::Domain { domain, server_id } = *source
                        && last.get(&domain).is_none_or(|(_, known)| *known < number)
                    {
                        last.insert(domain, (server_id, number));
                    }
                }
                Self::Domains(last)
            }
        }
    }

    /// Whether a dump from this start is certain to include all of `missing`. A MariaDB GTID set does not record the order in
    /// which the servers of a domain wrote. In each domain, a transaction is therefore only certain to be included if it
    /// comes from the same server as the start and has a higher sequence number.
    pub fn precedes(&self, missing: &TransactionSet) -> bool {
        let Self::Domains(last) = self else { return true };
        missing.sources().all(|(source, intervals)| match source {
            SourceId::Domain { domain, server_id } => last
                .get(domain)
                .is_some_and(|(named, number)| named == server_id && *number < intervals[0].0),
            _ => false,
        })
    }

    /// Returns a dump start from which the server sends `gtid` and as few other transactions as possible. `executed` is the
    /// server's executed set.
    pub fn at(gtid: &TransactionId, executed: &TransactionSet) -> Self {
        let others = executed.subtract(&TransactionSet::from_iter([gtid.clone()]));
        match (&gtid.source, Self::of(executed, gtid.source.form())) {
            (SourceId::Domain { domain, server_id }, Self::Domains(mut domains)) => {
                domains.insert(*domain, (*server_id, gtid.number - 1));
                Self::Domains(domains)
            }
            (source, _) => source.binlog_position(gtid.number).map_or(Self::Gtids(others), Self::File),
        }
    }
}

impl From<TransactionSet> for Position {
    fn from(set: TransactionSet) -> Self {
        Self(set)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_serializes_as_source_text() {
        let text = "\"11111111-1111-1111-1111-111111111111:1-7:9\"";
        let position: Position = serde_json::from_str(text).unwrap();
        assert_eq!(
            position,
            Position::from(TransactionSet::parse("11111111-1111-1111-1111-111111111111:1-7:9").unwrap())
        );
        assert_eq!(serde_json::to_string(&position).unwrap(), text);
    }

    #[test]
    fn dump_starts_at_first_gap_or_end() {
        let start = |text: &str| {
            let set = TransactionSet::parse(text).unwrap();
            DumpStart::of(&set, set.form().unwrap())
        };
        let place = |offset| {
            DumpStart::File(BinlogPosition {
                file: "b.000002".into(),
                offset,
            })
        };
        assert_eq!(start("b.000002:900"), place(900));
        assert_eq!(start("b.000002:157,b.000002:400..b.000003:900"), place(157));
        assert_eq!(start("b.000002:5000000000"), place(FIRST_EVENT));
        assert_eq!(
            start("0-1-7,0-2-9,3-1-2"),
            DumpStart::Domains([(0, (2, 9)), (3, (1, 2))].into())
        );
        let precedes = |received: &str, missing: &str| start(received).precedes(&TransactionSet::parse(missing).unwrap());
        assert!(precedes("0-1-4,0-1-6..7", "0-1-5..5") && precedes("0-1-7,0-2-9", "0-2-10..12"));
        assert!(!precedes("0-1-102,0-2-50", "0-2-51..101") && !precedes("0-1-4,0-1-6..7,0-2-9", "0-1-5..5"));
    }
}
