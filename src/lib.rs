//! `peer` moves MySQL changes between sites: the library behind the one binary.
//!
//! Folders are layers; `docs/ARCHITECTURE.md` draws them and `tests/pure/tidy.rs` holds who may import whom.
//! A module is `pub` only if tests or benchmarks name it. In all others the compiler finds dead code.

#![warn(unreachable_pub)]

pub mod actors;
pub(crate) mod alerting;
pub mod api;
pub mod cli;
pub mod commands;
pub mod config;
pub mod core;
pub mod flow;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod gossip;
pub mod kafka;
pub mod mysql;
mod node;
pub mod store;
pub mod telemetry;
pub mod transport;
pub mod wire;
