//! JSON documents: trees, text, paths and differences. `core::row::jsonb` reads MySQL's binary form.

pub mod diff;
pub(crate) mod json_path;
pub(crate) mod scalar_order;
pub(crate) mod stored_text;
pub mod text;
pub mod tree;
