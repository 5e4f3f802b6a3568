//! Layer 4: what lives as long as the peer: supervision, the job table, placement, tasks, and requests between peers.

pub mod access;
pub mod binlog_watch;
pub mod cluster_view;
pub mod cutover;
pub mod drain;
pub mod expiry_watch;
pub mod handle;
pub mod incoming;
pub mod job_table;
pub mod peer;
pub mod peer_context;
pub mod placement;
pub mod placement_message;
pub mod ports;
pub mod requests;
pub mod targets;
pub mod tasks;
pub mod timelines;
