//! Rows as bytes: layout, values, keys, images and changes.

pub mod auto_increment;
pub mod cascade;
mod change;
pub mod constant;
pub mod decimal;
pub(crate) mod error;
pub mod image;
pub(crate) mod jsonb;
pub mod key;
pub(crate) mod layout;
mod minimal_image;
pub(crate) mod temporal;
pub(crate) mod value;

pub use change::{Change, Key, memory_bytes};
pub use error::ValueError;
pub use layout::{Row, RowError, RowLayout, is_set};
pub use minimal_image::MinimalImages;
pub use temporal::DateTimeValue;
pub use value::{Value, little_endian, signed_little_endian};
