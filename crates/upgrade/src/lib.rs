//! Converts what earlier releases stored into today's formats. No other code knows an old shape (docs/algorithms/upgrade.md).
//!
//! This crate does no I/O. Its callers read the stored data, ask for a plan or a converted value, and write the result.
//!
//! | Stored data | Module | Caller |
//! |---|---|---|
//! | `peer.redb`, secrets and relay logs | [`data_dir`] | `src/store/upgrade.rs` |
//! | A snapshot file | [`snapshot`] | `peer cluster snapshot` |
//! | `peer_meta` | [`meta_schema`], [`table`], [`journal`] | `crates/mysql/src/sink/ownership/upgrade.rs` |
//! | Kafka's meta topic | [`meta_topic`] | `crates/kafka/src/state/meta.rs` |
//!
//! Formats 1 to 5 have no number of their own, so they are recognized by their shape. Every conversion leaves a current value
//! unchanged, and gives the same result on every peer. An interrupted migration is therefore simply run again, and peers that
//! migrate separately end with equal job tables.
//!
//! [`settings`] covers the other direction: it keeps a new job setting away from peers that do not know it.

#![warn(unreachable_pub)]

pub mod access;
pub mod data_dir;
mod fields;
mod job_document;
pub mod job_record;
pub mod journal;
pub mod meta_schema;
pub mod meta_topic;
mod registers;
pub mod settings;
pub mod snapshot;
pub mod table;
mod unreadable;

pub use unreadable::Unreadable;
