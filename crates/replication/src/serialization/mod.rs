//! Serde conventions that specs, records and reports share.

pub mod choice;
pub mod default_value;
pub mod object_entries;
pub mod stored_json;
