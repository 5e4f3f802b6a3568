//! Reads a table of access records, whether it comes from another peer, a snapshot or the store.

use std::collections::BTreeMap;

use peer_replication::text::Label;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Deserializes a map, and omits the entries that their types reject. If one invalid entry made the whole table unreadable, the
/// valid removals and revocations would be lost with it.
pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<BTreeMap<Label, T>, D::Error> {
    let entries = BTreeMap::<String, Value>::deserialize(deserializer)?.into_iter();
    Ok(entries
        .filter_map(|(key, value)| Some((Label::parse(&key)?, T::deserialize(value).ok()?)))
        .collect())
}
