//! The Kafka client. Only this module uses the client library directly, so that the library can be replaced
//! (docs/decisions/0011-kafka-client.md).
//!
//! The client is independent of jobs and rows. Every call has a timeout.

mod call;
pub mod cluster;
pub mod error;
#[doc(hidden)]
pub mod fuzz_entry;
pub mod producer;
