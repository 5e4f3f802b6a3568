//! Carries QUIC packets through TCP connections, called tunnels, where UDP is blocked (docs/decisions/0026-quic-over-tcp.md).
//!
//! QUIC sees a single socket, and treats a change between UDP and a tunnel like a new port at a NAT gateway. Connections and
//! their streams therefore survive the change.

mod dialer;
mod listener;
mod probe;
mod proxy;
mod socket;
mod tunnel;

pub(super) use dialer::TunnelDialer;
pub(super) use listener::TunnelListener;
pub(super) use socket::{RoutingSocket, is_accepted_tunnel};
