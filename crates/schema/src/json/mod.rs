//! JSON documents: trees, text, paths and differences. `row::jsonb` reads MySQL's binary form.

pub mod diff;
pub(crate) mod json_path;
mod scalar_order;
pub mod scalar_paths;
pub mod stored_text;
pub mod text;
pub mod tree;

pub use scalar_order::PARTS_MARK;
