//! Runs `peer verify` and continuous verification on the peer of a job's sink.

mod after_failover;
mod after_resync;
pub(crate) mod continuous;
pub(crate) mod findings;
mod repair;
pub(crate) mod runs;
mod target;
pub(crate) mod topics;
pub(crate) mod verifications;
