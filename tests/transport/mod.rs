//! The link between peers: QUIC, flow control and congestion control.

mod congestion;
mod connections;
mod link;
mod link_settings;
mod nat;
mod tcp;
