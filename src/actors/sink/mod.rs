//! The sink task: acquires the target, subscribes to a source task, and passes what the receiver gets to a `Sink`.

pub mod args;
mod prerequisites;
pub mod receiver;
mod source_choice;
mod subscription;
pub mod task;
pub mod window_budget;
