//! Chooses the records to evict from a list that a member has flooded (docs/decisions/0021-access-control.md).
//!
//! The most frequent introducer is not necessarily the attacker: an honest peer may have relayed the flood, or the attacker may have
//! added its name. But among that peer's records, the attacker's key is again frequent. The choice is therefore narrowed by one
//! introducer at a time, until the remaining records all have the same introducers.

use std::collections::BTreeMap;

use itertools::Itertools;

use crate::access::provenance::Provenance;

struct Candidate<Id> {
    id: Id,
    /// The distinct introducers, as indexes, so that counting them compares no names.
    introducers: Vec<usize>,
}

/// Returns the ids of `records` in the order in which to evict them. Of records with the same introducers, the last comes first.
pub(super) fn eviction_order<'a, Id>(records: impl Iterator<Item = (Id, &'a Provenance)>) -> impl Iterator<Item = Id> {
    let mut indexes = BTreeMap::new();
    let mut candidates = Vec::new();
    for (id, via) in records {
        let mut introducers = Vec::new();
        for introducer in via.introducers().iter().sorted().dedup() {
            let unused = indexes.len();
            introducers.push(*indexes.entry(introducer).or_insert(unused));
        }
        candidates.push(Candidate { id, introducers });
    }
    std::iter::from_fn(move || {
        let position = next_to_evict(&candidates, indexes.len())?;
        Some(candidates.remove(position).id)
    })
}

/// Returns a position in `candidates`, or `None` if there are none.
fn next_to_evict<Id>(candidates: &[Candidate<Id>], introducer_count: usize) -> Option<usize> {
    let mut suspects = (0..candidates.len()).collect_vec();
    loop {
        let mut counts = vec![0; introducer_count];
        for &suspect in &suspects {
            for &introducer in &candidates[suspect].introducers {
                counts[introducer] += 1;
            }
        }
        let distinguishing = (0..introducer_count).filter(|&introducer| (1..suspects.len()).contains(&counts[introducer]));
        let Some(most_frequent) = distinguishing.max_by_key(|&introducer| counts[introducer]) else {
            return suspects.pop();
        };
        suspects.retain(|&suspect| candidates[suspect].introducers.contains(&most_frequent));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{select, subsequence};
    use serde_json::json;

    use super::*;

    const HONEST: &[&str] = &["a", "b", "c", "d"];

    fn provenance(names: &[&str]) -> Provenance {
        serde_json::from_value(json!(names)).expect("a provenance")
    }

    #[test]
    fn records_with_the_same_introducers_are_evicted_last_first() {
        let records = [provenance(&["a", "b"]), provenance(&["b", "a"]), provenance(&["a", "a", "b"])];
        assert_eq!(eviction_order(records.iter().enumerate()).collect_vec(), [2, 1, 0]);
    }

    proptest! {
        /// Narrowing by an honest introducer leaves about half of the flood or more, so four of them cannot isolate a single record.
        #[test]
        fn honest_record_survives_floods_from_two_keys(
            honest in subsequence(HONEST, 1..=4),
            floods in prop::collection::vec((subsequence(HONEST, 0..=4), select(vec!["stolen-1", "stolen-2"]), 1..100usize), 2..6),
        ) {
            let mut records = vec![provenance(&honest)];
            for (mut names, key, copies) in floods {
                names.push(key);
                records.extend(vec![provenance(&names); copies]);
            }
            let excess = records.len().saturating_sub(128);
            prop_assert!(!eviction_order(records.iter().enumerate()).take(excess).contains(&0));
        }
    }
}
