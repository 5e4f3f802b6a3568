//! The digest by which two definitions of an object are compared.

use peer_schema::stable_hash::hex256;
use serde::Serialize;

pub(super) fn digest(value: &impl Serialize) -> String {
    hex256(&serde_json::to_vec(value).expect("an object has no map with structured keys"))
}
