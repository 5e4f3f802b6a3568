//! Decides whether a TCP address belongs to the server behind one of this machine's Unix sockets.
//!
//! The answer comes from the server's settings, because a new server that has only `localhost` accounts refuses every other host
//! before its greeting.

use std::net::IpAddr;

use tokio::net::{UdpSocket, lookup_host};

use crate::error::Error;
use crate::session::Session;

/// Returns the addresses of `host`; `None` unless it has some, and all of them belong to this machine.
pub async fn local_addresses(host: &str) -> Option<Vec<IpAddr>> {
    let mut addresses = Vec::new();
    for address in lookup_host((host, 0)).await.ok()? {
        // Only a local address can be bound. `localhost` includes ::1 even where IPv6 is disabled.
        if !address.ip().is_loopback() {
            UdpSocket::bind(address).await.ok()?;
        }
        addresses.push(address.ip());
    }
    (!addresses.is_empty()).then_some(addresses)
}

/// Returns whether the server of `session` listens on `port` at one of these local addresses.
pub async fn listens_at(session: &mut Session, addresses: &[IpAddr], port: u16) -> Result<bool, Error> {
    let sql = format!("SELECT COALESCE(@@bind_address, '') FROM DUAL WHERE @@port = {port} AND NOT @@skip_networking");
    Ok(match session.first::<String>(sql).await? {
        Some(bind_address) => is_bound(&bind_address, addresses).await,
        None => false,
    })
}

/// `bind_address` is a list of wildcards, addresses and host names, separated by commas.
async fn is_bound(bind_address: &str, addresses: &[IpAddr]) -> bool {
    for entry in bind_address.split(',') {
        let is_match = match entry.trim() {
            "" | "*" | "::" => true,
            "0.0.0.0" => addresses.iter().any(IpAddr::is_ipv4),
            host => lookup_host((host, 0))
                .await
                .is_ok_and(|mut bound| bound.any(|one| addresses.contains(&one.ip()))),
        };
        if is_match {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn server_bound_to_another_address_does_not_match() {
        let addresses = local_addresses("127.0.0.2").await.unwrap();
        for (bind_address, expected) in [("*", true), ("0.0.0.0", true), ("::1,127.0.0.2", true), ("127.0.0.1", false)] {
            assert_eq!(is_bound(bind_address, &addresses).await, expected, "{bind_address}");
        }
    }
}
