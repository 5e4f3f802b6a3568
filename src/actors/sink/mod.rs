//! The sink task: acquires the target, subscribes to a source task, and passes what the receiver gets to a `Sink`.

pub mod args;
pub mod prerequisites;
pub mod receiver;
pub mod source_choice;
pub mod subscription;
pub mod task;
pub mod window_budget;
