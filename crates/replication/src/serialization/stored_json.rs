//! JSON that peers of different versions store and compare.

use serde::Serialize;
use serde_json::{Map, Value};

/// Unknown fields, written by a newer version and preserved unchanged.
pub type Extra = Map<String, Value>;

/// Returns JSON with sorted keys and no spaces: equal values give equal text in every build.
pub fn canonical_json(value: &impl Serialize) -> String {
    let mut value = serde_json::to_value(value).expect("records hold only JSON values and text keys");
    value.sort_all_objects();
    value.to_string()
}
