//! QUIC between peers: identity, framed streams, rate.

pub mod accept;
mod adaptive_window;
pub mod config;
pub mod endpoint;
pub mod error;
pub(crate) mod handshakes;
pub mod hello;
pub mod https;
pub mod key;
pub(crate) mod key_faults;
mod link_control;
pub mod links;
pub mod message;
pub mod quic;
mod rate_cap;
pub mod rate_limit;
pub(crate) mod revocation;
mod send_window;
pub mod stream;
mod tcp;
pub(crate) mod tls;
