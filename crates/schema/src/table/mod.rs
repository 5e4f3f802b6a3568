//! Tables: the layout of their rows, and the form that they have on the target.

mod classification;
pub mod compatibility;
mod contract;
mod mapping;
mod read_table;
mod recomputation;
pub mod reshape;
pub(crate) mod schema;
mod serialization;
mod source_table;
mod state;
pub mod target_table;
pub(crate) mod transform;

pub use classification::{DeletedRows, OwnedRows, TableAttributes};
pub use contract::{RowHistory, RowProvenance, TableKind, TargetRole};
pub use mapping::{MappedColumn, RowKind, TableMap, TargetColumn};
pub use read_table::ReadTable;
pub use recomputation::{add_inputs, is_computable};
pub use schema::{Cascade, Column, ColumnKind, RowKey, SchemaId, Storage, TableSchema};
pub use source_table::SourceTable;
pub use state::{ResyncCommand, TableState};
pub use target_table::{OwnedPart, TargetTable};
pub use transform::{ADDED_TEXT_CHARS, ColumnRole, Constant, Mask, OnDelete, Transforms, combined_masks, timestamp_bytes};
