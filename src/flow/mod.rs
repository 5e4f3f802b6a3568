//! The data path, one file per stage.

pub(crate) mod answer_queue;
pub mod byte_channel;
pub mod credentials;
pub mod error;
pub(crate) mod join;
pub mod login_checks;
pub(crate) mod patterns;
pub mod sink;
pub mod source;
