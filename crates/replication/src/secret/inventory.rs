//! Which secrets a peer holds, as it publishes them for placement.
//!
//! The inventory consists of 32-bit hashes of names and addresses, and contains nothing that is derived from a password. It only
//! guides placement. The peer that holds a secret checks every use itself, so a hash collision costs one failed login.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use peer_schema::stable_hash::hash64;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretInventory(BTreeSet<[u8; 4]>);

impl SecretInventory {
    /// Adds a secret, with the addresses (`host:port`) that it is bound to.
    pub fn insert(&mut self, name: &str, addresses: impl IntoIterator<Item = String>) {
        self.0.insert(hash(name, ""));
        self.0.extend(addresses.into_iter().map(|address| hash(name, &address)));
    }

    pub fn contains(&self, name: &str) -> bool {
        self.is_bound(name, "")
    }

    pub fn is_bound(&self, name: &str, address: &str) -> bool {
        self.0.contains(&hash(name, address))
    }

    /// Returns eight hexadecimal digits for each name and each binding.
    pub fn encode(&self) -> String {
        self.0.iter().map(|hash| HEXLOWER.encode(hash)).collect()
    }

    pub fn decode(text: &str) -> Option<Self> {
        let bytes = HEXLOWER.decode(text.as_bytes()).ok()?;
        Some(Self(bytes.as_chunks().0.iter().copied().collect()))
    }
}

/// Names are compared in the form that they have in an environment variable, which keeps neither case nor hyphens.
fn hash(name: &str, address: &str) -> [u8; 4] {
    let name = name.to_ascii_uppercase().replace('-', "_");
    let hash = hash64(&[name.as_bytes(), address.to_ascii_lowercase().as_bytes()]);
    (hash as u32).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_bindings_survive_encoding() {
        let mut held = SecretInventory::default();
        held.insert("ORDERS_SRC", ["db.example:3306".to_owned()]);
        let held = SecretInventory::decode(&held.encode()).expect("decodes");
        assert!(held.contains("orders-src") && held.is_bound("orders-src", "DB.example:3306"));
        assert!(!held.contains("orders-dst") && !held.is_bound("orders-src", "db.example:3307"));
    }
}
