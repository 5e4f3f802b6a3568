//! `where`: parsing and evaluating row filters.

pub(crate) mod collation;
pub(crate) mod evaluate;
pub(crate) mod expr;
pub(crate) mod input;
pub mod parse;
pub mod row_filter;
pub(crate) mod temporal;
pub(crate) mod text_order;
pub(crate) mod token;
pub mod type_check;
pub(crate) mod value_type;
pub(crate) mod word;
