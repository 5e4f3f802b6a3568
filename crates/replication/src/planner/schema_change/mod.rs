//! Plans a schema change of the source, so that it takes effect exactly once (docs/algorithms/ddl.md).
//!
//! `statement` holds the state that the parts share. `review` decides, and finds what an operator must approve, with `alter` for a
//! change of a definition. `effects` and `renames` then turn each `DdlStep` into steps, and record it in the job's tables.

mod alter;
mod effects;
mod events;
mod mapping;
mod renames;
mod review;
mod row_risks;
mod statement;
mod target_change;

pub use events::{RebuildStart, SchemaChange};
pub use statement::{DdlMode, DdlRequest};
