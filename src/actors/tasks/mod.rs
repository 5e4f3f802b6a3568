//! Starts, monitors and stops the tasks that run on this peer.

pub(crate) mod flow_guard;
pub(crate) mod idle_lag;
pub mod link_rates;
pub(crate) mod local_sink;
pub(crate) mod message;
pub(crate) mod source_choice;
pub(crate) mod target_cleanup;
pub(crate) mod task_actor;
pub(crate) mod tasks_actor;
