//! The stages of a source task, between the binlog reader and the sender. Start reading at `source_flow`.
//!
//! ```text
//! change_reader ─▶ pump ─▶ interleave_stage (interleaver, projector) ─▶ flow::source::sender
//!                   chunk_tasks ─┘
//! ```

pub(crate) mod change_reader;
pub mod chunk_tasks;
pub(crate) mod ddl_item;
pub(crate) mod ddl_resolution;
pub mod image_minimizer;
pub mod interleave_stage;
pub mod interleaver;
pub(crate) mod prepared_start;
pub(crate) mod prerequisites;
pub mod projector;
pub(crate) mod pump;
pub(crate) mod relay;
pub mod scope_lookup;
pub mod shared_source;
pub mod source_flow;
pub(crate) mod source_start;
mod source_watch;
pub(crate) mod xa_spill;
