//! Rows as bytes: layout, values, keys, images and changes.

pub(crate) mod auto_increment;
pub(crate) mod cascade;
pub mod change;
pub(crate) mod constant;
pub(crate) mod decimal;
pub mod error;
pub mod fixtures;
pub mod image;
pub(crate) mod jsonb;
pub mod key;
pub mod layout;
pub mod minimal_image;
pub mod temporal;
pub mod value;
