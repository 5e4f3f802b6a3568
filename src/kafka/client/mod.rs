//! The Kafka client. Only this folder names the client library, so that another can take its place (docs/decisions/0011-kafka-client.md).
//!
//! It knows nothing of jobs or rows. Every call is bounded in time.

mod call;
pub mod cluster;
pub mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz_entry;
pub mod producer;
