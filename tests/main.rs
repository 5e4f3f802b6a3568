//! The integration tests, arranged by feature. They form one binary, so that `support` is compiled only once.
//!
//! A test that needs a server, a third-party program or a process of its own is marked `#[ignore]`. `scripts/test` runs those.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod advice;
mod cli;
mod cluster;
mod combinations;
mod conflicts;
mod contracts;
mod copy;
mod cutover;
mod ddl;
mod differential;
mod environment;
mod filters;
mod interface;
mod jobs;
mod kafka;
mod monitoring;
mod preflight;
mod project;
mod replication;
mod resync;
mod security;
mod support;
mod topology;
mod transforms;
mod transport;
mod tutorials;
mod upgrade;
mod verify;
