//! Who this peer is: its node id and the number of this start; whether it drains, and whom it knows.
//!
//! Used by `database` inside its transactions. A store that is lost comes back as another peer.

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use crate::core::ids::{ClusterId, Generation, NodeId};
use crate::store::database::{NUMBERS, TEXTS};

/// Returns the identity, made by `new_id` if there is none, and the number of this start. The first start is 1.
pub(super) fn count_start(txn: &WriteTransaction, new_id: impl FnOnce() -> NodeId) -> Result<(NodeId, Generation), redb::Error> {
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

/// Returns whether this peer gives its tasks away; false before anybody said so.
pub(super) fn is_draining(txn: &ReadTransaction) -> Result<bool, redb::Error> {
    let numbers = txn.open_table(NUMBERS)?;
    Ok(numbers.get("draining")?.is_some_and(|value| value.value() != 0))
}

/// Stores that; returns false if it was so already.
pub(super) fn set_draining(txn: &WriteTransaction, is_draining: bool) -> Result<bool, redb::Error> {
    let mut numbers = txn.open_table(NUMBERS)?;
    let before = numbers.insert("draining", u64::from(is_draining))?;
    Ok(before.is_some_and(|value| value.value() != 0) != is_draining)
}

/// Returns the addresses of the other members, as they were stored last.
pub(super) fn known_peers(txn: &ReadTransaction) -> Result<Vec<String>, redb::Error> {
    let texts = txn.open_table(TEXTS)?;
    let known = texts.get("known_peers")?;
    Ok(known.map_or_else(Vec::new, |text| text.value().split_whitespace().map(str::to_owned).collect()))
}

pub(super) fn set_known_peers(txn: &WriteTransaction, addresses: &[String]) -> Result<(), redb::Error> {
    txn.open_table(TEXTS)?.insert("known_peers", addresses.join(" ").as_str())?;
    Ok(())
}

/// Returns the cluster that this store belongs to; the first one that asks is kept.
pub(super) fn cluster_of(txn: &WriteTransaction, asking: &ClusterId) -> Result<ClusterId, redb::Error> {
    let mut texts = txn.open_table(TEXTS)?;
    let kept = texts.get("cluster_id")?.map(|text| ClusterId(text.value().to_owned()));
    if let Some(kept) = kept {
        return Ok(kept);
    }
    texts.insert("cluster_id", asking.0.as_str())?;
    Ok(asking.clone())
}
