//! Rows as bytes: layout, values, keys, images and changes.

pub mod cascade;
pub mod change;
pub mod decimal;
pub mod image;
pub mod jsonb;
pub mod key;
pub mod layout;
pub mod minimal_image;
pub mod row_counter;
pub mod value;
