//! Commands that manage peers and the state of the cluster.

pub mod databases;
pub mod drain;
pub(crate) mod elect;
pub(crate) mod forget;
pub(crate) mod log;
pub(crate) mod snapshot;
