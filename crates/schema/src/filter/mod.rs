//! `where`: parsing and evaluating row filters.

pub mod collation;
pub mod evaluate;
pub mod expr;
pub mod input;
pub mod parse;
pub mod row_filter;
pub mod temporal;
pub mod text_order;
pub mod token;
pub mod type_check;
pub mod value_type;
pub mod word;
