//! Rows that currently differ: separates persistent differences from changes that are still in flight.
//!
//! The two sides are never read at the same moment, and the source is written continuously. Each check therefore reads the
//! source, then the target, then the source again. A difference counts if both source reads agree and the target had caught
//! up with the first source read. The row could still have changed and changed back in between, so several consecutive checks
//! must show the difference. Pure; `peer_mysql::verify::comparison` runs the queries.

use std::collections::BTreeMap;

use peer_schema::row::Key;
use serde::{Deserialize, Serialize};

use crate::verify::request::RowDigest;

/// How many consecutive checks must show a difference. A row that keeps alternating between two values looks different in one
/// check with a probability of 1/4, so a single check is not enough.
const PROOFS: u32 = 5;

/// The identity of a row: its key or, in a keyless table, the digest of its columns.
type Identity = (Option<Key>, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// The row exists only on the source.
    Missing,
    /// The row exists only on the target.
    Extra,
    /// The row exists on both sides with different values.
    Different,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowDifference {
    /// Its key. `None` if the table has none.
    pub key: Option<Key>,
    /// For a keyless table, the digest that the rows share; otherwise empty.
    pub digest: String,
    pub kind: DifferenceKind,
    /// For a keyless table, the number of rows.
    pub count: u64,
}

#[derive(Debug, PartialEq, Eq)]
struct Suspect {
    source: Option<Seen>,
    target: Option<Seen>,
    proofs: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Seen {
    digest: String,
    count: u64,
}

/// The rows of one table that differed at the last check.
#[derive(Debug, Default)]
pub struct Suspects {
    rows: BTreeMap<Identity, Suspect>,
    proven: Vec<RowDifference>,
}

fn by_identity(rows: &[RowDigest]) -> BTreeMap<Identity, Seen> {
    let entry = |row: &RowDigest| {
        let text = if row.key.is_some() {
            String::new()
        } else {
            row.digest.clone()
        };
        let seen = Seen {
            digest: row.digest.clone(),
            count: row.count,
        };
        ((row.key.clone(), text), seen)
    };
    rows.iter().map(entry).collect()
}

impl Suspects {
    /// Compares the source's and the target's digests for the same range, and adds the rows that differ. The target must have
    /// caught up with the source's read before it was read.
    pub fn add(&mut self, source: &[RowDigest], target: &[RowDigest]) {
        let source = by_identity(source);
        let mut target = by_identity(target);
        let mut suspect = |identity: Identity, source: Option<Seen>, target: Option<Seen>| {
            let suspect = Suspect {
                source,
                target,
                proofs: 0,
            };
            self.rows.insert(identity, suspect);
        };
        for (identity, seen) in source {
            let found = target.remove(&identity);
            if found.as_ref() != Some(&seen) {
                suspect(identity, Some(seen), found);
            }
        }
        for (identity, found) in target {
            suspect(identity, None, Some(found));
        }
    }

    /// Whether no rows remain to be rechecked.
    pub fn is_settled(&self) -> bool {
        self.rows.is_empty()
    }

    /// Rows that remain to be rechecked.
    pub fn open(&self) -> u64 {
        self.rows.len() as u64
    }

    /// Returns the keys of the remaining rows. Empty for a keyless table, which is rechecked as a whole.
    pub fn keys(&self) -> Vec<Key> {
        self.rows.keys().filter_map(|(key, _)| key.clone()).collect()
    }

    /// Records the source's rows, read after the last read of the target.
    pub fn observe_source(&mut self, source: &[RowDigest]) {
        let source = by_identity(source);
        self.rows.retain(|identity, suspect| {
            let now = source.get(identity).cloned();
            // The target already had the source's current value, so it was simply ahead of the first source read.
            if now == suspect.target {
                return false;
            }
            suspect.proofs = if now == suspect.source { suspect.proofs + 1 } else { 0 };
            suspect.source = now;
            if suspect.proofs < PROOFS {
                return true;
            }
            self.proven.push(difference(identity, suspect));
            false
        });
    }

    /// Records the target's rows. They must have been read after the target caught up with the last source read.
    pub fn observe_target(&mut self, target: &[RowDigest]) {
        let target = by_identity(target);
        self.rows.retain(|identity, suspect| {
            let now = target.get(identity).cloned();
            if now != suspect.target {
                suspect.proofs = 0;
            }
            suspect.target = now;
            suspect.target != suspect.source
        });
    }

    /// Counts the remaining rows as differences. That is right if the target no longer follows the source.
    pub fn accept_remaining(&mut self) {
        let rows = std::mem::take(&mut self.rows);
        self.proven
            .extend(rows.iter().map(|(identity, suspect)| difference(identity, suspect)));
    }

    /// Returns the rows that are proven to differ.
    pub fn into_differences(self) -> Vec<RowDifference> {
        self.proven
    }
}

fn difference(identity: &Identity, suspect: &Suspect) -> RowDifference {
    let count = |seen: &Option<Seen>| seen.as_ref().map_or(0, |seen| seen.count);
    let source = count(&suspect.source);
    let target = count(&suspect.target);
    RowDifference {
        key: identity.0.clone(),
        digest: identity.1.clone(),
        kind: match source.cmp(&target) {
            std::cmp::Ordering::Greater => DifferenceKind::Missing,
            std::cmp::Ordering::Less => DifferenceKind::Extra,
            std::cmp::Ordering::Equal => DifferenceKind::Different,
        },
        count: source.abs_diff(target).max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(key: u8, digest: &str) -> RowDigest {
        RowDigest {
            key: Some(Key(vec![vec![key]])),
            digest: digest.into(),
            count: 1,
        }
    }

    fn identical_rows(digest: &str, count: u64) -> RowDigest {
        RowDigest {
            key: None,
            digest: digest.into(),
            count,
        }
    }

    fn between(source: &[RowDigest], target: &[RowDigest]) -> Suspects {
        let mut suspects = Suspects::default();
        suspects.add(source, target);
        suspects
    }

    fn kinds(suspects: Suspects) -> Vec<(Option<u8>, DifferenceKind, u64)> {
        let short = |found: RowDifference| (found.key.map(|key| key.0[0][0]), found.kind, found.count);
        suspects.into_differences().into_iter().map(short).collect()
    }

    #[test]
    fn persistent_difference_is_reported() {
        let source = [row(1, "a"), row(2, "b"), row(3, "c")];
        let target = [row(1, "a"), row(2, "x"), row(4, "d")];
        let mut suspects = between(&source, &target);
        assert_eq!(suspects.open(), 3);
        for _ in 0..PROOFS {
            assert!(!suspects.is_settled());
            suspects.observe_source(&source);
            suspects.observe_target(&target);
        }
        assert!(suspects.is_settled());
        let expected = [
            (Some(2), DifferenceKind::Different, 1),
            (Some(3), DifferenceKind::Missing, 1),
            (Some(4), DifferenceKind::Extra, 1),
        ];
        assert_eq!(kinds(suspects), expected);
    }

    #[test]
    fn in_flight_row_is_not_difference() {
        let mut suspects = between(&[row(1, "old"), row(2, "old")], &[row(1, "new"), row(2, "old1")]);
        // For row 1, the target was ahead of the first source read. Row 2 now reaches the target.
        suspects.observe_source(&[row(1, "new"), row(2, "new")]);
        suspects.observe_target(&[row(2, "new")]);
        assert!(suspects.is_settled() && kinds(suspects).is_empty());
    }

    #[test]
    fn constantly_changing_row_is_not_reported() {
        let mut suspects = between(&[row(1, "0")], &[row(1, "x")]);
        for number in 1..100 {
            suspects.observe_source(&[row(1, &format!("{number}"))]);
            suspects.observe_target(&[row(1, &format!("behind {number}"))]);
        }
        assert_eq!(suspects.open(), 1);
        assert!(kinds(suspects).is_empty());
    }

    #[test]
    fn rows_without_a_key_are_counted() {
        let source = [identical_rows("a", 2), identical_rows("b", 1)];
        let target = [identical_rows("a", 5), identical_rows("c", 1)];
        let mut suspects = between(&source, &target);
        assert!(suspects.keys().is_empty());
        for _ in 0..PROOFS {
            suspects.observe_source(&source);
            suspects.observe_target(&target);
        }
        let expected = [
            (None, DifferenceKind::Extra, 3),
            (None, DifferenceKind::Missing, 1),
            (None, DifferenceKind::Extra, 1),
        ];
        assert_eq!(kinds(suspects), expected);
    }
}
