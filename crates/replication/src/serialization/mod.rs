//! Serde conventions that specs, records and reports share.

pub(crate) mod choice;
pub(crate) mod default_value;
pub(crate) mod object_entries;
pub(crate) mod stored_json;

pub use default_value::is_default;
pub use object_entries::read_entries;
pub use stored_json::{Extra, canonical_json};
