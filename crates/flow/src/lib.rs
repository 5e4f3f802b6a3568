//! The data path, one file per stage.

#![warn(unreachable_pub)]

pub mod answer_queue;
pub mod byte_channel;
pub mod disk;
pub mod error;
pub mod join;
pub mod login;
pub mod metrics;
pub mod patterns;
pub mod sink;
pub mod source;
pub mod timer;
