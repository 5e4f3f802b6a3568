//! Determines the address to advertise for a peer that listens on a wildcard address and has no `advertise.peer`.
//!
//! `startup` calls this once. The address comes from the routing table: connecting a UDP socket sends nothing, but assigns the
//! socket its source address. Behind NAT, other sites cannot dial this address, and use the connections that this peer opens.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

/// Documentation addresses (RFC 5737, RFC 3849), used to look up the default route. Nothing is ever sent to them.
const ANYWHERE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// Returns this machine's address on the route to the first remote seed. Falls back to the address on the default route, and then
/// to a loopback address. Returns `None` if `listen` is not a wildcard address, or if its port is 0.
pub(super) fn find(listen: SocketAddr, seeds: &[String]) -> Option<SocketAddr> {
    if !listen.ip().is_unspecified() || listen.port() == 0 {
        return None;
    }
    let seeds = seeds.iter().filter_map(|seed| seed.to_socket_addrs().ok()).flatten();
    let others = seeds.map(|seed| seed.ip()).filter(|ip| !ip.is_loopback());
    let found = others.chain(ANYWHERE).find_map(|to| source_of(listen.ip(), to));
    let alone = if listen.is_ipv4() {
        IpAddr::from(Ipv4Addr::LOCALHOST)
    } else {
        IpAddr::from(Ipv6Addr::LOCALHOST)
    };
    Some(SocketAddr::new(found.unwrap_or(alone), listen.port()))
}

/// Returns the source address that this machine uses to send to `to`, or `None` if there is no route.
fn source_of(listen: IpAddr, to: IpAddr) -> Option<IpAddr> {
    // A peer that listens only on IPv4 cannot be reached at an IPv6 address.
    if listen.is_ipv4() && to.is_ipv6() {
        return None;
    }
    let any = if to.is_ipv4() {
        IpAddr::from(Ipv4Addr::UNSPECIFIED)
    } else {
        IpAddr::from(Ipv6Addr::UNSPECIFIED)
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((to, 7420)).ok()?;
    let own = socket.local_addr().ok()?.ip();
    (!own.is_unspecified()).then_some(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_listener_advertises_routable_address() {
        let all: SocketAddr = "0.0.0.0:7420".parse().expect("an address");
        let found = find(all, &[]).expect("is found");
        assert!(found.port() == 7420 && !found.ip().is_unspecified(), "{found}");
        assert_eq!(find("10.0.0.1:7420".parse().expect("an address"), &[]), None);
        assert_eq!(find("0.0.0.0:0".parse().expect("an address"), &[]), None);
    }
}
