//! The library behind the `peer` binary, which replicates MySQL changes between sites.
//!
//! Each folder is a layer. `docs/ARCHITECTURE.md` describes the layers, and `tests/project/tidy.rs` enforces which may import which.
//! A module is `pub` only if tests or benchmarks use it, so that the compiler can detect dead code in all others.

#![warn(unreachable_pub)]

pub mod actors;
pub(crate) mod alerting;
pub mod api;
pub mod cli;
pub mod commands;
pub mod config;
pub mod core;
pub(crate) mod dtle;
pub mod flow;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod gossip;
pub mod kafka;
pub mod mysql;
mod node;
pub mod store;
pub mod telemetry;
mod timer;
pub mod transport;
pub mod wire;
