//! The standbys of a job's target that have had replication filters. They cannot keep that record themselves, because a filter may
//! exclude the meta schema, and a promotion removes the filter from view.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilteredServers {
    uuids: BTreeSet<String>,
    /// The last full resync that a sink on another server has received. It repairs none of these servers.
    resync_version: u64,
}

impl FilteredServers {
    pub fn is_empty(&self) -> bool {
        self.uuids.is_empty()
    }

    /// Returns the record as a sink that writes to the server `target_uuid` leaves it.
    #[must_use]
    pub fn updated(&self, seen: &BTreeSet<String>, target_uuid: &str, resync_version: impl FnOnce() -> u64) -> Self {
        let uuids: BTreeSet<String> = self.uuids.union(seen).filter(|uuid| *uuid != target_uuid).cloned().collect();
        Self {
            resync_version: if uuids.is_empty() { 0 } else { resync_version() },
            uuids,
        }
    }

    /// Returns the servers that may not take over. Any may if a later resync is going to repair it.
    pub fn barred(&self, resync_version: impl FnOnce() -> u64) -> Vec<String> {
        if self.is_empty() || resync_version() > self.resync_version {
            return Vec::new();
        }
        self.uuids.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_resync_on_the_filtered_server_itself_lifts_its_bar() {
        let none = BTreeSet::new();
        let seen = FilteredServers::default().updated(&["b".into(), "c".into()].into(), "a", || 0);
        assert_eq!(seen.barred(|| 0), ["b", "c"]);

        let resynced_elsewhere = seen.updated(&none, "a", || 2);
        assert_eq!(resynced_elsewhere.barred(|| 2), ["b", "c"]);
        assert!(resynced_elsewhere.barred(|| 3).is_empty());

        let taken_over = resynced_elsewhere.updated(&none, "b", || 3);
        assert_eq!(taken_over.barred(|| 3), ["c"]);
        assert_eq!(taken_over.updated(&none, "c", || 4), FilteredServers::default());
    }
}
