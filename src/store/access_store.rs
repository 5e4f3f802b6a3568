//! Tokens, revocations and audit on disk: the first two as one JSON document each, each entry of the audit as another under its peer and number.
//!
//! Written and read by `actors::access`, which also says what is copied from other peers. Keeps the newest entries of each peer, in two lists: what
//! was done, and what was refused or failed. So nobody can push out what was done by asking for what he does not get.

use redb::{ReadableTable, Table, TableDefinition, WriteTransaction};

use crate::core::access::audit::{AuditEntry, AuditRecord, AuditSeen};
use crate::core::access::revocation::RevocationList;
use crate::core::access::token::TokenTable;
use crate::core::ids::NodeId;
use crate::store::{Store, StoreError};

/// Peer and number to JSON.
const AUDIT: TableDefinition<'static, (&str, u64), &[u8]> = TableDefinition::new("audit");
const TOKENS: &str = "tokens";
const REVOCATIONS: &str = "revocations";
/// Entries kept of what was done on each peer: years of what operators do, about 4 MB. A guess.
const KEPT_MAX: u64 = 10_000;
/// And of what was refused or failed. A guess.
const REFUSED_KEPT_MAX: u64 = 1_000;
/// Behind the id of a peer: its list of what was refused or failed. No id has a slash.
const REFUSED: &str = "/refused";
/// The same for its list of the requests of other peers.
const OF_PEERS: &str = "/peers";
/// No peer writes this many entries. A larger number could only serve to end a list.
const NUMBER_MAX: u64 = 1 << 48;

/// The part of the store that holds them. Clones share it.
#[derive(Clone)]
pub struct AccessStore {
    store: Store,
}

impl AccessStore {
    pub fn of(store: &Store) -> Self {
        Self { store: store.clone() }
    }

    /// Returns the tokens; none before the first was made. A table that is not readable counts as none: the other peers have it.
    pub fn tokens(&self) -> Result<TokenTable, StoreError> {
        self.store.document(TOKENS)
    }

    /// Stores the tokens; durable when it returns.
    pub fn set_tokens(&self, tokens: &TokenTable) -> Result<(), StoreError> {
        self.store.set_document(TOKENS, tokens)
    }

    /// Returns the revoked peers. A list that is not readable counts as empty: the other peers have it.
    pub fn revocations(&self) -> Result<RevocationList, StoreError> {
        self.store.document(REVOCATIONS)
    }

    /// Stores the revoked peers; durable when it returns.
    pub fn set_revocations(&self, list: &RevocationList) -> Result<(), StoreError> {
        self.store.set_document(REVOCATIONS, list)
    }

    /// Adds entries of this peer behind the newest ones of its two lists, and returns the new numbers of these; durable when it returns.
    pub fn append_audit(&self, entries: &[AuditEntry]) -> Result<AuditSeen, StoreError> {
        let (done, _) = self.store.identity();
        let refused = NodeId(format!("{}{REFUSED}", done.0));
        let of_peers = NodeId(format!("{}{OF_PEERS}", done.0));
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

    /// Takes over entries of other peers that are newer than those it has; durable when it returns.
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

    /// Returns the number of the newest entry of each peer.
    pub fn audit_seen(&self) -> Result<AuditSeen, StoreError> {
        self.store.read(|txn| {
            let mut seen = AuditSeen::new();
            for entry in txn.open_table(AUDIT)?.iter()? {
                let (key, _) = entry?;
                let (node, number) = key.value();
                // Keys come in order, so the last one of a peer is its newest.
                seen.insert(NodeId(node.to_owned()), number);
            }
            Ok(seen)
        })
    }

    /// Returns the entries behind the last one that somebody has seen of each peer, the oldest of each first, of at most `bytes_max` together.
    /// `own` is what this store has.
    pub fn audit_after(&self, seen: &AuditSeen, own: &AuditSeen, bytes_max: usize) -> Result<Vec<AuditRecord>, StoreError> {
        self.store.read(|txn| {
            let table = txn.open_table(AUDIT)?;
            let (mut bytes, mut records) = (0, Vec::new());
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

    /// Returns the newest entries that `is_wanted` takes, in the order of their time. `own` is what this store has. Holds at most twice `limit`
    /// entries at a time, and reads at most `depth` of each list.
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
                // Entries of one moment stay in the order in which they were written.
                entries.extend(of_list.into_iter().rev());
                entries.sort_by(|a, b| a.at.cmp(&b.at));
                entries.drain(..entries.len().saturating_sub(limit));
            }
            Ok(entries)
        })
    }
}

/// Makes the table, so that readers find it in a new file.
pub(super) fn create_tables(txn: &WriteTransaction) -> Result<(), redb::Error> {
    txn.open_table(AUDIT)?;
    Ok(())
}

fn json_of(entry: &AuditEntry) -> Vec<u8> {
    serde_json::to_vec(entry).expect("texts and numbers always serialize")
}

/// `None` for what a newer program wrote and this one cannot read.
fn record_of(node: &str, number: u64, json: &[u8]) -> Option<AuditRecord> {
    let entry = serde_json::from_slice(json).ok()?;
    let node = NodeId(node.to_owned());
    Some(AuditRecord { node, number, entry })
}

/// The number of a peer's newest entry; 0 if there is none.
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
    // Older ones went with the entries before this one, unless several came at once.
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
        AccessStore::of(&Store::open(&folder.path().join(id), || NodeId(id.into())).expect("a store"))
    }

    #[test]
    fn two_stores_have_the_same_audit_once_each_took_what_it_lacks() {
        let folder = tempfile::tempdir().expect("a folder");
        let (a, b) = (store(&folder, "a"), store(&folder, "b"));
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
    fn the_newest_entries_of_a_peer_are_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder, "a");
        let of_store = |store: &AccessStore| store.audit_seen().expect("reads");
        let many = vec![entry("1"); usize::try_from(KEPT_MAX).expect("fits") + 7];
        store.append_audit(&many).expect("is written");
        store.append_audit(&[entry("2")]).expect("is written");
        assert_eq!(of_store(&store).into_values().collect::<Vec<u64>>(), [KEPT_MAX + 8]);
        // A loop of commands that fail pushes out others that failed, and nothing that was done.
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
