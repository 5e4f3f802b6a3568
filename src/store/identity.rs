//! This peer's identity (node id and generation), its drain state, and the peers that it knows.
//!
//! Used by `database` inside its transactions. A peer that loses its store restarts with a new identity.

use peer_replication::ids::{ClusterId, Generation, NodeId};
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};

/// Numeric values: `store_version`, `generation`, and `draining` (0 or 1).
pub(super) const NUMBERS: TableDefinition<'static, &str, u64> = TableDefinition::new("numbers");

/// Text values: `node_id`, `cluster_id`, `known_peers` (space-separated addresses), and the JSON documents `tokens` and
/// `revocations`.
pub(super) const TEXTS: TableDefinition<'static, &str, &str> = TableDefinition::new("texts");

/// Increments the generation, which is 1 at the first start, and returns it with the node id. `new_id` creates the id if there is
/// none.
pub(super) fn next_generation(
    txn: &WriteTransaction,
    new_id: impl FnOnce() -> NodeId,
) -> Result<(NodeId, Generation), redb::Error> {
    let mut texts = txn.open_table(TEXTS)?;
    let known = texts.get("node_id")?.map(|value| value.value().to_owned());
    let node_id = match known {
        Some(text) => NodeId(text),
        None => {
            let node_id = new_id();
            texts.insert("node_id", node_id.0.as_str())?;
            node_id
        }
    };
    let last = txn.open_table(NUMBERS)?.get("generation")?.map_or(0, |value| value.value());
    Ok((node_id, set_generation(txn, Generation(last + 1))?))
}

pub(super) fn set_generation(txn: &WriteTransaction, generation: Generation) -> Result<Generation, redb::Error> {
    txn.open_table(NUMBERS)?.insert("generation", generation.0)?;
    Ok(generation)
}

pub(super) fn forget_node_id(txn: &WriteTransaction) -> Result<(), redb::Error> {
    txn.open_table(TEXTS)?.remove("node_id")?;
    Ok(())
}

/// Returns whether this peer is draining. False if the state was never set.
pub(super) fn is_draining(txn: &ReadTransaction) -> Result<bool, redb::Error> {
    let numbers = txn.open_table(NUMBERS)?;
    Ok(numbers.get("draining")?.is_some_and(|value| value.value() != 0))
}

/// Stores whether this peer is draining. Returns false if the state is unchanged.
pub(super) fn set_draining(txn: &WriteTransaction, is_draining: bool) -> Result<bool, redb::Error> {
    let mut numbers = txn.open_table(NUMBERS)?;
    let before = numbers.insert("draining", u64::from(is_draining))?;
    Ok(before.is_some_and(|value| value.value() != 0) != is_draining)
}

/// Returns the most recently stored addresses of the other members.
pub(super) fn known_peers(txn: &ReadTransaction) -> Result<Vec<String>, redb::Error> {
    let texts = txn.open_table(TEXTS)?;
    let known = texts.get("known_peers")?;
    Ok(known.map_or_else(Vec::new, |text| text.value().split_whitespace().map(str::to_owned).collect()))
}

pub(super) fn set_known_peers(txn: &WriteTransaction, addresses: &[String]) -> Result<(), redb::Error> {
    txn.open_table(TEXTS)?.insert("known_peers", addresses.join(" ").as_str())?;
    Ok(())
}

/// Returns the id of the cluster that this store belongs to. If none is stored yet, stores and returns `asking`.
pub(super) fn cluster_of(txn: &WriteTransaction, asking: &ClusterId) -> Result<ClusterId, redb::Error> {
    let mut texts = txn.open_table(TEXTS)?;
    let kept = texts.get("cluster_id")?.map(|text| ClusterId(text.value().to_owned()));
    if let Some(kept) = kept {
        return Ok(kept);
    }
    texts.insert("cluster_id", asking.0.as_str())?;
    Ok(asking.clone())
}
