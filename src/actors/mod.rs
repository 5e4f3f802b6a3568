//! The long-lived components of a peer: supervision, the job table, placement, tasks, and requests between peers.

pub(crate) mod access;
pub(crate) mod binlog_watch;
pub(crate) mod cluster_view;
pub(crate) mod cutover;
pub(crate) mod drain;
pub(crate) mod expiry_watch;
pub(crate) mod handle;
pub(crate) mod incoming;
pub(crate) mod job_table;
pub(crate) mod peer;
pub(crate) mod peer_context;
pub(crate) mod placement;
pub(crate) mod placement_message;
pub(crate) mod ports;
pub(crate) mod request_work;
pub(crate) mod requests;
pub mod sink;
pub mod source;
pub(crate) mod supervisor;
pub(crate) mod targets;
pub mod tasks;
pub(crate) mod timelines;
pub(crate) mod verify;
