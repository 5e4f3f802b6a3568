//! The stages of a source task, between the binlog reader and the sender. Start reading at `source_flow`.
//!
//! ```text
//! change_reader ─▶ pump ─▶ interleave_stage (interleaver, projector) ─▶ actors::source::sender
//!                   chunk_tasks ─┘
//! ```

mod change_reader;
mod chunk_tasks;
mod ddl_item;
mod ddl_resolution;
mod image_minimizer;
pub mod interleave_stage;
mod interleaver;
mod prepared_start;
pub mod prerequisites;
mod projector;
pub(crate) mod pump;
pub mod relay;
mod scope_lookup;
mod shared_source;
mod skipped_tables;
mod source_flow;
mod source_start;
mod source_watch;
mod xa_spill;

pub use chunk_tasks::ChunkTasks;
pub use image_minimizer::ImageMinimizer;
pub use interleaver::Interleaver;
pub use projector::Projector;
pub use scope_lookup::ScopeLookup;
pub use shared_source::{DUMP_HEARTBEAT, SharedSources};
pub use source_flow::MysqlSource;
