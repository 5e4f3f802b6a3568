//! The Kafka client. Only this module uses the client library directly, so that the library can be replaced
//! (docs/decisions/0011-kafka-client.md).
//!
//! The client is independent of jobs and rows. Every call has a timeout.

pub(crate) mod brokers;
mod call;
pub(crate) mod cluster;
pub(crate) mod error;
#[doc(hidden)]
pub mod fuzz_entry;
pub(crate) mod partition_reader;
pub(crate) mod producer;

pub use cluster::{ClientSettings, KafkaClient, ReadLimit};
pub use error::ClientError;
pub use producer::{KafkaProducer, ProducerSettings};
