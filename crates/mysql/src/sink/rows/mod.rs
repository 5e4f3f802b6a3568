//! Writes row changes and copied rows: as SQL statements, row events or LOAD DATA.

pub mod apply_session;
pub mod chunk_rows;
pub mod generated_zone;
mod json_literal;
pub mod literal;
mod load_data;
mod packet;
pub mod row_events;
mod spill;
pub mod statement;
mod statement_template;
pub mod text_literal;
