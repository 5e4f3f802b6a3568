//! The ways to a peer's commands over the network: HTTP for programs and the command line, a shell for people and scripts.
//!
//! Both know who is at the other end, and hand what they read to [`crate::commands::answer`], which checks the permission.

mod bounded_listener;
pub mod connection;
pub mod http;
pub mod local_callers;
mod page;
pub mod shell;
pub(crate) mod shell_line;
pub(crate) mod socket_owner;
