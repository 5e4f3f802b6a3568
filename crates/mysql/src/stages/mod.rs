//! The stages of a source task, between the binlog reader and the sender. Start reading at `source_flow`.
//!
//! ```text
//! change_reader ─▶ pump ─▶ interleave_stage (interleaver, projector) ─▶ flow::source::sender
//!                   chunk_tasks ─┘
//! ```

pub mod change_reader;
pub mod chunk_tasks;
pub mod ddl_item;
pub mod ddl_resolution;
pub mod image_minimizer;
pub mod interleave_stage;
pub mod interleaver;
pub mod prepared_start;
pub mod prerequisites;
pub mod projector;
pub mod pump;
pub mod relay;
pub mod scope_lookup;
pub mod shared_source;
pub mod source_flow;
pub mod source_start;
mod source_watch;
pub mod xa_spill;
