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
pub(crate) mod dtle;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod gossip;
mod node;
pub mod store;
pub mod telemetry;
pub mod transport;
