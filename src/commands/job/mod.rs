//! Commands that create or change a job.

pub mod browse;
pub mod check;
pub mod grants;
pub(crate) mod group;
pub(crate) mod holds;
pub mod job_or_text;
pub(crate) mod move_task;
pub mod plan;
pub(crate) mod promote;
pub(crate) mod purge;
pub(crate) mod rejoin;
pub(crate) mod resolve;
pub mod resync;
pub(crate) mod revert;
mod rule_update;
pub(crate) mod set;
pub(crate) mod skip;
pub mod submit;
pub(crate) mod switch;
