//! Rows as bytes: layout, values, keys, images and changes.

pub mod auto_increment;
pub mod cascade;
pub mod change;
pub mod constant;
pub mod decimal;
pub mod error;
pub mod image;
pub mod jsonb;
pub mod key;
pub mod layout;
pub mod minimal_image;
pub mod temporal;
pub mod value;
