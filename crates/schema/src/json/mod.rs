//! JSON documents: trees, text, paths and differences. `row::jsonb` reads MySQL's binary form.

pub mod diff;
pub mod json_path;
pub mod scalar_order;
pub mod stored_text;
pub mod text;
pub mod tree;
