//! The tasks that this peer runs: their start, their reports, their end.

pub mod better_placed;
pub mod flow_guard;
pub mod link_rates;
pub mod local_sink;
pub mod message;
pub mod sink_task;
pub mod source_choice;
pub mod source_task;
pub mod standing_lag;
pub mod target_cleanup;
pub mod tasks_actor;
