//! Stores tokens, revocations and the audit log. Tokens and revocations are one JSON document each; each audit entry is a
//! document keyed by peer and number.
//!
//! `actors::access` reads and writes them, and decides what is copied from other peers. The newest entries of each peer are kept
//! in three lists: successful commands, refused or failed commands, and requests from other peers. A caller therefore cannot
//! evict the record of successful commands by sending requests that are refused.

use peer_cluster::access::{AuditEntry, AuditRecord, AuditSeen, PEER_REQUESTS, REFUSED, RevocationList, TokenTable};
use peer_flow::disk::StoreError;
use peer_replication::ids::NodeId;
use peer_upgrade::access::{read_revocations, read_tokens};
use redb::{ReadableTable, Table, TableDefinition, WriteTransaction};

use crate::store::Store;

/// Maps a peer's list and an entry number to the audit entry, as JSON.
const AUDIT: TableDefinition<'static, (&str, u64), &[u8]> = TableDefinition::new("audit");
const TOKENS: &str = "tokens";
const REVOCATIONS: &str = "revocations";
/// Number of successful commands kept per peer. An estimate that covers years of operator activity in about 4 MB.
const KEPT_MAX: u64 = 10_000;
/// Number of refused or failed commands kept per peer. The value is an estimate.
const REFUSED_KEPT_MAX: u64 = 1_000;
/// Upper bound for entry numbers. No peer writes this many entries, so a larger number can only come from an attacker who is
/// trying to use up the number range.
const NUMBER_MAX: u64 = 1 << 48;

/// The part of the store that holds tokens, revocations and the audit log. Clones share it.
#[derive(Clone)]
pub struct AccessStore {
    store: Store,
}

impl AccessStore {
    pub fn new(store: &Store) -> Self {
        Self { store: store.clone() }
    }

    /// Returns the token table. It fails if an entry cannot be read, because that entry may record a removal.
    pub fn tokens(&self) -> Result<TokenTable, StoreError> {
        self.store.document(TOKENS, read_tokens)
    }

    /// Durably stores the token table.
    pub fn set_tokens(&self, tokens: &TokenTable) -> Result<(), StoreError> {
        self.store.set_document(TOKENS, tokens)
    }

    /// Returns the revoked peers. It fails if an entry cannot be read, because the peer would otherwise admit a revoked one.
    pub fn revocations(&self) -> Result<RevocationList, StoreError> {
        self.store.document(REVOCATIONS, |json| read_revocations(&json))
    }

    /// Durably stores the list of revoked peers.
    pub fn set_revocations(&self, list: &RevocationList) -> Result<(), StoreError> {
        self.store.set_document(REVOCATIONS, list)
    }

    /// Durably appends entries to this peer's own audit lists, and returns the new last entry numbers of those lists.
    pub fn append_audit(&self, entries: &[AuditEntry]) -> Result<AuditSeen, StoreError> {
        let (done, _) = self.store.identity();
        let refused = NodeId(format!("{}{REFUSED}", done.0));
        let of_peers = NodeId(format!("{}{PEER_REQUESTS}", done.0));
        self.store.write(|txn| {
            let mut table = txn.open_table(AUDIT)?;
            let mut newest_of = AuditSeen::new();
            for entry in entries {
                let list = match entry {
                    AuditEntry { is_of_peer: true, .. } => &of_peers,
                    _ if entry.refused.is_empty() => &done,
                    _ => &refused,
                };
                let last = newest_of.get(list).copied().map_or_else(|| newest(&table, list), Ok)?;
                table.insert((list.0.as_str(), last + 1), json_of(entry).as_slice())?;
                newest_of.insert(list.clone(), last + 1);
            }
            for (list, last) in &newest_of {
                prune(&mut table, list, *last)?;
            }
            Ok(newest_of)
        })
    }

    /// Durably stores those entries from other peers that are newer than the entries already stored.
    pub fn merge_audit(&self, records: &[AuditRecord]) -> Result<(), StoreError> {
        self.store.write(|txn| {
            let mut table = txn.open_table(AUDIT)?;
            for record in records {
                if record.number > newest(&table, &record.node)? && record.number < NUMBER_MAX {
                    let key = (record.node.0.as_str(), record.number);
                    table.insert(key, json_of(&record.entry).as_slice())?;
                    prune(&mut table, &record.node, record.number)?;
                }
            }
            Ok(())
        })
    }

    /// Returns the number of the newest entry in each audit list.
    pub fn audit_seen(&self) -> Result<AuditSeen, StoreError> {
        self.store.read(|txn| {
            let mut seen = AuditSeen::new();
            for entry in txn.open_table(AUDIT)?.iter()? {
                let (key, _) = entry?;
                let (node, number) = key.value();
                // Keys are sorted, so the last key of a list belongs to its newest entry.
                seen.insert(NodeId(node.to_owned()), number);
            }
            Ok(seen)
        })
    }

    /// Returns each peer's entries that are newer than `seen`, oldest first, up to a total of `bytes_max` bytes. `own` holds the
    /// newest entry numbers in this store.
    pub fn audit_after(&self, seen: &AuditSeen, own: &AuditSeen, bytes_max: usize) -> Result<Vec<AuditRecord>, StoreError> {
        self.store.read(|txn| {
            let table = txn.open_table(AUDIT)?;
            let mut bytes = 0;
            let mut records = Vec::new();
            for (node, last) in own {
                let first = seen.get(node).map_or(0, |seen| seen.saturating_add(1));
                if first > *last {
                    continue;
                }
                for entry in table.range((node.0.as_str(), first)..=(node.0.as_str(), *last))? {
                    let (key, json) = entry?;
                    bytes += json.value().len();
                    if bytes > bytes_max {
                        return Ok(records);
                    }
                    records.extend(record_of(&node.0, key.value().1, json.value()));
                }
            }
            Ok(records)
        })
    }

    /// Returns the newest `limit` entries that match `is_wanted`, in chronological order. `own` holds the newest entry numbers in
    /// this store. Reads at most `depth` entries of each list, and keeps at most twice `limit` entries in memory.
    pub fn newest_audit(
        &self,
        own: &AuditSeen,
        (limit, depth): (usize, usize),
        is_wanted: impl Fn(&AuditEntry) -> bool,
    ) -> Result<Vec<AuditEntry>, StoreError> {
        self.store.read(|txn| {
            let table = txn.open_table(AUDIT)?;
            let mut entries: Vec<AuditEntry> = Vec::new();
            for (node, last) in own {
                let mut of_list = Vec::new();
                for row in table
                    .range((node.0.as_str(), 0)..=(node.0.as_str(), *last))?
                    .rev()
                    .take(depth)
                {
                    if of_list.len() == limit {
                        break;
                    }
                    let (key, json) = row?;
                    let entry = record_of(&node.0, key.value().1, json.value()).map(|record| record.entry);
                    of_list.extend(entry.filter(|entry| is_wanted(entry)));
                }
                // The sort is stable, so entries with the same timestamp stay in the order in which they were written.
                entries.extend(of_list.into_iter().rev());
                entries.sort_by(|a, b| a.at.cmp(&b.at));
                entries.drain(..entries.len().saturating_sub(limit));
            }
            Ok(entries)
        })
    }
}

/// Creates the table, so that read transactions can open it in a new file.
pub(super) fn create_tables(txn: &WriteTransaction) -> Result<(), redb::Error> {
    txn.open_table(AUDIT)?;
    Ok(())
}

fn json_of(entry: &AuditEntry) -> Vec<u8> {
    serde_json::to_vec(&entry.clone().normalized()).expect("texts and numbers always serialize")
}

/// Decodes a stored entry. Returns `None` if it cannot be parsed, for example because a newer version wrote it.
fn record_of(node: &str, number: u64, json: &[u8]) -> Option<AuditRecord> {
    let entry = serde_json::from_slice::<AuditEntry>(json).ok()?.normalized();
    let node = NodeId(node.to_owned());
    Some(AuditRecord { node, number, entry })
}

/// Returns the number of the newest entry in a list; 0 if the list is empty.
fn newest(table: &impl ReadableTable<(&'static str, u64), &'static [u8]>, node: &NodeId) -> Result<u64, redb::Error> {
    let last = table.range((node.0.as_str(), 0)..=(node.0.as_str(), u64::MAX))?.next_back();
    Ok(last.transpose()?.map_or(0, |(key, _)| key.value().1))
}

fn prune(table: &mut Table<'_, (&'static str, u64), &'static [u8]>, node: &NodeId, newest: u64) -> Result<(), redb::Error> {
    let kept_max = if node.0.ends_with(REFUSED) {
        REFUSED_KEPT_MAX
    } else {
        KEPT_MAX
    };
    let Some(last) = newest.checked_sub(kept_max) else {
        return Ok(());
    };
    // Normally, earlier appends have already removed the older entries. After a bulk insert, several may be left to remove.
    let old: Vec<u64> = {
        let range = table.range((node.0.as_str(), 0)..=(node.0.as_str(), last))?;
        range
            .map(|entry| Ok(entry?.0.value().1))
            .collect::<Result<_, redb::StorageError>>()?
    };
    for number in old {
        table.remove((node.0.as_str(), number))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(at: &str) -> AuditEntry {
        AuditEntry {
            at: at.to_owned(),
            ..AuditEntry::default()
        }
    }

    fn store(folder: &tempfile::TempDir, id: &str) -> AccessStore {
        AccessStore::new(&Store::open(&folder.path().join(id), || NodeId(id.into())).expect("a store"))
    }

    #[test]
    fn audit_logs_converge_after_exchange() {
        let folder = tempfile::tempdir().expect("a folder");
        let a = store(&folder, "a");
        let b = store(&folder, "b");
        a.append_audit(&[entry("1"), entry("3")]).expect("is written");
        b.append_audit(&[entry("2")]).expect("is written");
        for (from, to) in [(&a, &b), (&b, &a), (&a, &b)] {
            let [seen, own] = [to, from].map(|store| store.audit_seen().expect("reads"));
            let lacking = from.audit_after(&seen, &own, 1 << 20).expect("reads");
            to.merge_audit(&lacking).expect("is written");
        }
        let times = |store: &AccessStore| -> Vec<String> {
            let own = store.audit_seen().expect("reads");
            let entries = store.newest_audit(&own, (10, 10), |_| true).expect("reads");
            entries.into_iter().map(|entry| entry.at).collect()
        };
        assert_eq!(times(&a), ["1", "2", "3"]);
        assert_eq!(times(&b), times(&a));
        assert_eq!(a.audit_seen().expect("reads"), b.audit_seen().expect("reads"));
        let own = a.audit_seen().expect("reads");
        let last = a.newest_audit(&own, (1, 10), |entry| entry.at != "3").expect("reads");
        assert_eq!(last[0].at, "2");
    }

    #[test]
    fn oversized_entry_does_not_stop_replication_of_the_log() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder, "b");
        let record = AuditRecord {
            node: NodeId("a".into()),
            number: 1,
            entry: entry(&"\n".repeat(300_000)),
        };
        store.merge_audit(&[record]).expect("is written");
        store.append_audit(&[entry("1")]).expect("is written");
        let own = store.audit_seen().expect("reads");
        let records = store.audit_after(&AuditSeen::new(), &own, 256 << 10).expect("reads");
        assert!(records.len() == 2 && !records[0].entry.at.contains('\n'));
    }

    #[test]
    fn newest_entries_of_a_peer_are_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder, "a");
        let of_store = |store: &AccessStore| store.audit_seen().expect("reads");
        let many = vec![entry("1"); usize::try_from(KEPT_MAX).expect("fits") + 7];
        store.append_audit(&many).expect("is written");
        store.append_audit(&[entry("2")]).expect("is written");
        assert_eq!(of_store(&store).into_values().collect::<Vec<u64>>(), [KEPT_MAX + 8]);
        // A flood of failing commands evicts only other failed commands, never successful ones.
        let failed = AuditEntry {
            refused: "PEER1051".to_owned(),
            ..entry("3")
        };
        store.append_audit(&vec![failed; 5000]).expect("is written");
        let read = std::cell::Cell::new(0);
        let refuse = |_: &AuditEntry| {
            read.set(read.get() + 1);
            false
        };
        store.newest_audit(&of_store(&store), (1, 3), refuse).expect("reads");
        assert!(read.get() <= 3 * of_store(&store).len(), "a search ends at its depth");
        let kept = store
            .newest_audit(&of_store(&store), (usize::MAX, usize::MAX), |_| true)
            .expect("reads");
        let done = kept.iter().filter(|entry| entry.refused.is_empty()).count();
        assert_eq!((done, kept.len()), (10_000, 11_000));
    }
}
