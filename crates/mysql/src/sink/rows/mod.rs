//! Writes row changes and copied rows: as SQL statements, row events or LOAD DATA.

pub(crate) mod apply_session;
pub(crate) mod cascade;
pub(crate) mod chunk_rows;
pub(crate) mod generated_check;
pub(crate) mod generated_zone;
mod json_literal;
pub(crate) mod literal;
mod load_data;
mod packet;
pub(crate) mod page_reads;
pub(crate) mod rebuild_sql;
pub(crate) mod row_events;
mod spill;
pub(crate) mod statement;
mod statement_template;
mod text_literal;
mod written_tables;

pub use apply_session::ApplySession;
pub use row_events::RowEvents;
pub use statement::{STATEMENT_ROWS_MAX, StatementLimits, TableSql};
