//! Reads stored tokens and revocations, completely or not at all.
//!
//! The types of these tables omit the entries that they cannot read, which is right for a table from another peer. For a stored
//! table, it would let a revoked peer back in.

use peer_cluster::access::{RevocationList, TokenTable};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::fields::EditFields;
use crate::unreadable::Unreadable;

/// # Errors
/// An entry cannot be read.
pub fn read_tokens(stored: Value) -> Result<TokenTable, Unreadable> {
    read_whole("the list of tokens", &keyed_by_digest(stored))
}

/// # Errors
/// An entry cannot be read.
pub fn read_revocations(stored: &Value) -> Result<RevocationList, Unreadable> {
    read_whole("the list of revoked peers", stored)
}

/// Format 2 keyed a token by its name. A removed token had lost its digest, so nothing remains to identify it.
fn keyed_by_digest(stored: Value) -> Value {
    let Value::Object(tokens) = stored else { return stored };
    let mut converted = Map::new();
    for (key, mut token) in tokens {
        match token.take_field("digest") {
            Some(Value::String(digest)) if digest.is_empty() => {}
            Some(Value::String(digest)) => {
                token.set("name", key);
                converted.insert(digest, token);
            }
            _ => drop(converted.insert(key, token)),
        }
    }
    converted.into()
}

fn read_whole<T: Serialize + DeserializeOwned>(object: &str, stored: &Value) -> Result<T, Unreadable> {
    let table = T::deserialize(stored).map_err(|error| Unreadable::json(object, &error))?;
    let count = |table: &Value| table.as_object().map_or(0, Map::len);
    match count(stored) - count(&json!(table)) {
        0 => Ok(table),
        lost => Err(Unreadable::damaged(
            object,
            format!("{lost} of its entries have an unknown shape"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_with_a_renamed_field_is_not_dropped() {
        let readable = json!({"1": {"is_undone": false, "name": "bj-2", "nodes": []}});
        assert_eq!(read_revocations(&readable).expect("reads").names().len(), 1);
        let renamed = json!({"1": {"is_undone": false, "peer": "bj-2", "nodes": []}});
        assert!(read_revocations(&renamed).is_err());
        assert!(read_revocations(&json!([])).is_err());
    }
}
