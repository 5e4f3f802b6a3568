//! `where`: parsing and evaluating row filters.

mod collation;
mod evaluate;
mod expr;
mod input;
pub mod parse;
mod row_filter;
mod temporal;
mod text_order;
mod token;
mod type_check;
mod value_type;
mod word;

pub use expr::{Comparison, Exact, Expr};
pub use input::set_text;
pub use row_filter::{FILTER_BYTES_MAX, RowFilter};
pub use temporal::{date_time_fields, parse_date_time, parse_time, time_fields, time_micros};
pub use token::ParseError;
pub use type_check::{Class, FUNCTIONS, Function};
