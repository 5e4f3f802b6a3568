//! Deserializes an object as a list of entries. Unlike a map, the list keeps their order and any repeated keys.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};

/// Reads the entries of an object. `expected` describes the object in the error for a value of another type.
pub fn read_entries<'de, D: Deserializer<'de>, K: Deserialize<'de>, V: Deserialize<'de>>(
    deserializer: D,
    expected: &'static str,
) -> Result<Vec<(K, V)>, D::Error> {
    let entries = Vec::new();
    deserializer.deserialize_map(EntryVisitor { expected, entries })
}

struct EntryVisitor<K, V> {
    expected: &'static str,
    entries: Vec<(K, V)>,
}

impl<'de, K: Deserialize<'de>, V: Deserialize<'de>> Visitor<'de> for EntryVisitor<K, V> {
    type Value = Vec<(K, V)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self::Value, A::Error> {
        while let Some(entry) = map.next_entry()? {
            self.entries.push(entry);
        }
        Ok(self.entries)
    }
}
