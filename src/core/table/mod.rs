//! Tables: their schema, their definition as text, and the form that they have on the target.

pub mod definition;
pub mod difference;
pub mod fit;
pub mod foreign_charset;
pub mod foreign_index;
pub mod mapping;
pub mod reshape;
pub mod schema;
