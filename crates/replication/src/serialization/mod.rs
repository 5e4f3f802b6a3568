//! Serde conventions that specs, records and reports share.

pub(crate) mod choice;
pub(crate) mod default_value;
pub(crate) mod object_entries;
pub(crate) mod quantity;
pub(crate) mod stored_json;
pub(crate) mod text_format;
pub(crate) mod via;

pub use default_value::is_default;
pub use object_entries::read_entries;
pub use quantity::Quantity;
pub use stored_json::{Extra, canonical_json};
pub use text_format::TextFormat;
