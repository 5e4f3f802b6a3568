//! The `peer` program: a cluster that runs replication jobs. What it runs is in `crates/`.
//!
//! Peers reach each other through [`transport`], and find each other by [`gossip`]. On each peer, [`actors`] keep the job table and
//! run the source and sink tasks. An operator's [`commands`] arrive through [`cli`] or [`api`]. See `docs/ARCHITECTURE.md`.
//!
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
