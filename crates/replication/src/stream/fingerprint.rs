//! Identifies the history that a position belongs to (docs/algorithms/evidence.md#history).
//!
//! A server that is restored or reset issues the same GTIDs again, so a GTID set alone does not show that the source still
//! has the transactions that were applied. The fingerprint therefore adds the original commit time, which replicas preserve.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::stream::position::FIRST_EVENT;
use crate::stream::transaction_set::{PositionError, TransactionId};

/// The maximum number of servers for which the last transaction is recorded. Checking each server's transaction costs one
/// short binlog dump when the job connects.
const SERVERS_MAX: usize = 3;

/// The last applied transaction of each of the most recent servers, with its commit time in microseconds. The newest is last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Fingerprint(Vec<(TransactionId, u64)>);

impl Fingerprint {
    /// Records an applied transaction. A transaction without a commit time was not read from the log, and is ignored. For
    /// file-and-offset positions, only the start of each file and its creation time are recorded. An individual transaction could
    /// not always be checked later: once GTIDs are enabled, the server refuses to send a transaction that has no GTID.
    pub fn record(&mut self, gtid: &TransactionId, commit_us: u64) {
        if commit_us == 0
            || gtid
                .source
                .binlog_position(gtid.number)
                .is_some_and(|place| place.offset != FIRST_EVENT)
        {
            return;
        }
        self.0.retain(|(known, _)| !known.source.is_same_server(&gtid.source));
        if self.0.len() == SERVERS_MAX {
            self.0.remove(0);
        }
        self.0.push((gtid.clone(), commit_us));
    }

    /// Records the transactions of a fingerprint that was taken after this one.
    pub fn append(&mut self, later: &Self) {
        later.iter().for_each(|(gtid, commit_us)| self.record(gtid, commit_us));
    }

    pub fn iter(&self) -> impl Iterator<Item = (&TransactionId, u64)> {
        self.0.iter().map(|(gtid, commit_us)| (gtid, *commit_us))
    }
}

/// `GTID@microseconds`, separated by commas.
impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (gtid, commit_us)) in self.iter().enumerate() {
            write!(f, "{}{gtid}@{commit_us}", if at == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

impl FromStr for Fingerprint {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let mut fingerprint = Self::default();
        for entry in text.split(',').filter(|entry| !entry.is_empty()) {
            let parts = entry
                .split_once('@')
                .and_then(|(gtid, time)| Some((gtid, time.parse().ok()?)));
            let (gtid, commit_us) = parts.ok_or_else(|| PositionError {
                expected: "GTID@microseconds",
                found: entry.to_owned(),
            })?;
            fingerprint.record(&TransactionId::parse(gtid)?, commit_us);
        }
        Ok(fingerprint)
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = PositionError;

    fn try_from(text: String) -> Result<Self, PositionError> {
        text.parse()
    }
}

impl From<Fingerprint> for String {
    fn from(fingerprint: Fingerprint) -> Self {
        fingerprint.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_last_transaction_per_server_and_round_trips() {
        let gtid =
            |server: u8, number| TransactionId::parse(&format!("0000000{server}-0000-0000-0000-000000000000:{number}")).unwrap();
        let mut fingerprint = Fingerprint::default();
        for (server, number, commit_us) in [(1, 1, 10), (2, 1, 11), (1, 2, 12), (3, 1, 13), (4, 1, 14), (4, 2, 0)] {
            fingerprint.record(&gtid(server, number), commit_us);
        }
        let kept: Vec<_> = fingerprint
            .iter()
            .map(|(gtid, commit_us)| (gtid.clone(), commit_us))
            .collect();
        assert_eq!(kept, [(gtid(1, 2), 12), (gtid(3, 1), 13), (gtid(4, 1), 14)]);
        assert_eq!(fingerprint.to_string().parse(), Ok(fingerprint));
    }
}
